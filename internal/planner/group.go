package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/textfmt"
)

// Group is a set of whole files that are rewritten together.
type Group struct {
	// ID names the group, such as "group-0001". It is unique in its plan, and Refresh keeps it.
	ID string
	// SpecID is the partition spec of the inputs. Outputs use the table's current spec, with two exceptions in which
	// they keep this spec. Either the current spec would split their partitions (see Options.RewriteAll), or an upsert
	// job still writes with this spec (see [snapshot.Snapshot.UpsertsUse]).
	SpecID int
	// Partition is a display name, such as p=a/d=2024-01-01. It is empty for an unpartitioned spec. It is also empty
	// for a group that moves rows from a previous spec to the current spec, because that group can span partitions.
	Partition string
	Files     []snapshot.File
	// Bytes and Rows are the input totals, including deleted rows.
	Bytes, Rows int64
	// Outputs is the expected number of output files. It is only a lower bound if the rows may be distributed over
	// several partitions; see NeedsFanout.
	Outputs int
	// OutputBytes estimates the total size of the output files: the size of the inputs, less the fraction that
	// file-scoped position deletes and deletion vectors remove.
	OutputBytes int64
	// Reason explains why the group was selected.
	Reason string
	// SmallFiles counts inputs below the minimum size.
	SmallFiles int

	// Lineage reports whether the rows have row IDs, which the outputs preserve.
	Lineage bool
	// Sorting is the order of the rows in the outputs.
	Sorting sortorder.Sorting

	// key is the snapshot.Entry.PartitionKey of the inputs. It is empty if oldSpec is set, because such a group can
	// span partitions.
	key       string
	oldSpec   bool // the rows move from a previous spec to the current spec
	keepsSpec bool // the rows stay in a previous spec
	settles   bool // the partition is quiet and gets its final merge, which the names of the outputs record

	// fewFilesReason says why two files are enough for a rewrite. If it is empty, Options.MinInputFiles applies.
	fewFilesReason fewFilesReason

	heldBack HeldBack // the partition's small files that the tiers hold back
	options  *Options
	marks    map[string]mark // why each file was selected, by path; may also have files that are not in Files

	// isObserved reports whether Files are arranged in the observed order of their partition. If Sorting has keys, the
	// rows are sorted in that order too.
	isObserved  bool
	wasRequeued bool // other writers have already invalidated one rewrite of these files; see Plan.Requeue
}

// fewFilesReason is a reason to rewrite a group of as few as two files. In a message, it follows the number of files.
type fewFilesReason string

const (
	quietPartition fewFilesReason = "small files are left in a quiet partition"
	remainder      fewFilesReason = "files are left of a group that other writers changed"
	cutToSpace     fewFilesReason = "files can be sorted in the temporary space"
)

// AsRemainder returns g as what remains of a planned group that has lost some of its files.
func (g Group) AsRemainder() Group {
	g.fewFilesReason = remainder
	return g
}

// IsRemainder reports whether g has lost some of the files with which it was planned.
func (g Group) IsRemainder() bool { return g.fewFilesReason == remainder }

// settle makes g the final merge of a quiet partition.
func (g *Group) settle() {
	g.settles = true
	g.fewFilesReason = quietPartition
}

// mark records what the planner has found out about one data file: its reasons to be rewritten, if any, and the size of
// its live rows.
type mark struct {
	liveBytes int64 // estimated size of the rows that are not deleted
	// small means that the file is below Options.MinFileSize, and large that it exceeds Options.MaxFileSize and should
	// be split. tooManyDeletes means that its deletes have reached a threshold for a rewrite.
	small, large, tooManyDeletes bool
	// agedDeletes means that tooManyDeletes is set only because old files have a lower threshold.
	agedDeletes bool
	// isSwept means that a sweep must rewrite the file. tooManyDeletes is then set too.
	isSwept bool
	// overlaps means that the file was selected because its range of sort keys overlaps too many other files.
	overlaps bool
	// lacksLayout means that the file may lack the declared order, or the layout that coldfront.sort-key requires. Its
	// rewrite then need not lower the scan cost, even with Options.RequireGain.
	lacksLayout bool
	// longRowGroups means that the table has coldfront.sort-key, and that the file's row groups have more rows on
	// average than the table allows. That justifies a rewrite even of this file alone.
	longRowGroups bool

	span rowsort.Range // the file's range of sort keys, kept here because Entry.Ranges may be empty after Refresh
}

// markOf returns what the planner has recorded about f: its reasons to be rewritten, and the size of its live rows. It
// returns the zero mark if g has no record of f.
func (g Group) markOf(f snapshot.File) mark { return g.marks[f.Data.FilePath()] }

