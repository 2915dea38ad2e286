// Package expire is the step that removes old snapshots and refs from a table's metadata, and then has
// package gc delete the files that only those snapshots referenced.
//
// The order of effects is: acquire the claim, load, plan, commit, release the claim, verify that no
// concurrently created ref was lost, load, delete. A crash before the commit changes nothing. A crash
// after it leaves unreachable files, which the next run finds through the metadata log. No file is
// deleted if the commit outcome is unknown or a ref was lost.
package expire

import (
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

	Cleanup   gc.CleanupOptions
	KeepFiles bool
	DryRun    bool
}

// Run expires the snapshots of a table. tbl may have been loaded without the claim: the committed plan is
// made from a fresh load.
func Run(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) (result.Step, error) {
	tbl = branchview.Main(tbl)
	s := commit.Begin(cfg, result.StepExpire, tbl)
	details := &result.Expire{}
	s.Result.Expire, s.Result.Limits.Deletes = details, o.Cleanup.Budget.Limit()

	e := &expiration{session: s, opts: o, rep: details, cleanup: gc.NewCleanup(s.Ownership, o.Cleanup), usage: manifestUsage{specs: map[int]bool{}}}
	rep, err := s.End(ctx, e.run(ctx, tbl))

	// A step that failed without committing expired nothing. If the outcome is unknown, the result
	// keeps the plan, so that the operator can see what may have expired.
	failed := err != nil && rep.Status != outcome.Ambiguous
	if commits, _ := rep.Committed(); commits == 0 && failed && !o.DryRun {
		details.Retained += len(details.Snapshots)
		details.Snapshots, details.Refs, details.Schemas, details.Specs = details.Snapshots[:0], details.Refs[:0], details.Schemas[:0], details.Specs[:0]
	}
	return rep, err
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
	plan, err := e.planSnapshots(tbl)
	if err != nil {
		return err
	}
	if plan.skipReason != "" && !e.opts.DryRun {
		s.Log.Warn().Str("reason", plan.skipReason).Msg("expiration skipped")
	}

	var unfinished gc.Expired
	if !e.opts.KeepFiles {
		unfinished = e.cleanup.Unfinished(ctx, tbl)
	}
	if e.opts.Scheduled && unfinished.IsEmpty() && !isBatchDue(tbl.Metadata(), plan, e.opts, e.planningTime()) {
		e.rep.Waiting, plan.snapshots, plan.refs = len(plan.snapshots), nil, nil
		plan.addTo(e.rep, tbl)
	} else if plan, err = e.completePlan(ctx, tbl, plan); err != nil {
		return err
	}

	switch {
	case !plan.empty() || !unfinished.IsEmpty():
	case e.rep.Waiting > 0:
		return s.Conclude(outcome.NothingToDo, result.WaitingForBatch)
	case plan.skipReason != "" || len(plan.streams) > 0:
		return s.Conclude(outcome.NothingToDo, result.NothingCanExpire)
	default:
		return s.Conclude(outcome.NothingToDo, result.NothingOldEnough)
	}

	if err := e.check(ctx, tbl, plan, unfinished); err != nil {
		return err
	}
	if !e.opts.DryRun {
		return e.execute(ctx, tbl, plan, unfinished)
	}

	e.rep.Resumed = len(unfinished.Snapshots)
	if err := e.predict(ctx, tbl, plan, unfinished, &e.rep.Files); err != nil {
		return err
	}
	return s.Conclude(outcome.Planned, result.ExpirationPlanned)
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
func (e *expiration) check(ctx context.Context, tbl *table.Table, plan expirationPlan, unfinished gc.Expired) error {
	checkOwnership := e.cleanup.CheckOwnership
	if e.opts.KeepFiles {
		checkOwnership = e.session.Ownership.CheckCommit
	}
	if err := checkOwnership(ctx, tbl); err != nil {
		expirationPlan{}.addTo(e.rep, tbl)
		return err
	}
	if err := e.session.CheckCommittable(ctx, tbl); err != nil && !plan.empty() {
		return err
	}

	if e.opts.KeepFiles {
		return nil
	}
	err := gc.ConfirmOutputsExist(ctx, tbl, slices.Concat(unfinished.Snapshots, plan.snapshots))
	if err != nil {
		expirationPlan{}.addTo(e.rep, tbl)
	}
	return err
}

// predict counts in files what the cleanup would delete after the plan is committed. It only reads.
func (e *expiration) predict(ctx context.Context, tbl *table.Table, plan expirationPlan, unfinished gc.Expired, files *result.FileSweep) error {
	if e.opts.KeepFiles {
		files.LeftCode = result.LeftOnRequest
		return nil
	}
	if !plan.empty() {
		if err := gc.AuditHeads(ctx, tbl, plan.snapshots); err != nil {
			return err
		}
	}

	after, err := simulateExpiration(tbl, plan)
	if err != nil {
		return err
	}
	if err := e.cleanup.Predict(ctx, after, unfinished.Merge(gc.NewExpired(tbl.Metadata(), plan.snapshots)), files); err != nil {
		return fmt.Errorf("find unreachable files of %s: %w", e.session.Name(), err)
	}
	return nil
}

// execute commits a new version of plan, and deletes its files and those of unfinished.
func (e *expiration) execute(ctx context.Context, tbl *table.Table, plan expirationPlan, unfinished gc.Expired) error {
	s, budget := e.session, e.opts.Cleanup.Budget

	// A later run can resume only the most recent expiration. With a delete limit, the previous
	// cleanup must therefore finish before more snapshots expire.
	if budget != nil && !e.opts.KeepFiles && (!unfinished.IsEmpty() || budget.IsExhausted()) {
		expirationPlan{}.addTo(e.rep, tbl)
		if budget.IsExhausted() {
			return s.Conclude(outcome.Deferred, result.DeleteLimitReached)
		}
		if err := e.cleanUp(ctx, unfinished); err != nil || plan.empty() || e.rep.Files.Left > 0 || budget.IsExhausted() {
			return err
		}
		unfinished = gc.Expired{}
	}

	if !plan.empty() {
		// If a manifest is unreadable, no file could be deleted after the commit, and the table would lose
		// its history for no benefit.
		if err := e.predict(ctx, tbl, plan, unfinished, &result.FileSweep{}); err != nil {
			return err
		}
		expired, err := e.commit(ctx)
		if err != nil {
			return err
		}
		unfinished = unfinished.Merge(expired)
	}

	switch {
	case !unfinished.IsEmpty():
		return e.cleanUp(ctx, unfinished)
	case len(e.rep.Refs)+len(e.rep.Schemas)+len(e.rep.Specs) > 0:
		return s.Conclude(outcome.Done, result.OnlyMetadataExpired)
	case e.rep.MetadataErr != nil:
		return s.Conclude(outcome.NothingToDo, result.MetadataKept)
	}
	return s.Conclude(outcome.NothingToDo, result.ExpiredConcurrently)
}

// commit plans again under the claim and commits. If it returns no error, the returned snapshots were
// removed and no ref was lost, so their files may be deleted.
func (e *expiration) commit(ctx context.Context) (gc.Expired, error) {
	s, c := e.session, &expirationCommit{expiration: e}
	err := s.RunOnce(ctx, commit.ClaimWork, c.prepare)
	if commit.IsUnsupportedUpdate(err) && len(c.plan.schemas)+len(c.plan.specs) > 0 {
		// The catalog does not support removing schemas and specs. Retry without them.
		e.opts.CleanExpiredMetadata, e.rep.MetadataErr = false, err
		err = s.RunOnce(ctx, commit.ClaimWork, c.prepare)
	}
	if err != nil || !c.isCommitted {
		return gc.Expired{}, err
	}

	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()
	after, err := s.Reload(ctx)
	if err == nil {
		err = gc.CheckLostRefs(ctx, c.base, after)
	}
	if err != nil && !errors.Is(err, outcome.ErrConflict) {
		err = e.concludePartly(result.CleanupUnsafe, err)
	}
	return gc.NewExpired(c.base.Metadata(), c.plan.snapshots), err
}

// cleanUp deletes the files that only the expired snapshots reference, and concludes the step.
func (e *expiration) cleanUp(ctx context.Context, expired gc.Expired) error {
	s, files := e.session, &e.rep.Files
	e.rep.Resumed += expired.Resumed
	if e.opts.KeepFiles {
		files.LeftCode = result.LeftOnRequest
		return s.Conclude(outcome.Done, result.Expired)
	}

	var sweep *gc.Sweep
	current, err := s.Reload(ctx)
	if err == nil {
		sweep, err = e.cleanup.Plan(ctx, current, expired)
	}
	if err == nil {
		err = sweep.Execute(ctx, files)
	}
	if err != nil {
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

// concludePartly ends a step whose snapshots have expired, but whose files remain because of err.
func (e *expiration) concludePartly(code result.Code, err error) error {
	e.session.Result.Detail = err.Error()
	return e.session.ConcludeWithError(code, outcome.WithClass(outcome.ErrPartial, nil, err))
}

// expirationCommit is the commit.Prepared of an expiration. It writes no file, so it rebases by planning again.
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

func (c *expirationCommit) Stage(_ context.Context, tbl *table.Table) (table.TableCommit, commit.Change, error) {
	return newRequest(tbl, c.plan), expirationChange{c.plan}, nil
}

func (c *expirationCommit) Committed(int64)        { c.isCommitted = true }
func (*expirationCommit) Unused([]string) []string { return nil }
