package compact

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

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

// Tally records the progress of a compaction in the step's result: the groups that were planned, committed, skipped or
// left, and those that failed.
type Tally struct {
	committer *commit.Committer
	rep       *result.Step

	// A large table is planned in parts, called batches, and these are the totals of all earlier batches. A batch can
	// be planned more than once. The result always has these totals plus the counts of the latest plan, so that the
	// batch counts only once.
	earlierGroups, earlierCommits int
	earlierSkipped                []planner.Skip
	earlierHeldBack               planner.HeldBack
	earlierActiveFiles            int
	earlierPartitionsSorted       int

	// overlap measures how much the table's files overlap, for the report. It is updated after each commit, and is nil
	// if overlap is not measured.
	overlap *sortorder.Overlap
	// failure is the error of the first group or conversion that failed, or nil.
	failure error
	left    map[string]result.WorkLeft // the groups that are left for the next run, by ID
}

// Commits returns the number of commits so far.
func (t *Tally) Commits() int {
	commits, _ := t.rep.Committed()
	return commits
}

// Skip records files that are deliberately not rewritten.
func (t *Tally) Skip(skipped ...planner.Skip) { t.rep.Skipped = append(t.rep.Skipped, skipped...) }

// SkipReasons converts files that the engine could not use into entries for the report, with advice for files that are
// missing or corrupt. checkCommand is the line that checks the table.
func SkipReasons(checkCommand string, files []engine.SkippedFile) []planner.Skip {
	return engine.SkipReasons(files, suggestingCheck(checkCommand))
}

func suggestingCheck(checkCommand string) func(error) string {
	return func(err error) string { return check.Suggest(err, checkCommand).Error() }
}

// failGroup records a group that could not be rewritten.
func (t *Tally) failGroup(g planner.Group, err error) {
	reason := check.Suggest(err, t.committer.Command("check")).Error()
	t.fail(planner.Skip{Subject: "group " + g.ID, Reason: reason, Files: len(g.Files), Bytes: g.Bytes}, err)
	t.Leave(g)
}

// fail adds entry to the failures in the step's result. It keeps err if this is the first failure.
func (t *Tally) fail(entry planner.Skip, err error) {
	t.rep.Failed = append(t.rep.Failed, entry)
	t.failure = cmp.Or(t.failure, err)
}

// Leave records that g is left for the next run. A group counts only once.
func (t *Tally) Leave(g planner.Group) {
	t.left[g.ID] = result.WorkLeft{Files: len(g.Files), Bytes: g.Bytes}
}

// leaveBatches records the work that is left for the next run when the step stops early: the remaining groups of the
// current plan, and unplannedFiles files in the parts of a large table that were not planned yet.
func (t *Tally) leaveBatches(current *planner.Plan, unplannedFiles int) {
	t.rep.FilesLeft = unplannedFiles
	for _, g := range current.Groups {
		t.Leave(g)
	}
}

// startBatch is called for each new part (batch) of the table, before setPlan. It saves the step's totals so far, to
// which setPlan adds the counts of that part.
func (t *Tally) startBatch() {
	t.earlierGroups = t.rep.Groups
	t.earlierCommits = t.Commits()
	t.earlierSkipped = t.rep.Skipped
	t.earlierHeldBack = t.rep.HeldBack
	t.earlierActiveFiles = t.rep.ActiveFiles
	t.earlierPartitionsSorted = t.rep.PartitionsSorted
}

// hasCommittedBatch reports whether the step has made a commit since it began to work on the current part (batch) of
// the table; see startBatch.
func (t *Tally) hasCommittedBatch() bool { return t.Commits() > t.earlierCommits }

