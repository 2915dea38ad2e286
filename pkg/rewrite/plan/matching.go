package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/manifest"
)

// MatchingPaths returns the paths of the data files whose partition and bounds may match the condition.
func MatchingPaths(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression) (map[string]bool, error) {
	return scanPaths(ctx, tbl, where, nil, dataFileOfTask)
}

func dataFileOfTask(t table.FileScanTask) []iceberg.DataFile { return []iceberg.DataFile{t.File} }

// scanPaths plans a scan of the given manifests, or of all manifests if the set is nil.
func scanPaths(
	ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression, manifests map[string]bool, taskFiles func(table.FileScanTask) []iceberg.DataFile,
) (map[string]bool, error) {
	tbl, err := manifest.ScannablePart(ctx, tbl, manifests)
	if err != nil {
		return nil, err
	}

	tasks, err := tbl.Scan(table.WithRowFilter(where)).PlanFiles(ctx)
	if errors.Is(err, iceberg.ErrInvalidBinSerialization) { // Some bounds predate a type promotion.
		if where, err = iceberg.RewriteNotExpr(where); err == nil {
			where, err = iceberg.VisitExpr(where, promotedColumnVisitor{tbl.Metadata()})
		}
		if err == nil {
			tasks, err = tbl.Scan(table.WithRowFilter(where)).PlanFiles(ctx)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("find files matching the condition: %w", err)
	}

	out := make(map[string]bool, len(tasks))
	for _, t := range tasks {
		for _, f := range taskFiles(t) {
			out[f.FilePath()] = true
		}
	}
	return out, nil
}

// promotedColumnVisitor replaces predicates on promoted columns with true, because iceberg-go cannot read
// their old bounds. The expression must not contain NOT.
type promotedColumnVisitor struct{ meta table.Metadata }

func (promotedColumnVisitor) VisitTrue() iceberg.BooleanExpression  { return iceberg.AlwaysTrue{} }
func (promotedColumnVisitor) VisitFalse() iceberg.BooleanExpression { return iceberg.AlwaysFalse{} }

func (promotedColumnVisitor) VisitNot(iceberg.BooleanExpression) iceberg.BooleanExpression {
	return iceberg.AlwaysTrue{}
}

func (promotedColumnVisitor) VisitAnd(left, right iceberg.BooleanExpression) iceberg.BooleanExpression {
	return iceberg.NewAnd(left, right)
}

func (promotedColumnVisitor) VisitOr(left, right iceberg.BooleanExpression) iceberg.BooleanExpression {
	return iceberg.NewOr(left, right)
}

func (promotedColumnVisitor) VisitBound(p iceberg.BoundPredicate) iceberg.BooleanExpression { return p }

func (w promotedColumnVisitor) VisitUnbound(p iceberg.UnboundPredicate) iceberg.BooleanExpression {
	name, _ := p.Term().(iceberg.Reference)
	current, _ := w.meta.CurrentSchema().FindFieldByName(string(name))
	for _, old := range w.meta.Schemas() {
		if f, ok := old.FindFieldByID(current.ID); ok && !f.Type.Equals(current.Type) {
			return iceberg.AlwaysTrue{}
		}
	}
	return p
}

// MatchingManifests returns the manifests that list a data or delete file that a scan with the
// condition would read.
func MatchingManifests(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression, manifests []iceberg.ManifestFile) ([]iceberg.ManifestFile, error) {
	files, err := scanPaths(ctx, tbl, where, nil, func(t table.FileScanTask) []iceberg.DataFile {
		return slices.Concat([]iceberg.DataFile{t.File}, t.DeleteFiles, t.EqualityDeleteFiles, t.DeletionVectorFiles)
	})
	if err != nil {
		return nil, err
	}

	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return nil, err
	}
	found := make([]bool, len(manifests))
	err = manifest.ForEach(ctx, manifests, func(ctx context.Context, i int, m iceberg.ManifestFile) error {
		for e, err := range reader.Entries(ctx, m) {
			if err != nil {
				return err
			}
			if found[i] = files[e.DataFile().FilePath()]; found[i] {
				break
			}
		}
		return nil
	})

	var out []iceberg.ManifestFile
	for i, m := range manifests {
		if found[i] {
			out = append(out, m)
		}
	}
	return out, err
}
