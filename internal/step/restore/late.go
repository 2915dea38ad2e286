package restore

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/writer"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/tablepath"
	"compactor/internal/trash"
)

// runsTimeout limits the request with which RunLate starts, so that a slow store does not delay the other steps.
const runsTimeout = 10 * time.Second

// LateOptions configures RunLate.
type LateOptions struct {
	// Snapshots are the table's snapshots that no earlier call has examined.
	Snapshots []table.Snapshot
	// DryRun only checks that the files can be restored, and copies nothing.
	DryRun bool
	// IsEstimate reads no manifest. The result has the status Planned if the trash has any orphans.
	IsEstimate bool
}

// RunLate restores the files that orphan removal has moved to the trash, and that a slow writer has committed since.
// It does not restore the files of expired snapshots, or files that Flink or Kafka Connect has added, because the
// commit may be a replay. Unless the trash has orphans, it sends at most one request.
//
// A file that cannot be restored does not stop the others; the error then wraps ErrPartial. If the search fails, the
// result has WasDeferred set instead of an error: most tables need nothing, and the other steps report a table that is
// unreadable.
func RunLate(ctx context.Context, cfg commit.Config, tbl *table.Table, o LateOptions) (result.Step, error) {
	snapshots := slices.DeleteFunc(slices.Clone(o.Snapshots), func(s table.Snapshot) bool { return writer.Of(&s).MayReplay })
	r, err := newRestoration(ctx, cfg, tbl, Options{AllRuns: true, DryRun: o.DryRun})
	late := &lateOrphans{restoration: r}
	if err == nil && len(snapshots) > 0 {
		listCtx, cancel := context.WithTimeout(ctx, runsTimeout)
		defer cancel()
		late.runs, err = r.trash.OrphanRuns(listCtx)
	}

	if len(late.runs) > 0 {
		if o.IsEstimate {
			return r.committer.End(ctx, r.committer.Conclude(outcome.Planned, result.RestorePlanned))
		}
		err = late.restoreAddedBy(ctx, tbl, snapshots)
	}
	if err != nil {
		r.committer.Log.Debug().Err(err).Msg("cannot search the trash for orphans that were committed")
		r.committer.Result.WasDeferred = true
	}

	err = r.conclude()
	if r.rep.Restored > 0 {
		r.committer.Result.Notes = append(r.committer.Result.Notes,
			"a writer has committed files after they were removed as orphans; raise orphans.older_than above the duration of its writes")
	}
	if r.rep.Restored > 0 && !o.DryRun {
		r.committer.Log.Warn().Int("files", r.rep.Restored).Msg("restored orphans that a slow writer has committed")
	}
	return r.committer.End(ctx, err)
}

// lateOrphans holds the state of one call of RunLate.
type lateOrphans struct {
	restoration *restoration
	runs        []string          // the runs of the trash that hold orphans
	trashed     result.PathHashes // the files of those runs

	mu sync.Mutex
	// wanted has the files to restore next, by canonical path. The value is the size that the table has recorded, or 0.
	wanted map[string]int64
}

// restoreAddedBy restores the orphans that snapshots have added to tbl. A writer may have stored its manifests early
// too, so it restores the manifest lists first, then the manifests, and then the data and delete files.
func (l *lateOrphans) restoreAddedBy(ctx context.Context, tbl *table.Table, snapshots []table.Snapshot) error {
	l.trashed = result.PathHashes{}
	l.wanted = map[string]int64{}
	if err := l.forEachOrphan(ctx, func(f trash.File) { l.trashed[tablepath.Parse(f.Path).Hash().Lo] = true }); err != nil {
		return err
	}

	for _, s := range snapshots {
		l.want(s.ManifestList, 0)
	}
	if err := l.restoreWanted(ctx); err != nil {
		return err
	}

	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return err
	}
	reader = reader.PathsOnly()
	reader.IgnoreMissing = true
	manifests, err := reader.Unseen(ctx, snapshots, map[string]bool{})
	if err != nil {
		return err
	}
	isExamined := history.IDSet(history.IDs(snapshots))
	manifests = slices.DeleteFunc(manifests, func(m iceberg.ManifestFile) bool { return !isExamined[m.SnapshotID()] })
	for _, m := range manifests {
		l.want(m.FilePath(), 0)
	}
	if err := l.restoreWanted(ctx); err != nil {
		return err
	}

	// A merged manifest also lists files that other writers have added.
	err = reader.All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) {
		if isExamined[e.SnapshotID()] {
			l.want(e.DataFile().FilePath(), e.DataFile().FileSizeBytes())
		}
	})
	if err != nil {
		return err
	}
	return l.restoreWanted(ctx)
}

// want selects a file for the next restoreWanted, if it is among the orphans. It is safe for concurrent use.
func (l *lateOrphans) want(path string, size int64) {
	if p := tablepath.Parse(path); l.trashed[p.Hash().Lo] {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.wanted[p.String()] = size
	}
}

// restoreWanted restores the newest copy of each wanted file. A copy of another size is an earlier file with the same
// name, and is ignored.
func (l *lateOrphans) restoreWanted(ctx context.Context) error {
	if len(l.wanted) == 0 {
		return nil
	}
	defer clear(l.wanted)

	copies := map[string]trash.File{}
	err := l.forEachOrphan(ctx, func(f trash.File) {
		size, isWanted := l.wanted[tablepath.Canonical(f.Path)]
		if isWanted && (size == 0 || size == f.Bytes) && f.Run > copies[f.Path].Run {
			copies[f.Path] = f
		}
	})
	if err != nil {
		return err
	}
	return l.restoration.restore(ctx, copies)
}

func (l *lateOrphans) forEachOrphan(ctx context.Context, visit func(trash.File)) error {
	for _, run := range l.runs {
		for f, err := range l.restoration.trash.FilesOfRun(ctx, run) {
			if err != nil {
				return err
			}
			visit(f)
		}
	}
	return nil
}
