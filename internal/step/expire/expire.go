// Package expire is the step that removes old snapshots and refs from a table's metadata, and then has
// package gc delete the files that only those snapshots referenced.
//
// A carrier is an empty snapshot that repeats the expiring bookmarks of another writer; see package bookmark.
//
// The order of effects is: commit the carriers, acquire the claim, load, plan, record the intent, commit, release the
// claim, verify that no concurrently created ref was lost, load, delete, purge the trash. A long history takes
// several commits before the delete. A crash before the commit expires nothing. A crash after it leaves unreachable
// files, which the next run finds through the record. No file is deleted if the commit outcome is unknown or a ref was
// lost.
package expire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/gc"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/textfmt"
)

// Options configures Run. maintenance.ExpireOptions has the defaults and more details.
type Options struct {
	// OlderThan is the retention period. Older snapshots expire, unless they were current during this period, or a ref,
	// RetainLast or a streaming writer retains them.
	OlderThan time.Duration
	// Cutoff, if not zero, replaces OlderThan with a fixed time in the past.
	Cutoff time.Time
	// RetainLast is the number of snapshots that each branch retains regardless of age. At least one is retained. A
	// branch's own min-snapshots-to-keep takes precedence.
	RetainLast int
	// SnapshotIDs, if not empty, expires exactly these snapshots instead of selecting them by age.
	SnapshotIDs []int64
	// Scheduled lets expirable snapshots accumulate, because each expiration has to read the whole history. A table
	// with over 50 snapshots is then left alone until a sixth of them can expire, or until one of them has been able to
	// expire for 19 hours. Without it, every snapshot that can expire does so now.
	Scheduled bool

	// StreamMaxAge is how long after a streaming writer's last commit the snapshots needed to restore it are retained.
	// Zero means streams.DefaultMaxAge, and a negative value protects no stream.
	StreamMaxAge time.Duration
	// HarmlessSummaryKeys are the snapshot summary keys that the operator has declared not to be bookmarks. Any other
	// unknown key counts as the bookmark of a streaming writer, for which snapshots are retained.
	HarmlessSummaryKeys []string
	// BookmarkKeys are the summary keys that are known to be bookmarks. Like the bookmark of a streaming job, such a key
	// is repeated in an empty snapshot before its last snapshot expires.
	BookmarkKeys []string
	// MaintainedBranch is the branch that the table's policy compacts, or "" for main; see streams.CarryOptions.
	MaintainedBranch string
	// AllowFlinkV3Upsert expires snapshots even if Flink upserts into a branch of a format v3 table. With Iceberg 1.11
	// and 1.12, that makes the job's commits fail permanently. Without it, a plan that would remove a snapshot of such
	// a branch expires nothing.
	AllowFlinkV3Upsert bool
	// CleanExpiredMetadata also removes the schemas and partition specs that no remaining snapshot needs. Without it,
	// all of them stay.
	CleanExpiredMetadata bool

	// HealedBranch, if not empty, is a branch whose lost deletes an earlier step of a dry run would have healed. They do
	// not stop the plan.
	HealedBranch string

	Cleanup      gc.CleanupOptions // how the files of the expired snapshots are deleted
	Locations    []string          // directories outside the table's own in which files may be deleted
	KeepFiles    bool              // remove the snapshots from the metadata, but delete no file
	SkipPurge    bool              // leave purging the trash to the orphan removal that follows
	DryRun       bool              // report the plan, and change nothing
	MetadataOnly bool              // a dry run only reports whether there is work, not which files to delete

	// retainsBookmarks retains the snapshot of each expiring bookmark, instead of planning a carrier for it. It is set
	// once the time for carriers has passed.
	retainsBookmarks bool
}

// expiration holds the state of one Run.
type expiration struct {
	committer *commit.Committer
	opts      Options
	rep       *result.Expire
	cleanup   *gc.Cleanup
	// usage records which partition specs the manifests of the retained snapshots use, and whether any of them is a
	// delete manifest. It is filled only with Options.CleanExpiredMetadata.
	usage     manifestUsage
	hasPurged bool
	purged    result.Purge // what this step has purged from the trash
	// expired has what the step's commits have removed so far.
	expired expirationPlan

	// checkedSequence is the sequence number up to which the commits have been searched for lost deletes, without
	// finding any. rejectLostDeletes continues from there.
	checkedSequence int64
}

