package compact

import (
	"cmp"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/gc"
	"compactor/internal/iceberg/history"
	"compactor/internal/planner"
	"compactor/internal/textfmt"
)

// SortLimits lets sorted groups grow beyond Plan.MaxGroupBytes, because only the outputs of one group
// have disjoint ranges. See ADR 20.
type SortLimits struct {
	MaxBytes       int64         // input size of a group; 0 leaves Options.Plan unchanged
	SpillBytes     int64         // input that temporary storage allows sorting at once; 0 means no limit
	IsWorker       bool          // the planner is one of the workers, so SpillBytes also applies to tasks
	MaxDuration    time.Duration // time budget of the run; 0 means no limit
	BytesPerSecond int64         // known upper bound on the throughput; 0 means none

	frequentDeletes bool // see hasFrequentDeletes
}

const (
	// sortTimeDivisor plans a sort for half of the available time. The rest covers the commit and
	// variation in throughput.
	sortTimeDivisor = 2
	// maxDistributedSortBytes keeps a task to minutes on one core, and spreads a large partition over
	// the workers, whose disks the planner cannot see.
	maxDistributedSortBytes = 8 << 30
	// frequentDeleteCommits within frequentDeleteWindow suggest that more will follow during a run. One or
	// two are typical of a batch job that has ended.
	frequentDeleteCommits = 3
	frequentDeleteWindow  = time.Hour
)

// bytesPerSecond returns the assumed speed at which one group is rewritten.
func (l SortLimits) bytesPerSecond() int64 {
	return min(assumedBytesPerSecond, cmp.Or(l.BytesPerSecond, assumedBytesPerSecond))
}

// sortableIn returns the size of the largest group to plan for the available time.
func sortableIn(available time.Duration, bytesPerSecond int64) int64 {
	return int64(float64(bytesPerSecond) * (available / sortTimeDivisor).Seconds())
}

// sortLimit is a limit on the size of sorted groups.
type sortLimit struct {
	bytes  int64
	advice string // names the cause and how to avoid it
}

// sortLimit returns the tightest limit.
func (o Options) sortLimit() sortLimit {
	limit := sortLimit{o.Sort.MaxBytes, "raise compact.max_file_group_size (--max-file-group-size) to avoid this"}
	lower := func(applies bool, bytes int64, advice string) {
		if applies && bytes < limit.bytes && o.Plan.MaxGroupBytes < o.Sort.MaxBytes {
			limit = sortLimit{bytes, advice}
		}
	}

	lower(o.Distributed, maxDistributedSortBytes,
		"tasks are kept small to spread the work; --max-hold 0 allows up to compact.max_file_group_size")
	lower(o.Distributed && o.Sort.frequentDeletes, o.Plan.MaxGroupBytes,
		"tasks are kept small because other writers often delete rows, which discards a task's work; --max-hold 0 allows up to compact.max_file_group_size")
	lower((!o.Distributed || o.Sort.IsWorker) && o.Sort.SpillBytes > 0, o.Sort.SpillBytes,
		"larger groups need more free space in --temp-dir")
	lower(o.Sort.MaxDuration > 0, sortableIn(o.Sort.MaxDuration, o.Sort.bytesPerSecond()),
		"larger groups need a longer --max-duration")

	// A round that outlasts MinOrphanAge cannot commit. Its groups share the bandwidth.
	share := o.Sort.BytesPerSecond / int64(max(1, o.Parallel))
	lower(o.Sort.BytesPerSecond > 0, sortableIn(gc.MinOrphanAge, share), "larger groups need more --bandwidth")
	return limit
}

// hasFrequentDeletes reports whether other writers are likely to invalidate a group while it is sorted.
// Position deletes cannot be rebased onto the outputs of a worker, so its groups start small. Upserts
// do not count, because their equality deletes also apply to the outputs.
func hasFrequentDeletes(snapshots []table.Snapshot, now time.Time) bool {
	commits := 0
	for _, s := range snapshots {
		if s.Summary == nil || now.Sub(time.UnixMilli(s.TimestampMs)) > frequentDeleteWindow {
			continue
		}
		deletesRows := s.Summary.Operation == table.OpDelete || s.Summary.Operation == table.OpOverwrite
		if deletesRows && !history.PreservesRows(s.Summary) && s.Summary.Properties.GetInt("added-equality-deletes", 0) == 0 {
			commits++
		}
	}
	return commits >= frequentDeleteCommits
}

// limitSortedGroups sets the size of sorted groups in the plan options. Tasks carry these options,
// so publishing reproduces the plan regardless of its own disks.
func (o *Options) limitSortedGroups(tbl *table.Table) {
	o.Sort.frequentDeletes = hasFrequentDeletes(history.Current(tbl.Metadata()), cmp.Or(o.Plan.Now, time.Now()))
	if o.Sort.MaxBytes > 0 {
		o.Plan.MaxSortBytes = o.sortLimit().bytes
	}
}

// sortNotes explains where the plan weakens the sort.
func (o Options) sortNotes(plan *planner.Plan) []string {
	split := plan.SplitSort
	if o.Sort.MaxBytes == 0 || plan.SortedBy() == "" || split.Partitions == 0 {
		return nil
	}

	advice := o.sortLimit().advice
	if split.MemoryBound {
		advice = "larger groups need more --memory"
	}
	return []string{fmt.Sprintf("%s sorted in up to %d groups, whose outputs may overlap: %s",
		textfmt.CountIrregular(split.Partitions, "partition is", "partitions are"), split.MaxGroups, advice)}
}
