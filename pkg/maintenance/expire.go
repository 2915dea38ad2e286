package maintenance

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tableio"
)

// ExpireOptions configures [Maintainer.Expire]. The retention settings of a branch or tag take
// precedence over these options.
type ExpireOptions struct {
	OlderThan   time.Duration // Older snapshots expire, unless they were current during this period.
	RetainLast  int           // Snapshots to retain per branch regardless of age; at least 1.
	SnapshotIDs []int64       // If set, exactly these snapshots expire, regardless of age.
	// Cutoff, if set, replaces OlderThan with a fixed time that does not move while the step waits.
	Cutoff time.Time
	// StreamMaxAge is how long after a streaming writer's last commit the snapshots needed to restore
	// it are retained. Zero means DefaultStreamMaxAge. A negative value disables the protection.
	StreamMaxAge time.Duration
	// AllowFlinkV3Upsert expires snapshots of a format v3 table that Flink upserts into. With
	// Iceberg 1.11 and 1.12, the job can no longer commit afterward.
	AllowFlinkV3Upsert bool
	// KeepFiles removes snapshots from the metadata without deleting their files.
	KeepFiles bool

	// Locations are additional directories, outside the table's own, in which files of expired
	// snapshots may be deleted.
	Locations []string
	// CleanExpiredMetadata also removes unused schemas and partition specs.
	CleanExpiredMetadata bool
	// OverrideDeleteDisabled deletes files even if the catalog sets s3.delete-enabled=false.
	OverrideDeleteDisabled bool

	// Deletes limits the number of deleted files; nil means no limit. The next call deletes the
	// remaining files before it expires more snapshots.
	Deletes *DeleteBudget
	DryRun  bool // Plan only, without acquiring the claim or writing.
	// SweepBatch is the number of manifest entries examined per cleanup pass. Zero means one million.
	SweepBatch int64
}

// Expire removes old snapshots and refs from a table's metadata in one commit under the table's
// claim. After releasing the claim, it deletes the files that only those snapshots referenced. tbl
// may have been loaded without the claim; the committed plan is made from a fresh load.
//
// The order of effects is: acquire the claim, load, plan, commit, release the claim, verify that no
// concurrently created ref was lost, load, delete. A crash before the commit changes nothing. A
// crash after it leaves unreachable files, which the next call finds through the metadata log. No
// file is deleted if the commit outcome is unknown or a ref was lost.
//
// The error wraps ErrSkipped if gc.enabled is false, the table shares files with Nessie branches or
// another catalog entry, or a requested snapshot is in use. It wraps ErrPartial if snapshots expired
// but their files remain. Other errors may wrap ErrClaimHeld, ErrClaimLost, ErrConflict,
// ErrAmbiguous, ErrIntegrity or ErrStopped. The report is valid even on error, and retrying is safe.
func (m *Maintainer) Expire(ctx context.Context, tbl *table.Table, opts ExpireOptions) (result.Step, error) {
	tbl = branchview.Main(tbl)
	e := &expiration{step: m.newStep(result.StepExpire, tbl), opts: opts, usage: manifestUsage{specs: map[int]bool{}}}
	e.rep.Expire = &result.Expire{}
	rep, err := e.end(ctx, e.run(ctx, tbl))
	rep.Reason += e.unsupportedNote + e.protectedNote + report.StreamNote(e.rep.Expire)

	// A step that failed without committing expired nothing. If the outcome is unknown, the report
	// keeps the plan, so that the operator can see what may have expired.
	failed := err != nil && rep.Status != outcome.Ambiguous
	if commits, _ := rep.Committed(); commits == 0 && failed && !opts.DryRun {
		details := rep.Expire
		details.Retained += len(details.Snapshots)
		details.Snapshots, details.Refs, details.Schemas, details.Specs = details.Snapshots[:0], details.Refs[:0], details.Schemas[:0], details.Specs[:0]
	}
	return rep, err
}

