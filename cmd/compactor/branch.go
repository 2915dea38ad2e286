package main

import (
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/pkg/maintenance"
)

func branchFlag() keyFlag {
	return keyFlag{"branch", "defaults.branch", "work on the data files and manifests of branch `NAME`"}
}

// tableFor returns the table as a step sees it: on the policy's branch if the step follows that
// setting, and otherwise on main. The branch may not exist.
func (t target) tableFor(step string) *table.Table {
	if step == result.StepCompact || step == result.StepManifests {
		return branchview.Table(t.table, t.policy.Branch)
	}
	return branchview.Main(t.table)
}

// emptyReport returns the report of a step that did not start.
func (t target) emptyReport(step string, status outcome.Status, reason string) result.Step {
	return result.Step{Step: step, Branch: branchview.Label(t.tableFor(step)), Status: status, Reason: reason}
}

// onBranch returns the target with the table that a step sees. It fails if the branch does not exist.
func (t target) onBranch(step string) (target, error) {
	view, err := maintenance.OnBranch(t.table, branchview.Name(t.tableFor(step)))
	if err == nil {
		t.table = view
	}
	return t, err
}

// rejectBranch reports an error from onBranch. A run over many tables skips those that lack the branch.
// If the command names the table or the step, the name of the branch is more likely a mistake.
func (t target) rejectBranch(step string, err error) (result.Step, error) {
	rep := t.emptyReport(step, outcome.Failed, branchUsageError(err).Error())
	limitation := catalog.LimitationOf(err)
	if t.explicit || t.named || limitation == "" {
		return rep, branchUsageError(err)
	}

	rep.Status, rep.Limitation = outcome.Skipped, limitation
	return rep, nil
}

func branchUsageError(err error) error {
	return outcome.Usagef("%s", strings.TrimSuffix(err.Error(), ": "+outcome.ErrSkipped.Error()))
}

func lacksBranch(err error) bool {
	return catalog.LimitationOf(err) == outcome.LimitationNoBranch
}