// markOverlapping records that files are rewritten because they overlap too many others. It does not add them to
// g.Files.
func (g Group) markOverlapping(files []snapshot.File) {
	for _, f := range files {
		m := g.markOf(f)
		m.overlaps = true
		g.marks[f.Data.FilePath()] = m
	}
}

// Name returns a description of the group for messages.
func (g Group) Name() string {
	where := cmp.Or(g.Partition, fmt.Sprintf("spec %d", g.SpecID))
	files := textfmt.Count(len(g.Files), "file")
	if g.ID == "" {
		return fmt.Sprintf("group of %s in %s", files, where)
	}
	return fmt.Sprintf("%s (%s in %s)", g.ID, files, where)
}

// SortedBy describes the sort order of the outputs. It returns "" if rows keep their input order.
func (g Group) SortedBy() string { return g.Sorting.String() }

// Target returns the desired size of the group's outputs.
func (g Group) Target() Target {
	return Target{Size: g.options.TargetFileSize, Min: g.options.MinFileSize, Max: g.options.MaxFileSize}
}

// WithFiles returns a copy of g that has the given files instead of g.Files, with updated totals. It also reports
// whether those files justify a rewrite. files should be among those that the planner selected for g.
func (g Group) WithFiles(files []snapshot.File) (Group, bool) {
	g.Files = files
	reason := g.evaluate()
	if reason != "" {
		g.Reason = reason
	}
	return g, reason != ""
}

// evaluate sets the byte, row and file counts of g from g.Files. It returns the reason to rewrite g, or "" if g is not
// worth rewriting.
func (g *Group) evaluate() string {
	var live int64
	small := 0
	large := 0
	tooManyDeletes := 0
	agedDeletes := 0
	swept := 0
	overlaps := 0
	hasLongRowGroups := false
	g.Bytes = 0
	g.Rows = 0
	for _, f := range g.Files {
		g.Bytes += f.Data.FileSizeBytes()
		g.Rows += f.Data.Count()
		m := g.markOf(f)
		live += m.liveBytes
		small += boolToInt(m.small)
		large += boolToInt(m.large)
		tooManyDeletes += boolToInt(m.tooManyDeletes)
		agedDeletes += boolToInt(m.agedDeletes)
		swept += boolToInt(m.isSwept)
		overlaps += boolToInt(m.overlaps)
		hasLongRowGroups = hasLongRowGroups || m.longRowGroups
	}

	// A rewrite must make progress, or every run would repeat it. The first case that applies decides. The cases for
	// deletes and overlap precede the check of the scan cost, which only rewrites for size must pass.
	files := len(g.Files)
	g.SmallFiles, g.Outputs, g.OutputBytes = small, g.Target().OutputCount(live), live
	progress := g.Outputs < files || (large > 0 && g.Outputs > files) || tooManyDeletes > 0 || overlaps > 0 || g.oldSpec
	switch {
	case files == 0:
		return ""
	case g.options.RewriteAll:
		return "all files were requested"
	case hasLongRowGroups:
		return "row groups exceed " + table.ParquetRowGroupLimitKey
	case !progress:
		return ""
	case swept > 0:
		return fmt.Sprintf("a sweep applies the deletes of %d of %s", swept, textfmt.Count(files, "file"))
	case tooManyDeletes > 0 && agedDeletes == tooManyDeletes:
		return fmt.Sprintf("too many deletes for the file's age in %d of %s", agedDeletes, textfmt.Count(files, "file"))
	case tooManyDeletes > 0:
		return fmt.Sprintf("too many deletes in %d of %s", tooManyDeletes, textfmt.Count(files, "file"))
	case overlaps > 0 && files > 1:
		return fmt.Sprintf("overlap depth above %d in %d of %d files", g.options.MaxOverlap, overlaps, files)
	case g.options.RequireGain && !g.pays():
		return ""
	case files >= max(2, g.options.MinInputFiles):
		return fmt.Sprintf("%d files are outside the target size range", files)
	case files > 1 && g.Bytes > g.options.TargetFileSize:
		return fmt.Sprintf("%d files together exceed the target size", files)
	case files > 1 && g.fewFilesReason != "":
		return fmt.Sprintf("%d %s", files, g.fewFilesReason)
	case g.Bytes > g.options.MaxFileSize:
		return fmt.Sprintf("a file of %s exceeds the maximum size", humanize.IBytes(uint64(g.Bytes)))
	default:
		return ""
	}
}

// pays reports whether rewriting g is worth its cost. It is if the current files cost at least 10% (minGain) more to
// scan than the outputs would, or if a file may lack the declared order or layout.
func (g Group) pays() bool {
	cost := ReadCost{Files: int64(len(g.Files)), Bytes: g.Bytes, Rows: g.Rows}
	cost.DeletedRows = int64(float64(g.Rows) * Ratio(g.Bytes-g.OutputBytes, g.Bytes))
	return cost.pays(g.options.TargetFileSize) || slices.ContainsFunc(g.Files, func(f snapshot.File) bool { return g.markOf(f).lacksLayout })
}

