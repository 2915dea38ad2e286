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

// SortLimits has the resources that determine how large a sorted group may be. Sorted groups may exceed
// planner.Options.MaxGroupBytes, because the outputs of separate groups would overlap. See
// docs/adr/0010-sorted-tables-are-merged-in-layers.md.
type SortLimits struct {
	// MaxBytes is the input size up to which a sorted group may grow, unless the other fields lower that limit. If it
	// is 0, they do not affect the size of groups, and only the limits in Options.Plan apply: MaxGroupBytes, or
	// MaxSortBytes or MaxOverlapBytes where those allow more.
	MaxBytes int64
	// SpillBytes is how many bytes of input this process can sort at once, given its temporary space and memory. It
	// limits sorted groups, unless only other processes rewrite them. 0 means no limit.
	SpillBytes int64
	// IsWorker means that this process plans a distributed compaction and also rewrites some of its tasks, as a shard
	// does. SpillBytes then limits sorted groups, which it otherwise does not with Options.Distributed. An ordinary run
	// leaves IsWorker false, and SpillBytes applies to it regardless.
	IsWorker bool
	// MaxDuration is the time budget of the run. A sorted group is limited to what can be sorted in half of it. 0 means
	// no limit.
	MaxDuration time.Duration
	// BytesPerSecond is the most input per second that the run's bandwidth limit lets it rewrite, or 0 if there is no
	// such limit. It caps the speed that is assumed when sorted groups and rounds are sized.
	BytesPerSecond int64

	// frequentDeletes reports whether other writers have deleted rows in at least three commits of the last hour, not
	// counting upserts. Such a delete discards the work of a task that sorts, so a distributed compaction then keeps
	// sorted groups within Options.Plan.MaxGroupBytes. An ordinary run ignores it. limitSortedGroups sets it.
	frequentDeletes bool
}

const (
	// sortTimeDivisor limits a sorted group to what can be sorted in half of the available time. The rest covers the
	// commit and variation in throughput.
	sortTimeDivisor = 2
	// maxDistributedSortBytes limits a sorted group in a distributed compaction. It keeps a task to minutes on one
	// core, and spreads a large partition over the workers, whose disk space the planner does not know.
	maxDistributedSortBytes = 8 << 30
	// frequentDeleteCommits is the number of commits that must have deleted rows within frequentDeleteWindow before a
	// distributed compaction expects more during its run, and keeps its sorted groups small. One or two are typical of
	// a batch job that has ended.
	frequentDeleteCommits = 3
	frequentDeleteWindow  = time.Hour
)

// bytesPerSecond returns the assumed speed at which one group is rewritten.
func (l SortLimits) bytesPerSecond() int64 {
	return min(assumedBytesPerSecond, cmp.Or(l.BytesPerSecond, assumedBytesPerSecond))
}

// sortableIn returns the size in bytes of the largest group that can be sorted in half of the available time. The other
// half is a margin; see sortTimeDivisor.
func sortableIn(available time.Duration, bytesPerSecond int64) int64 {
	return int64(float64(bytesPerSecond) * (available / sortTimeDivisor).Seconds())
}

// sortLimit is a limit on the input size of sorted groups, with advice for the user on how to raise it.
type sortLimit struct {
	bytes  int64
	advice string // names the cause and how to avoid it
}

// sortLimit returns the maximum input size of a sorted group. It is the lowest of o.Sort.MaxBytes and the limits that
// follow from distribution, temporary storage, the run's duration and bandwidth. Those limits do not apply if
// o.Plan.MaxGroupBytes already allows o.Sort.MaxBytes for every group.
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
	lower(o.spillBytes() > 0, o.spillBytes(), "larger groups need more free space in --temp-dir")
	lower(o.Sort.MaxDuration > 0, sortableIn(o.Sort.MaxDuration, o.Sort.bytesPerSecond()),
		"larger groups need a longer --max-duration")

	// A round that outlasts MinOrphanAge cannot commit. Its groups share the bandwidth.
	share := o.Sort.BytesPerSecond / int64(max(1, o.Parallel))
	lower(o.Sort.BytesPerSecond > 0, sortableIn(gc.MinOrphanAge, share), "larger groups need more --bandwidth")
	return limit
}

// spillBytes returns the input size that this process's temporary space allows for a sorted group, or 0 if it does not limit
// groups.
func (o Options) spillBytes() int64 {
	if (o.Distributed && !o.Sort.IsWorker) || o.Plan.MaxGroupBytes >= o.Sort.MaxBytes {
		return 0
	}
	return o.Sort.SpillBytes
}

// hasFrequentDeletes reports whether other writers have deleted rows so often in the last hour that they are likely to
// do so again while a group is sorted. Position deletes cannot be rebased onto the sorted outputs of a worker, so a
// distributed compaction then keeps its groups small. Upserts do not count, because their equality deletes also apply
// to the outputs.
func hasFrequentDeletes(snapshots []table.Snapshot, now time.Time) bool {
	commits := 0
	for _, s := range snapshots {
		if s.Summary == nil || now.Sub(time.UnixMilli(s.TimestampMs)) > frequentDeleteWindow {
			continue
		}
		deletesRows := history.MayDeleteRows(&s)
		if deletesRows && !history.PreservesRows(s.Summary) && !history.DropsPartitions(&s) && s.Summary.Properties.GetInt("added-equality-deletes", 0) == 0 {
			commits++
		}
	}
	return commits >= frequentDeleteCommits
}

// limitSortedGroups sets o.Plan.MaxSortBytes, the maximum size of a sorted group, from the available time and space. It
// leaves o.Plan unchanged if o.Sort.MaxBytes is 0. The tasks of a distributed compaction carry o.Plan, so the process
// that publishes them reproduces the same groups whatever its own disk space is.
func (o *Options) limitSortedGroups(tbl *table.Table) {
	o.Sort.frequentDeletes = hasFrequentDeletes(history.Current(tbl.Metadata()), cmp.Or(o.Plan.Now, time.Now()))
	if o.Sort.MaxBytes > 0 {
		o.Plan.MaxSortBytes = o.sortLimit().bytes
		o.Plan.SpillBytes = o.spillBytes()
	}
}

// sortNotes returns a note for the user if plan sorts a partition in several groups, whose outputs may overlap. The
// note says which limit to raise. Otherwise it returns nil.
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
