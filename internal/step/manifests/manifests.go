// Package manifests is the step that merges small manifests and repairs malformed ones. It changes no
// data or delete file. Before each commit, it reads the new manifests back and compares their entries
// with the originals.
package manifests

import (
	"cmp"
	"context"
	"math"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// DefaultTargetSize is Iceberg's default target manifest size, in bytes.
const DefaultTargetSize = 8 << 20

// Options configures Run.
type Options struct {
	// TargetSize is the desired size of a manifest in bytes. 0 means DefaultTargetSize, 8 MiB.
	TargetSize int64
	// Memory is the memory budget in bytes, a quarter of which buffers entries for sorting. 0 means 1 GiB.
	Memory int64
	// Where is a SQL condition that restricts the merge to the manifests that list at least one file that may match it.
	// If it is empty, all manifests are considered.
	Where string
	// MinSaved, if positive, leaves the manifests alone unless a merge eliminates that many, repairs a malformed one, or drops
	// the entries of an old deletion.
	MinSaved int
	// DryRun reports the plan, and neither writes nor commits anything.
	DryRun bool

	// SmallFileBytes is the size below which a data file is small. If only a few entries are for small files, they go
	// into a manifest of their own. The next compaction replaces those files, and then need not copy the other entries.
	// With 0, no entries are set apart.
	SmallFileBytes int64
	// Cold lists manifests that an earlier run has checked for errors. Run checks them again only if it merges them. If
	// Cold is nil, no manifest counts as checked.
	Cold *snapshot.Cold
}

// Run merges the small manifests of tbl's current snapshot, and rewrites the malformed ones. That snapshot may be the
// head of another branch than main; see package branchview. tbl may have been loaded without the claim, because it only
// determines whether there is work: Run reloads the table and plans again under the claim.
func Run(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) (result.Step, error) {
	o.TargetSize = cmp.Or(o.TargetSize, DefaultTargetSize)
	o.Memory = cmp.Or(o.Memory, 1<<30)
	committer := commit.Begin(cfg, result.StepManifests, tbl)
	committer.Result.Manifests = &result.Manifests{}
	rep, err := committer.End(ctx, run(ctx, committer, tbl, o))

	// The counts come from the plan. Except in a dry run, they apply only if it was committed.
	if commits, _ := rep.Committed(); commits == 0 && rep.Status != outcome.Planned {
		counts := rep.Manifests
		counts.After = counts.Before
		counts.Rewritten = 0
		counts.Created = 0
	}
	return rep, err
}

// run plans the merge, checks that the table is intact and may be changed, and commits the merge in rounds. It sets the
// step's status in committer.
func run(ctx context.Context, committer *commit.Committer, tbl *table.Table, o Options) error {
	// Plan without the claim, so that a table without work never delays its writers.
	planned, err := newPlan(ctx, tbl, o, nil)
	if err != nil {
		return err
	}
	planned.addTo(&committer.Result)
	if len(planned.groups) == 0 {
		return committer.Conclude(outcome.NothingToDo, planned.emptyCode)
	}

	if err := committer.CheckWritable(ctx, tbl); err != nil {
		return err
	}
	if err := committer.CheckMetadata(ctx, tbl, o.Where, o.Cold.Without(planned.inputs())); err != nil {
		return err
	}
	if o.DryRun {
		committer.PreviewFollowers(tbl)
		return committer.Conclude(outcome.Planned, result.MergePlanned)
	}

	// Each round plans again under the claim, and commits that plan. Without MaxHold, one round does all the work.
	w := &rounds{committer: committer, opts: o, budget: math.Inf(1)}
	if maxHold := committer.Config().MaxHold; maxHold > 0 {
		w.budget = assumedMergeCostPerSecond * maxHold.Seconds()
	}

	// Every run makes the first commit, however little time or rounds it has.
	if err := committer.RunOnce(ctx, commit.ClaimWork, w.Prepare); err != nil || committer.IsConcluded() {
		return err
	}
	if err := committer.Run(ctx, commit.ClaimWork, w); err != nil {
		return err
	}
	if len(w.pending) > 0 {
		committer.Result.Limits.Rounds = committer.Config().MaxRounds
	}
	return committer.Conclude(outcome.Done, result.Merged)
}
