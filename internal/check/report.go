package check

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// Kind identifies a problem.
type Kind string

// The kinds of findings.
const (
	Missing           Kind = "missing"            // The store definitely has no such file. See Stat.
	Corrupt           Kind = "corrupt"            // The file was read, but is invalid or incomplete.
	WrongSize         Kind = "wrong-size"         // Sets Finding.Actual.
	WrongRecordCount  Kind = "wrong-record-count" // Sets Finding.Actual.
	WrongMetrics      Kind = "wrong-metrics"      // Sets Finding.Metrics.
	WrongPartition    Kind = "wrong-partition"
	WrongIndex        Kind = "wrong-index" // A file's statistics, page indexes, Bloom filters or sorting columns.
	WrongOffsets      Kind = "wrong-split-offsets"
	Unrewritable      Kind = "unrewritable" // The file can be decoded, but compaction rejects it as corrupt.
	InvalidEntry      Kind = "invalid-entry"
	MisplacedDelete   Kind = "misplaced-delete" // If repairable, sets Finding.Actual or Finding.PartitionValues.
	LostDelete        Kind = "lost-delete"
	WrongCounts       Kind = "wrong-manifest-counts"
	WrongSummary      Kind = "wrong-partition-summary"
	WrongTotals       Kind = "wrong-snapshot-totals"
	Duplicate         Kind = "duplicate"
	MultipleVectors   Kind = "multiple-deletion-vectors" // File is the data file, and Entries are the vectors.
	OverlappingRowIDs Kind = "overlapping-row-ids"       // For a manifest, Finding.Actual is the first unused ID.
	StalePointer      Kind = "stale-catalog-pointer"     // File is the newer metadata file.
	CopiedMetadata    Kind = "copied-metadata"           // File is the current metadata file.
	MovedLocation     Kind = "moved-location"            // File is the current metadata file.
	SharedFiles       Kind = "shared-files"              // File is the current metadata file.
	SharedLocation    Kind = "shared-location"           // File is the current metadata file.
	HistoryGap        Kind = "history-gap"               // File is the current metadata file.
	UnfinishedRepair  Kind = "unfinished-repair"         // File is the current metadata file.
	Unchecked         Kind = "could-not-check"           // For example, a request was denied or timed out.
)

// Kinds returns every Kind.
func Kinds() []Kind {
	return []Kind{
		Missing, Corrupt, WrongSize, WrongRecordCount, WrongMetrics, WrongPartition, WrongIndex, WrongOffsets, Unrewritable, InvalidEntry, MisplacedDelete, LostDelete,
		WrongCounts, WrongSummary, WrongTotals, Duplicate, MultipleVectors, OverlappingRowIDs, StalePointer, CopiedMetadata, MovedLocation,
		SharedFiles, SharedLocation, HistoryGap, UnfinishedRepair, Unchecked,
	}
}

// Severity is Error if queries or maintenance can fail or return wrong results, and otherwise Warning.
type Severity string

// The severities of findings.
const (
	Error   Severity = "error"
	Warning Severity = "warning"
)

// FileType is the role of a file in a table.
type FileType string

// The types of files.
const (
	MetadataFile   FileType = "metadata file"
	ManifestList   FileType = "manifest list"
	Manifest       FileType = "manifest"
	DataFile       FileType = "data file"
	DeleteFile     FileType = "delete file"
	DeletionVector FileType = "deletion vector"
	StatisticsFile FileType = "statistics file"
)

// Status is the verdict on a table or a snapshot.
type Status string

// The verdicts.
const (
	Intact     Status = "intact"     // There are no errors.
	Broken     Status = "broken"     // There is at least one error.
	Incomplete Status = "incomplete" // There are no errors, but some files could not be checked.
)

// Finding is one problem of one file.
type Finding struct {
	Kind      Kind      `json:"kind"`
	Severity  Severity  `json:"severity"`
	FileType  FileType  `json:"file_type"`
	File      string    `json:"file"`
	Message   string    `json:"message"`
	Partition string    `json:"partition,omitempty"`
	Rows      *int64    `json:"rows,omitempty"` // as recorded in the metadata
	AddedBy   *Snapshot `json:"added_by,omitempty"`
	Refs      []string  `json:"refs,omitempty"`      // the refs whose heads are affected
	Snapshots int       `json:"snapshots,omitempty"` // how many of the checked snapshots are affected
	Fix       string    `json:"fix"`
	Copy      *Copy     `json:"recoverable_version,omitempty"`

	// Repairable means that a commit to an affected branch can fix the problem. For Missing and
	// Duplicate, that commit changes query results.
	Repairable bool `json:"repairable"`
	// Entries are the affected entries in the newest affected snapshot. For Duplicate and
	// MultipleVectors, they are in order of their sequence numbers.
	Entries []Entry `json:"entries,omitempty"`
	// Actual is the true size in bytes, record count, sequence number or next row ID.
	Actual *int64 `json:"actual,omitempty"`
	// Candidates are the files that can replace a lost metadata file. Of several, only one was committed.
	Candidates []string `json:"candidates,omitempty"`
	// FixWithoutInputs replaces Fix if MayHaveInputs is true, but the inputs cannot be put back.
	FixWithoutInputs string `json:"-"`
	// Metrics holds the true metrics of the columns whose recorded metrics are wrong, by field ID.
	// They contain values of rows, so reports omit them.
	Metrics map[int]ColumnMetrics `json:"-"`
	// PartitionValues holds the partition that a delete file belongs in, by field ID.
	PartitionValues map[int]any `json:"-"`
	// RecordedSize is the file's size according to the table, or 0.
	RecordedSize int64 `json:"-"`
	// Err is the cause of a finding of kind Unchecked.
	Err error `json:"-"`

	movedFrom, movedTo, movedMetadata string // the recorded and actual locations, and File in the former
	reencodeFlags                     string // see the function of that name
	rowQuery                          string // lists the rows of a lost delete
	mayHeal                           bool   // see LostRows.MayHeal
	hasWrongBounds                    bool   // the entry of a file with a wrong index also has wrong bounds

	maybeOverwritten bool // the file may be at fault instead of its entry
	mayHaveFailed    bool // the file is a single commit that the catalog lacks
	isFork           bool // the file does not descend from the table's current version
	isRewrite        bool // a replace snapshot added the file, and its parent is retained
	replacesFiles    bool // the commit that added the file removed rows, which a rollback brings back
	listsDeletes     bool // the file is a delete manifest
	isEmpty          bool // the file is a manifest without live entries
	needsData        bool // a repair must read data files to find the true values
}

