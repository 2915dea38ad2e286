package runner

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

// rank records the values that determine the table's priority. They come from snapshot summaries.
func (r *tableRun) rank(tgt Target) {
	md := tgt.policyView().Metadata()
	r.benefit = estimateBenefit(md, int64(tgt.Policy.Compact.TargetFileSize))
	r.lastCompacted = history.LastCompaction(md)
}

// compareNeed orders tables by their bytes in small files, largest first.
func compareNeed(a, b *tableRun) int {
	return cmp.Or(cmp.Compare(b.benefit.SmallBytes, a.benefit.SmallBytes), cmp.Compare(b.benefit.Files, a.benefit.Files))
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

	out, seen := make([]*tableRun, 0, len(neediest)), map[*tableRun]bool{}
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

// compactionBenefit estimates how much a table would benefit from compaction.
type compactionBenefit struct {
	SmallBytes  int64 // estimated bytes in surplus files
	Files       int64 // live data files
	DeleteFiles int64 // live delete files
}

// estimateBenefit uses only the current snapshot's summary, so that many tables can be ranked
// without reading any file. target is the target data file size in bytes. It returns the zero value if
// the summary has no totals, even though planning may find work.
func estimateBenefit(md table.Metadata, target int64) compactionBenefit {
	snap := md.CurrentSnapshot()
	if snap == nil || snap.Summary == nil || target < 1 {
		return compactionBenefit{}
	}

	total := func(key string) int64 { return max(0, snap.Summary.Properties.GetInt64(key, 0)) }
	n := compactionBenefit{Files: total("total-data-files"), DeleteFiles: total("total-delete-files")}
	bytes := total("total-files-size")
	ideal := max(1, (bytes+target-1)/target)
	if surplus := n.Files - ideal + n.DeleteFiles; surplus > 0 && n.Files > 0 {
		surplusRatio := float64(surplus) / float64(max(n.Files, surplus))
		n.SmallBytes = int64(float64(bytes) * surplusRatio)
	}
	return n
}
