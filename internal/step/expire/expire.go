// Package expire is the step that removes old snapshots and refs from a table's metadata, and then has
// package gc delete the files that only those snapshots referenced.
//
// The order of effects is: acquire the claim, load, plan, record the intent, commit, release the claim, verify
// that no concurrently created ref was lost, load, delete, purge the trash. A crash before the commit changes
// nothing. A crash after it leaves unreachable files, which the next run finds through the record. No file is
// deleted if the commit outcome is unknown or a ref was lost.
package expire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/gc"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/ownership"
	"compactor/internal/result"
	"compactor/internal/store"
)

// Options configures Run. maintenance.ExpireOptions describes the fields.
type Options struct {
	OlderThan   time.Duration
	Cutoff      time.Time
	RetainLast  int
	SnapshotIDs []int64
	Scheduled   bool

	StreamMaxAge         time.Duration
	HarmlessSummaryKeys  []string
	AllowFlinkV3Upsert   bool
	CleanExpiredMetadata bool

	Cleanup      gc.CleanupOptions
	KeepFiles    bool
	SkipPurge    bool
	DryRun       bool
	MetadataOnly bool
}

// Run expires the snapshots of a table. tbl may have been loaded without the claim: the committed plan is
// made from a fresh load.
func Run(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) (result.Step, error) {
	tbl = branchview.Main(tbl)
	s := commit.Begin(cfg, result.StepExpire, tbl)
	details := &result.Expire{}
	s.Result.Expire, s.Result.Limits.Deletes = details, o.Cleanup.Budget.Limit()

	e := &expiration{session: s, opts: o, rep: details, cleanup: gc.NewCleanup(s.Ownership, o.Cleanup, s.Log), usage: manifestUsage{specs: map[int]bool{}}}
	err := e.run(ctx, tbl)
	if !o.DryRun {
		e.cleanup.Close(ctx, tbl)
	}
	if isHealthy := err == nil || outcome.LimitationOf(err) != ""; isHealthy && !o.KeepFiles && !o.SkipPurge {
		err = cmp.Or(e.purgeTrash(ctx, tbl), err)
	}
	s.Result.Notes = append(s.Result.Notes, e.cleanup.Notes()...)
	rep, err := s.End(ctx, err)

	// A step that failed without committing expired nothing. If the outcome is unknown, the result
	// keeps the plan, so that the operator can see what may have expired.
	failed := err != nil && rep.Status != outcome.Ambiguous
	if commits, _ := rep.Committed(); commits == 0 && failed && !o.DryRun {
		details.Retained += len(details.Snapshots)
		details.Snapshots, details.Refs, details.Schemas, details.Specs = details.Snapshots[:0], details.Refs[:0], details.Schemas[:0], details.Specs[:0]
	}
	return rep, err
}

// Validate returns the error with which Run would reject o.SnapshotIDs on a table that has meta. It reads nothing.
func Validate(meta table.Metadata, o Options) error {
	if err := ownership.MayDelete(meta.Properties()); err != nil {
		return err
	}
	_, err := planExpiration(meta, o, time.Now())
	return err
}

// expiration holds the state of one Run.
type expiration struct {
	session *commit.Session
	opts    Options
	rep     *result.Expire
	cleanup *gc.Cleanup
	usage   manifestUsage
}

func (e *expiration) run(ctx context.Context, tbl *table.Table) error {
	s := e.session
	var plan expirationPlan
	var predicted result.FileSweep
	err := gc.ReadStable(ctx, s.Reload, tbl, func(version *table.Table) (err error) {
		tbl = version
		if plan, err = e.findWork(ctx, tbl); err != nil || !e.hasWork(plan) {
			return err
		}
		if err := e.check(ctx, tbl, plan); err != nil {
			expirationPlan{}.addTo(e.rep, tbl)
			return err
		}
		if predicted, err = e.predict(ctx, tbl, plan); err != nil {
			return err
		}
		return e.checkBranches(ctx, tbl, plan)
	})
	if len(e.opts.SnapshotIDs) > 0 && leavesGap(tbl.Metadata(), plan) {
		s.Result.Notes = append(s.Result.Notes, "this leaves a gap in the history of main, after which the expiration of Iceberg Java 1.9 "+
			"and earlier can delete live files; expire the older snapshots too")
	}

	switch {
	case err != nil:
		return err
	case e.hasWork(plan) && e.opts.DryRun:
		e.rep.Files = predicted
		e.rep.Resumed = len(e.cleanup.Unfinished())
		return s.Conclude(outcome.Planned, result.ExpirationPlanned)
	case e.hasWork(plan):
		return e.execute(ctx, tbl, plan)
	case e.rep.Waiting > 0:
		return s.Conclude(outcome.NothingToDo, result.WaitingForBatch)
	case plan.skipReason != "" || len(plan.streams) > 0:
		return s.Conclude(outcome.NothingToDo, result.NothingCanExpire)
	default:
		return s.Conclude(outcome.NothingToDo, result.NothingOldEnough)
	}
}