// mergesOverlap reports whether the rewrite of g is meant to remove overlap. Either a file was selected because it
// overlaps too many others, or g is sorted and Options.RewriteAll is set.
func (g Group) mergesOverlap() bool {
	return (g.options.RewriteAll && len(g.Sorting.Keys) > 0) || slices.ContainsFunc(g.Files, func(f snapshot.File) bool { return g.markOf(f).overlaps })
}

// pack divides g.Files into consecutive lists of at most limit bytes, each of which can become a group. A file above
// the limit gets a list of its own.
//
// The lists are balanced to avoid a small remainder. pack computes the fewest lists that could hold the total, and ends
// each list at the file boundary that is closest to an even part. For example, 14 files of 10 GiB with a limit of 100
// GiB need two lists. Each gets 70 GiB, instead of 100 GiB and 40 GiB. Files are never split or reordered, so an
// additional list can be necessary.
func (g Group) pack(limit int64) (runs [][]snapshot.File) {
	total := dataBytes(g.Files)
	bins := max(1, (total+limit-1)/limit)
	even := (total + bins - 1) / bins
	from := 0
	size := int64(0)
	for i, f := range g.Files {
		bytes := f.Data.FileSizeBytes()
		if i > from && (size+bytes > limit || (size+bytes/2 >= even && size > 0)) {
			runs = append(runs, g.Files[from:i:i])
			from = i
			size = 0
		}
		size += bytes
	}
	return append(runs, g.Files[from:])
}

// sizeLimit returns the maximum input size in bytes of a group that is formed from the files of g. That is
// Options.MaxGroupBytes, raised to MaxOverlapBytes if the files are merged for their overlap, and to sortBytes if the
// rows are sorted.
func (g Group) sizeLimit(sortBytes int64) int64 {
	limit := g.options.MaxGroupBytes
	if g.mergesOverlap() {
		limit = max(limit, g.options.MaxOverlapBytes)
	}
	if len(g.Sorting.Keys) > 0 {
		limit = max(limit, sortBytes)
	}
	return limit
}

// IsVoid reports whether a partition field has the void transform, so that its value is always null.
func IsVoid(field iceberg.PartitionField) bool { return field.Transform.String() == "void" }

// WriteOrder returns the order in which g's rows are written. It is g.Sorting, preceded by the fields of the current
// partition spec if the rows may belong to several partitions. It fails if rows cannot be sorted by one of those
// fields.
func (g Group) WriteOrder(tbl *table.Table) (rowsort.Order, error) {
	if !NeedsFanout(tbl, g) {
		return g.Sorting.Order, nil
	}

	var out rowsort.Order
	spec := tbl.Spec()
	for _, field := range spec.Fields() {
		if IsVoid(field) {
			continue
		}
		key, err := rowsort.NewKey(tbl.Schema(), field.SourceID(), field.Transform)
		if err != nil {
			return out, fmt.Errorf("partition field %s: %w", field.Name, err)
		}
		out.Keys = append(out.Keys, key)
	}
	out.Keys = append(out.Keys, g.Sorting.Keys...)
	return out, nil
}

// OutputTable returns the table to write g's outputs with. Usually that is tbl. If the rows stay in a previous
// partition spec, it is a copy of tbl that presents that spec as the current one. The copy must not be committed.
func (g Group) OutputTable(tbl *table.Table) *table.Table {
	if !g.keepsSpec {
		return tbl
	}
	meta := withDefaultSpec{branchview.Main(tbl).Metadata(), g.SpecID}
	return branchview.Table(table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), tbl.FS, nil), branchview.Name(tbl))
}

// HasRequestedOrder reports whether g's rows are sorted or clustered because the table or the options ask for it. It is
// false for an observed order.
func (g Group) HasRequestedOrder() bool { return len(g.Sorting.Keys) > 0 && !g.isObserved }

// MetricsModes returns the Iceberg metrics mode, such as "truncate(16)", with which each leaf column of g's output
// files is written, by field ID.
func (g Group) MetricsModes(tbl *table.Table) map[int]string {
	exceedsLimit := func(f snapshot.File) bool { return f.Entry != nil && f.Entry.ExtraMetrics }
	return property.MetricsModes(tbl, property.Outputs{SortFields: g.Sorting.FieldIDs(), InputsExceedLimit: slices.ContainsFunc(g.Files, exceedsLimit)})
}

