// Package repair is the step that turns the findings of package check into fixes. It deletes none of the table's files.
// A repair has up to three stages:
//
//   - It restores the missing files that have an exact copy, which needs no commit.
//   - Its first commit fixes the metadata of one branch, or rolls the branch back.
//   - On request, a second commit expires the snapshots that remain broken.
//
// An obstacle is a reason, worded for the operator, why a repair commits nothing.
// docs/adr/0025-repairs-edit-manifest-entries.md explains the design.
package repair

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/tableio"
)

// Options configures Run.
type Options struct {
	// Drops permits the fixes that change query results or give up history. The zero value permits none of them.
	Drops Drops
	// ReadData reads all files, so that wrong record counts and column metrics are found and corrected. Without it,
	// the manifest entries are not compared with the rows of their data files.
	ReadData bool
	// Memory is the memory budget in bytes for checking the table. 0 means 1 GiB.
	Memory int64
	// DryRun reports the fixes, and neither restores nor commits anything.
	DryRun bool
	// Progress, if set, is called concurrently with the current activity of the check and its counts of files.
	Progress func(activity string, done, total int)

	// StreamMaxAge is how long after a streaming writer's last commit the snapshots that it needs to restart are
	// protected when broken snapshots are expired. 0 means the default, and a negative value protects no stream.
	StreamMaxAge time.Duration
	// HarmlessSummaryKeys are the snapshot summary keys that the operator has declared not to be bookmarks. They do not
	// keep a broken snapshot from being expired.
	HarmlessSummaryKeys []string
	// AllowFlinkV3Upsert expires broken snapshots even if Flink upserts into a table of format version 3, which can
	// break that job. Without it, no snapshot of the branch that such a job writes to is expired.
	AllowFlinkV3Upsert bool
}

// checkOptions returns the options for package check that correspond to o. The check calls reload if it needs a newer
// version of the table.
func (o Options) checkOptions(reload func(context.Context) (*table.Table, error)) check.Options {
	out := check.Options{Memory: o.Memory, Progress: o.Progress, Reload: reload, IgnoreCopies: o.Drops.IgnoreVersions}
	if o.ReadData {
		out.ReadData = 1
	}
	return out
}

// Run repairs the branch whose head is tbl's current snapshot. It restores missing files that have an exact copy, and
// commits the fixes that o permits. It then expires the broken snapshots if o asks for that, or if an earlier repair
// has left that undone. If errors remain in the branch, the returned error wraps ErrBroken, even if other problems were
// fixed.
//
// If Run restores a manifest or a manifest list, it drops and expires nothing, whatever o permits, because the operator
// has not yet seen the files that the restored file lists.
//
// Run looks for problems without the claim. Under the claim, Run plans again on the latest snapshot, and confirms that
// the missing files are still missing.
func Run(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) (result.Step, error) {
	committer := commit.Begin(cfg, result.StepRepair, tbl)
	e := newExpiration(committer, o)
	p, err := run(ctx, committer, tbl, e, o)
	if err != nil {
		return committer.End(ctx, err)
	}
	return finish(ctx, committer, p.Repair, e, o)
}

// finish completes a repair or a rollback once the branch has been fixed or rolled back, which rep describes. It
// expires the broken snapshots if that was requested and the branch is now intact, and then ends the step. It returns
// the error of that expiration, or else ErrBroken or ErrPartial if errors or unchecked files remain.
func finish(ctx context.Context, committer *commit.Committer, rep result.Repair, e *expiration, o Options) (result.Step, error) {
	var failure error
	if e.follows(&rep) {
		failure = e.run(ctx, &rep)
	}
	if failure != nil && !o.DryRun {
		rep.Notes = append(rep.Notes, "the broken snapshots remain, so repeat the command before another engine expires snapshots")
	}

	// A new commit supersedes a metadata file that the catalog lacks, so that finding no longer applies.
	if commits := rep.Operation != "" || rep.RolledBackTo != nil || len(rep.Expired) > 0; commits {
		rep.Remaining = slices.DeleteFunc(rep.Remaining, func(p result.Problem) bool { return p.Kind == string(check.StalePointer) })
	}

	// Remaining problems do not undo the fixes. Their error is therefore returned to the caller, but not passed to End,
	// so the status still shows that something was fixed.
	remaining := conclude(committer, rep, o)
	step, failure := committer.End(ctx, failure)
	return step, cmp.Or(failure, remaining)
}

// examine runs package check on the branch whose head is tbl's current snapshot. It returns a planner that holds the
// findings, and the table as reloaded after the check.
func examine(ctx context.Context, committer *commit.Committer, tbl *table.Table, o Options) (*planner, *table.Table, error) {
	checkOptions := o.checkOptions(committer.ReloadMain)
	checkOptions.Ref = branchview.Name(tbl)
	checkOptions.ForRepair = true
	checkOptions.FindIntact = true
	checkOptions.RepointCaveat = catalog.RepointCaveat(committer.Config().Catalog)
	checked, err := check.Table(ctx, branchview.Main(tbl), checkOptions)
	if err != nil {
		return nil, nil, fmt.Errorf("check %s: %w", committer.Name(), err)
	}

	// The check may have taken long enough for its snapshot to expire.
	if tbl, err = committer.Reload(ctx); err != nil {
		return nil, nil, err
	}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, nil, err
	}
	if err := withholdForeignMetrics(ctx, committer.Ownership, tbl, checked.Findings); err != nil {
		return nil, nil, err
	}
	return newPlanner(ctx, files, checked, o.Drops), tbl, nil
}