// findWork plans the commit, and resumes the cleanup of earlier commits.
func (e *expiration) findWork(ctx context.Context, tbl *table.Table) (expirationPlan, error) {
	plan, err := e.planSnapshots(tbl)
	if err != nil {
		return plan, err
	}
	if plan.skipReason != "" && !e.opts.DryRun {
		e.session.Log.Warn().Str("reason", plan.skipReason).Msg("expiration skipped")
	}

	if e.opts.Scheduled && !isBatchDue(tbl.Metadata(), plan, e.opts, e.planningTime()) {
		e.rep.Waiting = len(plan.snapshots)
		plan.snapshots, plan.refs = nil, nil
		plan.addTo(e.rep, tbl)
	} else if plan, err = e.completePlan(ctx, tbl, plan); err != nil {
		return plan, err
	}

	if !e.opts.KeepFiles {
		e.cleanup.Resume(ctx, tbl, len(plan.snapshots) > 0)
	}
	if !e.readsManifests() {
		return plan, nil
	}
	return plan, e.cleanup.Validate(ctx)
}

func (e *expiration) hasWork(plan expirationPlan) bool {
	return !plan.empty() || len(e.cleanup.Unfinished()) > 0
}

// readsManifests reports whether the step finds out which files are dead.
func (e *expiration) readsManifests() bool {
	isEstimate := e.opts.DryRun && e.opts.MetadataOnly
	return !e.opts.KeepFiles && !isEstimate
}

// planSnapshots selects the snapshots and refs to remove. It reads nothing.
func (e *expiration) planSnapshots(tbl *table.Table) (expirationPlan, error) {
	if err := ownership.MayDelete(tbl.Properties()); err != nil {
		return expirationPlan{}, err
	}
	plan, err := planExpiration(tbl.Metadata(), e.opts, e.planningTime())
	if err != nil {
		return expirationPlan{}, fmt.Errorf("plan expiration of %s: %w", e.session.Name(), err)
	}
	return plan, nil
}

// completePlan adds the unused schemas and specs, for which it reads the manifest lists. It lists the plan
// in the result.
func (e *expiration) completePlan(ctx context.Context, tbl *table.Table, plan expirationPlan) (expirationPlan, error) {
	meta := tbl.Metadata()
	if e.opts.CleanExpiredMetadata && plan.skipReason == "" {
		kept := history.Without(meta.Snapshots(), plan.ids())
		if err := e.usage.add(ctx, tbl, kept); err != nil {
			return expirationPlan{}, fmt.Errorf("find unused metadata of %s: %w", e.session.Name(), err)
		}
		plan.schemas, plan.specs = unusedMetadata(meta, kept, e.usage.specs, e.usage.hasDeletes)
	}
	plan.addTo(e.rep, tbl)
	return plan, nil
}

// planningTime returns the time at which ages are measured. It stays at the start of the step unless
// that noticeably extends the retention period. The plan under the claim then selects the same snapshots
// as the first plan, and the cleanup can reuse what its prediction has read.
func (e *expiration) planningTime() time.Time {
	started := e.session.Started()
	if e.opts.Cutoff.IsZero() && time.Since(started) < e.opts.OlderThan/10 {
		return started
	}
	return time.Now()
}

