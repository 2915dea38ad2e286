package maintenance

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/runner"
)

// Report is the result of [Maintainer.Run] or [Maintainer.Apply].
type Report struct {
	RunID  string        // also in the summaries of the run's snapshots
	Tables []TableResult // in the order of the selection

	raw *runner.Report
}

// TableResult is the result of a run for one table. The result of a step is nil if the run did not reach it.
type TableResult struct {
	Table  string // namespace.table
	Status Status // the most severe of its steps
	Err    error

	Compact    *CompactResult // also of publishing
	Manifests  *ManifestsResult
	Statistics *StatisticsResult
	Expire     *ExpireResult
	Orphans    *OrphanResult
	Repair     *RepairResult
	Restore    *RestoreResult
}

func newReport(raw *runner.Report) Report {
	if raw == nil {
		return Report{}
	}

	rep := Report{RunID: raw.RunID, raw: raw}
	for _, t := range raw.Tables {
		out := TableResult{Table: t.Table, Status: Status(t.Status), Err: raw.Errs[t.Table]}
		for _, s := range t.Steps {
			switch s.Step {
			case result.StepCompact, result.StepPublish:
				out.Compact = new(newCompactResult(s))
			case result.StepManifests:
				out.Manifests = new(newManifestsResult(s))
			case result.StepStatistics:
				out.Statistics = new(newStatisticsResult(s))
			case result.StepExpire:
				out.Expire = new(newExpireResult(s))
			case result.StepOrphans:
				out.Orphans = new(newOrphanResult(s))
			case result.StepRepair:
				out.Repair = new(newRepairResult(s))
			case result.StepRestore:
				out.Restore = new(newRestoreResult(s))
			}
		}
		rep.Tables = append(rep.Tables, out)
	}
	return rep
}

// String returns the command's text report, or "" if the run did not start.
func (r Report) String() string {
	var text strings.Builder
	if r.raw != nil {
		_ = report.Write(&text, r.raw.Run, report.TextOptions{}) // Writes to a Builder cannot fail.
	}
	return redact.String(text.String())
}

// MarshalJSON returns the command's JSON report, or null if the run did not start. It has more details than the
// Go types, and its schema is docs/reference/report.schema.json.
func (r Report) MarshalJSON() ([]byte, error) { return marshalRedacted(r.raw) }

func marshalRedacted(v any) ([]byte, error) {
	encoded, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("encode report: %w", err)
	}
	return []byte(redact.String(string(encoded))), nil
}

// Result holds what the results of all steps have in common.
type Result struct {
	Status Status
	Reason string   // one sentence for an operator
	Notes  []string // decisions that the operator may not expect

	Disabled bool // the policy disables the table or the step
	// Limitation is the lasting trait of a healthy table for which Run skipped the step or some files without an
	// error, such as "gc-disabled" or "file-format".
	Limitation string

	Commits int
	// SnapshotBefore and SnapshotAfter are the IDs of the branch's head. They are nil if there is none or the step did not start.
	SnapshotBefore, SnapshotAfter *int64

	Duration  time.Duration
	ClaimWait time.Duration // the part of Duration in which the step waited for the claim
}

func newResult(s result.Step) Result {
	commits, _ := s.Committed()
	return Result{
		Status:         Status(s.Status),
		Reason:         s.Reason,
		Notes:          s.Notes,
		Disabled:       s.IsDisabled(),
		Limitation:     string(s.Limitation),
		Commits:        commits,
		SnapshotBefore: s.SnapshotBefore,
		SnapshotAfter:  s.SnapshotAfter,
		Duration:       time.Duration(s.Duration),
		ClaimWait:      time.Duration(s.ClaimWait),
	}
}

// Status is the outcome of a step or a table. After an error, it names the class of that error: "partial", "skipped",
// "failed", "held", "stopped", "lost", "conflict", "ambiguous" or "halt".
type Status string

// The statuses of a step that returns no error.
const (
	StatusDone        Status = Status(outcome.Done)
	StatusNothingToDo Status = Status(outcome.NothingToDo)
	StatusPlanned     Status = Status(outcome.Planned)  // a dry run found work
	StatusDeferred    Status = Status(outcome.Deferred) // the work is left for the next run
	StatusSkipped     Status = Status(outcome.Skipped)  // see Result.Limitation
)

// Errors that end a step. Use errors.Is to test for them. For an unknown table, the error wraps
// iceberg-go's catalog.ErrNoSuchTable.
var (
	// ErrInvalid means that an option, a table property or the setup of a server is invalid.
	ErrInvalid = outcome.ErrUsage
	// ErrConflict means that the commit conflicted although the claim was held, so some writer does not
	// use the claim.
	ErrConflict = outcome.ErrConflict
	// ErrAmbiguous means that the commit may or may not have been applied. Its files are kept.
	ErrAmbiguous = outcome.ErrAmbiguous
	// ErrIntegrity means that an integrity check failed. The round committed nothing.
	ErrIntegrity = outcome.ErrIntegrity
	// ErrPartial means that some work was skipped or failed, and the rest was done.
	ErrPartial = outcome.ErrPartial
	// ErrSkipped means that the table, or every group in it, was left unchanged for the reason given.
	ErrSkipped = outcome.ErrSkipped
	// ErrBroken means that a table has missing or corrupt files, or wrong metadata.
	ErrBroken = outcome.ErrBroken
	// ErrClaimLost means that the claim was lost before the commit was sent.
	ErrClaimLost = outcome.ErrClaimLost
	// ErrClaimHeld means that acquiring the claim timed out.
	ErrClaimHeld = outcome.ErrClaimHeld
	// ErrStopped means that the step's context ended, for example because of a signal.
	ErrStopped = outcome.ErrStopped
)
