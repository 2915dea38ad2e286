package streams

import (
	"fmt"
	"slices"
	"strings"

	"compactor/internal/result"
)

// keySeparator joins the summary keys that make up the name of an unknown writer.
const keySeparator = ", "

// isHarmlessKey reports whether no writer is known to search the history for a snapshot summary key,
// or streamIDs already covers the writer. Any other key may be a bookmark, in which a writer records
// its progress. A key that is missing here delays expiration; a wrong entry can duplicate rows.
// declared holds the keys that the operator has added.
func isHarmlessKey(key string, declared []string) bool {
	if slices.Contains(declared, key) && !isEngineKey(key) {
		return true
	}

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

// isEngineKey reports whether a key belongs to Flink, Kafka Connect or Spark streaming. That includes the
// bookmarks of releases that streamIDs does not know.
func isEngineKey(key string) bool {
	prefixes := []string{"flink.", "kafka.connect.", "spark.sql.streaming."}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// ReleaseHint tells the operator the narrowest way to release the snapshots that are retained for writers.
// With alwaysOverride, it includes OverrideHint even if there is a narrower way.
func ReleaseHint(writers []result.RetainedStream, alwaysOverride bool) string {
	var keys []string
	hasEngine := false
	for _, w := range writers {
		names := strings.Split(w.Writer, keySeparator)
		if w.Engine != result.StreamUnknown || slices.ContainsFunc(names, isEngineKey) {
			hasEngine = true
			continue
		}
		keys = append(keys, names...)
	}
	if len(keys) == 0 {
		return OverrideHint
	}

	slices.Sort(keys)
	hint := fmt.Sprintf("add %q to expire.harmless_summary_keys, unless a writer records its progress there",
		strings.Join(slices.Compact(keys), keySeparator))
	if hasEngine {
		hint += "; a streaming job also needs snapshots: " + OverrideHint
	} else if alwaysOverride {
		hint += "; " + OverrideHint
	}
	return hint
}
