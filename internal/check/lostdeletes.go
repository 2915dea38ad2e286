package check

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/manifest"
)

// lostDeletes finds position deletes whose data file was already gone when a writer committed them. The writer
// has missed a conflict, and the rows may survive in another file.
//
// Any compaction can leave deletes without a data file. The evidence is therefore that neither the snapshot
// that added the deletes nor its parent has the data file. If either has expired, there is no finding.
type lostDeletes struct {
	src    *source
	writes map[int64]*table.Snapshot // by sequence number; only those with a retained parent, and no rewrites
	isLost map[danglingDelete]bool   // verdicts so far, which hold in every snapshot
}

// danglingDelete stands for the deletes of one commit in a data file that is not live.
type danglingDelete struct {
	target   uint64 // as in reference
	sequence int64
}

// hintedTarget returns the data file of DuckDB's position deletes, or "". DuckDB records it in the bounds of the
// metadata column _file, which other readers ignore.
func hintedTarget(df iceberg.DataFile) string {
	const fileFieldID = math.MaxInt32 - 1
	if df.ContentType() != iceberg.EntryContentPosDeletes {
		return ""
	}
	if lower := string(df.LowerBoundValues()[fileFieldID]); lower == string(df.UpperBoundValues()[fileFieldID]) {
		return lower
	}
	return ""
}

func newLostDeletes(src *source) *lostDeletes {
	l := &lostDeletes{src: src, writes: map[int64]*table.Snapshot{}, isLost: map[danglingDelete]bool{}}
	for id, s := range src.info.snapshots {
		if s.ParentSnapshotID != nil && src.info.snapshots[*s.ParentSnapshotID] != nil && !src.info.isRewrite(id) {
			l.writes[s.SequenceNumber] = s
		}
	}
	return l
}

// find returns the warnings for the manifests of a snapshot.
func (l *lostDeletes) find(ctx context.Context, manifests []*manifestResult) (findings []Finding) {
	l.judge(ctx, l.unjudged(manifests))

	lost := map[*manifestResult][]int{} // positions of entries
	for _, m := range manifests {
		for _, r := range slices.Concat(m.references, m.hints) {
			if l.isLost[danglingDelete{r.target, int64(r.sequence)}] {
				lost[m] = append(lost[m], r.position)
			}
		}
	}
	if len(lost) == 0 {
		return nil
	}

	hasLost := func(m *manifestResult) bool { return lost[m] != nil }
	failures := l.src.revisit(ctx, manifests, hasLost, func(m *manifestResult, e liveEntry) {
		write := l.writes[e.Sequence]
		isOriginal := write != nil && write.SnapshotID == e.snapshotID // A rewritten delete file keeps its sequence number.
		if isOriginal && slices.Contains(lost[m], e.Position) {
			f := l.src.info.entrySubject(e).problem(LostDelete, "%s had already left the table when it was committed, so the deleted rows may still exist",
				cmp.Or(TargetOf(e.file), hintedTarget(e.file), "one of its data files"))
			findings = append(findings, f.asWarning())
		}
	})
	return append(findings, failures...)
}

// unjudged returns the sequence numbers of the dangling deletes that need a verdict, by target.
func (l *lostDeletes) unjudged(manifests []*manifestResult) map[uint64][]int64 {
	dangling := map[uint64][]int64{}
	for _, m := range manifests {
		if m.tally == nil {
			return nil // The live files are unknown.
		}
		for _, r := range slices.Concat(m.references, m.hints) {
			sequence := int64(r.sequence)
			if _, isJudged := l.isLost[danglingDelete{r.target, sequence}]; !isJudged && l.writes[sequence] != nil {
				dangling[r.target] = append(dangling[r.target], sequence)
			}
		}
	}
	for _, m := range manifests {
		for _, live := range m.identities {
			delete(dangling, live)
		}
	}
	return dangling
}

// judge reads the history from newest to oldest. A data file that a snapshot has was not gone for earlier deletes
// either, so one snapshot usually explains all that a compaction has left.
func (l *lostDeletes) judge(ctx context.Context, dangling map[uint64][]int64) {
	targets := map[int64][]uint64{}
	for target, sequences := range dangling {
		for _, sequence := range sequences {
			targets[sequence] = append(targets[sequence], target)
		}
	}
	isUnseen := func(target uint64) bool { return dangling[target] != nil }

	visited := map[string]bool{}
	isComplete := true
	for _, sequence := range slices.Backward(slices.Sorted(maps.Keys(targets))) {
		write := l.writes[sequence]
		for _, s := range []*table.Snapshot{write, l.src.info.snapshots[*write.ParentSnapshotID]} {
			if isComplete && slices.ContainsFunc(targets[sequence], isUnseen) {
				isComplete = l.removeLive(ctx, s, dangling, visited)
			}
		}
		for _, target := range targets[sequence] {
			l.isLost[danglingDelete{target, sequence}] = isComplete && isUnseen(target)
		}
	}
	if !isComplete {
		l.src.coverage.skip("deletes without a data file, because an older snapshot could not be read")
	}
}

// removeLive removes the data files of s from dangling, and reports whether it could read s. It skips visited manifests.
func (l *lostDeletes) removeLive(ctx context.Context, s *table.Snapshot, dangling map[uint64][]int64, visited map[string]bool) bool {
	list := l.src.readList(s, false)
	var fresh []*manifestResult
	unread := 0 // A truncated manifest may be readable.
	for _, m := range list.manifests {
		if !visited[m.FilePath()] && !manifest.HasDeletes(m) {
			visited[m.FilePath()] = true
			fresh = append(fresh, &manifestResult{ManifestFile: m})
			unread += int(m.AddedDataFiles()) + int(m.ExistingDataFiles())
		}
	}
	failures := l.src.revisit(ctx, fresh, func(*manifestResult) bool { return true }, func(_ *manifestResult, e liveEntry) {
		delete(dangling, xxh3.HashString(IdentityOf(e.file)))
		unread--
	})
	return len(list.findings)+len(failures) == 0 && unread <= 0
}
