package sweep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
)

// Backlog describes the work that a sweep has left in one snapshot.
type Backlog struct {
	// Obstacle says why compaction cannot rewrite some of the files, as far as the manifests show. It may be empty.
	Obstacle string

	dataFiles    map[manifest.PathHash]bool
	hasKeys      bool // an equality delete from before the sweep is left
	isSkipped    bool // the table has deletes, but cannot be planned
	oldestDelete *snapshot.Entry
}

// IsEmpty reports whether the sweep has nothing left to do.
func (b Backlog) IsEmpty() bool { return len(b.dataFiles) == 0 && !b.hasKeys && !b.isSkipped }

// CountFiles returns the number of data files to rewrite. It is 0 if compaction skips the whole table.
func (b Backlog) CountFiles() int { return len(b.dataFiles) }

// Finder finds the backlog of a sweep. It opens no data files.
type Finder struct {
	// Plan has the options of the table's compaction. Its SweepSequence identifies the sweep, and its Where limits the
	// backlog.
	Plan    planner.Options
	TempDir string // see tableplan.NewBatches
}

// Find returns the backlog in the current snapshot of tbl.
func (f Finder) Find(ctx context.Context, tbl *table.Table) (Backlog, error) {
	b := Backlog{dataFiles: map[manifest.PathHash]bool{}}
	if mayHave, err := mayHaveDeletes(ctx, tbl); !mayHave || err != nil {
		return b, err
	}

	err := f.forEachPlan(ctx, tbl, func(p *planner.Plan) error {
		if p.Snapshot == nil {
			b.isSkipped = true
			b.Obstacle = p.Reason
			return nil
		}

		for _, d := range p.Snapshot.Deletes.All {
			if d.File.ContentType() == iceberg.EntryContentEqDeletes && d.Sequence <= f.Plan.SweepSequence {
				b.hasKeys = true
			}
			if b.oldestDelete == nil || d.Sequence < b.oldestDelete.Sequence {
				b.oldestDelete = d
			}
		}
		for _, e := range p.Snapshot.Data {
			if e.Borrowed || !p.Snapshot.Matches(e) || !p.NeedsSweep(e) {
				continue
			}
			b.dataFiles[manifest.HashPath(e.Path())] = true
			reason, err := p.SkipReason(e)
			if err != nil {
				return err
			}
			if reason != "" && b.Obstacle == "" {
				b.Obstacle = e.Path() + ": " + reason
			}
		}
		return nil
	})
	return b, err
}

// FindLeft returns the backlog in after, without the data files that had no deletes in before. before is the version
// that a compaction of this sweep has started from. The deletes of those files are newer than the sweep, and waiting for
// them would keep the sweep of a busy table from ending.
func (f Finder) FindLeft(ctx context.Context, before, after *table.Table) (Backlog, error) {
	b, err := f.Find(ctx, after)
	if err != nil || b.CountFiles() == 0 || before == after {
		return b, err
	}

	err = f.forEachPlan(ctx, before, func(p *planner.Plan) error {
		if p.Snapshot == nil {
			return nil
		}
		for _, e := range p.Snapshot.Data {
			if !e.Borrowed && !p.NeedsSweep(e) {
				delete(b.dataFiles, manifest.HashPath(e.Path()))
			}
		}
		return nil
	})
	return b, err
}

// forEachPlan calls visit with the plan of each batch of tbl.
func (f Finder) forEachPlan(ctx context.Context, tbl *table.Table, visit func(*planner.Plan) error) (err error) {
	o := f.Plan
	o.MaxFiles = 0             // It would end the batches early.
	o.DeleteRatioThreshold = 1 // Lower ratios make the planner ask the store for the ages of files.
	batches := tableplan.NewBatches(o, f.TempDir)
	batches.IsEstimate = true
	defer func() { err = errors.Join(err, batches.Close()) }()

	for batches.More() {
		p, err := batches.Next(ctx, tbl)
		if err == nil {
			err = visit(p)
		}
		if err != nil {
			return fmt.Errorf("find the files with deletes: %w", err)
		}
	}
	return nil
}

// mayHaveDeletes reports whether the manifest list of the current snapshot has a delete manifest with live entries.
func mayHaveDeletes(ctx context.Context, tbl *table.Table) (bool, error) {
	if tbl.CurrentSnapshot() == nil {
		return false, nil
	}
	_, manifests, err := manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot())
	return slices.ContainsFunc(manifests, func(m iceberg.ManifestFile) bool { return manifest.HasDeletes(m) && !manifest.HasNoLiveEntries(m) }), err
}

// HasDeletesFromBefore reports whether a delete file of b is known to be older than cutoff. Its rows may have been
// deleted even earlier. b must be a backlog of tbl.
func (b Backlog) HasDeletesFromBefore(ctx context.Context, tbl *table.Table, cutoff time.Time) (bool, error) {
	d := b.oldestDelete
	if d == nil { // The table could not be planned, so only its last commit gives a bound.
		return b.isSkipped && tbl.CurrentSnapshot().TimestampMs < cutoff.UnixMilli(), nil
	}

	addedBy, isExact := snapshot.AddedBy(tbl)(d)
	if isOld := !addedBy.IsZero() && addedBy.Before(cutoff); isOld || isExact {
		return isOld, nil
	}
	modified, err := snapshot.ModificationTimes(ctx, tbl, []*snapshot.Entry{d})
	return !modified[d.Path()].IsZero() && modified[d.Path()].Before(cutoff), err
}
