package repair

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// RollBack moves the branch whose head is tbl's current snapshot back to snapshotID, which must be one of its
// ancestors. The rollback itself keeps the later snapshots in the table, and writes or deletes no data file or
// manifest. With o.Drops.ExpireBroken, RollBack then expires the broken snapshots. Of the other fields of o.Drops, only
// IgnoreVersions applies.
func RollBack(ctx context.Context, cfg commit.Config, tbl *table.Table, snapshotID int64, o Options) (result.Step, error) {
	committer := commit.Begin(cfg, result.StepRepair, tbl)
	r := &rollback{target: snapshotID}
	e := newExpiration(committer, o)
	if err := r.run(ctx, committer, tbl, e, o); err != nil {
		return committer.End(ctx, err)
	}
	return finish(ctx, committer, r.report, e, o)
}

// rollback is the commit.Prepared and the commit.Change of a rollback.
type rollback struct {
	target int64 // ID of the snapshot that becomes the head of the branch
	report result.Repair

	published []string // see publishedBranches
}

// run checks the rollback and commits it, and describes the outcome in r.report. It commits nothing in a dry run, if
// the branch is already at the target, or if the rollback would be unsafe, in which case r.report.Obstacle says why. It
// also records in e which snapshots are broken, if they are to expire afterward.
func (r *rollback) run(ctx context.Context, committer *commit.Committer, tbl *table.Table, e *expiration, o Options) error {
	var err error
	if r.published, err = publishedBranches(ctx, tbl); err != nil {
		return fmt.Errorf("find the published branches of %s: %w", committer.Name(), err)
	}

	// List the commits to give up, and check the branch as it would be afterward.
	if err := r.Rebase(ctx, tbl); err != nil {
		return err
	}
	findings, err := r.checkTarget(ctx, tbl, o)
	if err != nil {
		return fmt.Errorf("check snapshot %d of %s: %w", r.target, committer.Name(), err)
	}
	findings = e.adopt(findings)
	if e.isRequested {
		if e.surveyed, err = survey(ctx, committer, o); err != nil {
			return err
		}
	}

	// Do not roll back to a snapshot whose files are unknown, or if the requested expiration could not follow.
	obstacle := findObstacle(findings)
	if slices.ContainsFunc(findings, isMissingManifest) {
		obstacle = fmt.Sprintf(unknownFiles, check.Manifest)
	}
	unchanged := (&planner{findings: findings}).Unchanged(obstacle).Repair
	r.report.Fixes = unchanged.Fixes
	r.report.Remaining = unchanged.Remaining
	if obstacle == "" {
		unchanged.Obstacle = e.findObstacle(tbl, &r.report)
	}
	if unchanged.Obstacle != "" || !r.report.Changes() {
		r.report = unchanged
		return nil
	}

	commits := slices.Collect(history.CommittedAncestry(tbl.Metadata(), tbl.CurrentSnapshot()))
	if !slices.ContainsFunc(commits, func(s *table.Snapshot) bool { return s.SnapshotID == r.target }) {
		r.report.Notes = append(r.report.Notes, fmt.Sprintf("snapshot %d appears to be in the middle of a transaction, "+
			"so it may lack rows that the table had both before and after; if so, roll back to an earlier snapshot", r.target))
	}

	r.report.Notes = append(r.report.Notes, r.branchNotes(tbl, committer.Command("repair"))...)

	// Do not give up commits if restoring files may fix the current head instead.
	if !o.Drops.IgnoreVersions {
		head, _, err := examine(ctx, committer, tbl, Options{Memory: o.Memory, Progress: o.Progress})
		if err != nil {
			return err
		}
		if obstacle := head.checkGivingUp(); obstacle != "" {
			r.report = head.Unchanged(obstacle).Repair
			return nil
		}
	}
	if err := committer.CheckWritable(ctx, tbl); err != nil {
		return err
	}
	if o.DryRun {
		committer.Result.AddMovedBranches(r.report.Followers)
		return nil
	}

	// Under the claim, list the commits again, because writers may have added some.
	e.record(ctx, tbl, &r.report)
	return committer.RunOnce(ctx, commit.ClaimWork, func(ctx context.Context, round *commit.Round) (commit.Prepared, error) {
		return r, r.Rebase(ctx, round.Table)
	})
}

