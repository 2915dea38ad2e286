package compact

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
)

// Tally keeps the counts of a compaction's result up to date.
type Tally struct {
	committer *commit.Committer
	rep       *result.Step

	// What the result held when the current batch was planned.
	earlierGroups, earlierCommits int
	earlierSkipped                []planner.Skip
	earlierHeldBack               planner.HeldBack

	overlap *sortorder.Overlap
	failure error                      // of the first group that failed
	left    map[string]result.WorkLeft // by group ID
}

// Commits returns the number of commits so far.
func (t *Tally) Commits() int {
	commits, _ := t.rep.Committed()
	return commits
}

// Skip records files that are deliberately not rewritten.
func (t *Tally) Skip(skipped ...planner.Skip) { t.rep.Skipped = append(t.rep.Skipped, skipped...) }

// SkipReasons describes the unusable files of the named table, with advice for those that are missing or corrupt.
func SkipReasons(name string, files []engine.SkippedFile) []planner.Skip {
	return engine.SkipReasons(files, func(err error) string { return check.Suggest(err, name).Error() })
}

// failGroup records a group that could not be rewritten.
func (t *Tally) failGroup(g planner.Group, err error) {
	reason := check.Suggest(err, t.committer.Name()).Error()
	t.fail(planner.Skip{Subject: "group " + g.ID, Reason: reason, Files: len(g.Files), Bytes: g.Bytes}, err)
	t.Leave(g)
}

func (t *Tally) fail(entry planner.Skip, err error) {
	t.rep.Failed = append(t.rep.Failed, entry)
	t.failure = cmp.Or(t.failure, err)
}

// Leave records that g is left for the next run. A group counts only once.
func (t *Tally) Leave(g planner.Group) {
	t.left[g.ID] = result.WorkLeft{Files: len(g.Files), Bytes: g.Bytes}
}

// leaveBatches leaves the rest of the current batch, and the files of the batches that were not planned.
func (t *Tally) leaveBatches(current *planner.Plan, unplannedFiles int) {
	t.rep.FilesLeft = unplannedFiles
	for _, g := range current.Groups {
		t.Leave(g)
	}
}

func (t *Tally) startBatch() {
	t.earlierGroups = t.rep.Groups
	t.earlierCommits = t.Commits()
	t.earlierSkipped = t.rep.Skipped
	t.earlierHeldBack = t.rep.HeldBack
}

func (t *Tally) hasCommittedBatch() bool { return t.Commits() > t.earlierCommits }

// setPlan records the plan of the current batch, in place of an earlier plan of the same batch.
func (t *Tally) setPlan(tbl *table.Table, plan *planner.Plan, skipped []planner.Skip, sortNotes []string) {
	rep := t.rep
	rep.Groups = t.earlierGroups + len(plan.Groups)
	rep.SortedBy = plan.SortedBy()
	rep.UsesVectors = tbl.Metadata().Version() >= 3
	if plan.Snapshot != nil {
		rep.ManifestsSkipped = plan.Snapshot.CountUnread()
	}
	rep.Skipped = slices.Concat(t.earlierSkipped, plan.Skipped, skipped)
	rep.HeldBack = t.earlierHeldBack
	rep.HeldBack.Add(plan.HeldBack)
	rep.Notes = slices.Compact(slices.Sorted(slices.Values(slices.Concat(rep.Notes, plan.Notes, plan.OrderNotes()))))
	if t.earlierGroups == 0 || len(rep.SortNotes) == 0 {
		rep.SortNotes = sortNotes
	}
	if t.earlierCommits == 0 {
		t.setTableSize(plan.Live)
		t.overlap = plan.Overlap(tbl)
		rep.OverlapBefore = t.overlap.Depths()
	}
}

func (t *Tally) setTableSize(live snapshot.Totals) {
	t.rep.SmallFilesLeft = nil
	if live.PrunedFiles == 0 {
		t.rep.SmallFilesLeft = &live.SmallFiles
	}
	t.rep.EqualityFiles = live.EqualityFiles
	t.rep.EqualityKeys = live.EqualityRecords
	t.rep.Before = result.TableSize{Files: live.Files, Bytes: live.Bytes, Rows: live.Rows, PrunedFiles: live.PrunedFiles}
}

