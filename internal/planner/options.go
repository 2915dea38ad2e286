package planner

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/textfmt"
)

// Values of Options.JobOrder.
const (
	// OrderSmallFiles starts with the groups that have the most small files.
	OrderSmallFiles = "small-files"
	OrderBytesAsc   = "bytes-asc"
	OrderBytesDesc  = "bytes-desc"
	OrderFilesAsc   = "files-asc"
	OrderFilesDesc  = "files-desc"
)

// DefaultStreamMaxAge is the default of Options.StreamMaxAge: how long after its last commit a streaming writer is
// still assumed to be running.
const DefaultStreamMaxAge = 30 * 24 * time.Hour

const (
	// batchMemoryDivisor limits the manifest entries that are planned at once to a quarter of Options.Memory.
	batchMemoryDivisor = 4
	// minBatchFiles is the lowest default of Options.BatchFiles, the number of files that are planned at once, however
	// little memory there is.
	minBatchFiles = 1000
)

// These constants define how many unconverted equality delete files may accumulate before their data files are
// rewritten, unless Options.DeleteFileThreshold is set. The limit grows with the data that must be rewritten: one
// delete file per 4 MiB, but at least 20 and at most 1000. For 1 GiB of data, the limit is 256 delete files.
const (
	minDeleteFileLimit = 20
	maxDeleteFileLimit = 1000
	// deleteFileCost is how many bytes of rewriting one delete file justifies. It is the default of
	// read.split.open-file-cost, Iceberg's estimate of the cost of opening a file.
	deleteFileCost = 4 << 20
)

// DefaultMaxGroupBytes is the default of Options.MaxGroupBytes.
const DefaultMaxGroupBytes = 100 << 30

// DefaultMinInputFiles is the default of Options.MinInputFiles.
const DefaultMinInputFiles = 5

// The defaults of Options.DeleteRatioThreshold, and of MinFileSize and MaxFileSize as percentages of the target size.
const (
	defaultDeleteRatioThreshold = 0.3
	minFileSizePercent          = 75
	maxFileSizePercent          = 180
)