// Run expires the snapshots of a table, deletes the files that only those snapshots referenced, and purges the trash.
// It also finishes the deletes that earlier runs have left. With o.KeepFiles, it only expires the snapshots. tbl may
// have been loaded without the claim, because the plan that is committed is made from a fresh load. The result
// describes the step also after an error.
func Run(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) (result.Step, error) {
	cfg, tbl = cfg.WithLocations(tbl, o.Locations)
	tbl = branchview.Main(tbl)
	committer := commit.Begin(cfg, result.StepExpire, tbl)
	details := &result.Expire{}
	committer.Result.Expire = details
	committer.Result.Limits.Deletes = o.Cleanup.Budget.Limit()
	o.Cleanup.DryRun = o.DryRun
	o.Cleanup.IsOutOfTime = func() bool { return committer.CheckTime(ctx) != nil }
	e := &expiration{committer: committer, opts: o, rep: details, cleanup: gc.NewCleanup(committer.Ownership, o.Cleanup, committer.Log), usage: manifestUsage{specs: map[int]bool{}}}

	// Plan without the claim. If a concurrent expiration deletes a file that is being read, start over.
	var base *table.Table
	var plan expirationPlan
	var predicted result.FileSweep
	err := gc.ReadStable(ctx, committer.Reload, tbl, func(version *table.Table) (err error) {
		base = version
		plan, predicted, err = e.plan(ctx, base)
		return err
	})
	if len(o.SnapshotIDs) > 0 && leavesGap(base.Metadata(), plan) {
		committer.Result.Notes = append(committer.Result.Notes, "this leaves a gap in the history of main, after which the expiration of Iceberg Java 1.9 "+
			"and earlier can delete live files; expire the older snapshots too")
	}

	// Report the plan, execute it, or explain why it is empty.
	switch {
	case err != nil:
	case e.hasWork(plan) && o.DryRun:
		details.Files = predicted
		for _, carrier := range plan.carriers {
			e.reportCarrier(carrier)
			committer.PreviewFollowers(branchview.Table(tbl, carrier.Branch))
		}
		details.Resumed = e.cleanup.Unfinished()
		err = committer.Conclude(outcome.Planned, result.ExpirationPlanned)
	case e.hasWork(plan):
		err = e.execute(ctx, base, plan)
	case details.Waiting > 0:
		err = committer.Conclude(outcome.NothingToDo, result.WaitingForBatch)
	default:
		err = committer.Conclude(outcome.NothingToDo, result.NothingToExpire)
	}

	// Remove finished and abandoned work from the record, also after an error.
	if !o.DryRun {
		e.cleanup.Close(ctx, tbl)
	}

	// Delete the due files of the trash. Orphan removal may be disabled, so expiration does it too.
	onlySweepFailed := committer.Result.Code == result.CleanupIncomplete && ctx.Err() == nil
	isHealthy := err == nil || outcome.LimitationOf(err) != "" || onlySweepFailed
	if isHealthy && !o.KeepFiles && !o.SkipPurge {
		if purgeErr := e.purge(ctx, tbl); purgeErr != nil {
			err = purgeErr // It matters more than a limitation or an incomplete sweep.
		}
	}
	details.Files.Trash.Purge = e.purged
	e.purged.AddTo(&committer.Result, o.DryRun)
	committer.Result.Notes = append(committer.Result.Notes, e.cleanup.Notes()...)
	rep, err := committer.End(ctx, e.reportOutside(err))

	// A step that failed without committing expired nothing. If the outcome is unknown, the result
	// keeps the plan, so that the operator can see what may have expired.
	failed := err != nil && rep.Status != outcome.Ambiguous
	if e.expired.empty() && failed && !o.DryRun {
		details.Retained += len(details.Snapshots)
		details.Snapshots = details.Snapshots[:0]
		details.Refs = details.Refs[:0]
		details.Schemas = details.Schemas[:0]
		details.Specs = details.Specs[:0]
	}
	return rep, err
}

