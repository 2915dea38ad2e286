// Package streams decides what streaming writers need, so that a stopped Flink, Kafka Connect or Spark
// job can be restored without losing or duplicating rows: the snapshots that expiration retains, the
// bookmarks that it carries, the uncommitted files that orphan removal keeps, and the branches that
// compaction leaves alone.
// docs/adr/0012-expiration-protects-streams-and-readers.md explains the rules.
//
// A carrier is an empty snapshot that repeats a writer's bookmarks, so that their own snapshots can expire.
//
// A maximum age is how long after its last commit a writer retains snapshots. Zero means [DefaultMaxAge],
// and a negative value disables all protection.
package streams

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/writer"
	"compactor/internal/planner"
	"compactor/internal/result"
)

// DefaultMaxAge is how long, by default, compactor keeps the snapshots that a stopped streaming writer needs in order
// to be restored. After that time, the writer depends on a copy of its bookmark; see [Branches.PlanCarriers].
const DefaultMaxAge = planner.DefaultStreamMaxAge

// OverrideAdvice tells the operator how to stop keeping snapshots and files for a stopped streaming writer.
const OverrideAdvice = "to override, lower expire.stream_max_age (--stream-max-age; 0s disables the protection)"

// Checkpoint IDs that Flink batch jobs commit.
const (
	// flinkEndOfInput is the checkpoint ID that FlinkSink commits when its input has ended.
	flinkEndOfInput = math.MaxInt64
	// flinkFirstCheckpoint is the checkpoint ID that IcebergSink commits in a batch job. A stream starts with the same
	// ID.
	flinkFirstCheckpoint = 1
)

// streamID identifies a streaming writer, by the values with which the writer recognizes its own commits in snapshot
// summaries.
type streamID struct {
	engine   string
	name     string // Flink job ID, Kafka Connect control topic and group, Spark query ID, or else summary keys.
	operator string // Flink only. Old sinks do not record it.
}

// streamWriter is a streaming writer together with its commits on one branch.
type streamWriter struct {
	streamID

	last   *table.Snapshot // Its newest commit.
	depths []int           // Distances of its commits from the branch head, in ascending order.

	// isSource is true if this is Flink's ConvertEqualityDeletes task on a branch that it reads. depths then has only
	// the depth of the last snapshot that the task has replayed, and last is its newest commit to its target branch.
	isSource bool
	// isStaging is true if the writer is Flink's ConvertEqualityDeletes task, which reads this branch and commits to
	// another branch.
	isStaging bool
}

// branchHistory is the part of a branch that a restored writer can search: the head and its
// ancestors, up to the first expired snapshot.
type branchHistory struct {
	name string
	// chain holds the branch's head and its ancestors, newest first.
	chain []*table.Snapshot
	// own is the number of snapshots at the start of chain that main lacks.
	own int
	// ahead and containsMain are the results of history.Mainline.Ahead for the head.
	ahead        []*table.Snapshot
	containsMain bool
	// summaries is shared by all branches of a table.
	summaries *summaryCache
	// writers holds the streaming writers that have committed to the branch, most recently active first. They are
	// followed by the ConvertEqualityDeletes tasks of Flink that read the branch.
	writers []*streamWriter
}

// branchHistories returns the ancestry and the streaming writers of every branch, sorted by branch name. harmlessKeys
// are the summary keys that the operator has declared not to be bookmarks.
func branchHistories(meta table.Metadata, harmlessKeys ...string) []branchHistory {
	var histories []branchHistory
	main := history.NewMainline(meta)
	summaries := &summaryCache{harmlessKeys: harmlessKeys, byID: map[int64]*writerKeys{}}
	refs := maps.Collect(meta.Refs())
	for _, branch := range slices.Sorted(maps.Keys(refs)) {
		if refs[branch].SnapshotRefType != table.BranchRef {
			continue
		}

		head := meta.SnapshotByID(refs[branch].SnapshotID)
		own, shared := main.Split(head)
		h := branchHistory{name: branch, chain: shared, own: len(own), summaries: summaries}
		if len(own) > 0 {
			h.chain = slices.Concat(own, shared)
		}
		h.ahead, h.containsMain = main.Ahead(head)
		h.writers = h.streamWriters()
		histories = append(histories, h)
	}
	addConverterSources(histories)
	return histories
}

