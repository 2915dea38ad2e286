package maintenance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

const streamOverrideHint = "to override, lower expire.stream_max_age (--stream-max-age; 0s disables the protection)"

// protectStreams removes from a plan the snapshots that streaming writers need. If the operator
// named such a snapshot explicitly, it returns ErrSkipped instead of expiring only the others.
func protectStreams(meta table.Metadata, plan expirationPlan, o ExpireOptions, now time.Time) (expirationPlan, error) {
	if len(plan.snapshots) == 0 {
		return plan, nil
	}

	named := len(o.SnapshotIDs) > 0
	maxAge := cmp.Or(o.StreamMaxAge, DefaultStreamMaxAge)
	expiring := setOf(plan.ids())
	branches := slices.DeleteFunc(branchHistories(meta), func(h branchHistory) bool { return slices.Contains(plan.refs, h.name) })

	// Truncating the history cannot be undone, so a lower stream age does not disable this check.
	activeSince := now.Add(-max(maxAge, DefaultStreamMaxAge))
	for _, h := range branches {
		if o.AllowFlinkV3Upsert || len(idsAmong(h.chain, expiring)) == 0 || !h.hasFlinkV3Upserts(meta, activeSince) {
			continue
		}

		reason := fmt.Sprintf("Flink upserts into branch %s of this format v3 table, and with Iceberg 1.11 and 1.12 its commits fail permanently "+
			"(\"Cannot determine history\") once any snapshot of the branch has expired; if the job is retired or you have confirmed that its Iceberg version is not affected, "+
			"override with expire.allow_flink_v3_upsert (--allow-flink-v3-upsert)", h.name)
		if named {
			return expirationPlan{}, fmt.Errorf("%s: %w", reason, outcome.ErrSkipped)
		}
		return expirationPlan{skipReason: reason}, nil
	}

	if maxAge > 0 {
		plan.retainStreams(branches, maxAge, now)
	}
	if named && len(plan.streams) > 0 {
		return expirationPlan{}, fmt.Errorf("restoring %s requires %d of the named snapshots; %s: %w",
			plan.streams[0], plan.streams[0].Snapshots, streamOverrideHint, outcome.ErrSkipped)
	}
	return plan, nil
}

// retainStreams retains the chain from each writer's last commit to the head of its branch. A
// restored writer follows parent IDs from the head. If it reaches a gap first, it commits its last
// batch again.
func (p *expirationPlan) retainStreams(branches []branchHistory, maxAge time.Duration, now time.Time) {
	expiring := setOf(p.ids())
	retained := map[int64]bool{}
	for _, h := range branches {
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
			p.streams = append(p.streams, result.RetainedStream{
				Engine: w.engine, Writer: w.name, Operator: w.operator, Branch: h.name,
				SnapshotID: h.chain[w.depths[0]].SnapshotID, Snapshots: needed, Until: until,
			})
		}

		for _, s := range h.chain[:longest] {
			retained[s.SnapshotID] = true
		}
	}
	p.snapshots = slices.DeleteFunc(p.snapshots, func(s table.Snapshot) bool { return retained[s.SnapshotID] })
}

// idsAmong returns the IDs of the snapshots in chain that are members of set.
func idsAmong(chain []*table.Snapshot, set map[int64]bool) []int64 {
	var ids []int64
	for _, s := range chain {
		if set[s.SnapshotID] {
			ids = append(ids, s.SnapshotID)
		}
	}
	return ids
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