// Options selects the files to rewrite. A zero field uses its default.
//
// A candidate is a data file that has a reason to be rewritten. It is rewritten only if its group as a whole is worth
// rewriting.
type Options struct {
	// TargetFileSize is the desired output size in bytes. The default is the table's
	// write.target-file-size-bytes, or 512 MiB.
	TargetFileSize int64
	// MinFileSize is the size in bytes below which a file is a candidate. Default: 75% of the target.
	MinFileSize int64
	// MaxFileSize is the size in bytes above which a file is a candidate. Default: 180% of the target.
	MaxFileSize int64
	// MinInputFiles is the number of candidates that is enough for a group, however small they are. Default: 5.
	MinInputFiles int
	// RequireGain rewrites files for their size only if that lowers their scan cost ([ReadCost.Scan]) by about a tenth.
	// Oversized files are then not split, because that never lowers the cost. Small files that may lack the declared
	// order are rewritten regardless of the gain. Without RequireGain, the scan cost is no condition for such a
	// rewrite.
	RequireGain bool `json:",omitempty"`
	// DeleteFileThreshold makes a data file a candidate if at least this many delete files count against it; see
	// [snapshot.DeleteLoad]. If it is 0, only equality delete files that are not converted have a limit: one per 4 MiB
	// of the data that they apply to, but at least 20 and at most 1000.
	DeleteFileThreshold int
	// DeleteRatioThreshold makes a file a candidate when file-scoped deletes and deletion vectors cover at least this
	// ratio of its rows, or when equality deletes or partition-scoped position deletes reach this ratio of all the rows
	// that they apply to. The default is 0.3. A value above 1 disables the rule. Unless the value is above the default,
	// lower ratios apply to position deletes in quiet partitions and in old files.
	DeleteRatioThreshold float64
	// ConvertDeletes declares that the caller converts equality deletes to position deletes; see [NewConversion].
	// Equality deletes then cause no rewrite of a data file, unless they reach DeleteFileThreshold. Without it, they
	// stay until they reach a threshold for deletes, and their data files are then rewritten.
	ConvertDeletes bool `json:",omitempty"`
	// SpareBeam turns ConvertDeletes off for a table that Apache Beam's sink writes to, because Beam's batch reader fails
	// on position deletes.
	SpareBeam bool `json:",omitempty"`
	// EagerDeletes processes delete files now, instead of waiting until enough have accumulated. With ConvertDeletes,
	// equality deletes are converted at once. As few as two position delete files are merged, even if they reference
	// different data files, unless the table has file granularity. From format version 3, position delete files are
	// replaced with deletion vectors.
	EagerDeletes bool `json:",omitempty"`
	// SweepSequence, if positive, is the sequence number of the snapshot at which a sweep began. Every data file that has
	// deletes and is not newer than that snapshot is rewritten, even within MinPartitionIdle.
	SweepSequence int64 `json:",omitempty"`
	// MaxGroupBytes limits a group's input size. A larger file gets its own group. Default: 100 GiB.
	MaxGroupBytes int64
	// MaxOverlap is the number of files in a sorted or clustered partition whose ranges may contain the same key. Where
	// there are more, files of any size become candidates; see [sortorder.Depth]. In a sorted table, the limit is at
	// least twice the number of sort columns. 0 disables the rule.
	MaxOverlap int
	// MaxOverlapBytes limits the input size of a group that merges overlapping files, if it is larger than
	// MaxGroupBytes. Otherwise, as with 0, it has no effect. Such files need large groups, because the outputs of
	// separate groups would overlap again.
	MaxOverlapBytes int64
	// MaxSortBytes limits the input size of a sorted or clustered group, if it is larger than MaxGroupBytes and
	// MaxOverlapBytes. Otherwise, as with 0, those limits apply. Groups grow to this size only as far as Memory allows.
	MaxSortBytes int64
	// SpillBytes is how much input a sort has temporary space for. A larger sorted group is divided, even below
	// MaxGroupBytes, if its parts still merge files. 0 means no limit.
	SpillBytes int64 `json:",omitempty"`
	// RewriteAll selects every data file. Repeated runs with it never converge to a no-op. It is the only option that
	// moves files into a finer partition spec, such as hour(ts) after day(ts), because that multiplies the files.
	RewriteAll bool
	// Where restricts the plan to files that may match a SQL condition; see [filter.Parse] for the syntax. If it is
	// empty, all files are considered.
	Where string
	// Now is the reference time for Where, MinPartitionIdle and the ages of files. The default is the current time.
	Now time.Time
	// MinPartitionIdle skips the partitions that were written to within this duration. Snapshot timestamps decide, and
	// compactions do not count as writes. With 0, no partition is skipped for a recent write.
	MinPartitionIdle time.Duration
	// ActivePartitionThreshold is the number of small files from which a partition is compacted even if it was written
	// to within MinPartitionIdle. With 0, such a partition is always skipped.
	ActivePartitionThreshold int
	// StreamMaxAge is how long an upsert job counts as running after its last commit. While a job runs with a previous
	// partition spec, the files of that spec stay in it, because the job's equality deletes would miss them in another
	// spec. The default is DefaultStreamMaxAge. A negative value ignores upserts.
	StreamMaxAge time.Duration `json:",omitempty"`
	// MaxFiles limits the total number of input data files in all groups. 0 sets no limit.
	MaxFiles int
	// JobOrder is the execution order of groups, one of the Order constants. The default is OrderSmallFiles, which
	// starts with the groups that have the most small files.
	JobOrder string
	// Strategy determines the order of the output rows. The default is sortorder.StrategyAuto.
	Strategy string
	// SortBy overrides the table's sort order, for example "day, id DESC NULLS LAST". It cannot be combined with
	// sortorder.StrategyBinpack.
	SortBy string
	// ClusterBy is a comma-separated list of clustering columns. With it, sortorder.StrategyAuto means
	// sortorder.StrategyHilbert.
	ClusterBy string
	// HasTTL means that the table's old partitions are dropped. It affects only the advice; see Partitioning.
	HasTTL bool `json:"-"`
	// Memory is the limit in bytes for one group, or 0 for no limit. Groups that need more are skipped.
	Memory int64
	// Reserved is the part of Memory, in bytes, that the caller needs, for example for upload buffers. The caller
	// should give the engine's Rewriter only the remainder.
	Reserved int64
	// BatchFiles is the number of data and delete files that are planned at once. A table with more is planned in
	// batches. The default is one file per 8 KiB of Memory, and at least 1000.
	BatchFiles int
}