// check runs the safety checks before the commit, because expiring snapshots cannot be undone.
func (e *expiration) check(ctx context.Context, tbl *table.Table, plan expirationPlan) (err error) {
	if e.readsManifests() {
		err = e.cleanup.CheckOwnership(ctx, tbl, !plan.empty())
	} else if !plan.empty() {
		err = e.session.Ownership.CheckCommit(ctx, tbl)
	}
	if err == nil && !plan.empty() {
		err = e.session.CheckCommittable(ctx, tbl)
	}
	if err != nil || !e.readsManifests() {
		return err
	}
	return gc.ConfirmOutputsExist(ctx, tbl, slices.Concat(e.cleanup.Unfinished(), plan.snapshots))
}

// checkBranches keeps the history while a remaining branch has invalid metadata, because a rollback may be its only fix.
func (e *expiration) checkBranches(ctx context.Context, tbl *table.Table, plan expirationPlan) error {
	if len(plan.snapshots) == 0 || !e.readsManifests() {
		return nil
	}
	for name, ref := range tbl.Metadata().Refs() {
		if ref.SnapshotRefType != table.BranchRef || slices.Contains(plan.refs, name) {
			continue
		}
		if err := e.session.CheckMetadata(ctx, branchview.Table(tbl, name), ""); err != nil {
			return err
		}
	}
	return nil
}

// predict counts what the cleanup would delete after the plan is committed. It only reads. A real run needs it
// too: if a manifest is unreadable, no file could be deleted, and the table would lose its history for no benefit.
func (e *expiration) predict(ctx context.Context, tbl *table.Table, plan expirationPlan) (files result.FileSweep, _ error) {
	if !e.readsManifests() {
		return result.FileSweep{LeftCode: result.LeftOnRequest}, nil
	}
	if plan.empty() && !e.opts.DryRun {
		return files, nil
	}
	if !plan.empty() {
		if err := gc.AuditHeads(ctx, tbl, plan.snapshots); err != nil {
			return files, err
		}
	}

	after, err := simulateExpiration(tbl, plan)
	if err != nil {
		return files, err
	}
	if files, err = e.cleanup.Predict(ctx, tbl, after, plan.snapshots); err != nil {
		return files, fmt.Errorf("find unreachable files of %s: %w", e.session.Name(), err)
	}
	return files, nil
}

// execute commits a new version of plan, and deletes its files and those that earlier runs have left.
func (e *expiration) execute(ctx context.Context, tbl *table.Table, plan expirationPlan) error {
	s, budget := e.session, e.opts.Cleanup.Budget
	if budget.IsExhausted() && !e.opts.KeepFiles {
		expirationPlan{}.addTo(e.rep, tbl)
		return s.Conclude(outcome.Deferred, result.DeleteLimitReached)
	}

	// With a delete limit, the previous cleanup finishes first. The record could otherwise grow without bound.
	e.rep.Resumed = len(e.cleanup.Unfinished())
	if budget != nil && len(e.cleanup.Unfinished()) > 0 {
		expirationPlan{}.addTo(e.rep, tbl)
		if err := e.sweep(ctx); err != nil || plan.empty() || budget.IsExhausted() {
			return err
		}
	}

	var committed expirationPlan
	if !plan.empty() {
		var err error
		if committed, err = e.commit(ctx); err != nil {
			return err
		}
	}

	switch {
	case len(e.cleanup.Unfinished()) > 0:
		return e.sweep(ctx)
	case len(committed.snapshots) > 0:
		e.rep.Files.LeftCode = result.LeftOnRequest
		return s.Conclude(outcome.Done, result.Expired)
	case !committed.empty():
		return s.Conclude(outcome.Done, result.OnlyMetadataExpired)
	case e.rep.MetadataErr != nil:
		return s.Conclude(outcome.NothingToDo, result.MetadataKept)
	}
	return s.Conclude(outcome.NothingToDo, result.ExpiredConcurrently)
}

