package rewrite

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/store/tableio"
)

// Plan lists the files to rewrite in one snapshot of a table. A Plan and its results are not safe for
// concurrent use.
type Plan struct {
	tbl     *table.Table
	options Options
	plan    *planner.Plan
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

// NewPlan reads the manifests of the table's current snapshot and decides what to rewrite. It reads no data
// files and writes nothing. It holds a description of every live file in memory.
//
// NewPlan returns an error if a manifest cannot be read, or if the options are invalid regardless of the table. An
// unsupported table, or an option that names a column that the table lacks, is not an error. The plan then has no
// groups, and [Plan.Skipped] gives the reason.
func NewPlan(ctx context.Context, tbl *table.Table, o Options) (*Plan, error) {
	tbl, err := adopt(ctx, tbl)
	if err != nil {
		return nil, err
	}
	plan, err := tableplan.New(ctx, tbl, o.forPlanner())
	if err != nil {
		return nil, err
	}
	return &Plan{tbl: tbl, options: o, plan: plan}, nil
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
	r := &Result{rewriter: engine.New(p.options.forEngine()), files: tableio.New(), tbl: p.tbl, head: p.plan}
	var err error
	if r.groups, err = r.rewriter.Rewrite(ctx, p.tbl, r.files, p.plan.Groups); err != nil {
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
