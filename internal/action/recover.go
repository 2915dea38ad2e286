package action

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/repair"
	"compactor/internal/step/restore"
)

// RepairRequest selects the fixes of a repair. None of them comes from the policy, so that no policy can drop rows or
// select another branch than the one in a finding's command. maintenance.RepairOptions describes the fields.
type RepairRequest struct {
	Branch   string
	Drops    repair.Drops
	ReadData bool

	RollbackTo     *int64
	RepointTo      string
	DiscardCommits []string
}

// Repair returns the step that repairs a table.
func Repair(request RepairRequest) runner.Step {
	return runner.Step{
		Name:             result.StepRepair,
		Recovers:         true,
		MetadataLocation: request.RepointTo,
		RestoreMetadata:  request.restoreMetadata,
		Run:              request.run,
	}
}

func (req RepairRequest) restoreMetadata(ctx context.Context, r *runner.Runner, ident table.Identifier, loadErr error) (result.Step, error) {
	rep, err := check.Unloadable(ctx, r.Catalog, ident, loadErr, check.Options{IgnoreCopies: req.Drops.IgnoreVersions})
	if err != nil {
		return result.Step{}, err
	}
	return repair.RestoreMetadata(ctx, rep.Findings[0], r.DryRun)
}

func (req RepairRequest) run(ctx context.Context, t runner.Target) (rep result.Step, err error) {
	view, err := t.OnBranch(req.Branch)
	if err != nil {
		return rep, err
	}

	// No check or dry run could show what these fixes do to a table that did not load.
	if t.IsRestored {
		req.Drops = repair.Drops{}
		req.RollbackTo = nil
	}

	t.IgnoreDeadline = true
	t.Memory -= runner.BaseMemory
	o := repair.Options{
		Drops:               req.Drops,
		ReadData:            req.ReadData,
		Memory:              t.Memory,
		DryRun:              t.DryRun,
		Progress:            t.Task.SetFiles,
		StreamMaxAge:        streamMaxAge(t.Policy),
		HarmlessSummaryKeys: t.Policy.Expire.HarmlessSummaryKeyList(),
		AllowFlinkV3Upsert:  t.Policy.Expire.AllowFlinkV3Upsert,
	}
	switch cfg := commitConfig(t); {
	case len(req.DiscardCommits) > 0:
		rep, err = repair.DiscardCommits(ctx, cfg, t.Table, req.DiscardCommits, o)
	case req.RepointTo != "":
		rep, err = repair.Repoint(ctx, cfg, t.Runner.Catalog, t.Table, o)
	case req.RollbackTo != nil:
		rep, err = repair.RollBack(ctx, cfg, view.Table, *req.RollbackTo, o)
	default:
		rep, err = repair.Run(ctx, cfg, view.Table, o)
	}
	return explained(t, rep, err)
}

// Restore returns the step that lists the trash or restores files from it.
func Restore(request restore.Options) runner.Step {
	return runner.Step{
		Name:     result.StepRestore,
		Recovers: true,
		Run: func(ctx context.Context, t runner.Target) (result.Step, error) {
			o := request
			o.DryRun = t.DryRun
			rep, err := restore.Run(ctx, commitConfig(t), t.Table, o)
			return explained(t, rep, err)
		},
	}
}
