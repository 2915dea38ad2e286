package result

import (
	"time"

	"compactor/internal/outcome"
)

// Trash describes how a step used a table's trash.
type Trash struct {
	Run string    `json:"run,omitempty"` // names the files that the step moved to the trash
	Due time.Time `json:"due,omitzero"`  // when their grace period ends
	// Bypassed counts the step's files that were deleted at once, because they could not be copied to the trash.
	Bypassed      int   `json:"bypassed,omitempty"`
	BypassedBytes int64 `json:"bypassed_bytes,omitempty"`
	// CopyCause says why files were copied to the trash although their bucket is versioned, which stores them twice.
	CopyCause CopyCause `json:"copy_cause,omitempty"`
	Purge

	IsUsed bool `json:"-"` // dead files are moved to the trash instead of being deleted
}

// CopyCause is the reason why the trash does not rely on the versions that a bucket keeps of deleted files.
type CopyCause string

// The values of CopyCause.
const (
	VersionsUnreadable CopyCause = "versions-unreadable"  // the credentials cannot read a version
	LifecycleUnknown   CopyCause = "lifecycle-unknown"    // the lifecycle rules cannot be read, and no period is stated
	VersionsEndEarly   CopyCause = "versions-end-early"   // versions do not last for the grace period
	TooLargeForVersion CopyCause = "too-large-to-restore" // the store cannot copy a version of that size back
)

// Purge counts the files of the trash whose grace period has ended.
type Purge struct {
	Purged      int   `json:"purged"` // a dry run only counts them
	PurgedBytes int64 `json:"purged_bytes"`
	Needed      int   `json:"needed,omitempty"` // kept, because a table references them
	// Delayed counts the files that stay past their grace period, because another table that may need them could not be
	// read. Note then says which table, and for how long.
	Delayed int    `json:"delayed,omitempty"`
	Note    string `json:"-"`
}

// AddTo adds the purge to the status and the notes of its step.
func (p Purge) AddTo(s *Step, dryRun bool) {
	if p.Note != "" {
		s.Notes = append(s.Notes, p.Note)
	}
	switch {
	case p.Purged == 0 || s.Status != outcome.NothingToDo:
	case dryRun:
		s.Status = outcome.Planned
	default:
		s.Status = outcome.Done
	}
}

// Restore describes the trash of a table, and the files that were restored from it.
type Restore struct {
	Runs     []TrashRun `json:"runs"`     // oldest first
	Restored int        `json:"restored"` // a dry run only counts them
	Bytes    int64      `json:"restored_bytes"`
	InPlace  int        `json:"in_place"` // not restored, because a file with the same path exists; 0 in a listing
	Failed   int        `json:"failed"`
	Files    []string   `json:"files,omitempty"` // the first 10,000 files that can be restored; empty after a restore

	// Expirations are the runs among the selected ones whose snapshots the table still lacks, oldest first.
	Expirations []Expiration `json:"expirations,omitempty"`
	// Undo is nil unless the table can return to the metadata file of an expiration without losing a later change.
	Undo *Undo `json:"undo,omitempty"`
	// UndoTTL is the command that gets the rows of the last drop back. It is set if the drop can still be undone.
	UndoTTL string `json:"undo_ttl_command,omitempty"`
}

// Expiration describes the expired snapshots whose files one run moved to the trash.
type Expiration struct {
	Run          string `json:"run"`
	MetadataFile string `json:"metadata_file,omitempty"` // the newest file that has the snapshots; empty if it was not found
	Snapshots    int    `json:"snapshots,omitempty"`
}

// Undo has the remaining steps that put expired snapshots back in a table.
type Undo struct {
	MetadataFile string   `json:"metadata_file"`     // becomes the table's current metadata file
	Commands     []string `json:"commands"`          // in order
	Warning      string   `json:"warning,omitempty"` // what the commands delete in the catalog
}

// TrashRun counts the files that one run moved to the trash and that can be restored.
type TrashRun struct {
	Run       string    `json:"run"`
	TrashedAt time.Time `json:"trashed_at"`
	Due       time.Time `json:"due,omitzero"` // when the grace period ends
	Files     int       `json:"files"`
	Bytes     int64     `json:"bytes"`
}
