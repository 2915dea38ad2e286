package commit

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/writer"
	"compactor/internal/textfmt"
)

// unpublishedSnapshot returns the reason to wait for a snapshot that was staged with spark.wap.id, and that a
// compaction would keep from being cherry-picked. It returns "" if there is no such snapshot.
//
// Iceberg Java's CherryPickOperation applies an append to any head, and a dynamic overwrite to any head that has left
// its partitions unchanged. Every other snapshot must be a child of the head. So must an append with a bookmark,
// because a snapshot that is applied to another head loses the keys of its job.
func unpublishedSnapshot(meta table.Metadata, keys bookmark.Keys) string {
	head := meta.CurrentSnapshot()
	isInMain := map[int64]bool{}
	isPublished := map[string]bool{}
	for s := range history.Ancestry(meta, head) {
		isInMain[s.SnapshotID] = true
		isPublished[history.Summary(s).Properties["wap.id"]] = true
		isPublished[history.Summary(s).Properties["published-wap-id"]] = true
	}

	for _, s := range meta.Snapshots() {
		summary := history.Summary(&s)
		id := summary.Properties["wap.id"]
		if id == "" || isPublished[id] || s.ParentSnapshotID == nil {
			continue
		}

		harm := "could not be cherry-picked"
		if summary.Operation == table.OpAppend {
			key := firstBookmarkKey(summary, keys)
			if key == "" {
				continue
			}
			harm = fmt.Sprintf("would lose its summary key %q if it were cherry-picked", key)
		}

		isDynamicOverwrite := property.Bool(summary.Properties, "replace-partitions", false)
		canBePublished := *s.ParentSnapshotID == head.SnapshotID || (isDynamicOverwrite && isInMain[*s.ParentSnapshotID])
		if deadline := publishDeadline(&s); canBePublished && time.Now().Before(deadline) {
			return fmt.Sprintf("snapshot %d is staged with wap.id %q, and %s after a commit; "+
				"waiting until it is published or expired, or until %s", s.SnapshotID, id, harm, textfmt.Time(deadline))
		}
	}
	return ""
}

// firstBookmarkKey returns the alphabetically first key of a summary that may be a writer's bookmark, or "".
func firstBookmarkKey(summary table.Summary, keys bookmark.Keys) string {
	for _, key := range slices.Sorted(maps.Keys(summary.Properties)) {
		if keys.Repeats(key, table.MainBranch) || writer.RoleOf(key).IsSinkKey() {
			return key
		}
	}
	return ""
}
