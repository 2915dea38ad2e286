package streams

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// Flink's ConvertEqualityDeletes task (Iceberg 1.12) replays the snapshots of a staging branch, one by
// one, onto a target branch. It has no other state than converterKey in its commits to the target, which
// holds the ID of the last snapshot that it replayed. It silently skips snapshots that have expired.
const converterKey = bookmark.FlinkConverterKey

// addConverterSources adds each converter as a writer to the branches that it reads, so that the
// snapshots after its position are retained. Metadata does not name the staging branch, so every
// branch that has the position counts, unless the converter works within its target branch.
func addConverterSources(histories []branchHistory) {
	for t, target := range histories {
		i := slices.IndexFunc(target.writers, func(w *streamWriter) bool { return w.engine == result.StreamConverter && !w.isSource })
		if i < 0 {
			continue
		}
		last := target.writers[i].last
		position, err := strconv.ParseInt(last.Summary.Properties[converterKey], 10, 64)
		if err != nil {
			continue
		}

		inPlace := target.depthOf(position) >= 0
		for s := range histories {
			if source, depth := &histories[s], histories[s].depthOf(position); depth >= 0 && (s == t || !inPlace) {
				id := streamID{engine: result.StreamConverter, name: converterKey}
				source.writers = append(source.writers, &streamWriter{streamID: id, last: last, depths: []int{depth}, isSource: true, isStaging: !inPlace})
			}
		}
	}
}

// depthOf returns a snapshot's distance from the head, or -1 if the branch does not descend from it.
// If the snapshot is the newest that has expired, the result is the depth of its child.
func (h branchHistory) depthOf(id int64) int {
	if depth := slices.IndexFunc(h.chain, func(s *table.Snapshot) bool { return s.SnapshotID == id }); depth >= 0 {
		return depth
	}
	return slices.IndexFunc(h.chain, func(s *table.Snapshot) bool { return s.ParentSnapshotID != nil && *s.ParentSnapshotID == id })
}

// CheckNotStaging returns ErrSkipped if a converter that committed within maxAge reads the branch of tbl.
// It stops for good at a snapshot that removes data files, and would copy new deletion vectors to its
// target.
func CheckNotStaging(tbl *table.Table, maxAge time.Duration) error {
	if tbl.Metadata().Version() < 3 || maxAge < 0 { // The converter requires deletion vectors.
		return nil
	}

	activeSince := time.Now().Add(-cmp.Or(maxAge, DefaultMaxAge)).UnixMilli()
	for _, h := range branchHistories(tbl.Metadata()) {
		isRead := slices.ContainsFunc(h.writers, func(w *streamWriter) bool { return w.isStaging && w.last.TimestampMs >= activeSince })
		if isRead && h.name == branchview.Name(tbl) {
			return outcome.WithLimitation(outcome.LimitationStagingBranch, fmt.Errorf("%s is the staging branch of Flink's ConvertEqualityDeletes task, which a compaction "+
				"would stop permanently; compact the task's target branch instead, or run compact with --stream-max-age 0s if the task is retired: %w", h.name, outcome.ErrSkipped))
		}
	}
	return nil
}
