package inspect

import (
	"time"

	"compactor/internal/iceberg/sortorder"
	"compactor/internal/result"
)

// Health describes the state of a table. Sizes are in bytes.
type Health struct {
	Table          string             `json:"table"`
	Branch         string             `json:"branch,omitempty"` // empty for main
	Location       string             `json:"location"`
	FormatVersion  int                `json:"format_version"`
	SnapshotID     *int64             `json:"snapshot"`
	TargetFileSize int64              `json:"target_file_size"`
	MinFileSize    int64              `json:"min_file_size"` // smaller data files count as small
	Storage        Storage            `json:"storage"`
	Data           Data               `json:"data"`
	Sizes          []SizeBucket       `json:"sizes"` // histogram of data files
	Partitions     Partitions         `json:"partitions"`
	Deletes        Deletes            `json:"deletes"`
	Erasure        *Erasure           `json:"erasure,omitempty"` // nil without compact.apply_deletes_every
	Snapshots      Snapshots          `json:"snapshots"`
	Manifests      Manifests          `json:"manifests"`
	Metadata       MetadataFile       `json:"metadata"`
	Sort           Sort               `json:"sort"`
	ScanCost       float64            `json:"scan_cost,omitempty"` // of a full scan, as a multiple of that after a rewrite; 0 if unknown
	Compaction     CompactionEstimate `json:"compaction"`
	Orphans        *Orphans           `json:"orphans,omitempty"`  // nil unless an estimate was requested
	Disabled       bool               `json:"disabled,omitempty"` // a run would skip the whole table
	Steps          []StepPrediction   `json:"steps,omitempty"`
	Notes          []string           `json:"notes,omitempty"` // problems that default maintenance does not fix
	History        []Point            `json:"-"`               // for the charts of the HTML report
}

// Title returns the name of the table, and its branch unless that is main.
func (h Health) Title() string {
	if h.Branch == "" {
		return h.Table
	}
	return h.Table + " (branch " + h.Branch + ")"
}

// ExpirableBytes returns the reclaimable bytes other than orphans.
func (h Health) ExpirableBytes() int64 {
	if h.Orphans == nil {
		return h.Storage.Reclaimable
	}
	return h.Storage.Reclaimable - h.Orphans.Bytes
}

// Data counts live data files.
type Data struct {
	Files      int64 `json:"files"`
	Bytes      int64 `json:"bytes"`
	Rows       int64 `json:"rows"`
	SmallFiles int64 `json:"small_files"`
	SmallBytes int64 `json:"small_bytes"`
	LargeFiles int64 `json:"large_files"`
	// MediumFiles counts the small files that compaction leaves, because merging them would gain too little.
	MediumFiles int64 `json:"medium_files,omitempty"`
	// OlderSpecFiles counts the files whose partition spec is not the current one.
	OlderSpecFiles int64 `json:"older_spec_files,omitempty"`
}

// SizeBucket is a histogram bucket for file sizes in [From, To). To is 0 in the last, unbounded bucket.
type SizeBucket struct {
	From  int64 `json:"from"`
	To    int64 `json:"to,omitempty"`
	Files int64 `json:"files"`
	Bytes int64 `json:"bytes"`
}

// Partitions counts partitions and lists the ones with the most small files.
type Partitions struct {
	Count             int         `json:"count"`
	UnattributedFiles int64       `json:"files_not_attributed,omitempty"` // files in partitions beyond maxPartitions
	Worst             []Partition `json:"worst"`
}

// Partition is one partition; its name is empty in an unpartitioned table.
type Partition struct {
	Name       string `json:"name"`
	Files      int64  `json:"files"`
	Bytes      int64  `json:"bytes"`
	SmallFiles int64  `json:"small_files"`
	SmallBytes int64  `json:"small_bytes"`
	// ScanCost is as in Health.
	ScanCost float64 `json:"scan_cost"`
}

// Deletes counts live delete files. Rows and Ratio cover position deletes and deletion vectors.
// Counting the rows that equality deletes remove would require reading data.
type Deletes struct {
	PositionFiles int64   `json:"position_files"`
	Vectors       int64   `json:"deletion_vectors"`
	EqualityFiles int64   `json:"equality_files"`
	Rows          int64   `json:"rows"`
	Ratio         float64 `json:"deleted_row_ratio"`
	// EqualityRecords counts the keys in equality delete files. A key can match any number of rows.
	EqualityRecords int64 `json:"equality_records"`
	// EstimatedRatio is like Ratio but assumes one deleted row per equality record. It is at most 1.
	EstimatedRatio float64 `json:"estimated_deleted_row_ratio"`
	// DanglingFiles counts the files above that apply to no live data file. Their records count only in DanglingRecords.
	DanglingFiles   int64 `json:"dangling_files"`
	DanglingRecords int64 `json:"dangling_records"`
}

// Snapshots counts snapshots by age.
type Snapshots struct {
	Count  int         `json:"count"`
	Oldest *time.Time  `json:"oldest,omitempty"`
	Newest *time.Time  `json:"newest,omitempty"`
	Ages   []AgeBucket `json:"ages"`
	Refs   []Ref       `json:"refs"`
	// WrittenBytes and RewrittenBytes are the bytes added by writers and by compactions in the
	// retained snapshots.
	WrittenBytes   int64 `json:"written_bytes"`
	RewrittenBytes int64 `json:"rewritten_bytes"`
}

