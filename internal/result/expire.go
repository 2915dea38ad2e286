package result

import (
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/planner"
)

// Expire describes what an expiration removed, or would remove in a dry run.
type Expire struct {
	Snapshots []ExpiredSnapshot `json:"snapshots"`
	Retained  int               `json:"snapshots_retained"`
	Waiting   int               `json:"snapshots_waiting,omitempty"` // Retained snapshots that will expire in a later batch.
	Refs      []string          `json:"refs_removed,omitempty"`
	Schemas   []int             `json:"schemas_removed,omitempty"`
	Specs     []int             `json:"specs_removed,omitempty"`
	Resumed   int               `json:"snapshots_resumed,omitempty"` // Previously expired snapshots whose cleanup was resumed.
	Files     FileSweep         `json:"files"`
	Keepers   []RetainingRef    `json:"retained_for_refs,omitempty"`
	Streams   []RetainedStream  `json:"retained_for_streams,omitempty"`
	Carried   []CarriedBookmark `json:"bookmarks_carried,omitempty"`
	Skipped   string            `json:"skip_reason,omitempty"`

	// PreviousMetadata is the table's metadata file from before the expiration, which still has the expired snapshots.
	// It is empty if nothing was committed.
	PreviousMetadata string `json:"previous_metadata_file,omitempty"`

	// OldLeft is the number of snapshots that the table still has although the retention period and retain_last do not
	// cover them on main. It includes those that a dry run would expire. It is nil if the step did not find out.
	OldLeft *int `json:"old_snapshots_left,omitempty"`

	// KeptByCount counts the old snapshots that stay only because they are among the newest of main.
	KeptByCount int `json:"-"`
	// Retention is the maximum age of snapshots on main, such as "5d". It is empty if snapshots were selected by ID.
	Retention string `json:"-"`
	// MetadataErr is the catalog's response if it cannot remove schemas and specs.
	MetadataErr error `json:"-"`
	// UnlistedErr names the write paths whose expired files stay until the operator lists them.
	UnlistedErr error `json:"-"`
}

// RetainingRef is a tag or a branch that keeps snapshots which would otherwise expire. Main counts only if its own
// retention settings do that.
type RetainingRef struct {
	Name      string `json:"name"`
	Type      string `json:"type"`      // branch or tag
	Snapshots int    `json:"snapshots"` // Several refs can keep the same snapshot.
}

// ExpiredSnapshot identifies an expired snapshot.
type ExpiredSnapshot struct {
	ID        int64     `json:"id"`
	Committed time.Time `json:"committed"`
	Operation string    `json:"operation,omitempty"`
}

// NewExpiredSnapshot describes a snapshot.
func NewExpiredSnapshot(s table.Snapshot) ExpiredSnapshot {
	return ExpiredSnapshot{ID: s.SnapshotID, Committed: time.UnixMilli(s.TimestampMs).UTC(), Operation: string(history.Summary(&s).Operation)}
}

// FileSweep counts the unreachable files that an expiration found and deleted.
type FileSweep struct {
	Planned int `json:"planned"`
	Deleted int `json:"deleted"`
	// PlannedBytes and DeletedBytes use the recorded sizes of data files, delete files and manifests.
	PlannedBytes int64 `json:"planned_bytes"`
	DeletedBytes int64 `json:"deleted_bytes"`

	Failed        int    `json:"failed"`
	Left          int    `json:"left"` // Deletes that were not attempted.
	ContentFiles  int    `json:"content_files"`
	Manifests     int    `json:"manifests"`
	ManifestLists int    `json:"manifest_lists"`
	Statistics    int    `json:"statistics_files"`
	Trash         Trash  `json:"trash"`
	LeftReason    string `json:"left_reason,omitempty"`

	LeftCode LeftCode `json:"-"` // the source of LeftReason
	// Unreferenced has all planned deletes if a dry run resumes a cleanup, whose files look like orphans.
	Unreferenced PathHashes `json:"-"`
	// Protected is the metadata file of another catalog for which some files were kept, or nil.
	Protected *planner.Skip `json:"-"`
	// Outside counts unreachable files outside the table's directories. They are kept and excluded
	// from the other counts. OutsidePaths lists the first few, or up to 10,000 in a dry run.
	Outside      int      `json:"outside"`
	OutsidePaths []string `json:"outside_paths,omitempty"`
	Failures     []string `json:"failures,omitempty"` // The first few errors.
	Paths        []string `json:"paths,omitempty"`    // The first 10,000 planned deletes; set only in a dry run.
}

// PathHashes is a set of files. Package gc defines the hash.
type PathHashes map[uint64]bool

// RetainedStream is a streaming writer for which snapshots were retained that would otherwise have expired.
type RetainedStream struct {
	Engine     string    `json:"engine"`             // Flink, Flink converter, Kafka Connect, Spark or unknown.
	Writer     string    `json:"writer"`             // Job ID, control topic and consumer group, query ID, or else summary keys.
	Operator   string    `json:"operator,omitempty"` // Flink operator ID.
	Branch     string    `json:"branch"`
	SnapshotID int64     `json:"snapshot_id"`    // The writer's last commit, or the last snapshot that a converter read.
	Snapshots  int       `json:"snapshots"`      // Several writers can need the same snapshot.
	Until      time.Time `json:"until,omitzero"` // When the protection ends unless the writer commits again. Zero if it lasts until the bookmark can be carried.
}

// String identifies the writer and its last commit.
func (r RetainedStream) String() string {
	switch r.Engine {
	case StreamUnknown:
		return fmt.Sprintf("the writer of summary key %s (last commit: snapshot %d on branch %s)", r.Writer, r.SnapshotID, r.Branch)
	case StreamConverter:
		return fmt.Sprintf("Flink's ConvertEqualityDeletes task (position: snapshot %d on branch %s)", r.SnapshotID, r.Branch)
	}
	return fmt.Sprintf("%s writer %s (last commit: snapshot %d on branch %s)", r.Engine, r.Writer, r.SnapshotID, r.Branch)
}

// CarriedBookmark is a bookmark that an expiration has repeated in an empty snapshot, because its own snapshot expires.
type CarriedBookmark struct {
	Engine   string `json:"engine"`             // Flink, Kafka Connect, Spark or unknown.
	Writer   string `json:"writer"`             // Job ID, control topic and consumer group, query ID, or else the summary key.
	Operator string `json:"operator,omitempty"` // Flink operator ID.
	Branch   string `json:"branch"`
}

// String identifies the writer.
func (c CarriedBookmark) String() string {
	if c.Engine == StreamUnknown {
		return "the writer of summary key " + c.Writer
	}
	return c.Engine + " writer " + c.Writer
}

// Streaming engines, as reports name them.
const (
	StreamFlink     = "Flink"
	StreamConnect   = "Kafka Connect"
	StreamSpark     = "Spark"
	StreamConverter = "Flink converter"
	StreamUnknown   = "unknown"
)

// LeftCode says why unreachable files were not deleted. It is zero if there is no such reason.
type LeftCode int

// LeftCode values.
const (
	LeftOnRequest         LeftCode = iota + 1 // the options keep all files
	LeftDeletesDisabled                       // the catalog sends s3.delete-enabled=false
	LeftForNextExpiration                     // the delete limit was reached
	LeftAtDeadline                            // the time limit was reached
	LeftForOrphanRemoval                      // the cleanup is unfinished, and could not be recorded
)
