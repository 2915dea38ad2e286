package history

import (
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/textfmt"
)

// Keys that compactor adds to the summaries of its snapshots.
const (
	// KeyRunID and KeyRound are in every snapshot. Together, they identify a commit. The round of a
	// compaction is a number; that of any other step starts with the step's name.
	KeyRunID = "compactor.run-id"
	KeyRound = "compactor.round"
	// KeyConversion marks a conversion of equality deletes, which changes no rows despite its operation.
	KeyConversion = "compactor.delete-conversion"
	// KeyGuard marks the second snapshot of a commit, which has the same files as the first. It exists only so that other
	// writers notice a conflict.
	KeyGuard = "compactor.guard"
	// KeyStaleStatistics names an inherited Puffin file that was computed for different rows or a
	// different schema. Query planners can still use the file, but it does not count as current.
	KeyStaleStatistics = "compactor.stale-statistics"
	// keyResolvedDeletes lists the ancestors whose lost deletes compactor has rebased or an operator has accepted.
	keyResolvedDeletes = "compactor.resolved-deletes"
)

// Summary returns the summary of a snapshot, which is empty if it has none.
func Summary(s *table.Snapshot) table.Summary {
	if s.Summary == nil {
		return table.Summary{}
	}
	return *s.Summary
}

// SetResolvedDeletes records in a summary that the lost deletes of the snapshots with the given IDs need no more attention.
func SetResolvedDeletes(summary map[string]string, ids []int64) {
	if len(ids) > 0 {
		summary[keyResolvedDeletes] = strings.Join(textfmt.Numbers(ids), ",")
	}
}

