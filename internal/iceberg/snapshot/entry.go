package snapshot

import (
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/partition"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/scalar"
)

// Entry is one live file of a snapshot as its manifest describes it, without the column statistics,
// which are most of a manifest's memory.
type Entry struct {
	File         iceberg.DataFile
	Sequence     int64  // data sequence number
	PartitionKey string // see partition.Key
	SnapshotID   int64  // that added the file
	// Position orders the entries of a manifest as it lists them. Its high bits keep different manifests apart.
	Position int64
	// Borrowed reports whether a batch or a partial snapshot sees the file, but is not responsible for it.
	Borrowed bool

	// ExtraMetrics and NaNs are set by ReadMetrics. ExtraMetrics reports whether the file has metrics beyond
	// the default column limit. NaNs holds the NaN counts by field ID. The map may be shared between entries
	// and must not be modified.
	ExtraMetrics bool
	NaNs         map[int]int64
	// Ranges is set by ReadRanges; see [sortorder.Sorting.Ranges].
	Ranges []rowsort.Range

	manifest     iceberg.ManifestFile
	fileSequence int64 // file sequence number: assigned by the commit that added the file
	// lowPath and highPath bound file_path in a position delete file.
	lowPath, highPath string
	bounded           bool
	presumedTarget    string      // set only if nothing else in the entry narrows its scope; see attribution
	metricsLoaded     bool        // ExtraMetrics and NaNs are set
	rangesKey         string      // identifies the sort order of Ranges
	keys              []keyBounds // see MayMatch
}

// NewEntry describes a file that is not in a snapshot yet. sequence is both of its sequence numbers.
func NewEntry(tbl *table.Table, df iceberg.DataFile, sequence int64) *Entry {
	key := partition.KeyOf(tbl.Metadata(), df)
	return &Entry{File: df, Sequence: sequence, PartitionKey: key, fileSequence: sequence}
}

// Path returns the file's location.
func (e *Entry) Path() string { return e.File.FilePath() }

// Spec returns the file's partition spec ID.
func (e *Entry) Spec() int { return int(e.File.SpecID()) }

// setPathBounds records what the bounds of a position delete file show about the paths of its data files.
func (e *Entry) setPathBounds(df iceberg.DataFile) {
	low, high := scalar.BoundsOf(df, deletefile.FilePathFieldID)
	if low != nil && high != nil {
		e.lowPath = string(low)
		e.highPath = string(high)
		e.bounded = true
	} else if df.ReferencedDataFile() == nil {
		e.presumedTarget = deletefile.PresumedTarget(df)
	}
}

// Scope returns a key that identifies the entry's spec and partition.
func (e *Entry) Scope() string { return strconv.Itoa(e.Spec()) + "/" + e.PartitionKey }

// ReferencedFile returns the only data file that a position delete file references, or "". Equal
// bounds are trusted only if they match a live data file, because a writer may have truncated them
// and a missed delete would restore rows.
func (e *Entry) ReferencedFile(live map[string]*Entry) string {
	if ref := e.File.ReferencedDataFile(); ref != nil {
		return *ref
	}
	if e.bounded && e.lowPath == e.highPath {
		if _, ok := live[e.lowPath]; ok {
			return e.lowPath
		}
	}
	return ""
}

const parquetExtension = ".parquet"

// RecordedTarget returns the only data file that position deletes reference according to their entry, or "". Unlike
// with ReferencedFile, that file need not be live. Equal bounds may be a truncated path, so they count only if they end
// as the path of a Parquet file does.
func (e *Entry) RecordedTarget() string {
	if ref := e.File.ReferencedDataFile(); ref != nil {
		return *ref
	}
	if !e.spansFiles() && strings.HasSuffix(e.lowPath, parquetExtension) {
		return e.lowPath
	}
	return ""
}

// spansFiles reports whether the bounds of a position delete file differ. Iceberg Java then ignores them and applies
// the file to its whole partition (ContentFileUtil.referencedDataFile), so they may be wrong in a table that reads correctly.
func (e *Entry) spansFiles() bool { return e.lowPath != e.highPath }

// boundsAdmit reports whether path is within the bounds of a position delete file. The upper bound is
// treated as a prefix, because some writers truncate it without rounding up.
func (e *Entry) boundsAdmit(path string) bool {
	if !e.bounded {
		return true
	}
	return path >= e.lowPath && (path <= e.highPath || strings.HasPrefix(path, e.highPath))
}

// PartitionWide reports whether e is a position delete file that can reference any file in its partition.
func (e *Entry) PartitionWide(live map[string]*Entry) bool {
	return e.File.ContentType() == iceberg.EntryContentPosDeletes && !table.IsDeletionVector(e.File) && e.ReferencedFile(live) == ""
}

func (e *Entry) partitionID() partitionID { return partitionID{e.Spec(), e.PartitionKey} }

// File is a data file with the deletes that apply to it.
type File struct {
	Data           iceberg.DataFile
	SequenceNumber int64
	FirstRowID     *int64

	// Entry is the file's manifest entry. Applied holds the entries of its deletes.
	Entry   *Entry
	Applied Applied
}

// Files returns the file of each entry.
func Files(entries []*Entry) []iceberg.DataFile {
	var out []iceberg.DataFile
	for _, e := range entries {
		out = append(out, e.File)
	}
	return out
}
