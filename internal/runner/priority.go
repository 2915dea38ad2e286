package runner

import (
	"math/rand/v2"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/result"
)

// rank records the values that determine the table's priority. They come from snapshot summaries.
func (r *tableRun) rank(tgt Target) {
	md := tgt.policyView().Metadata()
	r.benefit = estimatePlan(md, int64(tgt.Policy.Compact.TargetFileSize)).Benefit()
	r.lastCompacted = history.LastCompaction(md)
}

// fairOrder reorders tables for a run that may not reach them all. It alternates between the neediest
// table, the least recently compacted table and a random table. The random choice is for steps such as
// expiration, which leave no record of when they last ran.
func fairOrder(neediest []*tableRun) []*tableRun {
	if len(neediest) < 2 {
		return neediest
	}

	shuffled := func() []*tableRun {
		out := slices.Clone(neediest)
		rand.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
		return out
	}
	oldest := shuffled()
	slices.SortStableFunc(oldest, func(a, b *tableRun) int { return a.lastCompacted.Compare(b.lastCompacted) })
	orders := [][]*tableRun{neediest, oldest, shuffled()}

	// A single round can outlast a run, so the table with which the last run ended does not go first.
	if first := neediest[0]; first == oldest[len(oldest)-1] && !first.lastCompacted.IsZero() {
		orders[0], orders[1] = oldest, neediest
	}

	out := make([]*tableRun, 0, len(neediest))
	seen := map[*tableRun]bool{}
	for i := range neediest {
		for _, order := range orders {
			if run := order[i]; !seen[run] {
				seen[run] = true
				out = append(out, run)
			}
		}
	}
	return out
}

// estimatePlan stands in for the plan of a table that a precheck does not plan. It uses only the current
// snapshot's summary, and returns nil if that shows no surplus files. target is the target file size in bytes.
func estimatePlan(md table.Metadata, target int64) *result.Plan {
	snap := md.CurrentSnapshot()
	if snap == nil || target < 1 {
		return nil
	}

	files, bytes := history.Count(snap, "total-data-files"), history.Count(snap, "total-files-size")
	surplus := files - max(1, (bytes+target-1)/target) + history.Count(snap, "total-delete-files")
	if surplus <= 0 || files == 0 {
		return nil
	}
	ratio := min(1, float64(surplus)/float64(files))
	return &result.Plan{Total: result.GroupTotals{Files: int(surplus), Bytes: int64(float64(bytes) * ratio)}}
}