// RequestsLayout reports whether the user has asked for particular file sizes or a particular order. The plan then
// produces that layout even if queries gain little, so the caller leaves [Options.RequireGain] false.
//
// explicit has only the options that were given for this one compaction, such as flags. Any size, number of input
// files or order among them is a request. policy has the options that apply to every run, and may be empty. A policy
// usually tunes the defaults, so it makes a request only with a size limit or by merging sooner than the default.
func RequestsLayout(explicit, policy Options) bool {
	hasSize := explicit.TargetFileSize > 0 || explicit.MinFileSize > 0 || explicit.MaxFileSize > 0
	hasOrder := explicit.SortBy != "" || explicit.ClusterBy != ""
	hasSizeLimit := policy.MinFileSize > 0 || policy.MaxFileSize > 0
	mergesSooner := policy.MinInputFiles > 0 && policy.MinInputFiles < DefaultMinInputFiles
	return hasSize || explicit.MinInputFiles > 0 || hasOrder || hasSizeLimit || mergesSooner
}

// DefaultTargetFileSize returns the default of Options.TargetFileSize.
func DefaultTargetFileSize(tbl *table.Table) int64 {
	if size := tbl.Properties().GetInt(table.WriteTargetFileSizeBytesKey, 0); size > 0 {
		return int64(size)
	}
	return table.WriteTargetFileSizeBytesDefault // A plan reports an invalid property.
}

// SmallFileSize returns the size in bytes below which a data file is small or medium, not full-size: minFileSize, or
// 75% of target if minFileSize is 0.
func SmallFileSize(minFileSize, target int64) int64 {
	return cmp.Or(minFileSize, target*minFileSizePercent/100)
}

// withDefaults returns o with a default in place of each zero value that has one. The default target size comes from
// tbl. It fails if the resulting options are invalid.
func (o Options) withDefaults(tbl *table.Table) (Options, error) {
	o.TargetFileSize = cmp.Or(o.TargetFileSize, DefaultTargetFileSize(tbl))
	if o.Now.IsZero() {
		o.Now = time.Now()
	}
	o.MinFileSize = SmallFileSize(o.MinFileSize, o.TargetFileSize)
	o.MaxFileSize = cmp.Or(o.MaxFileSize, o.TargetFileSize*maxFileSizePercent/100)
	o.MinInputFiles = cmp.Or(o.MinInputFiles, DefaultMinInputFiles)
	o.DeleteRatioThreshold = cmp.Or(o.DeleteRatioThreshold, defaultDeleteRatioThreshold)
	o.MaxGroupBytes = cmp.Or(o.MaxGroupBytes, DefaultMaxGroupBytes)
	o.StreamMaxAge = cmp.Or(o.StreamMaxAge, DefaultStreamMaxAge)
	return o, o.validate()
}