// streamWriters returns the streaming writers that have committed to the branch, most recently active first. All unknown
// keys of a summary together count as one unknown writer, but only the newest snapshot with a key matters.
func (h branchHistory) streamWriters() []*streamWriter {
	var writers []*streamWriter
	byID := map[streamID]*streamWriter{}
	add := func(id streamID, depth int) {
		if byID[id] == nil {
			byID[id] = &streamWriter{streamID: id, last: h.chain[depth]}
			writers = append(writers, byID[id])
		}
		byID[id].depths = append(byID[id].depths, depth)
	}

	seenKeys := map[string]bool{}
	for depth, s := range h.chain {
		keys := h.summaries.of(s)
		for _, id := range keys.committers {
			add(id, depth)
		}

		var unknown []string
		for _, key := range keys.unknown {
			if !seenKeys[key] {
				unknown = append(unknown, key)
			}
			seenKeys[key] = true
		}
		if len(unknown) > 0 {
			add(streamID{engine: result.StreamUnknown, name: strings.Join(unknown, keySeparator)}, depth)
		}
		for _, key := range keys.sufficientCopies {
			seenKeys[key] = true
		}
	}
	return writers
}

// jobOf returns the Flink, Kafka Connect or Spark job that records its progress under one key of a summary. It reports
// false for any other key.
func jobOf(summary map[string]string, key string) (_ streamID, isJob bool) {
	switch {
	case key == writer.FlinkCheckpointKey:
		return streamID{engine: result.StreamFlink, name: summary[writer.FlinkJobKey], operator: summary[writer.FlinkOperatorKey]}, true
	case key == writer.SparkEpochKey:
		return streamID{engine: result.StreamSpark, name: summary[writer.SparkQueryKey]}, true
	case strings.HasPrefix(key, writer.ConnectOffsetsKey):
		return streamID{engine: result.StreamConnect, name: strings.TrimPrefix(key, writer.ConnectOffsetsKey)}, true
	}
	return streamID{}, false
}

// checkpoint returns the ID of the last checkpoint that a Flink writer has committed; see flinkCheckpoint.
func (w *streamWriter) checkpoint() int64 { return flinkCheckpoint(w.last) }

// flinkCheckpoint returns the ID of the Flink checkpoint in the summary of s, or -1 if it has no valid ID.
func flinkCheckpoint(s *table.Snapshot) int64 {
	id, err := strconv.ParseInt(s.Summary.Properties[writer.FlinkCheckpointKey], 10, 64)
	if err != nil {
		return -1
	}
	return id
}

// requiredChain returns the snapshots that must be retained to restore w: the head of the branch and its ancestors,
// back to at least w's last commit. It returns nil for a Flink job that has finished, or that a later job has replaced.
// The later job may be an independent one, so PlanCarriers still saves the bookmark of a replaced job.
//
// A redeployed Flink job gets a new job ID and keeps its operator IDs. Independent jobs can share operator IDs too, so
// a job counts as replaced only by a job that started after its last commit. For example, the streaming jobs A and B
// have the same operator ID, and have committed the snapshots S1 to S4:
//
//	S1  S2  S3  S4    A needs      Reason
//	A   A   B   B     nothing      B has replaced A
//	A   B   A   B     S2, S3, S4   the jobs ran concurrently
//
// In the second case, A's last commit is S3. S2 is retained too, because without it the next expiration would see only
// A followed by B, as in the first case.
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

// mayBeBackfillFor reports whether the Flink job w looks like a batch job, such as a backfill, rather than a
// redeployment of stream, another job with the same operator ID. A batch job does not replace stream, whose snapshots
// must then stay. w looks like a batch job if its only commit marks the end of its input, or if its last checkpoint is
// 1 and that of stream is not.
func (w *streamWriter) mayBeBackfillFor(stream *streamWriter) bool {
	if w.checkpoint() == flinkFirstCheckpoint {
		return stream.checkpoint() != flinkFirstCheckpoint
	}
	return w.checkpoint() == flinkEndOfInput && len(w.depths) == 1
}