// expiration holds the state of one Expire call.
type expiration struct {
	step

	opts            ExpireOptions
	unsupportedNote string // appended to the reason if the catalog cannot remove schemas and specs

	unresolved    []*metadataVersion // versions that another catalog may use
	protectedNote string             // appended to the reason if files were kept for them

	usage         manifestUsage
	preflightScan *reachability // what preflight has read, until the cleanup takes it over
}

func (e *expiration) run(ctx context.Context, tbl *table.Table) error {
	plan, err := e.plan(ctx, tbl)
	if err != nil {
		return err
	}
	if plan.skipReason != "" && !e.opts.DryRun {
		e.Log.Warn().Str("table", tableName(tbl)).Str("reason", plan.skipReason).Msg("expiration skipped")
	}

	pending := e.pendingCleanup(ctx, tbl)
	if plan.empty() && pending.empty() {
		if plan.skipReason != "" || len(plan.streams) > 0 {
			return e.setStatus(outcome.NothingToDo, "no snapshot can expire")
		}
		return e.setStatus(outcome.NothingToDo, "no snapshot is old enough to expire")
	}

	// Check for shared files before the commit, because expiring snapshots cannot be undone.
	if err := e.confirmOwnership(ctx, tbl); err != nil {
		e.reportPlan(tbl, expirationPlan{})
		return err
	}
	if err := e.checkCommittable(ctx, tbl); err != nil && !plan.empty() {
		return err
	}

	if !e.opts.KeepFiles {
		if err := confirmOutputsExist(ctx, tbl, slices.Concat(pending.snapshots, plan.snapshots)); err != nil {
			e.reportPlan(tbl, expirationPlan{})
			return err
		}
	}

	if e.opts.DryRun {
		return e.dryRun(ctx, tbl, plan, pending)
	}

	// A later run can resume only the most recent expiration. With a delete limit, the previous
	// cleanup must therefore finish before more snapshots expire.
	if _, limited := e.opts.Deletes.maxDeletes(); limited && !e.opts.KeepFiles {
		mayContinue, err := e.finishPendingCleanup(ctx, tbl, pending)
		if err != nil {
			return err
		}
		if !mayContinue || plan.empty() {
			return nil
		}
		pending = expiredSet{}
	}

	if !plan.empty() {
		if err := e.preflight(ctx, tbl, plan, pending); err != nil {
			return err
		}
		expired, err := e.commitPlan(ctx)
		if err != nil {
			return err
		}
		pending = pending.merge(expired)
	}
	if pending.empty() {
		return e.reportNoSnapshots()
	}

	// Deleting needs no claim, because later commits build only on retained snapshots.
	return e.cleanUp(ctx, pending)
}

// reportNoSnapshots reports an expiration that had work planned but removed no snapshot.
func (e *expiration) reportNoSnapshots() error {
	switch details := e.rep.Expire; {
	case len(details.Refs)+len(details.Schemas)+len(details.Specs) > 0:
		return e.setStatus(outcome.Done, fmt.Sprintf("no snapshot expired; %s, %s and %s removed",
			english.Plural(len(details.Refs), "branch or tag", "branches and tags"),
			english.Plural(len(details.Schemas), "schema", ""), english.Plural(len(details.Specs), "spec", "")))
	case e.unsupportedNote != "":
		return e.setStatus(outcome.NothingToDo, "no snapshot expired")
	}
	return e.setStatus(outcome.NothingToDo, "another writer expired the snapshots concurrently")
}

// plan selects the snapshots and metadata to remove and records them in the report. It reads
// manifest lists only to find unused schemas and specs.
func (e *expiration) plan(ctx context.Context, tbl *table.Table) (expirationPlan, error) {
	meta := tbl.Metadata()
	if err := MayDelete(meta.Properties()); err != nil {
		return expirationPlan{}, err
	}
	plan, err := planExpiration(meta, e.opts, e.planningTime())
	if err != nil {
		return expirationPlan{}, fmt.Errorf("plan expiration of %s: %w", tableName(tbl), err)
	}

	if e.opts.CleanExpiredMetadata && plan.skipReason == "" {
		kept := withoutSnapshots(meta.Snapshots(), plan.ids())
		if err := e.usage.add(ctx, tbl, kept); err != nil {
			return expirationPlan{}, fmt.Errorf("find unused metadata of %s: %w", tableName(tbl), err)
		}
		plan.schemas, plan.specs = unusedMetadata(meta, kept, e.usage.specs, e.usage.hasDeletes)
	}

	e.reportPlan(tbl, plan)
	return plan, nil
}

