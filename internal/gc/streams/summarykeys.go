package streams

import (
	"fmt"
	"slices"
	"strings"

	"compactor/internal/iceberg/bookmark"
	"compactor/internal/result"
)

// keySeparator joins the summary keys that make up the name of an unknown writer.
const keySeparator = ", "

// isHarmlessKey reports whether no writer is known to search the history for a snapshot summary key,
// or streamIDs already covers the writer. Any other key may be a bookmark, in which a writer records
// its progress. A key that is missing here delays expiration; a wrong entry can duplicate rows.
// declared holds the keys that the operator has added.
func isHarmlessKey(key string, declared []string) bool {
	if slices.Contains(declared, key) && !bookmark.IsStreamingSinkKey(key) {
		return true
	}

	switch key {
	case // These accompany the bookmarks of streaming sinks.
		flinkJobKey, flinkOperatorKey, sparkQueryKey,
		"kafka.connect.commit-id", "kafka.connect.task-id", "kafka.connect.valid-through-ts", "kafka.connect.vtts":
		return true
	}
	return bookmark.IsDescriptive(key)
}

// ReleaseAdvice tells the operator the narrowest way to release the snapshots that are retained for writers.
// With alwaysOverride, it includes OverrideAdvice even if there is a narrower way.
func ReleaseAdvice(writers []result.RetainedStream, alwaysOverride bool) string {
	var keys []string
	hasEngine := false
	for _, w := range writers {
		names := strings.Split(w.Writer, keySeparator)
		if w.Engine != result.StreamUnknown || slices.ContainsFunc(names, bookmark.IsStreamingSinkKey) {
			hasEngine = true
			continue
		}
		keys = append(keys, names...)
	}
	if len(keys) == 0 {
		return OverrideAdvice
	}

	slices.Sort(keys)
	advice := fmt.Sprintf("add %q to expire.harmless_summary_keys, unless a writer records its progress there",
		strings.Join(slices.Compact(keys), keySeparator))
	if hasEngine {
		advice += "; a streaming job also needs snapshots: " + OverrideAdvice
	} else if alwaysOverride {
		advice += "; " + OverrideAdvice
	}
	return advice
}
