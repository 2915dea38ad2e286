package result

import "time"

// TTL describes the partitions that the ttl step has dropped, or would drop in a dry run.
type TTL struct {
	Column string    `json:"column"`
	Cutoff time.Time `json:"cutoff,omitzero"` // partitions that end no later than this are dropped; in UTC
	Dropped
	DroppedBefore time.Time `json:"dropped_before,omitzero"` // the end of the newest dropped partition
	// IsBacklog is true for a drop of over a quarter of the rows that includes a partition which was due over a week ago.
	IsBacklog bool `json:"backlog,omitempty"`
	// OldestPartition is the start of the oldest partition that is not due yet.
	OldestPartition time.Time `json:"oldest_partition,omitzero"`
	// LastSnapshot is the last snapshot that has the dropped rows.
	LastSnapshot *int64 `json:"last_snapshot_with_rows,omitempty"`
	FilesLeft    int    `json:"files_left"` // in old partitions, for the next run
	// UndoCommand gets the dropped rows back. It is empty in a dry run.
	UndoCommand string `json:"-"`
	// RemovesLastRows is true if no row remains whose time is between the cutoff and now.
	RemovesLastRows bool `json:"removes_last_rows,omitempty"`

	// Unpartitioned, Unwritable and Contradicted count data files that stay whatever their age.
	Unpartitioned int `json:"files_without_time_partition"`        // their partition spec lacks the column
	Unwritable    int `json:"files_of_unwritable_specs,omitempty"` // no manifest can be written for their partition spec
	Contradicted  int `json:"files_with_newer_rows"`               // their partition is old, but their upper bound is not
}

// Dropped counts the data files of dropped partitions. Rows omits the rows that a deletion vector or the position delete
// file of a single data file has deleted.
type Dropped struct {
	Partitions int   `json:"partitions"`
	Files      int   `json:"files"`
	Rows       int64 `json:"rows"`
	Bytes      int64 `json:"bytes"`
}

// Add adds the counts of o.
func (d *Dropped) Add(o Dropped) {
	d.Partitions += o.Partitions
	d.Files += o.Files
	d.Rows += o.Rows
	d.Bytes += o.Bytes
}