// run is the part of Run before the broken snapshots are expired: it restores missing files, checks the branch, and
// commits the fixes. It returns the plan that it committed, with the restored files added to its fixes. In a dry run,
// or if there is nothing to commit, the returned plan was not committed. run also records in e which snapshots are
// broken, and whether they are to expire.
func run(ctx context.Context, committer *commit.Committer, tbl *table.Table, e *expiration, o Options) (*plan, error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}
	// Restore first. That loses nothing, and a restored file need not be dropped.
	restored, surveyed, err := restoreAll(ctx, committer, files, o)
	if err != nil {
		return nil, err
	}

	// If a manifest or manifest list was restored, ignore the flags that drop files or history. No earlier check or dry
	// run could see the files that it lists, so the operator cannot have agreed to losing them.
	listsFiles := func(p result.Problem) bool {
		return p.FileType == string(check.Manifest) || p.FileType == string(check.ManifestList)
	}
	ignoresFlags := slices.ContainsFunc(restored, listsFiles) && o.Drops != Drops{}
	if ignoresFlags {
		o.Drops = Drops{}
		e.isRequested = false
	}

	// Check the branch as it is after the restores.
	planner, tbl, err := examine(ctx, committer, tbl, o)
	if err != nil {
		return nil, err
	}
	e.surveyed = surveyed
	planner.findings = e.adopt(planner.findings)
	planner.expiration = e

	// A dry run has restored nothing, but plans as if it had. It cannot do that if a restorable manifest or manifest
	// list is missing, because the plan depends on the files that are listed there.
	isHidden := false
	if o.DryRun {
		isHidden = slices.ContainsFunc(planner.findings, func(f check.Finding) bool { return f.IsRestorable() && f.HidesFiles() })
		planner.findings = slices.DeleteFunc(planner.findings, check.Finding.IsRestorable)
	}
	p := planner.Unchanged("")
	if isHidden {
		e.isRequested = false
		p.Notes = append(p.Notes, "the files that the missing manifests list are checked once those are restored")
	} else if p, err = commitFixes(ctx, committer, planner, tbl, o); err != nil {
		return nil, err
	}
	if ignoresFlags {
		p.Notes = append(p.Notes, "a repair that restores manifests drops and expires nothing; if problems remain, run it again")
	}
	p.Fixes = append(p.Fixes, restored...)
	return p, nil
}

// commitFixes plans the fixes of the branch's metadata and commits them. It returns the plan. It commits nothing in a
// dry run, or if the plan has no fixes.
func commitFixes(ctx context.Context, committer *commit.Committer, planner *planner, tbl *table.Table, o Options) (_ *plan, err error) {
	c := &repairCommit{committer: committer, planner: planner}
	committer.Result.Repair = &c.planner.Unchanged("").Repair // A step that fails reports no fixes.
	if c.plan, err = c.planner.Plan(ctx, tbl); err != nil {
		return nil, err
	}
	if len(c.plan.Fixes) == 0 {
		return c.plan, context.Cause(ctx)
	}

	if o.DryRun && c.plan.Operation == string(table.OpReplace) {
		committer.PreviewFollowers(tbl)
	}
	if err := committer.CheckWritable(ctx, tbl); err != nil || o.DryRun {
		return c.plan, err
	}
	planner.expiration.record(ctx, tbl, &c.plan.Repair)
	err = committer.RunOnce(ctx, commit.ClaimWork, c.prepare)
	return c.plan, err
}

// conclude makes rep the step's report, and sets the status according to whether anything was fixed and whether
// problems remain. It returns the error for the remaining problems, or nil.
func conclude(committer *commit.Committer, rep result.Repair, o Options) error {
	rep.DryRun = o.DryRun
	rep.ReadData = o.ReadData
	committer.Result.Repair = &rep

	remaining := remainingError(&rep)
	status := outcome.Skipped
	switch fixes := rep.Changes() || len(rep.Expired) > 0; {
	case fixes && o.DryRun:
		status = outcome.Planned
	case fixes && remaining == nil:
		status = outcome.Done
	case fixes:
		status = outcome.Partial
	case remaining == nil:
		status = outcome.NothingToDo
	}
	return cmp.Or(committer.Conclude(status, result.RepairFinished), remaining)
}

// remainingError returns the error for the problems that rep leaves unfixed. In order of precedence, it is ErrBroken if
// a problem of severity error remains, ErrPartial if some files could not be checked, and ErrBroken if rep has an
// Obstacle. Otherwise it is nil.
func remainingError(rep *result.Repair) error {
	switch {
	case slices.ContainsFunc(rep.Remaining, func(p result.Problem) bool { return p.Severity == string(check.Error) }):
		return outcome.ErrBroken
	case slices.ContainsFunc(rep.Remaining, func(p result.Problem) bool { return p.Kind == string(check.Unchecked) }):
		return fmt.Errorf("some files could not be checked: %w", outcome.ErrPartial)
	case rep.Obstacle != "":
		return outcome.ErrBroken
	default:
		return nil
	}
}

