package result

import "time"

// Repair describes a repair.
type Repair struct {
	Operation string    `json:"operation,omitempty"` // of the snapshot; empty if none is needed
	Fixes     []Problem `json:"fixes"`
	Remaining []Problem `json:"remaining"`
	Notes     []string  `json:"notes,omitempty"`

	// Row counts come from the manifests, so they include rows that were already deleted.
	MissingRows    int64 `json:"missing_rows_dropped"`
	DuplicateRows  int64 `json:"duplicate_rows_dropped"`
	DeletesDropped int64 `json:"delete_records_dropped"` // the rows that they deleted may return

	Obstacle string `json:"-"` // why nothing can be fixed
	DryRun   bool   `json:"-"`
	ReadData bool   `json:"-"` // the contents of files were checked
}

// Problem is a finding of the check, and what the repair or the operator does about it.
type Problem struct {
	Kind      string         `json:"kind"`
	Severity  string         `json:"severity"`
	FileType  string         `json:"file_type"`
	File      string         `json:"file"`
	Message   string         `json:"message"`
	Partition string         `json:"partition,omitempty"`
	Rows      *int64         `json:"rows,omitempty"`
	Action    string         `json:"action"`
	Version   *ObjectVersion `json:"recoverable_version,omitempty"`
}

// ObjectVersion is an earlier object version of a missing or corrupt file. If only a delete marker is
// visible, ID is empty and Command lists the versions. Otherwise Command restores the version.
type ObjectVersion struct {
	ID       string     `json:"id,omitempty"`
	Bytes    int64      `json:"bytes,omitempty"`
	Modified *time.Time `json:"modified,omitempty"`
	Command  string     `json:"command"`
}
