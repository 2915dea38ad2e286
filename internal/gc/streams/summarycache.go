package streams

import (
	"cmp"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/writer"
	"compactor/internal/result"
)

// summaryCache interprets the summary of each snapshot once, however many branches contain the snapshot.
type summaryCache struct {
	harmlessKeys []string // the keys that the operator has declared not to be bookmarks
	byID         map[int64]*writerKeys
}

// writerKeys is what the keys of one summary say about streaming writers.
type writerKeys struct {
	// jobs has the Flink, Kafka Connect and Spark jobs whose bookmarks are in the summary, also as copies, by key.
	jobs map[string]streamID
	// committers are the known writers that have committed the snapshot, sorted. Copies of bookmarks do not count, or each of
	// compactor's commits would extend the protection.
	committers []streamID
	// unknown has the keys that are neither known, harmless nor copies, sorted.
	unknown []string
	// sufficientCopies has the copied keys that make older snapshots with the same key unnecessary. A writer that searches
	// the history keeps its own snapshot instead, because the copy can expire sooner.
	sufficientCopies []string
}

func (c *summaryCache) of(s *table.Snapshot) *writerKeys {
	if keys := c.byID[s.SnapshotID]; keys != nil {
		return keys
	}

	keys := &writerKeys{jobs: map[string]streamID{}}
	summary := history.Summary(s).Properties
	isCopy := writer.CopiesOf(s)
	for key := range summary {
		job, isJob := jobOf(summary, key)
		if isJob {
			keys.jobs[key] = job
		}

		switch {
		case isCopy(key):
			if writer.RoleOf(key).IsReadFromNewest() {
				keys.sufficientCopies = append(keys.sufficientCopies, key)
			}
		case isJob:
			keys.committers = append(keys.committers, job)
		case key == converterKey:
			keys.committers = append(keys.committers, streamID{engine: result.StreamConverter, name: key})
		case !isHarmlessKey(key, c.harmlessKeys):
			keys.unknown = append(keys.unknown, key)
		}
	}

	slices.Sort(keys.unknown)
	slices.SortFunc(keys.committers, func(a, b streamID) int { return cmp.Or(cmp.Compare(a.engine, b.engine), cmp.Compare(a.name, b.name)) })
	c.byID[s.SnapshotID] = keys
	return keys
}
