// Package streams decides what streaming writers need, so that a stopped Flink, Kafka Connect or Spark
// job can be restored without losing or duplicating rows: the snapshots that expiration retains, the
// uncommitted files that orphan removal keeps, and the branches that compaction leaves alone.
// docs/adr/0012-expiration-protects-streams-and-readers.md explains the rules.
//
// A maximum age is how long after its last commit a writer is protected. Zero means [DefaultMaxAge], and a
// negative value disables the protection.
package streams

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/planner"
	"compactor/internal/result"
)

// DefaultMaxAge is how long a streaming writer may stay stopped and still be restored.
const DefaultMaxAge = planner.DefaultStreamMaxAge

// OverrideAdvice tells the operator how to end the protection of a streaming writer.
const OverrideAdvice = "to override, lower expire.stream_max_age (--stream-max-age; 0s disables the protection)"

// Snapshot summary keys in which Iceberg's streaming sinks record their progress.
const (
	flinkJobKey        = "flink.job-id"
	flinkOperatorKey   = "flink.operator-id"
	flinkCheckpointKey = "flink.max-committed-checkpoint-id"
	connectOffsetsKey  = "kafka.connect.offsets." // Followed by the control topic and the consumer group.
	sparkQueryKey      = "spark.sql.streaming.queryId"
	sparkEpochKey      = "spark.sql.streaming.epochId"
)

// Checkpoint IDs that Flink batch jobs commit.
const (
	flinkEndOfInput      = math.MaxInt64 // FlinkSink.
	flinkFirstCheckpoint = 1             // IcebergSink. A stream starts with the same ID.
)

// streamID is the key by which a streaming writer looks up its own commits.
type streamID struct {
	engine   string
	name     string // Flink job ID, Kafka Connect control topic and group, Spark query ID, or else summary keys.
	operator string // Flink only. Old sinks do not record it.
}

// streamWriter is a streaming writer as seen in the history of one branch.
type streamWriter struct {
	streamID

	last   *table.Snapshot
	depths []int // Distances of its commits from the branch head, in ascending order.

	// A converter also appears in the branch that it reads. There, depths has its position instead.
	isSource  bool
	isStaging bool // That branch is not the converter's target.
}

// branchHistory is the part of a branch that a restored writer can search: the head and its
// ancestors, up to the first expired snapshot.
type branchHistory struct {
	name    string
	chain   []*table.Snapshot // Head first.
	writers []*streamWriter   // Most recently active first.
}

// branchHistories returns the history of every branch, sorted by name. harmlessKeys is as in BranchesOf.
func branchHistories(meta table.Metadata, harmlessKeys ...string) []branchHistory {
	var histories []branchHistory
	refs := maps.Collect(meta.Refs())
	for _, branch := range slices.Sorted(maps.Keys(refs)) {
		if refs[branch].SnapshotRefType != table.BranchRef {
			continue
		}

		chain := slices.Collect(history.Ancestry(meta, meta.SnapshotByID(refs[branch].SnapshotID)))
		histories = append(histories, branchHistory{name: branch, chain: chain, writers: streamWriters(chain, harmlessKeys)})
	}
	addConverterSources(histories)
	return histories
}

func streamWriters(chain []*table.Snapshot, harmlessKeys []string) []*streamWriter {
	var writers []*streamWriter
	byID := map[streamID]*streamWriter{}
	seenKeys := map[string]bool{}
	for depth, s := range chain {
		for _, id := range streamIDs(s, harmlessKeys, seenKeys) {
			if byID[id] == nil {
				byID[id] = &streamWriter{streamID: id, last: s}
				writers = append(writers, byID[id])
			}
			byID[id].depths = append(byID[id].depths, depth)
		}
	}
	return writers
}

// streamIDs returns the streaming writers that would recognize a snapshot as their commit. Only the
// newest snapshot with an unknown key matters, so such keys count once and are then added to seenKeys.
func streamIDs(s *table.Snapshot, harmlessKeys []string, seenKeys map[string]bool) []streamID {
	if s.Summary == nil {
		return nil
	}

	var ids []streamID
	var unknown []string
	summary := s.Summary.Properties
	for key := range summary {
		switch {
		case key == flinkCheckpointKey:
			ids = append(ids, streamID{engine: result.StreamFlink, name: summary[flinkJobKey], operator: summary[flinkOperatorKey]})
		case key == sparkEpochKey:
			ids = append(ids, streamID{engine: result.StreamSpark, name: summary[sparkQueryKey]})
		case strings.HasPrefix(key, connectOffsetsKey):
			ids = append(ids, streamID{engine: result.StreamConnect, name: strings.TrimPrefix(key, connectOffsetsKey)})
		case key == converterKey:
			ids = append(ids, streamID{engine: result.StreamConverter, name: key})
		case !isHarmlessKey(key, harmlessKeys) && !seenKeys[key]:
			unknown = append(unknown, key)
			seenKeys[key] = true
		}
	}

	if len(unknown) > 0 {
		slices.Sort(unknown)
		ids = append(ids, streamID{engine: result.StreamUnknown, name: strings.Join(unknown, keySeparator)})
	}
	slices.SortFunc(ids, func(a, b streamID) int { return cmp.Or(cmp.Compare(a.engine, b.engine), cmp.Compare(a.name, b.name)) })
	return ids
}

// checkpoint returns the last checkpoint that a Flink writer committed, or -1 if it is invalid.
func (w *streamWriter) checkpoint() int64 {
	id, err := strconv.ParseInt(w.last.Summary.Properties[flinkCheckpointKey], 10, 64)
	if err != nil {
		return -1
	}
	return id
}

// requiredChain returns the snapshots, head first, that must be retained to restore a writer.
// It returns nil for a Flink job that finished or was superseded.
//
// A redeployed Flink job gets a new job ID and keeps its operator IDs. Independent jobs can share
// operator IDs too, so a job is superseded only by a job that started after its last commit.
func (h branchHistory) requiredChain(w *streamWriter) []*table.Snapshot {
	depth := w.depths[0]
	if w.engine != result.StreamFlink {
		return h.chain[:depth+1]
	}
	if w.checkpoint() == flinkEndOfInput {
		return nil
	}

	var successor, concurrent bool
	for _, other := range h.writers {
		sameOperator := other != w && other.engine == result.StreamFlink && other.operator == w.operator
		if !sameOperator || other.mayBeBackfillFor(w) {
			continue
		}

		// other.depths[:newer] are the commits that follow the last commit of w.
		newer, _ := slices.BinarySearch(other.depths, w.depths[0])
		switch {
		case newer == len(other.depths):
			successor = true
		case newer > 0:
			// The commits interleave. Retain the other job's preceding commit as well: without it,
			// the next expiration would mistake that job for a successor.
			concurrent = true
			depth = max(depth, other.depths[newer])
		case other.depths[0] < w.depths[len(w.depths)-1]:
			// The other job stopped first, but after w had started.
			concurrent = true
		}
	}

	// With concurrent jobs, there is no way to tell which of them a new job replaced.
	if successor && !concurrent {
		return nil
	}
	return h.chain[:depth+1]
}

// mayBeBackfillFor reports whether w looks like a Flink batch job rather than a redeployment of stream.
func (w *streamWriter) mayBeBackfillFor(stream *streamWriter) bool {
	if w.checkpoint() == flinkFirstCheckpoint {
		return stream.checkpoint() != flinkFirstCheckpoint
	}
	return w.checkpoint() == flinkEndOfInput && len(w.depths) == 1
}
