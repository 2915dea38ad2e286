package streams

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/writer"
	"compactor/internal/result"
)

// MaxCarriedJobs is the number of jobs of each engine whose bookmarks a branch keeps. Every redeployment of a Flink job
// leaves a bookmark behind, so without a limit the metadata would grow forever.
const MaxCarriedJobs = 10

// foundBookmark is the bookmark that a writer finds if it searches a branch from the head backward.
type foundBookmark struct {
	streamID

	key        string          // the summary key that has the writer's progress
	holder     *table.Snapshot // the newest snapshot with the bookmark, which may be a copy
	depth      int             // the distance of holder from the head
	lastCommit time.Time       // when the writer itself committed the bookmark; set only for jobs
}

// jobBookmarks returns the bookmarks of the Flink, Kafka Connect and Spark jobs on the branch, from the head backward.
func (h branchHistory) jobBookmarks() (found []foundBookmark) {
	seen := map[streamID]bool{}
	for depth, s := range h.chain {
		for key, job := range h.summaries.of(s).jobs {
			if !seen[job] {
				seen[job] = true
				found = append(found, foundBookmark{streamID: job, key: key, holder: s, depth: depth, lastCommit: bookmark.LastCommit(s, key)})
			}
		}
	}
	slices.SortFunc(found, compareDepth)
	return found
}

func compareDepth(a, b foundBookmark) int {
	return cmp.Or(cmp.Compare(a.depth, b.depth), cmp.Compare(a.key, b.key))
}

// recentJobBookmarks returns the bookmarks of the MaxCarriedJobs most recent jobs of each engine, without the Flink jobs
// that have finished. Likely batch jobs come last, so that a frequent one does not displace a stopped stream.
func (h branchHistory) recentJobBookmarks() (recent []foundBookmark) {
	jobs := h.jobBookmarks()
	slices.SortStableFunc(jobs, func(a, b foundBookmark) int { return b.lastCommit.Compare(a.lastCommit) })

	counts := map[string]int{}
	for _, wantsBatch := range []bool{false, true} {
		for _, job := range jobs {
			hasFinished := job.engine == result.StreamFlink && flinkCheckpoint(job.holder) == flinkEndOfInput
			if job.isFirstBatch() == wantsBatch && !hasFinished && counts[job.engine] < MaxCarriedJobs {
				counts[job.engine]++
				recent = append(recent, job)
			}
		}
	}
	return recent
}

// isFirstBatch reports whether the job has committed only its first checkpoint or epoch, as a batch job does.
func (f foundBookmark) isFirstBatch() bool {
	if f.engine == result.StreamFlink {
		return flinkCheckpoint(f.holder) == flinkFirstCheckpoint
	}
	return f.engine == result.StreamSpark && f.holder.Summary.Properties[f.key] == "0"
}

// keyBookmarks returns the bookmarks of other writers that must outlive their snapshots. There are two kinds:
//
//   - A named key. Its search ends at another writer's delete or overwrite, which may have removed the rows that the
//     bookmark stands for.
//   - An unknown key that only compactor's snapshots have followed. Normally the head repeats it, so it is safe anyway.
//
// Any other key may be a mere label.
func (h branchHistory) keyBookmarks(keys bookmark.Keys) (found []foundBookmark) {
	seen := map[string]bool{}
	isLatestWrite := true
	for depth, s := range h.chain {
		for key := range history.Summary(s).Properties {
			isBookmark := keys.IsNamed(key) || (isLatestWrite && keys.Repeats(key, h.name))
			if isBookmark && !seen[key] {
				seen[key] = true
				found = append(found, foundBookmark{streamID: streamID{engine: result.StreamUnknown, name: key}, key: key, holder: s, depth: depth})
			}
		}

		if history.StepOf(s) != "" {
			continue
		}
		if history.MayDeleteRows(s) {
			break
		}
		isLatestWrite = false
	}
	return found
}

// entries returns the part of the holder's summary that the writer needs in order to find its progress.
func (f foundBookmark) entries() iceberg.Properties {
	keys := []string{f.key}
	switch f.engine {
	case result.StreamFlink:
		keys = append(keys, writer.FlinkJobKey, writer.FlinkOperatorKey)
	case result.StreamSpark:
		keys = append(keys, writer.SparkQueryKey)
	}

	entries := maps.Clone(f.holder.Summary.Properties)
	maps.DeleteFunc(entries, func(key, _ string) bool { return !slices.Contains(keys, key) })
	return entries
}
