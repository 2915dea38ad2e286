package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize/english"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tableio"
)

// MinOrphanAge is the lowest OrphanOptions.OlderThan that is accepted without RiskInFlight. Younger
// files may belong to a write that has not been committed yet.
const MinOrphanAge = 24 * time.Hour

// ratioCheckMinOrphans is the number of orphans in a root at which the ratio limit starts to apply.
const ratioCheckMinOrphans = 100

// candidateMemoryDivisor limits orphan candidates to a quarter of the memory budget.
const candidateMemoryDivisor = 4

// OrphanOptions configures [Maintainer.Orphans].
type OrphanOptions struct {
	// OlderThan is the minimum age of an orphan, by the object store's clock.
	OlderThan time.Duration
	// Cutoff, if set, also keeps every file that was modified at or after this time.
	Cutoff time.Time
	// MaxRatio stops the step if a larger fraction of the listed files look like orphans. Zero means 0.5.
	MaxRatio float64
	// RiskInFlight allows OlderThan to be less than MinOrphanAge.
	RiskInFlight bool
	// StreamMaxAge is how long files are kept that a streaming writer may still commit.
	// Zero means DefaultStreamMaxAge. A negative value disables the protection.
	StreamMaxAge time.Duration

	// Locations are additional directories of the table to list, such as its write.data.path.
	Locations []string
	// AcceptLostRefs names branches and tags that were lost in a race with an expiration and whose
	// files may be deleted.
	AcceptLostRefs []string
	// DroppedTables are the UUIDs of tables that were dropped without purging and whose files may be
	// deleted. Listing a table that still exists destroys it.
	DroppedTables []string
	// IncludeOtherFiles also deletes files that Iceberg does not write, such as a stream's checkpoints.
	// By default, they are only counted.
	IncludeOtherFiles bool
	// OverrideDeleteDisabled deletes files even if the catalog sets s3.delete-enabled=false.
	OverrideDeleteDisabled bool
	Memory                 int64         // Budget in bytes; 0 means no limit.
	MaxHold                time.Duration // Maximum time to hold the claim per round; 0 means no limit.
	MaxRounds              int           // Maximum number of times to acquire the claim; 0 means no limit.
	Deletes                *DeleteBudget // Limit on deleted files; nil means no limit.
	DryRun                 bool          // Plan only, without acquiring the claim or deleting.
}

// Orphans deletes unreferenced files under the table's location. It commits nothing. tbl may have
// been loaded without the claim. The order of effects is:
//
//  1. Without the claim, collect the referenced files and then list the directories. Stop if a
//     branch or tag was lost in a race with an expiration.
//  2. Acquire the claim and reload the table. Drop newly referenced files from the plan, and check
//     for lost refs again.
//  3. Delete in batches, verifying the claim before each batch. After MaxHold, release the claim
//     and continue at step 2.
//
// A crash can leave orphans but never loses a live file, and the next call continues the work. The
// error wraps ErrSkipped if a safety check failed, and ErrPartial if some deletes failed. Other
// errors may wrap ErrClaimHeld, ErrClaimLost or ErrStopped. The report is valid even on error.
func (m *Maintainer) Orphans(ctx context.Context, tbl *table.Table, o OrphanOptions) (result.Step, error) {
	tbl = branchview.Main(tbl)
	s := &orphanSweep{step: m.newStep(result.StepOrphans, tbl), opts: o}
	s.rep.Orphans = &result.Orphans{}
	return s.end(ctx, explainUnlistable(s.run(ctx, tbl)))
}

// orphanSweep holds the state of one Orphans call.
type orphanSweep struct {
	step

	uploadErr error // why abandoned multipart uploads may remain

	opts    OrphanOptions
	refs    *references
	history refHistory
	orphans *fileQueue          // not yet deleted, apart from batch
	batch   []result.OrphanFile // the next files to delete
	planned int
}

// remaining returns the number of orphans that are not yet deleted.
func (s *orphanSweep) remaining() int { return len(s.batch) + s.orphans.count }

