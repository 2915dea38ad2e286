package maintenance

import (
	"cmp"
	"context"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/repair"
)

// RepairOptions configures [Maintainer.Repair]. The zero value permits no fix that changes query results.
type RepairOptions struct {
	// Branch is the branch to repair. The default is main, regardless of the policy.
	Branch string
	// ReadData makes Repair read the contents of the data and delete files, so that it can also find and correct wrong
	// record counts and column metrics in the manifests. Without it, Repair does not look for those errors.
	ReadData bool

	// DropMissingFiles lets Repair remove from the branch the data files that are missing from storage and cannot be
	// restored. Their rows are lost. Without it, such files stay in the table, which remains broken.
	DropMissingFiles bool
	// DropMissingDeleteFiles lets Repair remove from the branch the delete files that are missing from storage and
	// cannot be restored. The rows that they deleted then reappear. Without it, such files stay in the table, which
	// remains broken.
	DropMissingDeleteFiles bool
	// DropMissingManifests lets Repair remove from the branch the manifests that are missing from storage and cannot be
	// restored. The rows of all files that they listed are lost. Removing a delete manifest also requires
	// DropMissingDeleteFiles. Without DropMissingManifests, such a manifest blocks the other fixes to the branch,
	// unless ExpireBroken can undo the compaction that wrote it.
	DropMissingManifests bool
	// DropDuplicateFiles lets Repair fix a file that the branch's head lists several times, by keeping only one of its
	// manifest entries, normally the oldest. Queries then no longer return the rows of such a data file repeatedly.
	// Without it, Repair only reports the duplicates.
	DropDuplicateFiles bool
	// AcceptLostDeletes makes Repair record that the branch's lost deletes have been dealt with, so that they are no
	// longer reported. A lost delete is a position delete that a writer committed against a data file that had already
	// been replaced, for example by a compaction. The deleted rows may then live on in the new file.
	//
	// The option changes no rows, so correct the rows with a query engine first. Without it, a lost delete remains an
	// error, which stops compaction and expiration of the table.
	AcceptLostDeletes bool
	// IgnoreVersions makes Repair ignore the copies from which missing, corrupt or overwritten files could be restored:
	// the files in the trash, and the earlier versions of objects in a versioned S3 bucket.
	//
	// Without it, Repair restores the missing files that have an exact copy. While another copy might help, or if the
	// search for copies has failed, Repair also makes no fix that gives something up. It then does not drop missing
	// files, roll back, repoint, expire broken snapshots, or change a manifest entry to match a file that may have been
	// overwritten.
	//
	// With it, Repair restores nothing, and makes those fixes although copies exist. A fix that has its own option
	// still needs that option. For example, set both IgnoreVersions and DropMissingFiles to drop a missing data file
	// that has a copy in the trash.
	IgnoreVersions bool
	// MaxMissingRatio is a safety limit for the Drop fields, between 0 and 1. If a larger fraction of the branch's data
	// files is missing, Repair stops instead of dropping files, because a wrong storage endpoint is then a likely
	// cause. The default is 0.1, or 0.5 if at most 10 files are missing.
	MaxMissingRatio float64

	// ExpireBroken lets Repair expire the older snapshots that have missing or corrupt manifests, together with their
	// ancestors. Without it, those snapshots stay, and Expire and Orphans stop for as long as they exist. Repair first
	// commits its fixes to the branch. Once the branch has no errors, it expires the snapshots in a second commit,
	// which deletes no files.
	//
	// ExpireBroken also permits undoing a compaction whose output is missing: Repair puts the compaction's inputs back,
	// and then expires the earlier snapshots.
	//
	// If the second commit would be rejected, Repair does not make the first one either. If the second commit fails,
	// the next Repair makes it, regardless of this field.
	ExpireBroken bool

	// Each of the remaining fields selects another kind of repair, instead of the fixes above. At most one of them may
	// be set, and not together with a Drop or Accept field.

	// RollbackTo, if not nil, moves the branch back to the snapshot with this ID, which must be an ancestor of the
	// branch's head. Later commits are lost.
	RollbackTo *int64
	// RepointTo, if not empty, is the location of a metadata file. Repair makes that file the table's current metadata
	// in the catalog, for example because the current file is lost. Commits that the file lacks are lost too. Storage
	// must not contain a later metadata file that succeeds it. A REST catalog registers the table again, which is
	// no compare-and-swap, so stop the writers first. Lakekeeper then deletes the table's grants and governance tags.
	RepointTo string
	// DiscardCommits lists metadata files, by location or name, that are in storage although the catalog does not know
	// them. The caller declares them to be failed commits, and Repair moves them to the trash. Until then, such a file
	// may be a real commit, so no step commits on top of it or deletes what it references.
	DiscardCommits []string
}

func (o RepairOptions) build() (runner.Operation, error) {
	if isRatio := o.MaxMissingRatio >= 0 && o.MaxMissingRatio <= 1; !isRatio {
		return nil, outcome.Usagef("RepairOptions.MaxMissingRatio: %v is not between 0 and 1", o.MaxMissingRatio)
	}

	drops := o.DropMissingFiles || o.DropMissingDeleteFiles || o.DropMissingManifests || o.DropDuplicateFiles || o.AcceptLostDeletes
	return (*repairOp)(&o), atMostOne("RepairOptions: RollbackTo, RepointTo, DiscardCommits and the Drop or Accept fields",
		o.RollbackTo != nil, o.RepointTo != "", len(o.DiscardCommits) > 0, drops)
}

