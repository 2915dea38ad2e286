package streams

import (
	"fmt"
	"slices"
	"strings"

	"compactor/internal/iceberg/writer"
	"compactor/internal/result"
)

// keySeparator separates the summary keys in the name of an unknown writer. Such a writer has no ID, so it is named
// after the unknown keys in its snapshot's summary.
const keySeparator = ", "

// disableAdvice tells the operator how to release a snapshot that stays because its bookmark cannot be carried.
const disableAdvice = "the snapshots can expire after the table's next write or publish; if the writer is retired, set expire.stream_max_age (--stream-max-age) to 0s"

// isHarmlessKey reports whether a key in a snapshot's summary is no reason to retain that snapshot. That is true of
// keys that only describe a commit, and of keys that accompany the bookmark of a known engine. It is also true of the
// keys in declared, which the operator has listed, unless they belong to a streaming sink.
//
// Any other key may be the bookmark of an unknown writer. When in doubt, do not add a key to the harmless ones: a key
// that is taken for a bookmark only delays expiration, whereas a bookmark that is taken for harmless can cause
// duplicate rows.
func isHarmlessKey(key string, declared []string) bool {
	role := writer.RoleOf(key)
	return role == writer.Label || role == writer.SinkLabel || (slices.Contains(declared, key) && !role.IsSinkKey())
}

// ReleaseAdvice returns advice on how to let the snapshots expire that are retained for writers. For an unknown writer,
// it suggests declaring its summary keys harmless, which leaves other writers protected. For a known engine, it returns
// OverrideAdvice. With alwaysOverride, the result includes OverrideAdvice in any case. If time does not end the
// protection of a writer, the only advice is to disable it.
func ReleaseAdvice(writers []result.RetainedStream, alwaysOverride bool) string {
	if slices.ContainsFunc(writers, func(w result.RetainedStream) bool { return w.Until.IsZero() }) {
		return disableAdvice
	}

	var keys []string
	hasEngine := false
	for _, w := range writers {
		names := strings.Split(w.Writer, keySeparator)
		if w.Engine != result.StreamUnknown || slices.ContainsFunc(names, func(key string) bool { return writer.RoleOf(key).IsSinkKey() }) {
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
