package streams

import (
	"slices"
	"strings"
)

// isHarmlessKey reports whether no writer is known to search the history for a snapshot summary key,
// or streamIDs already covers the writer. Any other key may be a bookmark, in which a writer records
// its progress. A key that is missing here delays expiration; a wrong entry can duplicate rows.
func isHarmlessKey(key string) bool {
	verb, noun, _ := strings.Cut(key, "-")
	if slices.Contains([]string{"added", "deleted", "removed", "total"}, verb) {
		switch noun {
		case "data-files", "records", "files-size", "delete-files", "position-delete-files", "position-deletes",
			"equality-delete-files", "equality-deletes", "dvs", "duplicate-files", "rows":
			return true
		}
	}

	switch key {
	case // Iceberg's libraries.
		"operation", "changed-partition-count", "partition-summaries-included", "replace-partitions",
		"manifests-created", "manifests-kept", "manifests-replaced", "entries-processed",
		"wap.id", "published-wap-id", "source-snapshot-id",
		"engine-name", "engine-version", "iceberg-version", "app-id", "app-name":
		return true
	case // Query engines.
		"spark.app.id", "trino_query_id", "trino_user", "presto_query_id", "dremio-job-id":
		return true
	case // These accompany the bookmarks of streaming sinks.
		flinkJobKey, flinkOperatorKey, sparkQueryKey,
		"kafka.connect.commit-id", "kafka.connect.task-id", "kafka.connect.valid-through-ts", "kafka.connect.vtts":
		return true
	}
	return strings.HasPrefix(key, "partitions.") || strings.HasPrefix(key, "compactor.")
}
