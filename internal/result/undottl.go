package result

// UndoTTL describes the rows that the undo of the ttl step has restored, or would restore in a dry run.
type UndoTTL struct {
	Drops      []int64 `json:"drops"` // the snapshots whose rows were restored, oldest first
	Partitions int     `json:"partitions"`
	Files      int     `json:"files"` // the dropped data files that were rewritten
	Bytes      int64   `json:"bytes"` // of those files
	Rows       int64   `json:"rows"`  // a dry run also counts deleted rows

	FilesDue     int     `json:"files_still_due,omitempty"` // not restored, because the policy would drop them again
	FilesFailed  int     `json:"files_failed,omitempty"`    // not restored, because they cannot be rewritten
	ExpiredDrops []int64 `json:"expired_drops,omitempty"`   // not undone, because their parent has expired

	// LaterDeletes and LaterAdditions are the snapshots since the drop that have deleted or updated rows, and those that may
	// have added rows to the dropped partitions.
	LaterDeletes   []int64 `json:"later_deletes,omitempty"`
	LaterAdditions []int64 `json:"later_additions,omitempty"`
}