// planningTime returns the time at which ages are measured. It stays at the start of the step unless
// that noticeably extends the retention period. The plan under the claim then selects the same snapshots
// as the first plan, and the cleanup can reuse what preflight has read.
func (e *expiration) planningTime() time.Time {
	if e.opts.Cutoff.IsZero() && time.Since(e.started) < e.opts.OlderThan/10 {
		return e.started
	}
	return time.Now()
}

func (e *expiration) reportPlan(tbl *table.Table, plan expirationPlan) {
	rep := e.rep.Expire
	rep.Snapshots = make([]result.ExpiredSnapshot, len(plan.snapshots))
	for i, s := range plan.snapshots {
		rep.Snapshots[i] = result.ExpiredSnapshot{ID: s.SnapshotID, Committed: time.UnixMilli(s.TimestampMs).UTC()}
		if s.Summary != nil {
			rep.Snapshots[i].Operation = string(s.Summary.Operation)
		}
	}
	rep.Retained = len(tbl.Metadata().Snapshots()) - len(plan.snapshots)
	rep.Refs, rep.Schemas, rep.Specs = plan.refs, plan.schemas, plan.specs
	rep.Streams, rep.Skipped = plan.streams, plan.skipReason
}

func (e *expiration) dryRun(ctx context.Context, tbl *table.Table, plan expirationPlan, pending expiredSet) error {
	if !e.opts.KeepFiles && !plan.empty() {
		if err := auditHeads(ctx, tbl, plan); err != nil {
			return err
		}
	}

	e.rep.Status = outcome.Planned
	e.rep.Expire.Resumed = len(pending.snapshots)
	e.rep.Reason = "would expire " + countOfTotal(len(plan.snapshots), len(tbl.Metadata().Snapshots()), "snapshot")
	if e.opts.KeepFiles {
		e.rep.Expire.Files.LeftReason = "keeping the files was requested"
		return nil
	}

	after, err := simulateExpiration(tbl, plan)
	if err != nil {
		return err
	}
	if err := e.sweep(ctx, after, pending.merge(newExpiredSet(tbl.Metadata(), plan)), false); err != nil {
		return fmt.Errorf("find unreachable files of %s: %w", tableName(tbl), err)
	}
	planned := e.rep.Expire.Files.Planned
	e.rep.Reason += " and delete " + english.Plural(planned, "file", "") + e.opts.Deletes.limitNote(planned) + outsideNote(e.rep.Expire.Files)
	return nil
}

// preflight performs a dry run before the commit. If a manifest is unreadable, no file could be
// deleted afterward, and the table would lose its history for no benefit.
func (e *expiration) preflight(ctx context.Context, tbl *table.Table, plan expirationPlan, pending expiredSet) error {
	if e.opts.KeepFiles {
		return nil
	}
	trial := *e
	trial.opts.DryRun, trial.rep = true, result.Step{Expire: &result.Expire{}}
	err := trial.dryRun(ctx, tbl, plan, pending)
	e.preflightScan = trial.preflightScan
	return err
}

// commitPlan plans again under the claim and commits. If it returns no error, the returned
// snapshots were removed and no ref was lost, so their files may be cleaned up.
func (e *expiration) commitPlan(ctx context.Context) (expiredSet, error) {
	var base *table.Table // The table before the commit; nil until a commit succeeds.
	var plan expirationPlan
	expire := func(ctx context.Context, tbl *table.Table, _ *result.Round) (_ *preparedCommit, err error) {
		plan, err = e.plan(ctx, tbl)
		if err != nil || plan.empty() {
			return nil, err
		}
		return &preparedCommit{
			change: expirationChange{plan},
			stage: func(_ context.Context, tbl *table.Table) (table.TableCommit, error) {
				return expirationCommit(tbl, plan), nil
			},
			onCommit: func(commitResult) { base = tbl },
		}, nil
	}
	err := e.runRound(ctx, 1, expire)
	if isUnsupportedUpdate(err) && len(plan.schemas)+len(plan.specs) > 0 {
		// The catalog does not support removing schemas and specs. Retry without them.
		e.opts.CleanExpiredMetadata = false
		e.unsupportedNote = fmt.Sprintf("; unused schemas and specs were kept: %v", err)
		err = e.runRound(ctx, 2, expire)
	}
	if err != nil || base == nil {
		return expiredSet{}, err
	}
	return newExpiredSet(base.Metadata(), plan), e.verifyNoLostRefs(ctx, base)
}