// AgeBucket counts the snapshots that are younger than Under and in no earlier bucket. Under is empty in the last.
type AgeBucket struct {
	Under     string `json:"under,omitempty"`
	Snapshots int    `json:"snapshots"`
}

// Ref is a branch or a tag.
type Ref struct {
	Name       string     `json:"name"`
	Type       string     `json:"type"`
	SnapshotID int64      `json:"snapshot"`
	At         *time.Time `json:"at,omitempty"` // when that snapshot was committed
}

// Manifests counts the manifests of the current snapshot.
type Manifests struct {
	Count       int   `json:"count"`
	DeleteCount int   `json:"delete_manifests"`
	Bytes       int64 `json:"bytes"`
	Small       int   `json:"small"` // below three quarters of the target
	Target      int64 `json:"target_size"`
	// Corrupt counts manifests that make readers fail or miss rows. Worst lists the first few.
	Corrupt int               `json:"corrupt"`
	Worst   []CorruptManifest `json:"worst,omitempty"`
}

// CorruptManifest identifies a manifest that must be rewritten before readers can use it.
type CorruptManifest struct {
	Manifest string `json:"manifest"`
	Reason   string `json:"reason"`
}

// MetadataFile is the table's metadata.json.
type MetadataFile struct {
	Location string `json:"location"`
	Bytes    int64  `json:"bytes"`          // 0 if unknown
	Previous int    `json:"previous_files"` // entries in the metadata log
}

// Sort describes how well the data files follow the table's sort order.
type Sort struct {
	OrderID     int    `json:"order_id"`        // 0 if the table is unsorted
	Order       string `json:"order,omitempty"` // the sort fields, formatted for display
	SortedFiles int64  `json:"sorted_files"`
	// Overlap measures how many data files overlap in the table's order or the requested order.
	// With clustering it has one entry per column.
	Overlap []sortorder.Depth `json:"overlap,omitempty"`
	// SampledFiles is the number of data files that Overlap covers, if memory did not suffice for all.
	SampledFiles int64 `json:"overlap_sampled_files,omitempty"`
}

// CompactionEstimate predicts the effect of compaction. The requests only count data files, delete files and manifests.
// They remain because the JSON report is stable.
type CompactionEstimate struct {
	FilesBefore    int64 `json:"files_before"`
	FilesAfter     int64 `json:"files_after"`
	RequestsBefore int64 `json:"requests_per_scan_before"`
	RequestsAfter  int64 `json:"requests_per_scan_after"`
	Bytes          int64 `json:"bytes_to_rewrite"`
	// Repartitions is true if files move to the current partition spec. FilesAfter is then only a lower bound.
	Repartitions bool `json:"repartitions,omitempty"`
	// Benefit is the number of files saved per MiB rewritten, including a fixed cost. It is 0 unless compaction is due.
	Benefit float64 `json:"benefit"`
}

// Orphans counts the files under the table location that no snapshot references. It is an estimate,
// because the claim is not held. Reason is set if no estimate could be made.
type Orphans struct {
	Files       int    `json:"files"`
	Bytes       int64  `json:"bytes"`
	Recent      int    `json:"recent_files"` // unreferenced files newer than Age
	Age         string `json:"older_than"`
	Listed      int    `json:"listed_files"`
	ListedBytes int64  `json:"listed_bytes"`
	Reason      string `json:"reason,omitempty"`
	Limitation  string `json:"limitation,omitempty"` // set if the step does not apply to the table
}

// StepPrediction predicts what a step would do.
type StepPrediction struct {
	Step   string `json:"step"`
	Due    bool   `json:"due"`
	Fails  bool   `json:"fails"` // the step would be skipped as unsafe, or fail
	Reason string `json:"reason"`
	// Postponed says why a run would leave work undone although it is due.
	Postponed string `json:"postponed,omitempty"`
	// Notes are the step's recommendations, and its decisions that the operator may not expect.
	Notes []string `json:"notes,omitempty"`
	// Unknown is true if only a listing of the table's files could tell whether the step has work.
	Unknown bool `json:"unknown,omitempty"`
	// Disabled is true if the step or the whole table is turned off, so the step was not evaluated.
	Disabled bool `json:"disabled,omitempty"`
	// NeglectedFiles counts the small files that stay until a setting changes.
	NeglectedFiles int `json:"neglected_files,omitempty"`

	// IfEnabled says what the step would do with its flag of the run command. It is empty if the step is enabled, would have
	// no work, or if the table opts out.
	IfEnabled  string         `json:"-"`
	IsOptedOut bool           `json:"-"` // a setting of this table disables the step
	IsSkipped  bool           `json:"-"` // the step does not apply to the table
	IsOverdue  bool           `json:"-"` // a retention policy is not met; Notes has the cause and the fix
	Dropped    result.Dropped `json:"-"` // by ttl
}