func (s *orphanSweep) run(ctx context.Context, tbl *table.Table) error {
	files, err := s.openForDelete(ctx, tbl)
	if err != nil {
		return err
	}
	if err := s.plan(ctx, tbl, files); err != nil {
		return err
	}

	s.abortUploads(files)
	switch {
	case s.remaining() == 0:
		return s.setStatus(outcome.NothingToDo, s.withNotes("no orphans found ("+english.Plural(s.rep.Orphans.Listed, "file", "")+" checked)"))
	case s.opts.DryRun:
		s.reportFiles()
		reason := fmt.Sprintf("would delete %s among %s%s",
			english.Plural(s.planned, "orphan", ""), english.Plural(s.rep.Orphans.Listed, "file", ""), s.opts.Deletes.limitNote(s.planned))
		return s.setStatus(outcome.Planned, s.withNotes(reason))
	}
	return s.runRounds(ctx)
}

// reportFiles lists the first planned deletes in the report and logs the others.
func (s *orphanSweep) reportFiles() {
	for o := range s.orphans.all {
		if rep := s.rep.Orphans; len(rep.Files) < result.MaxPaths {
			rep.Files = append(rep.Files, o)
		} else {
			s.logPlannedDelete(o.Path)
		}
	}
}

// openForDelete opens the table's storage. It returns ErrSkipped if the table's properties, the
// catalog or the requested age forbid deletes.
func (s *orphanSweep) openForDelete(ctx context.Context, tbl *table.Table) (*store.FS, error) {
	if err := MayDelete(tbl.Properties()); err != nil {
		return nil, err
	}
	if s.opts.OlderThan < MinOrphanAge && !s.opts.RiskInFlight {
		return nil, fmt.Errorf("orphans younger than %s are not removed, because they may belong to a write that is not yet committed "+
			"(requested age: %s): %w", MinOrphanAge, s.opts.OlderThan, outcome.ErrSkipped)
	}
	files, err := tableio.Open(ctx, tbl)
	if err == nil && files.DeletesDisabled() && !s.opts.OverrideDeleteDisabled {
		return nil, outcome.WithLimitation(outcome.LimitationDeletesDisabled, fmt.Errorf("the catalog sends s3.delete-enabled=false and does not delete orphans itself; "+
			"to delete them, set storage.override_delete_disabled (--override-delete-disabled true): %w", outcome.ErrSkipped))
	}
	return files, err
}

// plan finds the orphans. It only reads.
func (s *orphanSweep) plan(ctx context.Context, tbl *table.Table, files *store.FS) error {
	roots, unlisted, err := orphanRoots(tbl, s.opts.Locations)
	if err != nil {
		return err
	}
	rep := s.rep.Orphans
	rep.Roots = roots

	// References are collected before the listing, so every live file under the roots should be
	// listed. Files committed later are protected by the minimum age and by recheck.
	s.refs = newReferences(roots)
	if err := s.refs.load(ctx, tbl); err != nil {
		return fmt.Errorf("read references of %s: %w", tableName(tbl), err)
	}
	if err := s.refs.checkExtraLocations(tbl, s.opts.Locations); err != nil {
		return err
	}
	rep.Unlisted = s.refs.unlistedDirs(unlisted)
	rep.References = len(s.refs.files)

	l := &listing{
		roots: roots, refs: s.refs, minAge: s.opts.OlderThan, cutoff: s.opts.Cutoff, memoryLimit: s.opts.Memory / candidateMemoryDivisor,
		partitionPrefixes: hiddenPartitionPrefixes(tbl.Metadata()), rep: rep, droppedUUIDs: s.opts.DroppedTables,
		pending: newPendingCommits(tbl, s.opts.StreamMaxAge),
	}
	s.Log.Info().Str("table", tableName(tbl)).Int("references", rep.References).Strs("roots", roots).Msg("listing files")
	if err := l.list(ctx, files); err != nil {
		return err
	}

	// A file that this table does not reference may still belong to another table, to a streaming
	// writer's pending commit, or to another catalog entry for this table.
	otherTrees, err := l.findOtherTables(ctx, files, tbl)
	if err != nil {
		return err
	}
	s.orphans, err = l.orphans(otherTrees)
	if err != nil {
		return err
	}
	s.keepOtherFiles(tbl)
	if err := s.keepPending(ctx, files, l.pending); err != nil {
		return err
	}
	if err := s.confirmOwnership(ctx, tbl, files, l, otherTrees); err != nil {
		return err
	}

	s.orphans.sortIfShort()
	s.planned = s.remaining()
	rep.Found = s.planned
	for o := range s.orphans.all {
		rep.FoundBytes += o.Bytes
	}
	if s.planned == 0 {
		return nil
	}

	// Stop on any sign that the references are incomplete: too many orphans, missing live files,
	// or a lost branch or tag.
	if err := s.checkOrphanRatio(l); err != nil {
		return err
	}
	if err := l.checkLiveFilesExist(ctx, files, s.reload); err != nil {
		return err
	}
	s.history = newRefHistory(l.metadataReads())
	return s.history.checkLostRefs(ctx, tbl, files, s.opts.AcceptLostRefs)
}