func (o Options) validate() error {
	switch {
	case o.TargetFileSize < 1:
		return fmt.Errorf("target file size %d: must be at least 1 byte", o.TargetFileSize)
	case o.MinFileSize < 0 || o.MinFileSize > o.TargetFileSize:
		return fmt.Errorf("minimum file size %d: must be between 0 and the target %d", o.MinFileSize, o.TargetFileSize)
	case o.MaxFileSize < o.TargetFileSize:
		return fmt.Errorf("maximum file size %d: must not be below the target %d", o.MaxFileSize, o.TargetFileSize)
	case o.MinInputFiles < 1:
		return fmt.Errorf("minimum input files %d: must be at least 1", o.MinInputFiles)
	case o.DeleteFileThreshold < 0:
		return fmt.Errorf("delete file threshold %d: must not be negative", o.DeleteFileThreshold)
	case o.MaxOverlap < 0 || o.MaxOverlapBytes < 0:
		return fmt.Errorf("maximum overlap %d and maximum overlap bytes %d: must not be negative", o.MaxOverlap, o.MaxOverlapBytes)
	case o.DeleteRatioThreshold < 0:
		return fmt.Errorf("delete ratio threshold %g: must not be negative", o.DeleteRatioThreshold)
	case !slices.Contains([]string{"", sortorder.StrategyAuto, sortorder.StrategyBinpack, sortorder.StrategySort, sortorder.StrategyZOrder, sortorder.StrategyHilbert}, o.Strategy):
		return fmt.Errorf("strategy %q: must be %s, %s, %s, %s or %s", o.Strategy, sortorder.StrategyAuto, sortorder.StrategyBinpack, sortorder.StrategySort, sortorder.StrategyZOrder, sortorder.StrategyHilbert)
	case o.ClusterBy != "" && (o.SortBy != "" || o.Strategy == sortorder.StrategySort || o.Strategy == sortorder.StrategyBinpack):
		return fmt.Errorf("cluster by %q: cannot be combined with a sort order or with strategy %s", o.ClusterBy, sortorder.StrategyBinpack)
	case o.SortBy != "" && o.Strategy == sortorder.StrategyBinpack:
		return fmt.Errorf("sort by %q: cannot be combined with strategy %s", o.SortBy, sortorder.StrategyBinpack)
	case o.MinPartitionIdle < 0 || o.ActivePartitionThreshold < 0 || o.MaxFiles < 0:
		return fmt.Errorf("minimum partition idle time %s, active partition threshold %d and maximum files to rewrite %d: must not be negative", o.MinPartitionIdle, o.ActivePartitionThreshold, o.MaxFiles)
	case !slices.Contains([]string{"", OrderSmallFiles, OrderBytesAsc, OrderBytesDesc, OrderFilesAsc, OrderFilesDesc}, o.JobOrder):
		return fmt.Errorf("rewrite job order %q: must be %s, %s, %s, %s or %s", o.JobOrder, OrderSmallFiles, OrderBytesAsc, OrderBytesDesc, OrderFilesAsc, OrderFilesDesc)
	case o.MaxGroupBytes < 1 || o.Memory < 0 || o.Reserved < 0:
		return fmt.Errorf("group bytes %d and memory %d: must be positive", o.MaxGroupBytes, o.Memory)
	}
	return nil
}

// toleratesDeletes reports whether the user has raised the delete ratio threshold. That asks for fewer rewrites, so it
// turns off the lower thresholds for quiet partitions and old files.
func (o Options) toleratesDeletes() bool { return o.DeleteRatioThreshold > defaultDeleteRatioThreshold }

// overlapBytes returns the maximum input size in bytes of a group that merges overlapping files.
func (o Options) overlapBytes() int64 { return max(o.MaxGroupBytes, o.MaxOverlapBytes, o.MaxSortBytes) }

// isOversized reports whether a data file should be split because it exceeds MaxFileSize. It is false for a file with a
// single row, and with RequireGain, because splitting does not lower the scan cost.
func (o Options) isOversized(df iceberg.DataFile) bool {
	return !o.RequireGain && df.FileSizeBytes() > o.MaxFileSize && df.Count() > 1
}

// hasWrongSize reports whether the size of a data file is a reason to rewrite it: it is too small or too large.
//
// Too small usually means below MinFileSize. With RequireGain, a file from another writer must also be below a quarter
// of the target size. Otherwise a medium file would be rewritten for a gain that comes only from the tiny files next to
// it. Files that compactor wrote are exempt from that rule, so they keep growing through the tiers until they are
// full-size.
func (o Options) hasWrongSize(e *snapshot.Entry) bool {
	limit := o.MinFileSize
	if o.RequireGain && !isOutput(e) {
		limit = min(limit, maxPayingSize(o.TargetFileSize))
	}
	return entrySize(e) < limit || o.isOversized(e.File)
}

