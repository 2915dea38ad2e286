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
	Branch   string // the default is main, regardless of the policy
	ReadData bool   // read all files, to correct record counts and column metrics

	DropMissingFiles       bool // remove missing data files, which loses their rows
	DropMissingDeleteFiles bool // remove missing delete files, which brings deleted rows back
	DropMissingManifests   bool // remove missing manifests, which loses the rows of their files
	DropDuplicateFiles     bool // keep one entry of each file that is listed several times
	AcceptLostDeletes      bool // stop reporting the lost deletes, whose rows the caller has corrected
	IgnoreVersions         bool // give up rows or commits, and accept overwritten files, even if files can be restored
	// MaxMissingRatio is the fraction of missing data files above which the repair stops instead of
	// removing files. The default is a tenth, or half if at most 10 files are missing.
	MaxMissingRatio float64

	// ExpireBroken adds a second commit once the branch has no errors. It expires the older snapshots whose
	// manifests are missing or corrupt, which stop Expire and Orphans, and their ancestors. It deletes no files.
	// It also permits replacing a compaction's missing output with its inputs, and then expires the earlier snapshots.
	// If the second commit would be rejected, the first is not made. If it fails, the next Repair makes it regardless of this field.
	ExpireBroken bool

	// Each of the remaining fields replaces the fixes above, and cannot be combined with the others or with a Drop or Accept field.

	// RollbackTo moves the branch to this ancestor. Later commits are lost.
	RollbackTo *int64
	// RepointTo points the table's catalog entry at the metadata file with this location, which must have no successor
	// in storage. In a REST catalog, the table must fail to load, and is dropped without purging and registered again.
	RepointTo string
	// DiscardCommits declares metadata files, by location or name, to be failed commits, and moves them to the trash. Until
	// then, no step commits on top of such a file or deletes what it references.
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

	Fixed, Remaining []Finding
	RowsLost         int64 // of missing files, including rows that were already deleted
	DeletesLost      int64 // delete records, whose rows may return
	CommitsLost      int   // by a rollback or by repointing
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

// Repair restores the missing files of all snapshots from the trash and from object versions. It then
// checks the head of the branch, and fixes what it can in one commit.
// The check runs without the claim. Under the claim, Repair plans again on the latest snapshot and
// confirms that the missing files are still missing. It deletes none of the table's files.
//
// The error wraps ErrBroken if errors remain, and ErrPartial if files could not be checked. A dry run predicts both.
func (m *Maintainer) Repair(ctx context.Context, ident table.Identifier, o RepairOptions) (RepairResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newRepairResult(rep), err
}

// repairOp takes no fix from the policy, so that no policy can drop rows or select another branch than the one in a
// finding's command. It serves one table.
type repairOp RepairOptions

func (*repairOp) Traits() runner.Traits {
	return runner.Traits{Name: result.StepRepair, Recovers: true}
}

// Load restores the table's metadata file if that is necessary.
func (op *repairOp) Load(ctx context.Context, r *runner.Runner, ident table.Identifier) (runner.Target, []result.Step, error) {
	t, err := r.LoadVersion(ctx, ident, op.RepointTo)
	if err == nil || op.RepointTo != "" {
		return t, nil, err
	}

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

	// No check or dry run could show what the other fixes do to a table that did not load.
	*op = repairOp{Branch: op.Branch, ReadData: op.ReadData, DiscardCommits: op.DiscardCommits}
	t, err = r.Load(ctx, ident)
	return t, []result.Step{restored}, err
}

func (op *repairOp) Run(ctx context.Context, t runner.Target) (rep result.Step, err error) {
	view, err := t.OnBranch(op.Branch)
	if err != nil {
		return rep, err
	}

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
		StreamMaxAge:        streamMaxAge(t.Policy),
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