// reportOutside tells the operator about expired files that were kept because they are outside the table's directories.
// err is the step's error so far, and the result replaces it.
//
// If the table itself writes to that location, the files pile up until the operator acts, so an otherwise successful
// step fails with ErrPartial. So does the dry run with MetadataOnly by which a scheduled run looks for work, because
// the run would otherwise skip the table. In all other cases, including an ordinary dry run, reportOutside only adds a
// note.
func (e *expiration) reportOutside(err error) error {
	advice, rep := e.cleanup.Advice(), &e.committer.Result
	if advice.NeedsOperator && err == nil && (!e.opts.DryRun || e.opts.MetadataOnly) {
		e.rep.UnlistedErr = outcome.Mark(outcome.ErrPartial, errors.New(advice.Text))
		return e.committer.ConcludeWithError(rep.Code, e.rep.UnlistedErr)
	}
	if advice.Text != "" {
		rep.Notes = append(rep.Notes, advice.Text)
	}
	return err
}

// plan decides what expires, checks that this is safe, and predicts the files that will be deleted. It only reads, and
// needs no claim. All checks precede the commit, because expiring snapshots cannot be undone. files is meant for the
// report of a dry run, and has no counts if the prediction was not needed.
func (e *expiration) plan(ctx context.Context, tbl *table.Table) (plan expirationPlan, files result.FileSweep, err error) {
	committer := e.committer
	isEstimate := e.opts.DryRun && e.opts.MetadataOnly
	findsDeadFiles := !e.opts.KeepFiles && !isEstimate

	// Select what expires, by the table's metadata.
	if plan, err = e.selectMetadata(ctx, tbl, e.opts.Scheduled); err != nil {
		return plan, files, err
	}
	if plan.skipReason != "" && !e.opts.DryRun {
		committer.Log.Warn().Str("reason", plan.skipReason).Msg("expiration skipped")
	}
	commits := plan.commits()

	// Take over the files that earlier runs have left. Their record is untrusted.
	if !e.opts.KeepFiles {
		err = e.cleanup.Resume(ctx, tbl, len(plan.snapshots) > 0)
	}
	if err == nil && findsDeadFiles {
		err = e.cleanup.Validate(ctx)
	}
	if err != nil || !e.hasWork(plan) {
		return plan, files, err
	}

	// The table must be ours to change, and intact. The history of a broken table may be its only fix.
	if findsDeadFiles {
		err = e.cleanup.CheckOwnership(ctx, tbl, commits)
	} else if commits {
		err = committer.Ownership.CheckCommit(ctx, tbl)
	}
	if err == nil && commits {
		err = committer.CheckCommittable(ctx, tbl)
	}
	if err == nil && !isEstimate {
		err = check.RejectMissingFiles(ctx, tbl, plan.refs, e.opts.Cleanup.Memory)
	}
	if err == nil && !isEstimate {
		err = e.rejectLostDeletes(ctx, tbl, plan)
	}
	switch {
	case err != nil:
		expirationPlan{}.addTo(e.rep, tbl)
		return plan, files, err
	case !findsDeadFiles:
		return plan, result.FileSweep{LeftCode: result.LeftOnRequest}, nil
	case !commits && !e.opts.DryRun:
		return plan, files, nil // No history is at stake, and the sweep does its own reading.
	}

	// The files of a manifest that a retained ref has lost would look dead.
	if commits {
		if err := gc.AuditHeads(ctx, tbl, plan.snapshots); err != nil {
			return plan, files, err
		}
	}

	// Predict the sweep. A real run needs this too: if a manifest is unreadable, no file could be deleted, and
	// the table would lose its history for no benefit.
	after, err := simulateExpiration(tbl, plan)
	if err != nil {
		return plan, files, err
	}
	if files, err = e.cleanup.Predict(ctx, tbl, after, plan.snapshots); err != nil {
		return plan, files, fmt.Errorf("find unreachable files of %s: %w", committer.Name(), err)
	}

	// Keep the history while a remaining branch has invalid metadata, because a rollback may be its only fix.
	return plan, files, committer.CheckBranches(ctx, affectedBranches(tbl, plan))
}