// repairCommit is the commit.Prepared of the commit that fixes the metadata of the branch. Expiring the broken
// snapshots is a separate, later commit.
type repairCommit struct {
	committer *commit.Committer
	round     *commit.Round
	planner   *planner
	plan      *plan
}

// prepare plans the repair again on the version of the table that was loaded under the claim. It returns nil if nothing
// is left to fix.
func (c *repairCommit) prepare(ctx context.Context, r *commit.Round) (_ commit.Prepared, err error) {
	c.round = r
	if c.plan, err = c.planner.Plan(ctx, r.Table); err != nil || len(c.plan.Fixes) == 0 {
		return nil, err
	}
	return c, nil
}

// Rebase plans the repair again on tbl after a commit conflict. It returns commit.ErrInvalidated if the new plan fixes
// nothing, fixes an additional file, or has another snapshot operation.
//
// The new plan reuses the manifests and deletion vectors that the previous attempt wrote, where they still apply.
// Unless the repair undoes a rewrite, a retry therefore takes a few requests, however large the repair is. The files of
// the previous attempt must still exist.
func (c *repairCommit) Rebase(ctx context.Context, tbl *table.Table) error {
	next, err := c.planner.Plan(ctx, tbl)
	if err != nil {
		return err
	}
	next.previous = c.plan.current

	// The round has confirmed only the findings of the previous plan.
	confirmed := map[string]bool{}
	for _, f := range c.plan.fixed {
		confirmed[f.File] = true
	}
	hasNewFix := slices.ContainsFunc(next.fixed, func(f check.Finding) bool { return !confirmed[f.File] })
	if len(next.Fixes) == 0 || hasNewFix || next.Operation != c.plan.Operation {
		return commit.Invalidatedf("another writer changed the files to repair")
	}
	c.plan = next
	return nil
}

// Expectations implements commit.Confirmer. It has the round confirm, under the claim, that each file that the plan
// treats as missing is still missing, and that each file of the wrong size still has the size that the check saw.
// Someone may have restored the file since, and the commit would then drop its rows or record a wrong size.
func (c *repairCommit) Expectations() (all []commit.Expectation) {
	for _, f := range c.plan.fixed {
		if f.Kind != check.Missing && f.Kind != check.WrongSize {
			continue
		}
		all = append(all, commit.Expectation{Path: f.File, Check: func(size int64, exists bool) error {
			isStillMissing := f.Kind == check.Missing && !exists
			hasStillWrongSize := f.Kind == check.WrongSize && exists && size == *f.Actual
			if isStillMissing || hasStillWrongSize {
				return nil
			}
			return fmt.Errorf("%s was restored or replaced since the check, so nothing was committed; run the command again", f.File)
		}})
	}
	return all
}

// Stage writes and verifies the plan's files, and builds the commit request. If the plan only removes statistics, the
// request adds no snapshot.
func (c *repairCommit) Stage(ctx context.Context, tbl *table.Table) (staged table.TableCommit, _ commit.Change, err error) {
	// The new snapshot must not inherit a statistics file that the repair removes.
	if file := history.NearestStatistics(tbl.Metadata(), history.Head(tbl)); file != nil && slices.Contains(c.plan.Statistics, file.StatisticsPath) {
		c.committer.StopInheritingStatistics()
	}
	if c.plan.Operation != "" {
		staged, err = c.plan.stageSnapshot(ctx, c.round.Files, time.Now(), c.round.Summary(tbl))
	} else {
		staged = commit.MetadataUpdates(tbl)
	}
	staged.Updates = append(staged.Updates, removeStatistics(tbl, c.plan.Statistics...)...)
	return staged, change{Change: c.round.NewSnapshot(), plan: c.plan}, err
}

func (c *repairCommit) Committed(snapshotID int64) {
	if c.plan.Operation != "" {
		c.round.Result.SnapshotID = &snapshotID
	}
}

func (c *repairCommit) Unused(superseded []string) []string { return c.plan.Unused(superseded) }

// change is the commit.Change of a repair, whose commit adds a snapshot, removes statistics, or does both.
type change struct {
	commit.Change

	plan *plan
}

func (c change) Allows(action string) bool {
	return c.Change.Allows(action) || action == table.UpdateRemoveStatistics || action == table.UpdateRemovePartitionStatistics
}

// IsApplied reports whether current contains the commit. A commit without a snapshot counts as applied if the table no
// longer has the statistics files that it removes.
func (c change) IsApplied(ctx context.Context, req commit.Request, current *table.Table) (bool, int64, error) {
	if c.plan.Operation == "" {
		return len(removeStatistics(current, c.plan.Statistics...)) == 0, 0, nil
	}
	return c.Change.IsApplied(ctx, req, current)
}
