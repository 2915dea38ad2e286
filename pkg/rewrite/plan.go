package rewrite

import (
	"context"
	"errors"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/commit"
	"compactor/internal/config"
	"compactor/internal/engine"
	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/support"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/internal/tablename"
)

// Plan lists the files to rewrite in one snapshot of a table. A Plan and its results are not safe for
// concurrent use.
type Plan struct {
	plan *planner.Plan

	// The remaining fields are nil if the table was skipped or is disabled.
	tbl        *table.Table // presents the branch to compact as current
	catalog    *callerCatalog
	committer  *commit.Committer
	compaction *compact.Compaction
	rewriter   *engine.Rewriter
}

// Group describes a file group: data files that are rewritten together. A file is never divided among groups.
type Group struct {
	// ID identifies the group. It is unique within its plan.
	ID string
	// Partition is a display name, such as p=a/d=2024-01-01. It is empty for an unpartitioned table, and for
	// files of a previous partition spec, which may span partitions.
	Partition string
	// Reason explains why the group was selected.
	Reason string
	// Files are the locations of the group's input data files.
	Files []string
	// Bytes and Rows are the total size and row count of the input files. Rows includes deleted rows.
	Bytes, Rows int64
}

// Skip describes a table, group or set of files that cannot be rewritten.
type Skip struct {
	// Subject names what was skipped, and Reason says why. Both are meant for people to read.
	Subject, Reason string
}

// NewPlan reads the manifests of the table's current snapshot, decides what to rewrite, and checks that a rewrite is
// safe. It writes nothing. It holds a description of every live file in memory. If the table has the property
// compactor.branch, the plan is for that branch.
//
// NewPlan returns an error if a manifest cannot be read, or if the options or the table's compactor.* properties are
// invalid. The error wraps [ErrBroken] if the table must be recovered first.
//
// A table that is unsupported, disabled or managed by another system is not an error, and neither is an option that names
// a column that the table lacks. The plan then has no groups, and [Plan.Skipped] gives the reason.
func NewPlan(ctx context.Context, tbl *table.Table, o Options) (*Plan, error) {
	cat := &callerCatalog{options: o}
	adopted, err := cat.adopt(ctx, tbl)
	if err != nil {
		return nil, err
	}

	// Without a configuration, the policy comes from the table's properties alone.
	cfg, err := runner.LoadConfig(config.Source{CatalogOptional: true})
	if err != nil {
		return nil, err
	}
	t := runner.TargetOf(cfg, adopted)
	if cfg.Disabled(t.Name, tbl.Properties()) {
		return skippedPlan(tbl, "the table property compactor.disabled is set"), nil
	}
	if err := support.RejectEncrypted(tbl); err != nil {
		return skippedPlan(tbl, outcome.Message(err)), nil
	}
	if err := t.ValidateProperties(result.StepCompact); err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	if t, err = t.OnBranch(t.Policy.Branch); err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}

	// Plan as the command does, which includes its checks.
	p := &Plan{tbl: t.Table, catalog: cat, rewriter: engine.New(o.forEngine(t.Policy.Compact))}
	p.committer = commit.Begin(commit.Config{
		Catalog: cat, Memory: o.Memory, SummaryKeys: bookmark.KeysOf(tbl.Properties()),
		Ownership: ownership.Options{AllowExternallyManaged: o.AllowExternallyManaged, CannotSearch: true},
	}, result.StepCompact, t.Table)
	p.compaction = compact.New(p.committer, p.rewriter, compact.Options{Plan: o.forPlanner(t.PlanOptions())})

	switch _, err := p.compaction.Plan(ctx, t.Table); {
	case err == nil, p.committer.Result.Code == result.AllFilesSkipped: // The plan lists the skipped files.
		p.plan = p.compaction.CurrentPlan()
		return p, nil
	case errors.Is(err, ErrSkipped):
		return skippedPlan(tbl, outcome.Message(err)), nil
	default:
		return nil, err
	}
}

// skippedPlan returns the plan for a table that must be left alone.
func skippedPlan(tbl *table.Table, reason string) *Plan {
	return &Plan{plan: &planner.Plan{Reason: reason, Skipped: []planner.Skip{{Subject: "table " + tablename.Of(tbl), Reason: reason}}}}
}

// Groups returns the groups in the order in which they are rewritten.
func (p *Plan) Groups() []Group {
	groups := make([]Group, len(p.plan.Groups))
	for i, g := range p.plan.Groups {
		groups[i] = describeGroup(g)
	}
	return groups
}

// Reason explains why the plan has no groups. It is empty if there are groups.
func (p *Plan) Reason() string { return p.plan.Reason }

// Skipped returns what the plan leaves out because the table's metadata shows that it cannot be rewritten, such as a
// file of an unsupported format. Problems that appear only when a file is read are in [GroupResult.Skipped].
func (p *Plan) Skipped() []Skip { return describeSkips(p.plan.Skipped) }

// Rewrite writes the new data files of every group. It does not change the table. The caller must close the
// result.
//
// A group that fails has its outputs deleted, and the other groups continue; see [GroupResult]. If ctx is
// canceled, Rewrite deletes all outputs and returns an error.
func (p *Plan) Rewrite(ctx context.Context) (*Result, error) {
	r := &Result{plan: p, tbl: p.tbl}
	if len(p.plan.Groups) == 0 {
		return r, nil
	}

	r.handover = p.committer.NewHandover()
	var err error
	if r.groups, err = p.rewriter.Rewrite(ctx, p.tbl, r.handover.Round().Files, p.plan.Groups); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

func describeGroup(g planner.Group) Group {
	out := Group{ID: g.ID, Partition: g.Partition, Reason: g.Reason, Bytes: g.Bytes, Rows: g.Rows}
	for _, f := range g.Files {
		out.Files = append(out.Files, f.Data.FilePath())
	}
	return out
}

func describeSkips(skips []planner.Skip) (out []Skip) {
	for _, s := range skips {
		out = append(out, Skip{Subject: s.Subject, Reason: s.Reason})
	}
	return out
}