// sortFiles puts g.Files into the order in which the rewrite reads them. Files that are merged for their overlap, or
// that follow an observed order, are ordered by their sort keys. Other files are ordered by partition, which matters
// only in a group that spans several. byCommit breaks ties, and should order files as they were written.
func (g Group) sortFiles(byCommit func(a, b *snapshot.Entry) int) {
	byValue := g.mergesOverlap()
	slices.SortFunc(g.Files, func(x, y snapshot.File) int {
		byKey := cmp.Compare(x.Entry.PartitionKey, y.Entry.PartitionKey) // Keep each partition of a previous spec together.
		if byValue {                                                     // Order by value, so that splitting the group by size gives distinct ranges.
			byKey = cmp.Compare(x.Entry.Ranges[0].Low, y.Entry.Ranges[0].Low)
		} else if g.isObserved { // Late rows would distort the lower bounds.
			byKey = cmp.Compare(x.Entry.Ranges[0].High, y.Entry.Ranges[0].High)
		}
		return cmp.Or(byKey, byCommit(x.Entry, y.Entry))
	})
}

// subgroup returns a copy of g that has only the given subset of its files, and reports whether the subset justifies a
// rewrite. Unlike in WithFiles, overlap remains a reason to rewrite a file only if it overlaps another file of the
// subset.
func (g Group) subgroup(files []snapshot.File) (Group, bool) {
	marks := make(map[string]mark, len(files))
	for _, f := range files {
		m := g.markOf(f)
		if m.overlaps && len(files) < len(g.Files) {
			m.overlaps = slices.ContainsFunc(files, func(other snapshot.File) bool { return g.overlap(f, other) })
		}
		marks[f.Data.FilePath()] = m
	}
	g.marks = marks
	return g.WithFiles(files)
}

// overlap reports whether two files of g overlap in the sort order. A file does not overlap itself. In a clustered
// table, any two files count as overlapping, unless one commit clustered them together.
func (g Group) overlap(f, other snapshot.File) bool {
	if tag := clusterTag(g.Sorting); tag != "" {
		return f.Entry != other.Entry && (f.SequenceNumber != other.SequenceNumber || !hasTag(f, tag))
	}
	a, b := g.markOf(f).span, g.markOf(other).span
	return f.Entry != other.Entry && a.Low <= b.High && b.Low <= a.High
}

// packPartition divides g.Files, all files to rewrite in one partition, into the file lists of its groups.
//
// Sorted groups may grow to Options.MaxSortBytes, but the memory for their deletes grows with them. The size limit is
// therefore halved until every list fits in memory, or until the limit is down to what it would be without
// MaxSortBytes. A high MaxSortBytes thus never causes files to be skipped. memoryBound reports whether the limit was
// lowered.
func (g Group) packPartition() (runs [][]snapshot.File, memoryBound bool) {
	smallest := g.sizeLimit(0)
	limit := g.sizeLimit(g.options.MaxSortBytes)
	for {
		runs = g.pack(limit)
		if limit == smallest || g.fitInMemory(runs) {
			return runs, memoryBound
		}
		limit = max(smallest, min(limit, dataBytes(g.Files))/2)
		memoryBound = true
	}
}

// withinTempSpace returns the groups to rewrite in place of g, which justifies a rewrite. If g is too large to sort, they
// are the parts of g that fit and have fewer outputs than files, so that repeated runs converge. Without such a part, the
// result is g: its sort may need less space than assumed, and otherwise reports how much it needs.
func (g Group) withinTempSpace() []Group {
	limit := g.options.SpillBytes
	if len(g.Sorting.Keys) == 0 || limit == 0 || g.Bytes <= limit {
		return []Group{g}
	}

	var parts []Group
	mergesFiles := false
	g.fewFilesReason = cutToSpace
	for _, files := range g.pack(limit) {
		part, worthwhile := g.subgroup(files)
		merges := worthwhile && part.Outputs < len(files)
		mergesFiles = mergesFiles || merges
		if merges || g.options.RewriteAll {
			parts = append(parts, part)
		}
	}
	if !mergesFiles {
		return []Group{g}
	}
	return parts
}

// fitInMemory reports whether each of the file lists, as a group of its own, can be rewritten within Options.Memory.
func (g Group) fitInMemory(runs [][]snapshot.File) bool {
	for _, files := range runs {
		g.Files = files
		if g.options.memorySkipReason(g) != "" {
			return false
		}
	}
	return true
}

func dataBytes(files []snapshot.File) (sum int64) {
	for _, f := range files {
		sum += f.Data.FileSizeBytes()
	}
	return sum
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// withDefaultSpec is table metadata that presents the partition spec with the given ID as the current spec.
type withDefaultSpec struct {
	table.Metadata

	id int
}

func (s withDefaultSpec) DefaultPartitionSpec() int            { return s.id }
func (s withDefaultSpec) PartitionSpec() iceberg.PartitionSpec { return *s.PartitionSpecByID(s.id) }

// countSmall returns how many of the group's files are below Options.MinFileSize.
func (g *Group) countSmall() (small int) {
	for _, f := range g.Files {
		small += boolToInt(g.markOf(f).small)
	}
	return small
}