// commit plans again under the claim, commits, and returns that plan. If it returns no error, no ref was lost,
// and the cleanup has taken over the files.
func (e *expiration) commit(ctx context.Context) (expirationPlan, error) {
	s, c := e.session, &expirationCommit{expiration: e}
	err := s.RunOnce(ctx, commit.ClaimWork, c.prepare)
	if commit.IsUnsupportedUpdate(err) && len(c.plan.schemas)+len(c.plan.specs) > 0 {
		// The catalog does not support removing schemas and specs. Retry without them.
		e.opts.CleanExpiredMetadata, e.rep.MetadataErr = false, err
		err = s.RunOnce(ctx, commit.ClaimWork, c.prepare)
	}
	if !c.isCommitted && !errors.Is(err, outcome.ErrAmbiguous) {
		e.cleanup.Abandon()
	}
	if err != nil || !c.isCommitted {
		return expirationPlan{}, err
	}

	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()
	after, err := s.Reload(ctx)
	if err == nil {
		err = gc.CheckLostRefs(ctx, c.base, after)
	}
	switch {
	case err == nil:
		e.cleanup.Confirm(ctx, after)
	case errors.Is(err, outcome.ErrConflict):
		e.cleanup.Abandon()
	default:
		err = e.concludePartly(result.CleanupUnsafe, err)
	}
	return c.plan, err
}

// sweep deletes the files that only expired snapshots reference, and concludes the step.
func (e *expiration) sweep(ctx context.Context) error {
	s := e.session
	files, err := e.cleanup.Sweep(ctx)
	if e.rep.Files = files; err != nil {
		return e.concludePartly(result.CleanupIncomplete, err)
	}

	if files.LeftCode != 0 {
		s.Log.Warn().Int("files", files.Left).Msg("some unreachable files were not deleted")
	}
	if files.Outside > 0 {
		s.Log.Warn().Int("files", files.Outside).Strs("paths", files.OutsidePaths).Msg("keeping files outside the table's directories")
	}
	return s.Conclude(outcome.Done, result.Expired)
}

// purgeTrash deletes the due files of the trash. Orphan removal may be disabled, so expiration does it too.
func (e *expiration) purgeTrash(ctx context.Context, tbl *table.Table) error {
	s, o := e.session, e.opts
	purged, err := gc.PurgeTrash(ctx, s.Ownership, tbl, gc.PurgeOptions{DeleteOptions: o.Cleanup.DeleteOptions, DryRun: o.DryRun, MetadataOnly: o.MetadataOnly})
	e.rep.Files.Trash.Purge = purged
	s.Result.Status = purged.Status(s.Result.Status, o.DryRun)
	return err
}

// concludePartly ends a step whose snapshots have expired, but whose files remain because of err.
func (e *expiration) concludePartly(code result.Code, err error) error {
	e.session.Result.Detail = err.Error()
	return e.session.ConcludeWithError(code, outcome.WithClass(outcome.ErrPartial, nil, err))
}

// expirationCommit is the commit.Prepared of an expiration. It adds no file to the table, so it rebases by planning again.
type expirationCommit struct {
	expiration *expiration

	base        *table.Table // the version that plan was made for
	plan        expirationPlan
	isCommitted bool
}

func (c *expirationCommit) prepare(ctx context.Context, r *commit.Round) (commit.Prepared, error) {
	err := c.Rebase(ctx, r.Table)
	if errors.Is(err, commit.ErrNothingToCommit) {
		return nil, nil
	}
	return c, err
}

func (c *expirationCommit) Rebase(ctx context.Context, tbl *table.Table) (err error) {
	c.base = tbl
	if c.plan, err = c.expiration.planSnapshots(tbl); err != nil {
		return err
	}
	if c.plan, err = c.expiration.completePlan(ctx, tbl, c.plan); err == nil && c.plan.empty() {
		return commit.ErrNothingToCommit
	}
	return err
}

func (c *expirationCommit) Stage(ctx context.Context, tbl *table.Table) (_ table.TableCommit, _ commit.Change, err error) {
	if e := c.expiration; e.opts.KeepFiles {
		err = e.cleanup.Disclaim(ctx, tbl, c.plan.snapshots)
	} else {
		e.cleanup.Record(ctx, tbl, c.plan.snapshots)
	}
	return newRequest(tbl, c.plan), expirationChange{c.plan}, err
}

func (c *expirationCommit) Committed(int64)        { c.isCommitted = true }
func (*expirationCommit) Unused([]string) []string { return nil }
