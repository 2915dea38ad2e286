package result

import "time"

// Trash describes how a step used a table's trash.
type Trash struct {
	Run         string `json:"run,omitempty"` // names the files that the step moved to the trash
	Purged      int    `json:"purged"`        // files whose grace period has ended; a dry run only counts them
	PurgedBytes int64  `json:"purged_bytes"`
	Needed      int    `json:"needed,omitempty"` // kept beyond the grace period, because the table references them

	IsUsed bool `json:"-"` // dead files are moved to the trash instead of being deleted
}

// Restore describes the trash of a table, and the files that were restored from it.
type Restore struct {
	Runs     []TrashRun `json:"runs"`     // oldest first
	Restored int        `json:"restored"` // a dry run only counts them
	Bytes    int64      `json:"restored_bytes"`
	InPlace  int        `json:"in_place"` // not restored, because a file with the same path exists
	Failed   int        `json:"failed"`
	Files    []string   `json:"files,omitempty"` // the first 10,000 files that can be restored; empty after a restore
}

// TrashRun counts the files that one run moved to the trash and that can be restored.
type TrashRun struct {
	Run       string    `json:"run"`
	TrashedAt time.Time `json:"trashed_at"`
	Files     int       `json:"files"`
	Bytes     int64     `json:"bytes"`
}