// FollowsCurrentFile reports whether File is a metadata file that directly follows the table's current one.
func (f Finding) FollowsCurrentFile() bool { return f.mayHaveFailed }

// Entry identifies a live manifest entry.
type Entry struct {
	Manifest string `json:"manifest"`
	Position int    `json:"position"` // among the manifest's live entries, from 0
	File     string `json:"file"`
	Sequence int64  `json:"sequence_number"`
	Offset   int64  `json:"content_offset,omitempty"` // of a deletion vector
}

// ColumnMetrics describes the values that a file has in one column.
type ColumnMetrics struct {
	Values, Nulls, NaNs int64
	// Lower and Upper are serialized and not truncated. Both are nil if the column has only nulls and
	// NaNs, or if a bound is longer than 1 KiB. The entry should then have no bounds.
	Lower, Upper []byte
}

// Snapshot describes a snapshot. Only the ID of an expired snapshot is known.
type Snapshot struct {
	ID     int64      `json:"snapshot_id"`
	At     *time.Time `json:"committed_at,omitempty"`
	Engine string     `json:"engine,omitempty"`

	mayBeReplay bool // see writer.Traits.MayReplay
}

// String returns the snapshot's ID, time and engine.
func (s Snapshot) String() string {
	switch {
	case s.At == nil:
		return fmt.Sprintf("%d (expired)", s.ID)
	case s.Engine == "":
		return fmt.Sprintf("%d (%s)", s.ID, textfmt.ExactTime(*s.At))
	default:
		return fmt.Sprintf("%d (%s, %s)", s.ID, textfmt.ExactTime(*s.At), s.Engine)
	}
}

// Ref is the result for the head of a branch or tag.
type Ref struct {
	Name       string `json:"name"`
	Type       string `json:"type"`
	SnapshotID int64  `json:"snapshot_id"`
	Status     Status `json:"status"`
	// NewestIntact is the head or its newest ancestor that passes the same checks, if one was found.
	NewestIntact *Snapshot `json:"newest_intact,omitempty"`

	laterSnapshots int  // after NewestIntact
	mayEndInCommit bool // NewestIntact may be in the middle of a transaction
}

// IsBranch reports whether the ref is a branch rather than a tag.
func (r Ref) IsBranch() bool { return r.Type == string(table.BranchRef) }

// Totals counts what was checked. A file counts once for each manifest that lists it.
type Totals struct {
	Snapshots int64 `json:"snapshots"`
	Manifests int64 `json:"manifests"`
	Files     int64 `json:"files"`
	FilesRead int64 `json:"files_read"`
	BytesRead int64 `json:"bytes_read"`
}

// Report is the result of checking a table.
type Report struct {
	Table string `json:"table"`
	// MetadataLocation is the version that was checked. It is newer than the version passed to Table
	// if one of that version's heads expired during the check.
	MetadataLocation string    `json:"metadata_location"`
	Status           Status    `json:"status"`
	Checked          Totals    `json:"checked"`
	Refs             []Ref     `json:"refs"`
	Findings         []Finding `json:"findings"` // errors first
	NotChecked       []string  `json:"not_checked,omitempty"`
	// Overdue lists the retention policies that are not met. They do not affect Status. The caller of Table sets it.
	Overdue []result.Overdue `json:"overdue,omitempty"`

	// Unreadable lists the checked snapshots whose files cannot be determined, even after a repair has restored files.
	Unreadable []int64 `json:"-"`
	// BehindGap lists the snapshots that added live files of main, but that no ref reaches.
	BehindGap []int64 `json:"-"`
	// Copies tells whether the search for the copies of files was complete.
	Copies CopySearch `json:"-"`

	repointCaveat string
	commands      textfmt.Commands
}

func statusOf(findings []Finding) Status {
	switch {
	case slices.ContainsFunc(findings, func(f Finding) bool { return f.Severity == Error }):
		return Broken
	case slices.ContainsFunc(findings, func(f Finding) bool { return f.Kind == Unchecked }):
		return Incomplete
	default:
		return Intact
	}
}

// ErrEncrypted is the Finding.Err of a table whose manifests cannot be read because they are encrypted.
var ErrEncrypted = errors.New("the table is encrypted")