// verifyNoLostRefs checks whether a ref to an expired snapshot was created between the load and the
// commit. No commit requirement can prevent this race, and the catalog silently drops such a ref.
func (e *expiration) verifyNoLostRefs(ctx context.Context, base *table.Table) error {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()

	var lost []namedRef
	after, err := e.reload(ctx)
	if err == nil {
		lost, err = refsLostBetween(ctx, base, after)
	}

	switch {
	case err != nil:
		e.rep.Reason = fmt.Sprintf("%s expired, but no file was deleted: %v", english.Plural(len(e.rep.Expire.Snapshots), "snapshot", ""), err)
		return fmt.Errorf("%s: %w", e.rep.Reason, outcome.WithClass(outcome.ErrPartial, nil, err))
	case len(lost) > 0:
		return fmt.Errorf("expire %s: %s %s was set to snapshot %d while that snapshot was being expired, and is lost; no file was deleted: %w",
			tableName(base), lost[0].SnapshotRefType, lost[0].name, lost[0].SnapshotID, outcome.ErrConflict)
	default:
		return nil
	}
}

// expirationChange removes snapshots, refs, schemas and specs. It adds no snapshot, so only their
// absence shows that the commit was applied.
type expirationChange struct{ plan expirationPlan }

func (expirationChange) allows(action, _ string) bool {
	return slices.Contains([]string{
		table.UpdateRemoveSnapshots, table.UpdateRemoveSnapshotRef, table.UpdateRemoveStatistics,
		table.UpdateRemovePartitionStatistics, table.UpdateRemoveSchemas, table.UpdateRemoveSpec,
	}, action)
}

// precheck verifies that the refs have not changed since planning. The request asserts every known
// ref, but it cannot assert that no ref was added, and a catalog drops a ref with its snapshot.
func (c expirationChange) precheck(ctx context.Context, m *Maintainer, base *table.Table) error {
	current, err := m.loadLatest(ctx, base)
	if err != nil {
		return fmt.Errorf("load refs: %w", err)
	}
	if difference := describeRefChange(base.Metadata(), current.Metadata()); difference != "" {
		return fmt.Errorf("%s, although the claim is held; nothing was expired: %w", difference, outcome.ErrConflict)
	}
	return nil
}

func (expirationChange) keptFilesNote() string { return "no file was deleted" }

// isApplied reports whether everything that the plan removes is absent from the table.
func (c expirationChange) isApplied(_ context.Context, _ *Maintainer, _ commitRequest, current *table.Table) (bool, int64, error) {
	meta := current.Metadata()
	present := slices.ContainsFunc(c.plan.ids(), func(id int64) bool { return meta.SnapshotByID(id) != nil }) ||
		slices.ContainsFunc(meta.Schemas(), func(s *iceberg.Schema) bool { return slices.Contains(c.plan.schemas, s.ID) }) ||
		slices.ContainsFunc(meta.PartitionSpecs(), func(s iceberg.PartitionSpec) bool { return slices.Contains(c.plan.specs, s.ID()) })
	for refName := range meta.Refs() {
		present = present || slices.Contains(c.plan.refs, refName)
	}
	return !present, 0, nil
}

