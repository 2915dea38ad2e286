package history

import (
	"encoding/json"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/property"
)

// A job publishes a branch by fast-forwarding main to it, which requires the branch to contain the head of main. Any
// other commit to main ends that for good, unless it takes the branch along. Iceberg does not record what a branch is
// for, and a backup must stay where it is, so this file looks for evidence of publishing.

// keyMovedBranches lists, as a JSON array, the branches that were moved to the snapshot together with main.
const keyMovedBranches = "compactor.moved-branches"

// SetMovedBranches records in a summary that the named branches move to its snapshot together with main.
func SetMovedBranches(summary map[string]string, names []string) {
	if len(names) > 0 {
		encoded, _ := json.Marshal(names) // Encoding strings cannot fail.
		summary[keyMovedBranches] = string(encoded)
	}
}

// MovedBranches returns the names that SetMovedBranches has recorded.
func MovedBranches(s *table.Snapshot) (names []string) {
	_ = json.Unmarshal([]byte(Summary(s).Properties[keyMovedBranches]), &names) // An invalid record is no evidence.
	return names
}

// TakesFollowers reports whether a new snapshot on main takes its Followers along. It does if it changes no rows. It also
// does if it only applies lost deletes, which a follower has lost too. A repair may give up rows, which a backup must keep.
func TakesFollowers(s *table.Snapshot) bool {
	return PreservesRows(s.Summary) || (len(ResolvedDeletes(s)) > 0 && StepOf(s) != stepRepair)
}

// Followers returns the sorted names of the branches that a commit to main takes along; see TakesFollowers. They
// point at the head of main, and satisfy IsPublished. meta must not be the view of another branch.
func Followers(meta table.Metadata) []string {
	return slices.DeleteFunc(LevelBranches(meta), func(name string) bool { return !IsPublished(meta, name) })
}

// RollbackFollowers returns the branches that a rollback of main may take along: they point at its head, and compactor has
// moved them before. A rollback gives up rows, which a backup branch must keep, and compactor also moves the backups of a
// table that is published to. The caller must therefore confirm each branch with WasAhead.
func RollbackFollowers(meta table.Metadata) []string {
	var moved []string
	for s := range Ancestry(meta, meta.CurrentSnapshot()) {
		moved = append(moved, MovedBranches(s)...)
	}
	return slices.DeleteFunc(LevelBranches(meta), func(name string) bool { return !slices.Contains(moved, name) })
}

// WasAhead reports whether an earlier version of a table shows that the named branch had commits that main lacked then,
// and has received since. published has the IDs of the snapshots that main has had in later versions. A backup never
// has a commit before main does.
func WasAhead(earlier table.Metadata, branch string, published map[int64]bool) bool {
	head, main := earlier.SnapshotByName(branch), earlier.CurrentSnapshot()
	if head == nil || !published[head.SnapshotID] {
		return false
	}
	return main == nil || (head.SnapshotID != main.SnapshotID && table.IsAncestorOf(head.SnapshotID, main.SnapshotID, earlier.SnapshotByID))
}

// LevelBranches returns the sorted names of the other branches that point at the head of main.
func LevelBranches(meta table.Metadata) (names []string) {
	head := meta.CurrentSnapshot()
	for name, ref := range meta.Refs() {
		if head != nil && name != table.MainBranch && ref.SnapshotRefType == table.BranchRef && ref.SnapshotID == head.SnapshotID {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// IsPublished reports whether there is evidence that a job publishes the named branch, which must contain the head of
// main: ExpectsPublishing holds, or compactor has moved the branch to that head.
func IsPublished(meta table.Metadata, branch string) bool {
	return ExpectsPublishing(meta) || slices.Contains(MovedBranches(meta.CurrentSnapshot()), branch)
}

// ExpectsPublishing reports whether the table enables write-audit-publish, or the head of main got there by a fast-forward.
func ExpectsPublishing(meta table.Metadata) bool {
	return property.Bool(meta.Properties(), property.WAPEnabledKey, false) || wasFastForwarded(meta)
}

// wasFastForwarded reports whether the current snapshot was committed to another branch first, and then replaced one
// of its ancestors as the head of main.
func wasFastForwarded(meta table.Metadata) bool {
	head := meta.CurrentSnapshot()
	log := slices.Collect(meta.SnapshotLogs())
	first := slices.IndexFunc(log, func(e table.SnapshotLogEntry) bool { return head != nil && e.SnapshotID == head.SnapshotID })
	if first < 0 || wasCommittedAt(meta, head, log[first].TimestampMs) {
		return false
	}
	if first == 0 { // Main had no snapshot, or an expiration has truncated the log.
		return true
	}

	// Otherwise a rollback may have led to the snapshot.
	for s := range Ancestry(meta, head) {
		if s.SnapshotID == log[first-1].SnapshotID {
			return true
		}
	}
	return false
}

// wasCommittedAt reports whether the commit that added s to the table is the one that the snapshot log dates at loggedMs.
//
// Iceberg's libraries log a new snapshot with its own timestamp. Other writers log the slightly later time of the commit.
// The metadata log then has no version in between, whereas a commit to a branch would have left one.
func wasCommittedAt(meta table.Metadata, s *table.Snapshot, loggedMs int64) bool {
	if loggedMs <= s.TimestampMs {
		return loggedMs == s.TimestampMs // A catalog's clock may be behind that of the branch's writer.
	}

	hasEarlierVersion := false
	for version := range meta.PreviousFiles() {
		if s.TimestampMs <= version.TimestampMs && version.TimestampMs < loggedMs {
			return false
		}
		hasEarlierVersion = hasEarlierVersion || version.TimestampMs < s.TimestampMs
	}
	return hasEarlierVersion
}