// checkOrphanRatio stops the step if the ratio of orphans suggests a mistake, such as a wrong location or a
// catalog that lost snapshots. A dry run stops too, but lists the files.
func (s *orphanSweep) checkOrphanRatio(l *listing) error {
	maxRatio := cmp.Or(s.opts.MaxRatio, 0.5)
	orphans := make([]int, len(l.roots))
	for o := range s.orphans.all {
		if metadatafile.IsName(o.Path) {
			continue // Old metadata files often outnumber all other files of a healthy table.
		}
		if i := slices.IndexFunc(l.roots, func(root string) bool { return isUnderAny(o.Path, []string{root}) }); i >= 0 {
			orphans[i]++
		}
	}

	for i, n := range orphans {
		exceedsRatio := float64(n) > maxRatio*float64(l.perRoot[i])
		if n >= ratioCheckMinOrphans && exceedsRatio {
			advice := "review them with --dry-run"
			if s.opts.DryRun {
				s.reportFiles()
				advice = "a real run would delete nothing; review the listed files"
			}
			return fmt.Errorf("%d of %d files in %s look like orphans, which exceeds the ratio limit of %g: "+
				"%s, and raise --max-orphan-ratio if they can be deleted: %w", n, l.perRoot[i], l.roots[i], maxRatio, advice, outcome.ErrSkipped)
		}
	}
	return nil
}

// abortUploads aborts abandoned multipart uploads, such as those of a killed run. An error is reported
// but does not fail the step: vended credentials rarely allow listing uploads.
func (s *orphanSweep) abortUploads(files *store.FS) {
	for _, root := range s.rep.Orphans.Roots {
		minAge := s.opts.OlderThan
		if !s.opts.Cutoff.IsZero() {
			minAge = max(minAge, time.Since(s.opts.Cutoff))
		}

		aborted, err := files.AbortUploads(root, minAge, s.opts.DryRun)
		if err != nil {
			s.Log.Info().Err(err).Str("table", identString(s.ident)).Msg("unfinished uploads may remain")
			s.uploadErr = cmp.Or(s.uploadErr, err)
		}
		s.rep.Orphans.Uploads = append(s.rep.Orphans.Uploads, aborted...)
	}
}