// affectedBranches returns the branches that remain after plan and may lose history to it. Each branch is returned as a
// table whose current snapshot is the branch's head. The result is empty if plan expires no snapshot.
func affectedBranches(tbl *table.Table, plan expirationPlan) (views []*table.Table) {
	for name, ref := range tbl.Metadata().Refs() {
		if len(plan.snapshots) > 0 && ref.SnapshotRefType == table.BranchRef && !slices.Contains(plan.refs, name) {
			views = append(views, branchview.Table(tbl, name))
		}
	}
	return views
}

// rejectLostDeletes stops an expiration that would destroy the evidence of a lost delete. That is a position delete
// whose data file was already gone when it was committed, so that the deleted rows may survive in another file. Only
// the history reveals such a delete and its rows. rejectLostDeletes returns ErrBroken if a remaining branch has one.
//
// A repeated call examines only the commits since the previous search, and only if plan may expire the parent of one of
// them.
func (e *expiration) rejectLostDeletes(ctx context.Context, tbl *table.Table, plan expirationPlan) error {
	if !slices.ContainsFunc(plan.snapshots, func(s table.Snapshot) bool { return s.SequenceNumber >= e.checkedSequence }) {
		return nil
	}
	suspects := check.MayHaveLostDeletes(tbl.Metadata())
	for _, branch := range affectedBranches(tbl, plan) {
		if head := branch.CurrentSnapshot(); head == nil || !suspects[head.SnapshotID] || branchview.Name(branch) == e.opts.HealedBranch {
			continue
		}
		if err := check.RejectLostDeletes(ctx, branch, check.LostDeleteOptions{After: e.checkedSequence}); err != nil {
			return err
		}
	}
	e.checkedSequence = tbl.Metadata().LastSequenceNumber()
	return nil
}

// selectMetadata returns the snapshots, refs, schemas and specs to remove from tbl, and lists them in the step's
// result. If mayWait is true, as in a scheduled run, it returns an empty plan while too few snapshots of a long history
// can expire; see isBatchDue.
func (e *expiration) selectMetadata(ctx context.Context, tbl *table.Table, mayWait bool) (expirationPlan, error) {
	now := e.now()
	meta := tbl.Metadata()
	plan, err := planExpiration(meta, e.opts, now)
	switch {
	case outcome.LimitationOf(err) != "":
		return expirationPlan{}, err
	case err != nil:
		return expirationPlan{}, fmt.Errorf("plan expiration of %s: %w", e.committer.Name(), err)
	case mayWait && !isBatchDue(meta, plan, e.opts, now):
		e.rep.Waiting = len(plan.snapshots)
		plan.snapshots = nil
		plan.refs = nil
		plan.carriers = nil
	case e.opts.CleanExpiredMetadata && plan.skipReason == "":
		kept := history.Without(meta.Snapshots(), plan.ids())
		if err := e.usage.add(ctx, tbl, kept); err != nil {
			return expirationPlan{}, fmt.Errorf("find unused metadata of %s: %w", e.committer.Name(), err)
		}
		plan.schemas, plan.specs = unusedMetadata(meta, kept, e.usage.specs, e.usage.hasDeletes)
	}
	plan.addTo(e.rep, tbl)
	return plan, nil
}

// now returns the time at which ages are measured. That is the start of the step, unless this noticeably extends the
// retention period. The plan under the claim then selects the same snapshots, and the sweep can reuse what its
// prediction has read.
func (e *expiration) now() time.Time {
	now := time.Now()
	if started := e.committer.Started(); e.opts.Cutoff.IsZero() && now.Sub(started) < e.opts.OlderThan/10 {
		return started
	}
	return now
}

