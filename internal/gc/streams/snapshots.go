package streams

import (
	"cmp"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/result"
)

// Branches is the history of a table's branches, as restored writers would search it.
type Branches []branchHistory

// BranchesOf returns the branches of a table, except those in dropped. harmlessKeys are the summary keys
// that the operator has declared not to be bookmarks. Keys of the known engines are ignored there.
func BranchesOf(meta table.Metadata, dropped, harmlessKeys []string) Branches {
	return slices.DeleteFunc(branchHistories(meta, harmlessKeys...), func(h branchHistory) bool { return slices.Contains(dropped, h.name) })
}

// NeedsCompleteHistory returns a branch on which a Flink job could no longer commit if the expiring
// snapshots were removed, or "".
func (b Branches) NeedsCompleteHistory(meta table.Metadata, expiring map[int64]bool, maxAge time.Duration, now time.Time) string {
	// Truncating the history cannot be undone, so a lower stream age does not disable this check.
	activeSince := now.Add(-max(maxAge, DefaultMaxAge))
	for _, h := range b {
		isTruncated := slices.ContainsFunc(h.chain, func(s *table.Snapshot) bool { return expiring[s.SnapshotID] })
		if isTruncated && h.hasFlinkV3Upserts(meta, activeSince) {
			return h.name
		}
	}
	return ""
}

// Required returns the snapshots that writers need, and the writers that need an expiring one. It
// covers the chain from each writer's last commit to the head of its branch. A
// restored writer follows parent IDs from the head. If it reaches a gap first, it commits its last
// batch again.
func (b Branches) Required(expiring map[int64]bool, maxAge time.Duration, now time.Time) (retained map[int64]bool, writers []result.RetainedStream) {
	maxAge = cmp.Or(maxAge, DefaultMaxAge)
	if maxAge < 0 {
		return nil, nil
	}

	retained = map[int64]bool{}
	for _, h := range b {
		// Every required chain starts at the head, so the longest chain contains the others.
		longest := 0
		var expiringDepths []int
		for depth, s := range h.chain {
			if expiring[s.SnapshotID] {
				expiringDepths = append(expiringDepths, depth)
			}
		}

		for _, w := range h.writers {
			until := time.UnixMilli(w.last.TimestampMs).Add(maxAge).UTC()
			if until.Before(now) {
				continue
			}
			length := len(h.requiredChain(w))
			needed, _ := slices.BinarySearch(expiringDepths, length)
			if needed == 0 {
				continue
			}

			longest = max(longest, length)
			writers = append(writers, result.RetainedStream{
				Engine: w.engine, Writer: w.name, Operator: w.operator, Branch: h.name,
				SnapshotID: h.chain[w.depths[0]].SnapshotID, Snapshots: needed, Until: until,
			})
		}

		for _, s := range h.chain[:longest] {
			retained[s.SnapshotID] = true
		}
	}
	return retained, writers
}

// hasFlinkV3Upserts reports whether a Flink job depends on the complete history of a nonempty branch.
//
// On format v3, Flink writes a deletion vector when a key changes twice within a checkpoint. Its
// sinks set no starting snapshot for validation, so Iceberg's MergingSnapshotProducer validates
// the commit against every ancestor and fails if one is missing. The next run of a batch job
// fails in the same way, so finished jobs count too.
func (h branchHistory) hasFlinkV3Upserts(meta table.Metadata, activeSince time.Time) bool {
	// Once the history is truncated, retaining the remainder helps nobody.
	truncated := h.chain[len(h.chain)-1].ParentSnapshotID != nil
	if meta.Version() < 3 || truncated {
		return false
	}

	// A job that writes to a table with a primary key may not have received an update yet.
	upserts := manifest.HasPrimaryKey(meta)
	active := false
	for _, w := range h.writers {
		if w.engine == result.StreamFlink {
			active = active || w.last.TimestampMs >= activeSince.UnixMilli()
			upserts = upserts || slices.ContainsFunc(w.depths, func(depth int) bool { return addsDeleteFiles(h.chain[depth].Summary) })
		}
	}
	return active && upserts
}

func addsDeleteFiles(summary *table.Summary) bool {
	counters := []string{"added-delete-files", "added-equality-delete-files", "added-dvs"}
	return slices.ContainsFunc(counters, func(key string) bool { return summary.Properties.GetInt(key, 0) > 0 })
}
