package engine

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/planner"
)

// Inspect reads the footer of every planned input, and moves unsupported files and unreadable groups
// from p.Groups to p.Skipped. It makes a dry run match a real run. A real run does not need it,
// because Rewrite inspects each group when it reaches it.
//
// Inspect writes nothing, and returns an error only if ctx is canceled.
func Inspect(ctx context.Context, tbl *table.Table, p *planner.Plan) error {
	src, cache := newFooterSource(ctx, tbl, p.Groups)
	defer cache.Stop()

	inspections, errs := make([]datafile.Inspection, len(p.Groups)), make([]error, len(p.Groups))
	err := parallel.ForEach(ctx, parallel.Requests, p.Groups, func(ctx context.Context, i int, g planner.Group) error {
		inspection, err := datafile.Inspect(ctx, src, g.Files, nil)
		if errs[i] = err; len(inspection.Skipped) > 0 {
			inspections[i] = datafile.Inspection{Files: inspection.Files, Skipped: inspection.Skipped}
		}
		return context.Cause(ctx)
	})
	if err != nil {
		return fmt.Errorf("inspect planned files: %w", err)
	}

	var groups []planner.Group
	skipped := p.Skipped
	for i, g := range p.Groups {
		switch inspection, err := inspections[i], errs[i]; {
		case err != nil:
			skipped = append(skipped, planner.Skip{Subject: g.Name(), Reason: err.Error(), Files: len(g.Files), Bytes: g.Bytes})
			continue
		case len(inspection.Skipped) > 0 && !canSpliceUndecodable(tbl, g, inspection):
			skipped = append(skipped, inspection.SkipReasons()...)
			var worthwhile bool
			if g, worthwhile = g.WithFiles(inspection.Files); !worthwhile {
				continue
			}
		}
		groups = append(groups, g)
	}

	if len(groups) == 0 && len(p.Groups) > 0 {
		p.Reason = "all candidate files were skipped"
	}
	p.Groups, p.Skipped = groups, skipped
	return nil
}

// canSpliceUndecodable reports whether g can be spliced although some files cannot be decoded.
func canSpliceUndecodable(tbl *table.Table, g planner.Group, inspection datafile.Inspection) bool {
	// Both engines read the sample through Arrow.
	for _, sampled := range rankSample(g) {
		if !slices.ContainsFunc(inspection.Files, func(f snapshot.File) bool { return f.Data.FilePath() == sampled.Data.FilePath() }) {
			return false
		}
	}
	return inspection.SpliceOnly() && !hasEqualityDeletes(g) && New(Options{}).checkSpliceable(tbl, g) == nil
}

// inspectDecodable reads the footers of files that the splice engine needs to read through Arrow.
// If that is impossible, it leaves the group to the general engine, which skips such files.
func (r *Rewriter) inspectDecodable(ctx context.Context, src datafile.Source, files []snapshot.File) (datafile.Footers, error) {
	inspection, err := datafile.Inspect(ctx, src, files, r.reserveInspectionMemory)
	if err != nil {
		return nil, err
	}
	if len(inspection.Skipped) > 0 {
		return nil, &parquet.UnsupportedError{Rule: ruleCorrupt, Detail: inspection.Skipped[0].Err().Error()}
	}
	return inspection.Footers, nil
}
