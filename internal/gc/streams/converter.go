package streams

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/writer"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// converterKey is the snapshot summary key in which Flink's ConvertEqualityDeletes task (Iceberg 1.12) records its
// position. The task replays the snapshots of a staging branch, one by one, onto a target branch. Its only state is
// this key in its commits to the target, which holds the ID of the last snapshot that it replayed. It silently skips
// snapshots that have expired.
const converterKey = writer.FlinkConverterKey

// addConverterSources protects the snapshots that Flink's ConvertEqualityDeletes task has yet to replay. It adds the
// task as a writer to each branch that it reads, as if the last snapshot that it replayed were its last commit there.
// Expiration then retains that snapshot and all later ones.
//
// Metadata does not name the branch that the task reads, so every branch that descends from that snapshot counts. If
// the task's target branch descends from it, the task works within that branch, and no other branch counts.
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

// depthOf returns the distance of the snapshot id from the head of the branch, which has depth 0. It returns -1 if the
// branch does not descend from that snapshot. If the snapshot has expired but its child has not, the result is the
// depth of the child.
func (h branchHistory) depthOf(id int64) int {
	if depth := slices.IndexFunc(h.chain, func(s *table.Snapshot) bool { return s.SnapshotID == id }); depth >= 0 {
		return depth
	}
	return slices.IndexFunc(h.chain, func(s *table.Snapshot) bool { return s.ParentSnapshotID != nil && *s.ParentSnapshotID == id })
}

// CheckNotStaging returns ErrSkipped if the branch that tbl selects (branchview.Name) must not be compacted, because it
// is the staging branch of Flink's ConvertEqualityDeletes task. The task would stop for good at a snapshot that removes
// data files, and would copy new deletion vectors to its target branch.
//
// Only a task that has committed within maxAge counts. Zero means DefaultMaxAge, and a negative value disables the
// check.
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