// execute expires the snapshots under the claim, deletes their files and the files that earlier runs have left, and
// concludes the step. plan was made without the claim, and only says whether a commit is needed: the snapshots are
// selected again from a fresh load of the table.
func (e *expiration) execute(ctx context.Context, tbl *table.Table, plan expirationPlan) error {
	committer := e.committer
	budget := e.opts.Cleanup.Budget
	if budget.IsExhausted() && !e.opts.KeepFiles {
		expirationPlan{}.addTo(e.rep, tbl)
		return committer.Conclude(outcome.Deferred, result.DeleteLimitReached)
	}

	isFull, err := e.prepareTrash(ctx, tbl)
	if err != nil {
		return err
	}

	// With a delete limit, the previous cleanup finishes first. The record could otherwise grow without bound. On a
	// full store, that makes room for the commit.
	e.rep.Resumed = e.cleanup.Unfinished()
	if (budget != nil || isFull) && e.rep.Resumed > 0 {
		expirationPlan{}.addTo(e.rep, tbl)
		if err := e.sweep(ctx); err != nil {
			return err
		}
		mayExpireMore := plan.commits() && !budget.IsExhausted() && !e.cleanup.IsPending()
		if !mayExpireMore {
			return nil // The sweep has concluded the step.
		}
	}

	// Save the expiring bookmarks. Any bookmark that still lacks a carrier afterward retains its snapshot.
	if err := e.commitCarriers(ctx, tbl, plan.carriers); err != nil {
		expirationPlan{}.addTo(e.rep, tbl)
		return e.makeRoomAfter(ctx, tbl, err)
	}
	e.opts.retainsBookmarks = true
	if plan.empty() && len(e.rep.Carried) > 0 && !e.cleanup.IsPending() {
		return committer.Conclude(outcome.Done, result.NothingToExpire)
	}
	if plan.empty() {
		return e.sweep(ctx)
	}

	isPostponed, err := e.commitAll(ctx)
	if err != nil {
		return e.makeRoomAfter(ctx, tbl, err)
	}

	// Delete the unreachable files, if there are any.
	defer func() { committer.Result.WasDeferred = committer.Result.WasDeferred || isPostponed }()
	switch {
	case e.cleanup.IsPending():
		return e.sweep(ctx)
	case len(e.expired.snapshots) > 0:
		e.rep.Files.LeftCode = result.LeftOnRequest
		return committer.Conclude(outcome.Done, result.Expired)
	case !e.expired.empty():
		return committer.Conclude(outcome.Done, result.OnlyMetadataExpired)
	case e.rep.MetadataErr != nil:
		return committer.Conclude(outcome.NothingToDo, result.MetadataKept)
	}
	return committer.Conclude(outcome.NothingToDo, result.ExpiredConcurrently)
}

// commitAll expires the snapshots in as many commits as their number needs. Between two commits, it stops if the
// step's time is up, and returns isPostponed. After an error, the files of the earlier commits stay in the record, from
// which the next run deletes them.
func (e *expiration) commitAll(ctx context.Context) (isPostponed bool, _ error) {
	for {
		earlier := len(e.expired.snapshots)
		c := &expirationCommit{expiration: e}
		err := e.commit(ctx, c)

		// Report what has expired, and after an unknown outcome what may have.
		reported := e.expired
		if errors.Is(err, outcome.ErrAmbiguous) {
			reported = reported.with(c.plan)
		}
		if !reported.empty() {
			if c.base != nil {
				e.rep.Retained = len(c.base.Metadata().Snapshots()) - (len(reported.snapshots) - earlier)
			}
			reported.listRemovals(e.rep)
		}

		if err != nil || !c.isCommitted || c.isWhole {
			return false, err
		}
		if e.committer.CheckTime(ctx) != nil && ctx.Err() == nil {
			return true, nil
		}
	}
}