// RepairResult describes a repair, or its plan in a dry run.
type RepairResult struct {
	Result

	Fixed, Remaining []Finding // the problems that the repair fixed, and those that the table still has
	// RowsLost is the number of rows in the missing data files that the repair gave up. It includes rows that had
	// already been deleted.
	RowsLost int64
	// DeletesLost is the number of delete records in the missing delete files that the repair dropped. The rows that
	// they deleted may reappear.
	DeletesLost int64
	CommitsLost int // commits that RollbackTo or RepointTo gave up
}

func newRepairResult(s result.Step) RepairResult {
	findings := func(problems []result.Problem) (out []Finding) {
		for _, p := range problems {
			out = append(out, Finding{Kind: p.Kind, Severity: p.Severity, File: p.File, Message: p.Message, Fix: p.Action})
		}
		return out
	}
	r := cmp.Or(s.Repair, &result.Repair{})
	s.Notes = slices.Concat(s.Notes, r.Notes)
	return RepairResult{
		Result: newResult(s),
		Fixed:  findings(r.Fixes), Remaining: findings(r.Remaining),
		RowsLost: r.MissingRows, DeletesLost: r.DeletesDropped, CommitsLost: len(r.GivenUp),
	}
}

// Repair fixes a broken table. It first restores the missing files of all snapshots from the trash and from the object
// store's earlier versions. It then checks the head of the branch, and fixes what it can in one commit. The check runs
// without the claim. Under the claim, Repair plans again on the latest snapshot and confirms that the missing files are
// still missing. It deletes none of the table's files.
//
// The error wraps ErrBroken if errors remain, and ErrPartial if files could not be checked. A dry run predicts both.
func (m *Maintainer) Repair(ctx context.Context, ident table.Identifier, o RepairOptions) (RepairResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newRepairResult(rep), err
}

// repairOp is the runner.Operation of a repair. It takes the branch and the permitted fixes only from the caller, never
// from the table's policy. A policy therefore cannot drop rows, or redirect the repair command that a finding suggests
// to another branch. A repairOp serves only one table, because Load may modify it.
type repairOp RepairOptions

func (*repairOp) Traits() runner.Traits {
	return runner.Traits{Name: result.StepRepair, Recovers: true}
}

// Load loads the table for the runner. If the table does not load because its metadata file is missing or corrupt, Load
// restores that file, loads the table again, and also returns the result of the restore. With RepointTo, Load reads
// that metadata file instead, and restores nothing.
//
// A dry run cannot load a table whose file needs restoring. It then returns a target without a table, which ends the
// step. Load implements runner.SelfLoading.
func (op *repairOp) Load(ctx context.Context, r *runner.Runner, ident table.Identifier) (runner.Target, []result.Step, error) {
	t, err := r.LoadVersion(ctx, ident, op.RepointTo)
	if err == nil || op.RepointTo != "" {
		return t, nil, err
	}

	// Find out whether the metadata file is the reason why the table did not load, and restore it.
	checked, err := check.Unloadable(ctx, r.Catalog, ident, err, check.Options{IgnoreCopies: op.IgnoreVersions})
	if err != nil {
		return t, nil, err
	}
	restored, err := repair.RestoreMetadata(ctx, checked.Findings[0], r.DryRun)
	if err != nil {
		return t, nil, err
	}
	if r.DryRun {
		rest := result.Step{Step: result.StepRepair, Status: outcome.Planned, Reason: "the table can be checked once its metadata file is restored"}
		return t, []result.Step{restored, rest}, nil
	}

	// Withdraw the permissions to drop files or roll back. The table did not load, so the caller cannot have seen in a
	// check or a dry run what those fixes would do.
	*op = repairOp{Branch: op.Branch, ReadData: op.ReadData, DiscardCommits: op.DiscardCommits}
	t, err = r.Load(ctx, ident)
	return t, []result.Step{restored}, err
}

// Run performs the kind of repair that the options select: discarding commits, repointing, a rollback, or by default
// fixing the head of the branch.
func (op *repairOp) Run(ctx context.Context, t runner.Target) (rep result.Step, err error) {
	view, err := t.OnBranch(op.Branch)
	if err != nil {
		return rep, err
	}

	// The check precedes the claim. Wait for the claim even after the run's deadline, or the check would be wasted.
	t.IgnoreDeadline = true
	t.Memory -= runner.BaseMemory
	o := repair.Options{
		Drops: repair.Drops{
			DropMissingFiles:       op.DropMissingFiles,
			DropMissingDeleteFiles: op.DropMissingDeleteFiles,
			DropMissingManifests:   op.DropMissingManifests,
			DropDuplicateFiles:     op.DropDuplicateFiles,
			AcceptLostDeletes:      op.AcceptLostDeletes,
			IgnoreVersions:         op.IgnoreVersions,
			MaxMissingRatio:        op.MaxMissingRatio,
			ExpireBroken:           op.ExpireBroken,
		},
		ReadData:            op.ReadData,
		Memory:              t.Memory,
		DryRun:              t.DryRun,
		Progress:            t.Task.SetFiles,
		StreamMaxAge:        runner.StreamMaxAge(t.Policy),
		HarmlessSummaryKeys: t.Policy.Expire.HarmlessSummaryKeyList(),
		AllowFlinkV3Upsert:  t.Policy.Expire.AllowFlinkV3Upsert,
	}
	switch cfg := commitConfig(t); {
	case len(op.DiscardCommits) > 0:
		rep, err = repair.DiscardCommits(ctx, cfg, t.Table, op.DiscardCommits, o)
	case op.RepointTo != "":
		rep, err = repair.Repoint(ctx, cfg, t.Runner.Catalog, t.Table, o)
	case op.RollbackTo != nil:
		rep, err = repair.RollBack(ctx, cfg, view.Table, *op.RollbackTo, o)
	default:
		rep, err = repair.Run(ctx, cfg, view.Table, o)
	}
	return explained(t, rep, err)
}