// splitGroup records that a group continues in the given number of parts.
func (t *Tally) splitGroup(parts int) {
	if parts < 2 {
		return
	}
	t.rep.Groups += parts - 1
	if t.rep.SortedBy != "" {
		t.addSortNote("groups were split because other writers changed their files, so outputs may overlap")
	}
}

func (t *Tally) addSortNote(note string) {
	if !slices.Contains(t.rep.SortNotes, note) {
		t.rep.SortNotes = append(t.rep.SortNotes, note)
	}
}

// filterSucceeded returns the groups that were rewritten, and records the failed and skipped groups. If
// any group failed an integrity check it returns an error, and nothing may be committed.
func (t *Tally) filterSucceeded(results []engine.Result) (succeeded []engine.Result, integrityErr error) {
	for _, r := range results {
		log := t.committer.Log.With().Str("group", r.Group.ID).Logger()
		t.rep.KeptFiles = append(t.rep.KeptFiles, r.Orphans...)
		for _, entry := range SkipReasons(t.committer.Name(), r.Skipped) {
			t.Skip(entry)
			log.Warn().Str("subject", entry.Subject).Str("reason", entry.Reason).Int("files", entry.Files).Msg("files skipped")
		}
		if errors.Is(r.Err, outcome.ErrIntegrity) && integrityErr == nil {
			integrityErr = fmt.Errorf("group %s: %w", r.Group.ID, r.Err)
		}

		switch {
		case r.Err == nil:
			succeeded = append(succeeded, r)
		case !errors.Is(r.Err, datafile.ErrUnsupported):
			t.failGroup(r.Group, r.Err)
			log.Error().Err(r.Err).Msg("group was not rewritten")
		case len(r.Skipped) == 0: // Otherwise, all of the group's files were reported above.
			reason := check.Suggest(r.Err, t.committer.Name()).Error()
			t.Skip(planner.Skip{Subject: "group " + r.Group.ID, Reason: reason, Files: len(r.Group.Files), Bytes: r.Group.Bytes})
			log.Warn().Err(r.Err).Msg("group was not rewritten")
		}
	}
	return succeeded, integrityErr
}

// commitGroups records groups that were committed on the snapshot of plan.
func (t *Tally) commitGroups(plan *planner.Plan, results []engine.Result) {
	addPages(t.rep, results)
	updateSmallFiles(t.rep, plan, results)
	if t.overlap == nil {
		return
	}

	for _, r := range results {
		for _, f := range r.Group.Files {
			t.overlap.Remove(f.Data.FilePath())
		}
		for _, f := range r.Outputs {
			t.overlap.Add(f)
		}
		for _, note := range t.overlap.TruncationNotes(r.Outputs) {
			t.addSortNote(note)
		}
	}
}

// commitDeletes records what a commit on the snapshot of plan did to delete files and malformed manifests.
func (t *Tally) commitDeletes(plan *planner.Plan, removed, added []iceberg.DataFile) {
	rep := t.rep
	rep.DeletesRemoved += len(removed)
	rep.DeletesAdded += len(added)
	rep.ManifestsRepaired += len(plan.Malformed)

	rep.EqualityFiles = plan.Live.EqualityFiles
	rep.EqualityKeys = plan.Live.EqualityRecords
	count := func(files []iceberg.DataFile, sign int) {
		for _, df := range files {
			if df.ContentType() == iceberg.EntryContentEqDeletes {
				rep.EqualityFiles += sign
				rep.EqualityKeys += int64(sign) * df.Count()
			}
		}
	}
	count(removed, -1)
	count(added, 1)
}