// setPlan records the groups, skipped files and notes of plan in the step's result. If the same part of the table was
// planned before, the new counts replace the earlier ones. skipped has further entries to report: what cannot be merged
// or converted among the delete files.
func (t *Tally) setPlan(tbl *table.Table, plan *planner.Plan, skipped []planner.Skip, sortNotes []string) {
	rep := t.rep
	rep.Groups = t.earlierGroups + len(plan.Groups)
	rep.SortedBy = plan.SortedBy()
	rep.PartitionsSorted = t.earlierPartitionsSorted + plan.CountSortedPartitions()
	rep.UsesVectors = tbl.Metadata().Version() >= 3
	if plan.Snapshot != nil {
		rep.ManifestsSkipped = plan.Snapshot.CountUnread()
	}
	rep.Skipped = slices.Concat(t.earlierSkipped, plan.Skipped, skipped)
	rep.HeldBack = t.earlierHeldBack
	rep.HeldBack.Add(plan.HeldBack)
	rep.ActiveFiles = t.earlierActiveFiles + plan.ActiveFiles
	rep.Notes = slices.Compact(slices.Sorted(slices.Values(slices.Concat(rep.Notes, plan.Notes, plan.OrderNotes(), plan.ConversionNotes()))))
	if t.earlierGroups == 0 || len(rep.SortNotes) == 0 {
		rep.SortNotes = sortNotes
	}
	if t.earlierCommits == 0 {
		t.setTableSize(plan.Live)
		t.overlap = plan.Overlap(tbl)
		rep.OverlapBefore = t.overlap.Depths()
	}
}

// setTableSize records live as the size of the table before the compaction. The number of small files stays unknown if
// a filter (planner.Options.Where) kept some manifests from being read.
func (t *Tally) setTableSize(live snapshot.Totals) {
	t.rep.SmallFilesLeft = nil
	if live.PrunedFiles == 0 {
		t.rep.SmallFilesLeft = &live.SmallFiles
	}
	t.rep.EqualityFiles = live.EqualityFiles
	t.rep.EqualityKeys = live.EqualityRecords
	t.rep.Before = result.TableSize{Files: live.Files, Bytes: live.Bytes, Rows: live.Rows, PrunedFiles: live.PrunedFiles}
}

// recordSplit updates the number of groups after one group was split into parts for another attempt. It does nothing for
// fewer than two parts.
func (t *Tally) recordSplit(parts int) {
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
		for _, entry := range SkipReasons(t.committer.Command("check"), r.Skipped) {
			t.Skip(entry)
			level := zerolog.WarnLevel
			if entry.Limitation != "" {
				level = zerolog.DebugLevel
			}
			log.WithLevel(level).Str("subject", entry.Subject).Str("reason", entry.Reason).Int("files", entry.Files).Msg("files skipped")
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
			reason := check.Suggest(r.Err, t.committer.Command("check")).Error()
			t.Skip(planner.Skip{Subject: "group " + r.Group.ID, Reason: reason, Files: len(r.Group.Files), Bytes: r.Group.Bytes})
			log.Warn().Err(r.Err).Msg("group was not rewritten")
		}
	}
	return succeeded, integrityErr
}

// commitGroups updates the step's result after results were committed: its counts of Parquet pages, the number of small
// files that are left, and the overlap. plan is the plan of the snapshot that the commit was based on.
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

// commitDeletes updates the step's counts after a commit that removed and added the given delete files. plan is the
// plan of the snapshot that the commit was based on. Its malformed manifests count as repaired, because every commit
// rewrites them.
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

// conclude sets the step's final status from the counts, and returns an error if anything failed or was skipped. noWork
// is the explanation to report if there was nothing to do.
func (t *Tally) conclude(noWork string) error {
	committer, rep := t.committer, t.rep

	// Files with a retired key are meant to stay, so they make no compaction partial.
	unfinished := len(rep.Failed)
	for _, skip := range rep.Skipped {
		if skip.Limitation != outcome.LimitationRetiredKey {
			unfinished++
		}
	}

	switch {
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

// finish completes the step's result with the work that is left for the next run, and the overlap of the files after
// the last commit.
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

// updateSmallFiles updates s.SmallFilesLeft, the number of small files in the table, after results were committed. It
// subtracts their small inputs and adds their small outputs, which occur if a partition holds little data.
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

// addPages adds to s how many Parquet pages the rewrites in results have copied, recompressed or encoded, and the
// related counts.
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

// changeOf returns the total files, bytes and rows that results have read and written.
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

// maxListedFiles limits the report of a dry run on a table that is too large to be planned at once. Once the report
// lists this many files, further groups count only toward the totals.
const maxListedFiles = 10_000

// addGroups adds the groups of p to r, the report of a dry run.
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
