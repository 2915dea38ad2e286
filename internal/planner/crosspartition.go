package planner

import (
	"context"
	"maps"
	"slices"

	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/iceberg/deletefile"
)

// findCrossPartitionDeletes records the data files referenced by a position delete file of another partition.
// The specification gives such a delete no effect. iceberg-go ignores it, although it writes such
// files after partition evolution, but DuckDB applies it. A rewrite would change the results for one
// of these readers, so the data files are skipped.
//
// A delete file is read only if its bounds allow such a reference, and the result is cached.
func (s *Snapshot) findCrossPartitionDeletes(ctx context.Context, storage iceio.IO, cache *manifestCache) error {
	if len(s.Deletes.All) == 0 {
		return nil
	}
	scopes := make([]string, len(s.Data))
	for i, data := range s.Data {
		scopes[i] = data.Scope()
	}

	for _, e := range s.Deletes.All {
		if !e.PartitionWide(s.ByPath) || !s.mayCrossPartitions(e, scopes) {
			continue
		}
		referenced, err := cache.referencedFiles(ctx, storage, e.Path())
		if err != nil {
			return err
		}
		for _, path := range referenced {
			if data := s.ByPath[path]; data != nil {
				s.recordReference(e, data)
			}
		}
	}
	return nil
}

// recordReference records that the position delete file e references data, if that crosses partitions.
func (s *Snapshot) recordReference(e, data *Entry) {
	if data.Scope() != e.Scope() && e.Sequence >= data.Sequence {
		s.crossPartitionRefs[data.Path()] = e.Path()
		s.crossPartitionDeletes[e.Path()] = true
	}
}

// mayCrossPartitions reports whether a delete file's bounds include a data file of another partition.
func (s *Snapshot) mayCrossPartitions(e *Entry, scopes []string) bool {
	deleteScope := e.Scope()
	for i, data := range s.Data {
		if scopes[i] != deleteScope && e.Sequence >= data.Sequence && e.mayReference(data.Path()) {
			return true
		}
	}
	return false
}

// ReferencedFiles returns the sorted data file paths in a partition-scoped position delete file.
// It returns nil for other deletes.
func (p *Plan) ReferencedFiles(ctx context.Context, storage iceio.IO, e *Entry) ([]string, error) {
	if !e.PartitionWide(p.Snapshot.ByPath) {
		return nil, nil
	}
	return p.cache.referencedFiles(ctx, storage, e.Path())
}

// referencedFiles returns the sorted data file paths in a position delete file.
func (c *manifestCache) referencedFiles(ctx context.Context, storage iceio.IO, path string) ([]string, error) {
	return loadCached(c, c.referenced, path, func() ([]string, error) { return readReferencedFiles(ctx, storage, path) })
}

func readReferencedFiles(ctx context.Context, storage iceio.IO, path string) ([]string, error) {
	seen := make(map[string]bool)
	err := deletefile.ReadPositions(ctx, storage, path, func(data string, _ int64) { seen[data] = true })
	return slices.Sorted(maps.Keys(seen)), err
}