// commit makes one commit, and queues the files of its snapshots for the sweep. The committer acquires the claim and
// reloads the table. c then selects again and records the intent to delete, and the committer sends the request and
// releases the claim.
func (e *expiration) commit(ctx context.Context, c *expirationCommit) error {
	committer := e.committer
	err := committer.RunOnce(ctx, commit.ClaimWork, c.prepare)
	if commit.IsUnsupportedUpdate(err) && len(c.plan.schemas)+len(c.plan.specs) > 0 {
		// The catalog does not support removing schemas and specs. Retry without them.
		e.opts.CleanExpiredMetadata = false
		e.rep.MetadataErr = err
		err = committer.RunOnce(ctx, commit.ClaimWork, c.prepare)
	}

	// If the outcome is unknown, the intent stays in the record, and the next run resolves it.
	if !c.isCommitted && !errors.Is(err, outcome.ErrAmbiguous) {
		e.cleanup.Abandon()
	}
	if err != nil || !c.isCommitted {
		return err
	}

	// A catalog drops a concurrently created ref together with its snapshot. The files must then stay, so
	// that the ref can be recovered. A signal does not interrupt this check.
	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()
	after, err := committer.Reload(ctx)
	if err == nil {
		err = e.cleanup.CheckLostRefs(ctx, c.base, after)
	}
	if errors.Is(err, outcome.ErrConflict) {
		return err
	}
	if err != nil {
		return e.concludePartly(result.CleanupUnsafe, err)
	}
	e.cleanup.Confirm(ctx, after)
	return nil
}

// prepareTrash runs before the commit, and returns ErrSkipped if the operator has required the trash and it cannot be
// used. If the store is full, it first purges the files of the trash whose grace period has ended, because the commit
// needs space too. wasFull reports whether the store was full before that purge.
func (e *expiration) prepareTrash(ctx context.Context, tbl *table.Table) (wasFull bool, _ error) {
	if e.opts.KeepFiles {
		return false, nil
	}
	wasFull = e.cleanup.IsStoreFull(ctx, tbl)
	if wasFull {
		if err := e.purge(ctx, tbl); err != nil {
			return true, err
		}
	}
	return wasFull, e.cleanup.CheckTrash(ctx, tbl)
}

// makeRoomAfter purges the due files of the trash if a commit has failed on a store that has no room for it, so that
// the next run can commit. Such a store may accept the empty file of prepareTrash, and a catalog reports it as any
// other server error. makeRoomAfter returns commitErr, and adds store.ErrFull if that is the cause.
func (e *expiration) makeRoomAfter(ctx context.Context, tbl *table.Table, commitErr error) error {
	isUnexplained := errors.Is(commitErr, outcome.ErrAmbiguous) || outcome.IsUnclassified(commitErr)
	if !isUnexplained || e.opts.KeepFiles || ctx.Err() != nil || !e.cleanup.LacksRoomForCommit(ctx, tbl) {
		return commitErr
	}

	purgeErr := e.purge(ctx, tbl)
	if n := e.purged.Purged; n > 0 {
		e.committer.Result.Notes = append(e.committer.Result.Notes,
			"to make room for the next run, deleted "+textfmt.Count(n, "file")+" of the trash whose grace period had ended")
	}
	return errors.Join(fmt.Errorf("%w: %w", store.ErrFull, commitErr), purgeErr)
}

// purge permanently deletes the files of the trash whose grace period has ended. Only the first call has an effect.
func (e *expiration) purge(ctx context.Context, tbl *table.Table) (err error) {
	if e.hasPurged {
		return nil
	}
	e.hasPurged = true
	o := e.opts
	e.purged, err = gc.PurgeTrash(ctx, e.committer.Ownership, tbl, gc.PurgeOptions{DeleteOptions: o.Cleanup.DeleteOptions, DryRun: o.DryRun, MetadataOnly: o.MetadataOnly})
	return err
}

// expirationCommit is an expiration in the form that the committer sends to the catalog, a commit.Prepared. It adds no
// file to the table, so after a concurrent commit it simply selects the snapshots again.
type expirationCommit struct {
	expiration *expiration

	base        *table.Table // the version that plan was made for
	plan        expirationPlan
	isWhole     bool // plan has everything that can expire from base
	isCommitted bool
}

// prepare selects what expires from the table that the round has loaded under the claim, and returns c as the work to
// commit.
func (c *expirationCommit) prepare(ctx context.Context, r *commit.Round) (commit.Prepared, error) {
	return c, c.Rebase(ctx, r.Table)
}