// ResolvedDeletes returns the IDs that SetResolvedDeletes has recorded.
func ResolvedDeletes(s *table.Snapshot) (ids []int64) {
	for field := range strings.SplitSeq(Summary(s).Properties[keyResolvedDeletes], ",") {
		if id, err := strconv.ParseInt(field, 10, 64); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// PreservesRows reports whether a snapshot has the same rows as its parent.
func PreservesRows(s *table.Summary) bool {
	return s.Operation == table.OpReplace || s.Properties[KeyConversion] != ""
}

// RowPreservingAncestry yields head and the ancestors whose rows head still has, each with whether rows
// were appended since.
func RowPreservingAncestry(meta table.Metadata, head *table.Snapshot) iter.Seq2[*table.Snapshot, bool] {
	return func(yield func(*table.Snapshot, bool) bool) {
		var child *table.Snapshot
		rowsAdded := false
		for s := range Ancestry(meta, head) {
			if (child != nil && !keepsRowsOf(child.Summary, s.Summary)) || !yield(s, rowsAdded) {
				return
			}
			child = s
			rowsAdded = rowsAdded || Summary(s).Operation == table.OpAppend
		}
	}
}

// keepsRowsOf reports whether a snapshot still has all of its parent's rows. A compaction that applied
// deletes does not qualify, because its record count is lower.
func keepsRowsOf(child, parent *table.Summary) bool {
	if child == nil || parent == nil {
		return false
	}

	const records = "total-records"
	sameCount := child.Properties[records] != "" && child.Properties[records] == parent.Properties[records]
	return child.Operation == table.OpAppend || (PreservesRows(child) && sameCount)
}

// Count returns a count or a size in the summary of a snapshot, or 0 if it is absent or invalid.
func Count(s *table.Snapshot, key string) int64 {
	return max(0, Summary(s).Properties.GetInt64(key, 0))
}

// HasCount reports whether the summary of a snapshot has a valid count or size under key.
func HasCount(s *table.Snapshot, key string) bool {
	return Summary(s).Properties.GetInt64(key, -1) >= 0
}

// StepOf returns the name of the step with which compactor committed a snapshot, or "" if another writer did.
func StepOf(s *table.Snapshot) string {
	if Summary(s).Properties[KeyRunID] == "" {
		return ""
	}
	step, _, _ := strings.Cut(s.Summary.Properties[KeyRound], "-")
	if _, err := strconv.Atoi(step); err == nil {
		return stepCompact
	}
	return step
}

const (
	stepCompact = "compact"
	stepRepair  = "repair"
	stepTTL     = "ttl"
	stepUndo    = "undo"
)

// DropsPartitions reports whether s is a snapshot in which compactor has removed old partitions with all of their rows.
func DropsPartitions(s *table.Snapshot) bool { return StepOf(s) == stepTTL }

// LastCompaction returns when compactor last committed a compaction, according to the retained history of
// the current snapshot. It returns the zero time if there is no such snapshot.
func LastCompaction(meta table.Metadata) (last time.Time) {
	for s := range Ancestry(meta, meta.CurrentSnapshot()) {
		if at := time.UnixMilli(s.TimestampMs); isOwnCompaction(s) && at.After(last) {
			last = at
		}
	}
	return last
}

// SmallFilesSinceRewrite estimates from the summaries how many data files below minSize bytes the current snapshot has
// gained since any engine last compacted it. The files of a commit count as small if their mean size is.
func SmallFilesSinceRewrite(tbl *table.Table, minSize int64) (files int64) {
	for s := range Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		added, deleted := Count(s, "added-data-files"), Count(s, "deleted-data-files")
		if hasOperation(s, table.OpReplace) && deleted > 0 {
			break
		}
		if added > 0 && Count(s, "added-files-size")/added < minSize {
			files += added
		}
		files -= deleted
	}
	return max(0, files)
}

func isOwnCompaction(s *table.Snapshot) bool {
	return StepOf(s) == stepCompact && PreservesRows(s.Summary)
}

// HasDiscardedCompaction reports whether no ref leads to a compaction that branched off the history of the current snapshot,
// and that history has had none since. Replacing a compacted branch leaves such a snapshot, until it expires.
func HasDiscardedCompaction(meta table.Metadata) bool {
	isUncompacted := map[int64]bool{}
	for s := range Ancestry(meta, meta.CurrentSnapshot()) {
		isUncompacted[s.SnapshotID] = true
		if isOwnCompaction(s) {
			break
		}
	}

	isReferenced := map[int64]bool{}
	for _, head := range Heads(meta) {
		for s := range Ancestry(meta, &head) {
			if isReferenced[s.SnapshotID] {
				break
			}
			isReferenced[s.SnapshotID] = true
		}
	}

	for _, compaction := range meta.Snapshots() {
		if isReferenced[compaction.SnapshotID] || !isOwnCompaction(&compaction) {
			continue
		}
		for s := range Ancestry(meta, &compaction) {
			if isUncompacted[s.SnapshotID] {
				return true
			}
		}
	}
	return false
}

// MayDeleteRows reports whether a snapshot's operation allows it to delete rows. The undo of a drop is an overwrite that only
// adds rows.
func MayDeleteRows(s *table.Snapshot) bool {
	return !hasOperation(s, table.OpAppend, table.OpReplace) && !UndoesDrop(s)
}

// MayReplaceRows reports whether a snapshot may remove rows of its parent, with their files or by position. It excludes
// the upserts of streaming writers, which add equality deletes to every commit.
func MayReplaceRows(s *table.Snapshot) bool {
	return MayRemoveFiles(s) || (s.Summary.Operation != table.OpAppend && Count(s, "added-equality-delete-files") == 0)
}

// MayRemoveFiles reports whether a snapshot may lack files of its parent. Some writers record nothing
// but the operation, so only a summary with totals shows that an overwrite removed none.
func MayRemoveFiles(s *table.Snapshot) bool {
	counts := Summary(s).Properties
	isZero := func(key string) bool { return counts[key] == "" || counts[key] == "0" }
	removedNothing := counts["total-data-files"] != "" && isZero("deleted-data-files") && isZero("removed-delete-files")
	return Summary(s).Operation != table.OpAppend && !removedNothing
}