// withNotes appends notes about unlisted directories, uploads and kept files to reason.
func (s *orphanSweep) withNotes(reason string) string {
	if u := s.rep.Orphans.Unlisted; len(u) > 0 {
		reason += "; not listed (add with --location): " + joinTruncated(u)
	}
	if n := len(s.rep.Orphans.Uploads); n > 0 {
		outcome := "aborted"
		if s.opts.DryRun {
			outcome = "would be aborted"
		}
		reason += fmt.Sprintf("; %s %s", english.Plural(n, "unfinished upload", ""), outcome)
	}
	if s.uploadErr != nil {
		reason += "; " + describeUploadError(s.uploadErr)
	}
	if n := s.rep.Orphans.Kept.Uncommitted; n > 0 {
		reason += fmt.Sprintf("; kept %s that Flink or Kafka Connect may still commit; %s", english.Plural(n, "file", ""), streamOverrideHint)
	}
	if n := s.rep.Orphans.Kept.OtherFiles; n > 0 {
		reason += fmt.Sprintf("; kept %s that Iceberg does not write, such as %s (delete with --include-other-files)",
			english.Plural(n, "file", ""), s.rep.Orphans.OtherFile)
	}
	for _, t := range s.rep.Orphans.Skipped {
		reason += "; skipped " + t.Subject + ": " + t.Reason
	}
	return reason
}

// maxOrphanFailuresShown is the maximum number of failed deletes that a report lists.
const maxOrphanFailuresShown = 100

// runRounds deletes orphans until none remain, a round fails, or a round or delete limit is reached.
func (s *orphanSweep) runRounds(ctx context.Context) error {
	s.refs.added = map[uint64]struct{}{}
	for n := 1; s.remaining() > 0 && !s.opts.Deletes.isExhausted(); n++ {
		if s.opts.MaxRounds > 0 && n > s.opts.MaxRounds {
			break
		}
		if err := s.startRound(ctx, n, func() error { return s.withClaim(ctx, n, s.deleteRound) }); err != nil {
			s.rep.Orphans.Left = s.remaining()
			return err
		}
	}
	s.rep.Orphans.Left = s.remaining()
	return s.finish()
}

func (s *orphanSweep) finish() error {
	rep := s.rep.Orphans
	s.rep.Status = outcome.Done
	remaining := fmt.Sprintf("; %d left after max_rounds %d", rep.Left, s.opts.MaxRounds)
	if limit, _ := s.opts.Deletes.maxDeletes(); s.opts.Deletes.isExhausted() {
		remaining = fmt.Sprintf("; %d left for the next run (--max-deletes %d)", rep.Left, limit)
		if rep.Left > 0 && len(s.rep.Rounds) == 0 {
			s.rep.Status = outcome.Deferred
		}
	}

	reason := countOfTotal(rep.Deleted, rep.Found, "orphan") + " deleted" +
		countClause("; kept %s referenced by concurrent commits", rep.NewlyReferenced, "file")
	if rep.Left > 0 {
		reason += remaining
	}
	reason = s.withNotes(reason)

	if rep.Failed == 0 {
		s.rep.Reason = reason
		return nil
	}
	return fmt.Errorf("%s; %s failed, starting with %s: %s: %w",
		reason, english.Plural(rep.Failed, "delete", ""), s.rep.Failed[0].Subject, s.rep.Failed[0].Reason, outcome.ErrPartial)
}

// recheck reloads the table under the claim and collects its new references. Writers
// that use the claim cannot commit until it is released, and their earlier commits are visible here.
func (s *orphanSweep) recheck(ctx context.Context, rep *result.Round) (*store.FS, error) {
	tbl, err := s.reload(ctx)
	if err != nil {
		return nil, err
	}
	rep.Parent = currentHead(tbl)

	// The table's properties and location may have changed since planning.
	files, err := s.openForDelete(ctx, tbl)
	if err != nil {
		return nil, err
	}
	if parseDir(tbl.Location()) != s.refs.roots[0] {
		return nil, fmt.Errorf("the table moved to %s since its files were listed: %w", tbl.Location(), outcome.ErrSkipped)
	}

	if err := s.refs.load(ctx, tbl); err != nil {
		return nil, fmt.Errorf("read references of %s under the claim: %w", tableName(tbl), err)
	}
	return files, s.history.checkLostRefs(ctx, tbl, files, s.opts.AcceptLostRefs)
}

