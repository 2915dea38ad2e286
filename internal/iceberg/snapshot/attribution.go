package snapshot

import (
	"context"
	"slices"

	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/parallel"
)

// attribution records which data file each position delete file of DuckDB 1.5 counts against. Such a delete file
// applies to its whole partition, but was written for one data file; see deletefile.PresumedTarget.
//
// An attribution only chooses the files that are worth rewriting or merging. If it is wrong, work is wasted or delayed.
// It must never decide whether a delete applies or may be removed, so it is no part of DeleteIndex.
//
// The zero value attributes nothing.
type attribution struct {
	// targets has the path of the data file that a delete file counts against. That data file need not be loaded.
	targets map[*Entry]string
	byFile  map[string][]*Entry // the deletes in targets that apply to their data file, by its path
	byScope map[string][]*Entry // all deletes in targets, by Entry.Scope and in sequence number order
}

// attributeDeletes sets s.attribution. s.ineffective must be complete.
func (s *Snapshot) attributeDeletes() {
	a := attribution{targets: make(map[*Entry]string), byFile: make(map[string][]*Entry), byScope: make(map[string][]*Entry)}
	for _, d := range s.Deletes.All {
		if d.presumedTarget == "" {
			continue
		}

		switch data := s.ByPath[d.presumedTarget]; {
		case data != nil && data.Scope() == d.Scope() && d.Sequence >= data.Sequence:
			a.byFile[data.Path()] = append(a.byFile[data.Path()], d)
		case data == nil && s.ineffective[d]: // Its contents confirm that its data file is gone.
		case data == nil && s.IsPartial(): // Its data file may be in an unread manifest. A full plan decides.
		default: // The path is wrong, so the deletes can be for any file of the partition.
			continue
		}
		a.targets[d] = d.presumedTarget
		a.byScope[d.Scope()] = append(a.byScope[d.Scope()], d)
	}

	for _, deletes := range a.byScope {
		slices.SortStableFunc(deletes, compareSequences)
	}
	s.attribution = a
}

// findAbandonedDeletes reads the position delete files whose presumed data file is not live, and records those that
// reference no live data file in s.ineffective. s must have all data files of the table.
//
// A file that cannot be read stays in the table. The rewrite or merge that needs it reports the error.
func (s *Snapshot) findAbandonedDeletes(ctx context.Context, storage iceio.IO, cache *manifestCache) error {
	isLive := func(path string) bool { return s.ByPath[path] != nil }
	suspects := slices.DeleteFunc(slices.Clone(s.Deletes.All), func(d *Entry) bool { return d.presumedTarget == "" || isLive(d.presumedTarget) })
	isAbandoned := make([]bool, len(suspects))
	err := parallel.ForEach(ctx, deleteReadConcurrency, suspects, func(ctx context.Context, i int, d *Entry) error {
		referenced, err := cache.referencedFiles(ctx, storage, d.Path())
		isAbandoned[i] = err == nil && !slices.ContainsFunc(referenced, isLive)
		return context.Cause(ctx)
	})
	if err != nil {
		return err
	}

	s.ineffective = make(map[*Entry]bool, len(suspects))
	for i, d := range suspects {
		s.ineffective[d] = isAbandoned[i]
	}
	return nil
}

// DeleteLoad measures the deletes that count against one data file, to decide whether it is worth rewriting.
type DeleteLoad struct {
	// Files is the number of delete files that apply to the data file, less those that are attributed to another.
	Files int
	// Rows is the number of rows that its deletion vector or its own position delete files remove.
	Rows int64
}

// DeleteLoad returns the load of a data file. applied is the result of DeleteIndex.ForFile for it.
func (s *Snapshot) DeleteLoad(data *Entry, applied Applied) DeleteLoad {
	load := DeleteLoad{Files: applied.FileCount()}
	if applied.Vector != nil {
		load.Rows = applied.Vector.File.Count()
	}
	if len(applied.Positional) == 0 {
		return load
	}

	for _, d := range applied.Positional {
		if d.PartitionWide(s.ByPath) {
			break
		}
		load.Rows += d.File.Count()
	}

	load.Files -= len(notOlderThan(data, s.attribution.byScope[data.Scope()]))
	for _, d := range s.attribution.byFile[data.Path()] {
		load.Files++
		load.Rows += d.File.Count()
	}
	return load
}

// AttributedFile returns the path of the only data file that a position delete file counts against, or "" if it counts
// against its whole partition. Unlike Entry.ReferencedFile, the result does not limit which rows the file can delete.
func (s *Snapshot) AttributedFile(d *Entry) string {
	if path := d.ReferencedFile(s.ByPath); path != "" {
		return path
	}
	return s.attribution.targets[d]
}

// UnattributedDeletes returns the position delete files that count against the whole partition with the given
// Entry.Scope.
func (s *Snapshot) UnattributedDeletes(scope string) []*Entry {
	return slices.DeleteFunc(slices.Clone(s.Deletes.byScope[partitionScope+scope]), func(d *Entry) bool { return s.attribution.targets[d] != "" })
}
