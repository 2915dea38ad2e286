package result

import (
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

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

	FilesPutBack int64 `json:"files_put_back,omitempty"` // the inputs of compactions, and their deletes

	RolledBackTo  *int64   `json:"rolled_back_to,omitempty"` // the new head of the branch
	Followers     []string `json:"-"`                        // the other branches that the rollback takes along
	RepointedFrom string   `json:"repointed_from,omitempty"` // metadata file
	RepointedTo   string   `json:"repointed_to,omitempty"`
	Discarded     []string `json:"commits_discarded,omitempty"` // metadata files of failed commits
	GivenUp       []Commit `json:"commits_given_up,omitempty"`
	// NextCommand discards the metadata file that a table has left for its predecessor.
	NextCommand string `json:"next_command,omitempty"`

	Expired []ExpiredSnapshot `json:"broken_snapshots_expired,omitempty"`

	Obstacle string `json:"-"` // why nothing can be fixed
	DryRun   bool   `json:"-"`
	ReadData bool   `json:"-"` // the contents of files were checked
}

// Changes reports whether the repair changes a branch, its statistics, the catalog entry or a metadata file.
func (r *Repair) Changes() bool {
	return len(r.Fixes) > 0 || r.RolledBackTo != nil || r.RepointedTo != "" || len(r.Discarded) > 0
}

// Commit is a snapshot that a repair gives up.
type Commit struct {
	SnapshotID  int64     `json:"snapshot_id"`
	Committed   time.Time `json:"committed"`
	Description string    `json:"description"`
}

// NewCommit describes a snapshot.
func NewCommit(s *table.Snapshot) Commit {
	return Commit{SnapshotID: s.SnapshotID, Committed: time.UnixMilli(s.TimestampMs).UTC(), Description: history.Describe(s)}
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
	TrashRun string     `json:"trash_run,omitempty"` // set instead of ID if the file is in the trash
	Bytes    int64      `json:"bytes,omitempty"`
	Modified *time.Time `json:"modified,omitempty"`
	Command  string     `json:"command"`
}