// deleteRound rechecks the plan and deletes at least one batch. It stops when another batch would
// exceed MaxHold. A file is deleted only while the claim is held, and only if it is:
//
//   - under a listed directory of this table and outside every other table's directories;
//   - not referenced, under any spelling, by a snapshot, statistics entry or metadata log entry of
//     the table as loaded under this claim;
//   - not in use by another catalog entry, as far as checkOwnership can tell;
//   - neither a version hint nor hidden;
//   - a kind of file that Iceberg writes, unless IncludeOtherFiles is set; and
//   - older than the minimum age, by the object store's clock at the time of the listing.
func (s *orphanSweep) deleteRound(ctx context.Context, claim Claim, rep *result.Round) error {
	heldSince := time.Now()
	files, err := s.recheck(ctx, rep)
	if err != nil {
		return err
	}

	for s.remaining() > 0 && !s.opts.Deletes.isExhausted() {
		started := time.Now()
		deadline, err := claim.Verify(ctx)
		if err != nil {
			return fmt.Errorf("verify claim before a delete: %w", err)
		}
		if err := s.deleteBatch(ctx, files, deadline); err != nil {
			return err
		}

		// Assume that the next batch takes as long as this batch.
		projectedHold := time.Since(heldSince) + time.Since(started)
		if s.opts.MaxHold > 0 && projectedHold > s.opts.MaxHold {
			return nil
		}
	}
	return nil
}

// prepareBatch fills batch and drops the files that were referenced since planning, under any spelling.
// Checking one batch at a time makes the time under the claim independent of the number of orphans.
func (s *orphanSweep) prepareBatch() {
	if len(s.batch) == 0 {
		s.batch = s.orphans.takeBlock()
	}

	kept := s.batch[:0]
	for _, o := range s.batch {
		p := parsePath(o.Path)
		_, referenced := s.refs.files[p.hash()]
		if _, isAlias := lookupLoose(s.refs.added, p); referenced || isAlias {
			s.rep.Orphans.NewlyReferenced++
			continue
		}
		kept = append(kept, o)
	}
	s.batch = kept
}

// deleteBatch deletes the next batch of orphans. Failed deletes are reported and are not retried in
// this run.
func (s *orphanSweep) deleteBatch(ctx context.Context, files *store.FS, deadline time.Time) error {
	s.prepareBatch()
	granted := s.opts.Deletes.reserve(len(s.batch))
	batch := s.batch[:granted]
	if len(batch) == 0 {
		return nil // The whole batch is referenced now, or another table used the rest of the budget.
	}
	paths := make([]string, len(batch))
	for i, o := range batch {
		paths[i] = o.Path
	}

	// The claim is guaranteed only until deadline, so the request must end by then.
	deleteCtx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	failures := map[string]error{}
	for _, f := range deletePaths(deleteCtx, files, paths) {
		failures[f.Path] = f.Err
	}

	rep := s.rep.Orphans
	for _, o := range batch {
		if failures[o.Path] == nil {
			rep.Deleted++
			rep.Bytes += o.Bytes
			s.Log.Debug().Str("table", identString(s.ident)).Str("path", o.Path).Msg("orphan deleted")
		}
	}
	if ctx.Err() != nil {
		// The batch stays in the plan. Deleting a file twice is harmless.
		return fmt.Errorf("delete orphans of %s: %w", identString(s.ident), context.Cause(ctx))
	}

	s.batch = s.batch[len(batch):]
	rep.Failed += len(failures)
	s.reportDeleteProgress(rep.Deleted+rep.Failed, s.planned-rep.NewlyReferenced)
	for _, p := range paths {
		if failures[p] != nil && len(s.rep.Failed) < maxOrphanFailuresShown {
			s.rep.Failed = append(s.rep.Failed, planner.Skip{Subject: p, Reason: failures[p].Error(), Files: 1})
		}
	}

	// If a whole batch fails, the remaining batches would probably fail too.
	if len(failures) == len(batch) && s.remaining() > 0 {
		return fmt.Errorf("delete orphans of %s: stopped because a whole batch of %d failed: %w", identString(s.ident), len(batch),
			outcome.WithClass(outcome.ErrPartial, nil, failures[paths[0]]))
	}
	return nil
}