// Rebase selects again what expires, from the version tbl, and discards the previous selection. It returns
// commit.ErrNothingToCommit if nothing is left to expire, and the error of rejectLostDeletes if the table's history
// must be kept.
func (c *expirationCommit) Rebase(ctx context.Context, tbl *table.Table) (err error) {
	c.base = tbl
	c.plan, err = c.expiration.selectMetadata(ctx, tbl, false)
	if err != nil || c.plan.empty() {
		return cmp.Or(err, commit.ErrNothingToCommit)
	}
	c.plan, c.isWhole = c.plan.firstCommit(tbl.Metadata())
	return c.expiration.rejectLostDeletes(ctx, tbl, c.plan)
}

// Stage returns the commit request for c.plan. It first tries to record in _compactor/cleanup.json that the files of
// the expiring snapshots are to be deleted, so that a later run can delete them after a crash. A failure to record that
// does not stop the commit.
//
// With KeepFiles, Stage instead removes the entries that earlier runs have recorded for those snapshots. A failure to
// do so is returned and stops the commit, because a later expiration could delete the files.
func (c *expirationCommit) Stage(ctx context.Context, tbl *table.Table) (_ table.TableCommit, _ commit.Change, err error) {
	if e := c.expiration; e.opts.KeepFiles {
		err = e.cleanup.Disclaim(ctx, tbl, c.plan.snapshots)
	} else {
		e.cleanup.Record(ctx, tbl, c.plan.snapshots)
	}
	return newRequest(tbl, c.plan), expirationChange{c.plan}, err
}

// Committed adds the plan to what has expired, so that the next commit continues from there.
func (c *expirationCommit) Committed(int64) {
	e := c.expiration
	c.isCommitted = true
	e.expired = e.expired.with(c.plan)
	e.rep.PreviousMetadata = cmp.Or(e.rep.PreviousMetadata, c.base.MetadataLocation())
	if e.rep.OldLeft != nil {
		e.rep.OldLeft = new(max(0, *e.rep.OldLeft-len(c.plan.snapshots)))
	}

	// Remove the expired IDs from the options, because planByID rejects unknown snapshots. That cannot empty the list,
	// which would make the next commit select snapshots by age.
	if !c.isWhole {
		isExpired := history.IDSet(c.plan.ids())
		e.opts.SnapshotIDs = slices.DeleteFunc(slices.Clone(e.opts.SnapshotIDs), func(id int64) bool { return isExpired[id] })
	}
}

func (*expirationCommit) Unused([]string) []string { return nil }

// sweep deletes the files that only expired snapshots reference, and concludes the step.
func (e *expiration) sweep(ctx context.Context) error {
	committer := e.committer
	files, err := e.cleanup.Sweep(ctx)
	e.rep.Files = files
	if err != nil {
		return e.concludePartly(result.CleanupIncomplete, err)
	}

	committer.Result.WasDeferred = files.LeftCode == result.LeftAtDeadline
	if files.LeftCode != 0 && !committer.Result.WasDeferred {
		committer.Log.Warn().Int("files", files.Left).Msg("some unreachable files were not deleted")
	}
	if files.Outside > 0 {
		committer.Log.Warn().Int("files", files.Outside).Strs("paths", files.OutsidePaths).Msg("keeping files outside the table's directories")
	}
	return committer.Conclude(outcome.Done, result.Expired)
}

// concludePartly ends a step whose snapshots have expired, but whose files remain because of err. code is the reason in
// the report. The returned error wraps ErrPartial.
func (e *expiration) concludePartly(code result.Code, err error) error {
	e.committer.Result.Detail = err.Error()
	return e.committer.ConcludeWithError(code, outcome.WithClass(outcome.ErrPartial, nil, err))
}

// hasWork reports whether plan removes anything, or an earlier run has left files to delete.
func (e *expiration) hasWork(plan expirationPlan) bool {
	return plan.commits() || e.cleanup.IsPending()
}