// branchNotes returns a note for each other branch that has commits which a rollback of main gives up. Only the operator
// knows whether such a branch is a backup, or is going to be published. repairCommand repairs the table.
func (r *rollback) branchNotes(tbl *table.Table, repairCommand string) (notes []string) {
	if branchview.Name(tbl) != table.MainBranch {
		return nil
	}

	meta, followers := tbl.Metadata(), r.report.Followers
	oldestGivenUp := r.report.GivenUp[len(r.report.GivenUp)-1].SnapshotID
	for name, ref := range meta.Refs() {
		if name == table.MainBranch || ref.SnapshotRefType != table.BranchRef {
			continue
		}
		ancestors := slices.Collect(history.Ancestry(meta, meta.SnapshotByID(ref.SnapshotID)))
		switch {
		case slices.Contains(followers, name):
			notes = append(notes, fmt.Sprintf("branch %s gives up the same commits; to keep them, tag snapshot %d", name, ref.SnapshotID))
		case slices.ContainsFunc(ancestors, func(s *table.Snapshot) bool { return s.SnapshotID == oldestGivenUp }):
			notes = append(notes, fmt.Sprintf("branch %s keeps commits that main gives up; if a job publishes it, they return unless you roll it back too: %s",
				name, repairCommand+textfmt.Flag("branch", name)+fmt.Sprintf(" --rollback-to %d", r.target)))
		}
	}
	slices.Sort(notes)
	return notes
}

// checkTarget runs package check on the branch as it would be after the rollback, and returns the findings.
func (r *rollback) checkTarget(ctx context.Context, tbl *table.Table, o Options) ([]check.Finding, error) {
	meta, err := simulate(tbl, &r.report)
	if err != nil {
		return nil, err
	}
	after := table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), tbl.FS, nil)

	checkOptions := o.checkOptions(func(context.Context) (*table.Table, error) { return after, nil })
	checkOptions.Ref = branchview.Name(tbl)
	checkOptions.FindIntact = true
	checked, err := check.Table(ctx, after, checkOptions)
	return checked.Findings, err
}

// Rebase records in r.report the commits that the rollback gives up in tbl: those after the target, up to the head of
// the branch. It returns ErrSkipped if the target is neither the head nor one of its retained ancestors.
func (r *rollback) Rebase(_ context.Context, tbl *table.Table) error {
	r.report.RolledBackTo = nil
	r.report.GivenUp = nil
	r.report.Followers = slices.DeleteFunc(history.RollbackFollowers(tbl.Metadata()), func(name string) bool { return !slices.Contains(r.published, name) })
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		if s.SnapshotID == r.target {
			return nil
		}
		r.report.RolledBackTo = &r.target
		r.report.GivenUp = append(r.report.GivenUp, result.NewCommit(s))
	}
	return fmt.Errorf("snapshot %d is not a retained ancestor of branch %s; compactor check names the newest intact snapshot: %w",
		r.target, branchview.Name(tbl), outcome.ErrSkipped)
}

func (r *rollback) Stage(_ context.Context, tbl *table.Table) (table.TableCommit, commit.Change, error) {
	if !r.report.Changes() {
		return table.TableCommit{}, nil, commit.ErrNothingToCommit
	}
	return manifest.MoveBranches(tbl, r.report.Followers, r.target), r, nil
}

func (*rollback) Committed(int64)           {}
func (*rollback) Unused([]string) []string  { return nil }
func (*rollback) Allows(action string) bool { return action == table.UpdateSetSnapshotRef }
func (*rollback) KeptFiles() string         { return "no file was written or deleted" }

// IsApplied reports whether the rollback has taken effect in current. It has if the branch is at the target, or
// descends from it through none of the commits that the rollback gives up. Other writers may have committed since.
func (r *rollback) IsApplied(_ context.Context, _ commit.Request, current *table.Table) (bool, int64, error) {
	for s := range history.Ancestry(current.Metadata(), current.CurrentSnapshot()) {
		if s.SnapshotID == r.target {
			return true, r.target, nil
		}
		if slices.ContainsFunc(r.report.GivenUp, func(c result.Commit) bool { return c.SnapshotID == s.SnapshotID }) {
			break
		}
	}
	return false, 0, nil
}
