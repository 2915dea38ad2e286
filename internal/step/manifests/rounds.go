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
	// assumedMergeCostPerSecond sizes the first round. It amounts to about 10,000 entries.
	assumedMergeCostPerSecond = 2 << 20
	// minRoundCost keeps a very short MaxHold from causing a commit for every few manifests.
	minRoundCost = 1 << 20
	// minRoundManifests ensures progress: a round leaves at most one small manifest per group.
	minRoundManifests = 4
	// A round aims at holdShare of MaxHold, and does at most maxRoundGrowth times the work of the last.
	holdShare      = 0.8
	maxRoundGrowth = 4
)

// rounds is the commit.Work that merges manifests in rounds of about MaxHold each.
type rounds struct {
	committer *commit.Committer
	opts      Options

	budget float64 // total mergeCost of the next round
	// pending holds the paths that the next round may merge, and is nil before the first commit. Later
	// rounds ignore what other writers have added since, so that the step ends.
	pending map[string]bool
	created map[string]int64 // entry counts of the step's manifests that are still in the table, by path
}

func (rs *rounds) Pending(context.Context) (bool, error) { return len(rs.pending) > 0, nil }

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

// mergeCommit is the commit.Prepared of one round.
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

func (c *mergeCommit) Committed(snapshotID int64) {
	w := c.rounds
	c.round.Result.SnapshotID = &snapshotID

	// Add the round to the report, and leave the rest to the next round.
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

	for _, m := range c.merged.written {
		w.created[m.Path] = int64(m.ExistingFiles)
		if len(c.rest) > 0 {
			c.rest[m.Path] = true
		}
	}
	counts.Created = len(w.created)
	counts.After = c.plan.total - len(c.merged.replaced) + len(c.merged.written)
	w.pending = c.rest

	if maxHold := w.committer.Config().MaxHold; maxHold > 0 {
		w.budget = max(w.budget, minRoundCost) * min(maxRoundGrowth, holdShare*maxHold.Seconds()/c.round.Elapsed().Seconds())
	}
}

// Unused returns all files of earlier requests, because each writes its own manifest list.
func (*mergeCommit) Unused(superseded []string) []string { return superseded }