// conclude sets the final status. noWork is the planner's explanation of an empty plan.
func (t *Tally) conclude(noWork string) error {
	committer, rep := t.committer, t.rep
	switch unfinished := len(rep.Failed) + len(rep.Skipped); {
	case t.Commits()+unfinished == 0:
		rep.Detail = noWork
		return committer.Conclude(outcome.NothingToDo, result.AlreadyCompacted)
	case unfinished == 0:
		return committer.Conclude(outcome.Done, result.Compacted)
	case t.Commits() == 0 && len(rep.Skipped) == 0:
		return committer.ConcludeWithError(result.Compacted, t.failure)
	default:
		return committer.ConcludeWithError(result.Compacted, outcome.WithLimitation(rep.SkipLimitation(), outcome.ErrPartial))
	}
}

// finish adds the remaining work and the final overlap.
func (t *Tally) finish() {
	// Pages is set only after a commit. The claim has been released, so this delays no writer.
	if t.overlap != nil && t.rep.Pages != nil {
		t.rep.OverlapAfter = t.overlap.Depths()
	}

	t.rep.GroupsLeft = len(t.left)
	for _, g := range t.left {
		t.rep.FilesLeft += g.Files
		t.rep.BytesLeft += g.Bytes
	}
}

// updateSmallFiles updates SmallFilesLeft after a round. Outputs can be small too, if a partition
// holds little data.
func updateSmallFiles(s *result.Step, plan *planner.Plan, results []engine.Result) {
	if s.SmallFilesLeft == nil {
		return
	}
	left := *s.SmallFilesLeft
	for _, r := range results {
		left -= r.Group.SmallFiles
		for _, f := range r.Outputs {
			if plan.IsSmall(f.FileSizeBytes()) {
				left++
			}
		}
	}
	s.SmallFilesLeft = &left
}

// addPages adds the page counts of results to those of the step.
func addPages(s *result.Step, results []engine.Result) {
	if s.Pages == nil {
		s.Pages = &result.Pages{}
	}

	p := s.Pages
	for _, r := range results {
		p.Moved += r.Pages.Moved
		p.Recompressed += r.Pages.Recompressed
		p.Encoded += r.Pages.Encoded
		p.ChunksConverted += r.Pages.ChunksConverted
		p.BytesMoved += r.Pages.BytesMoved
		p.BytesEncoded += r.Pages.BytesEncoded
		p.BytesCopied += r.Pages.BytesCopied
		for reason, n := range r.NotCopied {
			if p.NotCopied == nil {
				p.NotCopied = make(map[string]int)
			}
			p.NotCopied[reason] += n
		}
	}
}

func changeOf(results []engine.Result) result.Change {
	var sum result.Change
	for _, r := range results {
		sum.Add(result.Change{
			FilesIn: len(r.Group.Files), FilesOut: len(r.Outputs),
			BytesIn: r.BytesIn, BytesOut: r.BytesOut,
			RowsIn: r.RowsIn, RowsDeleted: r.RowsDeleted, RowsOut: r.RowsOut,
		})
	}
	return sum
}

// maxListedFiles is the number of files after which a report stops listing the groups of batches.
const maxListedFiles = 10_000

func addGroups(r *result.Plan, tbl *table.Table, p *planner.Plan) {
	for _, g := range p.Groups {
		full := p.IsBatch() && r.Total.Files >= maxListedFiles
		r.Total.Groups++
		r.Total.Files += len(g.Files)
		r.Total.Bytes += g.Bytes
		r.Total.Outputs += g.Outputs
		r.Total.OutputBytes += g.OutputBytes
		repartitions := planner.NeedsFanout(tbl, g)
		r.Total.Repartitions = r.Total.Repartitions || repartitions
		if full {
			continue
		}

		gp := result.GroupPlan{
			ID: g.ID, SpecID: g.SpecID, Partition: g.Partition, Bytes: g.Bytes, Rows: g.Rows, Outputs: g.Outputs, Reason: g.Reason, Repartitions: repartitions,
		}
		for _, f := range g.Files {
			gp.Files = append(gp.Files, f.Data.FilePath())
		}
		r.Groups = append(r.Groups, gp)
	}
}