// pendingCleanup returns the snapshots of an earlier expiration whose files were not all deleted.
// It returns none if deletes are disabled. Errors are only logged, because leftover files are
// harmless.
func (e *expiration) pendingCleanup(ctx context.Context, tbl *table.Table) expiredSet {
	files, err := tableio.Open(ctx, tbl)
	disabledByCatalog := err == nil && e.deletesForbidden(files)
	if e.opts.KeepFiles || disabledByCatalog {
		return expiredSet{}
	}

	pending, err := findUnfinishedCleanup(ctx, tbl, tableDirs(tbl, e.opts.Locations))
	if err != nil {
		e.Log.Warn().Err(err).Str("table", tableName(tbl)).Msg("cannot resume the cleanup of an earlier expiration; keeping its files")
	}
	return pending
}

// finishPendingCleanup deletes the files left by an earlier expiration. It reports whether all of
// them were deleted and the budget allows more deletes.
func (e *expiration) finishPendingCleanup(ctx context.Context, tbl *table.Table, pending expiredSet) (mayContinue bool, err error) {
	budgetExhausted := e.opts.Deletes.isExhausted()
	if pending.empty() && !budgetExhausted {
		return true, nil
	}

	e.reportPlan(tbl, expirationPlan{})
	if limit, _ := e.opts.Deletes.maxDeletes(); budgetExhausted {
		return false, e.setStatus(outcome.Deferred, fmt.Sprintf("the run has reached its delete limit (--max-deletes %d)", limit))
	}
	if err := e.cleanUp(ctx, pending); err != nil {
		return false, err
	}
	return e.rep.Expire.Files.Left == 0 && !e.opts.Deletes.isExhausted(), nil
}

func (e *expiration) deletesForbidden(files *store.FS) bool {
	return files.DeletesDisabled() && !e.opts.OverrideDeleteDisabled
}

// cleanUp deletes the files that only the expired snapshots reference and completes the report.
func (e *expiration) cleanUp(ctx context.Context, expired expiredSet) error {
	e.rep.Status = outcome.Done
	e.rep.Reason = english.Plural(len(e.rep.Expire.Snapshots), "snapshot", "") + " expired"
	e.rep.Expire.Resumed += expired.resumed
	if e.opts.KeepFiles {
		e.rep.Expire.Files.LeftReason = "keeping the files was requested"
		return nil
	}

	// Reachability is computed from a fresh load, which includes concurrent commits.
	current, err := e.reload(ctx)
	if err == nil && len(e.unresolved) > 0 {
		// A commit that was in progress during the first check has been decided by now.
		err = e.confirmOwnership(ctx, current)
	}
	if err == nil {
		err = e.sweep(ctx, current, expired, true)
	}

	files := e.rep.Expire.Files
	if err != nil {
		e.rep.Reason += fmt.Sprintf(", %s deleted: %v; the next expiration resumes the cleanup",
			countOfTotal(files.Deleted, files.Planned, "unreachable file"), err)
		return fmt.Errorf("%s: %w", e.rep.Reason, outcome.WithClass(outcome.ErrPartial, nil, err))
	}
	e.rep.Reason += fmt.Sprintf(", %s deleted", english.Plural(files.Deleted, "unreachable file", ""))
	if files.LeftReason != "" {
		e.rep.Reason += fmt.Sprintf(", %d left: %s", files.Left, files.LeftReason)
		e.Log.Warn().Str("table", tableName(current)).Int("files", files.Left).Str("reason", files.LeftReason).Msg("some unreachable files were not deleted")
	}
	if files.Outside > 0 {
		e.rep.Reason += outsideNote(files)
		e.Log.Warn().Str("table", tableName(current)).Int("files", files.Outside).Strs("paths", files.OutsidePaths).Msg("keeping files outside the table's directories")
	}
	return nil
}

func outsideNote(f result.FileSweep) string {
	if f.Outside == 0 {
		return ""
	}
	return fmt.Sprintf("; kept %s outside the table's directories, such as %s (expire.locations, --location)",
		english.Plural(f.Outside, "file", ""), f.OutsidePaths[0])
}

// countOfTotal formats a partial count, such as "3 of 1,200 snapshots".
func countOfTotal(n, total int, noun string) string {
	return humanize.Comma(int64(n)) + " of " + english.Plural(total, noun, "")
}
