package filter

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// MatchingPaths returns the paths of the data files whose partition and bounds may match the condition.
// It holds the entries of all these files in memory; use MatchingFiles for tables of any size.
func MatchingPaths(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression) (map[string]bool, error) {
	return scanPaths(ctx, tbl, where, nil, dataFileOfTask)
}

// PathSet is a set that takes 8 bytes per path. Very rarely, it reports a path that was not added.
type PathSet struct{ sorted []manifest.PathHash }

// Contains reports whether path is in the set.
func (s *PathSet) Contains(path string) bool { return s.ContainsHash(manifest.HashPath(path)) }

// ContainsHash is like Contains for the hash of a path.
func (s *PathSet) ContainsHash(path manifest.PathHash) bool {
	_, found := slices.BinarySearch(s.sorted, path)
	return found
}

// defaultChunkEntries is the default number of data files whose column statistics a scan holds at once.
const defaultChunkEntries = 16 << 10

// MatchingFiles is like MatchingPaths for a table of any size, given the manifests of its current snapshot.
func MatchingFiles(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression, manifests []iceberg.ManifestFile) (*PathSet, error) {
	admitted, err := manifest.Prune(ctx, tbl, where, manifests)
	if err != nil {
		return nil, err
	}
	return Scan(ctx, tbl, where, slices.DeleteFunc(admitted, manifest.HasDeletes), defaultChunkEntries)
}

// Scan returns the files in manifests that a scan would read. It scans about chunkEntries data
// files at a time, each time with all of the delete manifests.
func Scan(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression, manifests []iceberg.ManifestFile, chunkEntries int) (*PathSet, error) {
	var data []iceberg.ManifestFile
	deletes := make(map[string]bool)
	for _, m := range manifests {
		if manifest.HasDeletes(m) {
			deletes[m.FilePath()] = true
		} else {
			data = append(data, m)
		}
	}

	var hashes []manifest.PathHash
	for len(data) > 0 {
		chunk := maps.Clone(deletes)
		for entries := 0; len(data) > 0 && entries <= chunkEntries; data = data[1:] {
			chunk[data[0].FilePath()], entries = true, entries+manifest.CountEntries(data[0])
		}

		paths, err := scanPaths(ctx, tbl, where, chunk, filesOfTask)
		if err != nil {
			return nil, err
		}
		for path := range paths {
			hashes = append(hashes, manifest.HashPath(path))
		}
	}
	slices.Sort(hashes)
	return &PathSet{sorted: hashes}, nil
}

func filesOfTask(t table.FileScanTask) []iceberg.DataFile {
	return slices.Concat([]iceberg.DataFile{t.File}, t.DeleteFiles, t.EqualityDeleteFiles, t.DeletionVectorFiles)
}

func dataFileOfTask(t table.FileScanTask) []iceberg.DataFile { return []iceberg.DataFile{t.File} }

// scanPaths plans a scan of the given manifests, or of all manifests if the set is nil.
func scanPaths(
	ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression, manifests map[string]bool, taskFiles func(table.FileScanTask) []iceberg.DataFile,
) (map[string]bool, error) {
	tbl, err := manifest.Scannable(ctx, tbl, manifests)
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
	reader, admitted, err := manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot())
	if err != nil {
		return nil, err
	}
	if admitted, err = manifest.Prune(ctx, tbl, where, admitted); err != nil {
		return nil, err
	}
	files, err := Scan(ctx, tbl, where, admitted, defaultChunkEntries)
	if err != nil {
		return nil, err
	}

	isAdmitted := make(map[string]bool, len(admitted))
	for _, m := range admitted {
		isAdmitted[m.FilePath()] = true
	}
	manifests = slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool { return !isAdmitted[m.FilePath()] })
	found := make([]bool, len(manifests))
	err = manifest.ForEach(ctx, manifests, func(ctx context.Context, i int, m iceberg.ManifestFile) error {
		for e, err := range reader.Entries(ctx, m) {
			if err != nil {
				return err
			}
			if found[i] = files.Contains(e.DataFile().FilePath()); found[i] {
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
