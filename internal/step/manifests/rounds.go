package manifests

import (
	"context"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/outcome"
)

const (
	// assumedMergeCostPerSecond is the speed of merging manifests that is assumed when deciding how many the first
	// round takes. It is in the unit of mergeCost, and amounts to about 10,000 entries per second. Later rounds use the
	// measured speed.
	assumedMergeCostPerSecond = 2 << 20
	// minRoundCost is the least work that a round is planned to do, in the unit of mergeCost. It keeps a very short
	// limit on holding the claim (commit.Config.MaxHold) from causing a commit for every few manifests.
	minRoundCost = 1 << 20
	// minRoundManifests is the fewest manifests that a round merges with each other, if that many are left, even if the
	// round then takes longer than planned. A round's output includes a small manifest that must be merged again, so
	// fewer inputs might make no progress.
	minRoundManifests = 4
	// After the first round, each round is sized to take the fraction holdShare of the time for which it may hold the
	// claim (commit.Config.MaxHold). It is given at most maxRoundGrowth times as much work as the previous round.
	holdShare      = 0.8
	maxRoundGrowth = 4
)

// rounds is the commit.Work of the manifests step. It divides the merge into rounds that each take about
// commit.Config.MaxHold, the time for which compactor may keep other writers waiting for the claim. Without that limit,
// there is a single round.
type rounds struct {
	committer *commit.Committer
	opts      Options

	// budget is how much work the next round may do, in the bytes that mergeCost estimates for each manifest. It is
	// infinite if the time for holding the claim has no limit.
	budget float64
	// pending holds the paths of the manifests that the next round may merge, and is nil before the first commit. Later
	// rounds ignore the manifests that other writers have added since, so that the step ends.
	pending map[string]bool
	// created has the manifests that earlier rounds wrote and that no later round has merged. It maps each path to the
	// number of entries.
	created map[string]int64
}

// Pending reports whether the previous round has left manifests to merge.
func (rs *rounds) Pending(context.Context) (bool, error) { return len(rs.pending) > 0, nil }

// Prepare plans on the round's version of the table, merges as many manifests as are expected to fit in the time for
// one round, and verifies the result. It returns nil if nothing is left to merge.
func (rs *rounds) Prepare(ctx context.Context, r *commit.Round) (commit.Prepared, error) {
	planned, err := newPlan(ctx, r.Table, rs.opts, rs.pending)
	if err != nil {
		return nil, err
	}
	isFirst := rs.pending == nil
	if isFirst {
		planned.addTo(&rs.committer.Result)
	}
	switch {
	case len(planned.groups) > 0:
	case isFirst:
		return nil, rs.committer.Conclude(outcome.NothingToDo, planned.emptyCode)
	default:
		clear(rs.pending)
		return nil, nil
	}

	planned, rest := planned.take(max(rs.budget, minRoundCost), rs.created)
	merged, err := newRewrite(ctx, r.Table, r.Files, rs.opts)
	if err == nil {
		err = merged.run(ctx, planned)
	}
	if err != nil {
		return nil, fmt.Errorf("rewrite manifests of %s: %w", rs.committer.Name(), err)
	}
	return &mergeCommit{rounds: rs, round: r, plan: planned, rest: rest, merged: merged}, merged.verify(ctx, r.Table)
}

// mergeCommit is the commit.Prepared of one round: manifests that are merged and verified, but not yet committed.
type mergeCommit struct {
	rounds *rounds
	round  *commit.Round
	plan   plan
	rest   map[string]bool // paths that are left for later rounds
	merged *rewrite
}

func (c *mergeCommit) Rebase(_ context.Context, tbl *table.Table) error {
	return c.merged.checkInputs(tbl)
}

func (c *mergeCommit) Stage(ctx context.Context, tbl *table.Table) (table.TableCommit, commit.Change, error) {
	staged, err := c.merged.stage(ctx, tbl, c.round.Files.InBackground(ctx), time.Now(), c.round.Summary(tbl))
	return staged, c.round.NewSnapshot(), err
}

// Committed adds the round to the report, and records which manifests remain. From the time that this round took, it
// sets how much work the next round does.
func (c *mergeCommit) Committed(snapshotID int64) {
	w := c.rounds
	c.round.Result.SnapshotID = &snapshotID

	// Until the first commit, the report holds the estimates of the plan.
	counts := w.committer.Result.Manifests
	if w.created == nil { // Replace the estimates.
		w.created = make(map[string]int64)
		counts.Rewritten = 0
	}

	// A manifest that one round writes and another merges counts as neither created nor rewritten.
	counts.Entries += c.merged.inputChecksum.n
	for path := range c.merged.replaced {
		if entries, isOurs := w.created[path]; isOurs {
			counts.Entries -= entries
			delete(w.created, path)
		} else {
			counts.Rewritten++
		}
		if c.plan.malformed[path] != "" {
			w.committer.Result.ManifestsRepaired++
		}
	}

	// If another round follows, it may merge this round's outputs again, because the last of them is usually small.
	for _, m := range c.merged.written {
		w.created[m.Path] = int64(m.ExistingFiles)
		if len(c.rest) > 0 {
			c.rest[m.Path] = true
		}
	}
	counts.Created = len(w.created)
	counts.After = c.plan.total - len(c.merged.replaced) + len(c.merged.written)
	w.pending = c.rest

	// Scale the budget by the measured speed. With a MaxHold of 15s, a round should take 12s. If this one took 6s, the
	// budget doubles. If it took 1s, the budget grows only fourfold.
	if maxHold := w.committer.Config().MaxHold; maxHold > 0 {
		w.budget = max(w.budget, minRoundCost) * min(maxRoundGrowth, holdShare*maxHold.Seconds()/c.round.Elapsed().Seconds())
	}
}

// Unused returns all of superseded, the manifest lists that failed commit attempts wrote, so that they are deleted.
// Each attempt writes its own list, so the committed snapshot references none of them.
func (*mergeCommit) Unused(superseded []string) []string { return superseded }