// IsMedium reports whether a data file is below MinFileSize, but is left alone because merging it would gain too
// little. That requires RequireGain. It is false for a file that may lack the declared order, because sorting can
// justify its rewrite. Both MinFileSize and TargetFileSize must be set.
func (o Options) IsMedium(df iceberg.DataFile, declared sortorder.Sorting) bool {
	e := &snapshot.Entry{File: df}
	return entrySize(e) < o.MinFileSize && !o.hasWrongSize(e) && !lacksOrder(e, declared)
}

// memoryNeed returns the lowest Options.Memory, in bytes, with which g can be rewritten, and whether o.Memory is
// enough.
func (o Options) memoryNeed(g Group) (need int64, fits bool) {
	need = o.Reserved + MinMemory(g)
	return need, o.Memory == 0 || need <= o.Memory
}

// memorySkipReason returns a message for the user if g cannot be rewritten within o.Memory, and otherwise "".
func (o Options) memorySkipReason(g Group) string {
	need, fits := o.memoryNeed(g)
	if fits {
		return ""
	}
	return fmt.Sprintf("needs %d bytes of memory, but the limit is %d; raise --memory", need, o.Memory)
}

// fileMemorySkipReason returns a message for the user if even f alone cannot be rewritten within o.Memory, and
// otherwise "". The message rounds the required memory up to a power of two, so that similar files are reported
// together.
func (o Options) fileMemorySkipReason(f snapshot.File) string {
	need, fits := o.memoryNeed(Group{Files: []snapshot.File{f}})
	if fits {
		return ""
	}
	return fmt.Sprintf("a row group and its deletes need more than the memory limit of %s; raise --memory to %s",
		textfmt.Bytes(o.Memory), textfmt.Bytes(int64(1)<<bits.Len64(uint64(need-1))))
}

// FilesPerBatch returns how many data and delete files may be planned at once: BatchFiles, or its default. A table with
// more files is planned in parts of that size, called batches. The result is math.MaxInt if neither BatchFiles nor
// Memory is set.
func (o Options) FilesPerBatch() int {
	switch {
	case o.BatchFiles > 0:
		return o.BatchFiles
	case o.Memory == 0:
		return math.MaxInt
	default:
		return max(minBatchFiles, int(o.Memory/batchMemoryDivisor/snapshot.EntryBytes))
	}
}

// Order returns Strategy, SortBy and ClusterBy, from which sortorder.Resolve determines the order of the output rows.
func (o Options) Order() sortorder.Request {
	return sortorder.Request{Strategy: o.Strategy, SortBy: o.SortBy, ClusterBy: o.ClusterBy}
}

// Target is the desired output size and its acceptable range, in bytes.
type Target struct{ Size, Min, Max int64 }

// OutputCount returns the number of files to write for the given bytes of live rows, or 0 if there are none. It aims
// for an average size that is close to t.Size, and between t.Min and t.Max. It depends only on the total, so planning
// again gives the same count.
//
// A file just below the minimum would be rewritten again, and live is only an estimate. The range is therefore narrowed
// by 5% of the target at each end. With the default sizes, it is 410 to 896 MiB. Then 1200 MiB give two files of 600
// MiB, but 800 MiB give one file, because two files of 400 MiB would be too small.
func (t Target) OutputCount(live int64) int {
	if live <= 0 {
		return 0
	}
	n := max(1, (live+t.Size/2)/t.Size)
	if n > 1 && live/n < t.Min+t.Size/20 && live/(n-1) <= t.Max-t.Size/20 {
		n--
	}
	return int(n)
}

// exceedsDefaultLimit reports whether there are enough equality delete files to justify rewriting the data that they
// apply to, whose size is bytes. That takes one delete file per 4 MiB, but at least 20 and at most 1000. It is always
// false if DeleteFileThreshold is set, which replaces this rule.
func (o Options) exceedsDefaultLimit(deleteFiles int, bytes int64) bool {
	limit := min(maxDeleteFileLimit, max(minDeleteFileLimit, bytes/deleteFileCost))
	return o.DeleteFileThreshold == 0 && int64(deleteFiles) >= limit
}
