package streams

import (
	"cmp"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/result"
)

// Branches holds the ancestry of each branch of a table, and the streaming writers that have committed to it.
// Expiration uses it to find the snapshots that those writers need in order to be restored.
type Branches []branchHistory

// BranchesOf returns the branches of a table and their streaming writers. It omits the branches named in dropped, which
// the expiration removes.
//
// An unknown key in a snapshot summary counts as a writer's bookmark, unless the operator has listed it in
// harmlessKeys. Keys of the sinks for Flink, Kafka Connect or Spark cannot be declared harmless this way.
func BranchesOf(meta table.Metadata, dropped, harmlessKeys []string) Branches {
	return slices.DeleteFunc(branchHistories(meta, harmlessKeys...), func(h branchHistory) bool { return slices.Contains(dropped, h.name) })
}

// NeedsCompleteHistory returns the name of a branch that would lose one of the expiring snapshots although it must keep
// all of its history, or "". That is a branch of a format v3 table into which a Flink job upserts: the job's commits
// fail for good once any ancestor is missing. A branch that has already lost an ancestor does not count. Only a job
// that has committed within maxAge before now counts, but maxAge is raised to at least DefaultMaxAge.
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

// Required finds the streaming writers that could not be restored if the expiring snapshots were removed. It returns
// those writers, for the report, and the IDs of all snapshots that they need. A writer counts until maxAge after its
// last commit. A maxAge of zero means DefaultMaxAge, and a negative value disables the protection.
//
// A writer needs its last commit and every later snapshot of the branch. When it is restored, it follows parent IDs
// from the head to find that commit. If it reaches a gap first, it commits its last rows a second time.
//
// For example, main has the snapshots S1 to S6, of which S1 to S4 are old enough to expire. A Flink job committed S3
// and stopped 10 days ago, and other commits followed. The job needs S3 to S6, so only S1 and S2 expire. With the
// default of 30 days, S3 and S4 can expire 20 days from now, or as soon as the job commits again.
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

			// The writer needs the first length snapshots from the head. Count those of them that would expire.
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

// hasFlinkV3Upserts reports whether a Flink job that has committed since activeSince upserts into the branch of a
// format v3 table, and so needs the branch's complete history. It returns false if part of that history has already
// expired. The branch must have a snapshot.
//
// On format v3, Flink writes a deletion vector when a key changes twice within a checkpoint. Its sinks set no starting
// snapshot for validation, so Iceberg's MergingSnapshotProducer validates the commit against every ancestor and fails
// if one is missing. The next run of a batch job fails in the same way, so finished jobs count too.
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
