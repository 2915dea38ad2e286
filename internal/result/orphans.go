package result

import (
	"time"

	"compactor/internal/planner"
)

// Orphans describes the results of orphan removal.
type Orphans struct {
	Roots           []string       `json:"roots"`              // directories that were listed
	Unlisted        []string       `json:"unlisted,omitempty"` // directories of the table that were not listed
	Skipped         []planner.Skip `json:"skipped,omitempty"`  // trees of other tables, and metadata files that another catalog may use
	References      int            `json:"references"`         // files that the table references
	Listed          int            `json:"listed"`
	ListedBytes     int64          `json:"listed_bytes"`
	Referenced      int            `json:"referenced"` // listed files that the table references
	Kept            OrphansKept    `json:"kept"`
	DroppedTables   *DroppedTables `json:"dropped_tables,omitempty"`
	OtherFile       string         `json:"other_file,omitempty"` // an example of Kept.OtherFiles
	Found           int            `json:"found"`
	FoundBytes      int64          `json:"found_bytes"`
	NewlyReferenced int            `json:"newly_referenced"` // kept because a concurrent commit referenced them
	Deleted         int            `json:"deleted"`          // from their paths; Trash says whether they can be restored
	Bytes           int64          `json:"deleted_bytes"`
	Failed          int            `json:"failed"`
	Left            int            `json:"left"` // deletes that were not attempted
	Trash           Trash          `json:"trash"`
	Uploads         []string       `json:"unfinished_uploads,omitempty"` // abandoned multipart uploads; aborted except in a dry run
	Files           []OrphanFile   `json:"files,omitempty"`              // the first 10,000 planned deletes, in order; set only in a dry run
	NextSearch      time.Time      `json:"next_search,omitzero"`         // set if a scheduled run did not search, because an earlier one has

	MinAge    time.Duration `json:"-"` // files that are younger were kept
	Usage     *Usage        `json:"-"` // nil unless it was requested and the listing is complete
	DryRun    bool          `json:"-"`
	UploadErr error         `json:"-"` // why abandoned multipart uploads may remain
}

// Usage assigns every byte that a listing of a table's location has found to one kind of file.
type Usage struct {
	Total         int64 `json:"total_bytes"`
	LiveData      int64 `json:"live_data_bytes"` // data and delete files of the current snapshot
	History       int64 `json:"history_bytes"`   // data and delete files that only other snapshots have
	Metadata      int64 `json:"metadata_bytes"`  // all other referenced files, version hints and compactor's records
	Trash         int64 `json:"trash_bytes"`
	Orphans       int64 `json:"orphan_bytes"` // of any age
	DroppedTables int64 `json:"dropped_table_bytes"`
	Other         int64 `json:"other_bytes"` // unreferenced files that orphan removal keeps at any age

	TableMetadata int64 `json:"-"` // the part of Metadata that belongs to no snapshot
	Expiring      int64 `json:"-"` // the part of Orphans that an unfinished cleanup deletes
	OrphanFiles   int   `json:"-"` // the number of files in the rest of Orphans
}

// OrphansKept counts the unreferenced files that were kept, by reason.
type OrphansKept struct {
	TooRecent      int `json:"too_recent"`
	UnknownAge     int `json:"unknown_age"`
	Hidden         int `json:"hidden"`
	Metadata       int `json:"metadata"` // metadata.json files and version hints
	OtherTables    int `json:"other_tables"`
	OtherFiles     int `json:"other_files"`     // not a kind of file that Iceberg writes
	AmbiguousPaths int `json:"ambiguous_paths"` // spelled like a live file that was not found

	// Uncommitted counts the files that a streaming writer may still commit.
	Uncommitted int `json:"uncommitted,omitempty"`
}

// DroppedTables describes the kept files of tables that had the same location, and were dropped or renamed.
type DroppedTables struct {
	UUIDs []string `json:"uuids"`
	Files int      `json:"files"`
	Bytes int64    `json:"bytes"`
}

// Add counts a file.
func (d *DroppedTables) Add(bytes int64) {
	d.Files++
	d.Bytes += bytes
}

// OrphanFile is one planned delete.
type OrphanFile struct {
	Path     string    `json:"path"`
	Bytes    int64     `json:"bytes"`
	Modified time.Time `json:"modified"` // by the store's clock
}
