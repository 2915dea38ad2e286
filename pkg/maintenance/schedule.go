package maintenance

import (
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/result"
)

// LastCompaction returns when compactor last committed a compaction, according to the retained history of
// the current snapshot. It returns the zero time if there is no such snapshot.
func LastCompaction(md table.Metadata) time.Time {
	var last time.Time
	for _, s := range branchview.History(md) {
		if s.Summary == nil || !preservesRows(s.Summary) || s.Summary.Properties[SummaryRunID] == "" {
			continue
		}
		round := s.Summary.Properties[SummaryRound]
		isCompaction := round != result.StepRepair && !strings.HasPrefix(round, roundManifests)
		if at := time.UnixMilli(s.TimestampMs); isCompaction && at.After(last) {
			last = at
		}
	}
	return last
}

// CompactionBenefit estimates how much a table would benefit from compaction.
type CompactionBenefit struct {
	SmallBytes  int64 // estimated bytes in surplus files
	Files       int64 // live data files
	DeleteFiles int64 // live delete files
}

// EstimateBenefit uses only the current snapshot's summary, so that many tables can be ranked
// without reading any file. target is the target data file size in bytes. It returns the zero value if
// the summary has no totals, even though planning may find work.
func EstimateBenefit(md table.Metadata, target int64) CompactionBenefit {
	snap := md.CurrentSnapshot()
	if snap == nil || snap.Summary == nil || target < 1 {
		return CompactionBenefit{}
	}

	total := func(key string) int64 { return max(0, snap.Summary.Properties.GetInt64(key, 0)) }
	n := CompactionBenefit{Files: total("total-data-files"), DeleteFiles: total("total-delete-files")}
	bytes := total("total-files-size")
	ideal := max(1, (bytes+target-1)/target)
	if surplus := n.Files - ideal + n.DeleteFiles; surplus > 0 && n.Files > 0 {
		surplusRatio := float64(surplus) / float64(max(n.Files, surplus))
		n.SmallBytes = int64(float64(bytes) * surplusRatio)
	}
	return n
}
