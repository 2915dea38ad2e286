package maintenance

import (
	"cmp"
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/manifests"
)

// ManifestsOptions configures [Maintainer.RewriteManifests]. A zero field leaves the choice to the table's policy.
type ManifestsOptions struct {
	// Branch is the branch whose manifests are merged. The default is main.
	Branch string `key:"defaults.branch"`
	// TargetSize is the desired manifest size in bytes. The default is commit.manifest.target-size-bytes, or 8 MiB.
	TargetSize int64 `key:"defaults.manifests.target_size"`
	// Where restricts the rewrite to the manifests that list at least one file that may match a SQL condition.
	Where string `key:"defaults.manifests.where"`
}

func (ManifestsOptions) build() (runner.Operation, error) { return manifestsOp{}, nil }

// ManifestsResult describes a manifest rewrite, or its plan in a dry run.
type ManifestsResult struct {
	Result

	Before, After int // the number of manifests in the branch's head, before and after the rewrite
}

func newManifestsResult(s result.Step) ManifestsResult {
	m := cmp.Or(s.Manifests, &result.Manifests{})
	return ManifestsResult{Result: newResult(s), Before: m.Before, After: m.After}
}

// RewriteManifests merges the small data and delete manifests of a branch, separately for each partition spec, and
// clusters their entries by partition. A manifest is left alone if it has more than twice as many entries as all
// smaller manifests together, so that a large manifest is not rewritten for a few new entries.
//
// Before each commit, the new manifests are read back and their entries are compared with the originals.
// A mismatch is ErrIntegrity.
func (m *Maintainer) RewriteManifests(ctx context.Context, ident table.Identifier, o ManifestsOptions) (ManifestsResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newManifestsResult(rep), err
}

// minManifestsSavedByRun is how many manifests a merge must eliminate in a scheduled run. Query planning does not notice
// fewer, whereas any commit can make the concurrent update of another engine fail.
const minManifestsSavedByRun = 10

// manifestsOp is the runner.Operation of the manifests step. All of its options come from the table's policy.
type manifestsOp struct{}

func (manifestsOp) Traits() runner.Traits {
	return runner.Traits{Name: result.StepManifests, FollowsBranch: true}
}

func (manifestsOp) Run(ctx context.Context, t runner.Target) (result.Step, error) {
	if rep, err := checkColumnFlags(t, result.StepManifests); err != nil {
		return rep, err
	}

	p := t.Policy.Manifests
	o := manifests.Options{TargetSize: int64(p.TargetSize), Where: p.Where, Memory: t.Memory, DryRun: t.DryRun, Cold: t.ColdManifests()}
	o.SmallFileBytes = planner.SmallFileSize(int64(t.Policy.Compact.MinFileSize), int64(t.Policy.Compact.TargetFileSize))
	if t.IsScheduled() {
		o.MinSaved = minManifestsSavedByRun
	}
	rep, err := manifests.Run(ctx, rewriteConfig(t), t.Table, runner.Hooked(t.Runner, o))
	return explained(t, rep, err)
}

// Recurrence tells a scheduled run when it must plan the manifest rewrite of an unchanged table again, instead of
// letting the hint skip it: after a change of the step's settings, or if its filter depends on the current time and now
// has another meaning.
func (manifestsOp) Recurrence(t runner.Target) runner.Recurrence {
	return runner.Recurrence{
		Settings: []any{t.Policy.Branch, t.Policy.Manifests},
		HasAged:  func(since time.Time) bool { return hasMoved(t, t.Policy.Manifests.Where, since) },
	}
}
