package maintenance

import (
	"fmt"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize/english"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/planner"
)

// CompactThresholds determines when compaction is due. Reaching any threshold is enough, and a zero
// threshold is disabled. If all are disabled, compaction is always due.
type CompactThresholds struct {
	SmallFiles  int     // number of files below the minimum size
	SmallRatio  float64 // fraction of the table's bytes that are in those files
	DeleteRatio float64 // ratio of delete records of all kinds to rows
}

func (t CompactThresholds) reached(live planner.Totals) bool {
	return t == CompactThresholds{} ||
		t.SmallFiles > 0 && live.SmallFiles >= t.SmallFiles ||
		t.SmallRatio > 0 && ratio(live.SmallBytes, live.Bytes) >= t.SmallRatio ||
		t.DeleteRatio > 0 && ratio(live.DeletedRows+live.EqualityRecords, live.Rows) >= t.DeleteRatio
}

// describe lists the thresholds with the table's current values.
func (t CompactThresholds) describe(live planner.Totals) string {
	var parts []string
	if t.SmallFiles > 0 {
		parts = append(parts, fmt.Sprintf("%s (currently %d)", english.Plural(t.SmallFiles, "small file", ""), live.SmallFiles))
	}
	if t.SmallRatio > 0 {
		parts = append(parts, fmt.Sprintf("%.3g%% of bytes in small files (currently %.3g%%)", 100*t.SmallRatio, 100*ratio(live.SmallBytes, live.Bytes)))
	}
	if t.DeleteRatio > 0 {
		parts = append(parts, fmt.Sprintf("%.3g%% of rows deleted (currently %.3g%%)", 100*t.DeleteRatio, 100*ratio(live.DeletedRows+live.EqualityRecords, live.Rows)))
	}
	return "below the policy threshold of " + strings.Join(parts, " or ")
}

func ratio(part, whole int64) float64 {
	if whole <= 0 {
		return 0
	}
	return float64(part) / float64(whole)
}

// LastRun returns when compactor last committed step, which is StepCompact or StepManifests, according
// to the retained history of the current snapshot. It returns the zero time if there is no such snapshot.
func LastRun(md table.Metadata, step string) time.Time {
	var last time.Time
	for _, s := range branchview.History(md) {
		if s.Summary == nil || !preservesRows(s.Summary) || s.Summary.Properties[SummaryRunID] == "" || s.Summary.Properties[SummaryRound] == StepRepair {
			continue
		}
		manifests := strings.HasPrefix(s.Summary.Properties[SummaryRound], roundManifests)
		if at := time.UnixMilli(s.TimestampMs); (step == StepManifests) == manifests && at.After(last) {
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
