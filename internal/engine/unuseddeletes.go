package engine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
)

// unusedDeleteFinder finds the delete files that a commit can remove, because they apply to no data file that remains.
// A mistake would restore deleted rows, so it also checks such a list in a second way.
type unusedDeleteFinder struct {
	live           *snapshot.Snapshot // the snapshot that the commit builds on
	rewritten      map[string]bool    // paths of the data files that the commit replaces
	outputSequence int64              // data sequence number of the outputs
	storage        iceio.IO
}

// find returns the delete files that the commit can remove: those that apply only to the data files that it replaces,
// or to no file at all. It keeps equality deletes that are newer than the outputs' data sequence number, because they
// apply to the outputs. No existing position delete references an output.
//
// A partition-scoped position delete file formally applies to the whole partition. find reads it and keeps it if it
// references any remaining data file, because removing it would restore rows.
func (d unusedDeleteFinder) find(ctx context.Context) ([]iceberg.DataFile, error) {
	// Determine from the manifests which deletes apply to a rewritten file (touched), and which a remaining file
	// certainly needs.
	touched := make(map[*snapshot.Entry]bool)
	needed := d.live.NeededEquality(func(data *snapshot.Entry) bool { return !d.rewritten[data.Path()] })
	var replaced, seenReplaced, seenRemaining snapshot.DeleteSet
	for _, data := range d.live.Data {
		applied, err := d.live.Deletes.ForFile(data)
		if err != nil {
			return nil, err
		}
		if d.rewritten[data.Path()] {
			replaced.Add(applied.Equality)
			applied.Positional = seenReplaced.Add(applied.Positional)
		} else {
			applied.Positional = seenRemaining.Add(applied.Positional)
		}
		for _, e := range applied.PositionBased() {
			if d.rewritten[data.Path()] {
				touched[e] = true
			} else if !e.PartitionWide(d.live.ByPath) {
				needed[e] = true
			}
		}
	}

	// Equality deletes that are newer than the outputs were not applied by the rewrite, and must stay for the outputs.
	for _, e := range replaced.All() {
		touched[e] = true
		needed[e] = needed[e] || e.Sequence > d.outputSequence
	}

	// For a partition-scoped position delete file, only its contents show whether it is still needed.
	var obsolete []*snapshot.Entry
	for _, e := range d.live.Deletes.All {
		if !touched[e] || needed[e] {
			continue
		}
		referenced, err := d.live.ReferencedFiles(ctx, d.storage, e)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(referenced, func(path string) bool { return d.live.ByPath[path] != nil && !d.rewritten[path] }) {
			obsolete = append(obsolete, e)
		}
	}

	unused := d.live.RemovableDeletes(obsolete)
	return unused, d.check(ctx, unused)
}

// check confirms that no delete file in unused applies to a data file that remains, so that removing them restores no
// row. It starts from each data file, and does not rely on how unused was computed. If a delete file is still needed,
// the error wraps outcome.ErrIntegrity.
func (d unusedDeleteFinder) check(ctx context.Context, unused []iceberg.DataFile) error {
	removed := newFileSet(unused)
	isRemoved := snapshot.NewDeleteFilter(func(e *snapshot.Entry) bool { return removed[e.File] })
	for _, data := range d.live.Data {
		if d.rewritten[data.Path()] {
			continue
		}
		applied, err := d.live.Deletes.ForFile(data)
		if err != nil {
			return err
		}
		for e := range isRemoved.In(applied.Equality) {
			if data.MayMatch(e) {
				return fmt.Errorf("%w: equality deletes %s would be removed, but still apply to live data files", outcome.ErrIntegrity, e.Path())
			}
		}
		applied.Positional = slices.Collect(isRemoved.In(applied.Positional))
		for _, e := range applied.PositionBased() {
			if !removed[e.File] {
				continue
			}
			referenced, err := d.live.ReferencedFiles(ctx, d.storage, e)
			if err != nil {
				return err
			}
			if _, needs := slices.BinarySearch(referenced, data.Path()); needs || !e.PartitionWide(d.live.ByPath) {
				return fmt.Errorf("%w: delete file %s would be removed, but data file %s needs it", outcome.ErrIntegrity, e.Path(), data.Path())
			}
		}
	}
	return d.checkUnknownPaths(ctx, removed)
}

func newFileSet(files []iceberg.DataFile) map[iceberg.DataFile]bool {
	set := make(map[iceberg.DataFile]bool, len(files))
	for _, df := range files {
		set[df] = true
	}
	return set
}

// checkUnknownPaths guards against removing position deletes that look unused only because a manifest is corrupt. It
// collects the paths that the delete files in removed reference, and that match no live data file. If a live data file
// differs from such a path in one byte and does not exist, its manifest entry is probably corrupt. The deletes are then
// still needed, and the error wraps outcome.ErrIntegrity.
func (d unusedDeleteFinder) checkUnknownPaths(ctx context.Context, removed map[iceberg.DataFile]bool) error {
	var remaining, unknown []string
	for _, data := range d.live.Data {
		if !d.rewritten[data.Path()] {
			remaining = append(remaining, data.Path())
		}
	}

	var mu sync.Mutex
	err := parallel.ForEach(ctx, deleteReaders, d.live.Deletes.All, func(ctx context.Context, _ int, e *snapshot.Entry) error {
		if !removed[e.File] || e.File.ContentType() != iceberg.EntryContentPosDeletes {
			return nil
		}
		referenced, err := d.referencedPaths(ctx, e)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // A missing file deletes nothing.
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		for _, path := range referenced {
			if d.live.ByPath[path] == nil {
				unknown = append(unknown, path)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	// If the partition is too large to be planned at once, compare with its data files outside this snapshot too.
	check := func(live []string) error { return manifest.CheckCorruptPaths(ctx, d.storage, live, unknown) }
	if err = check(remaining); err == nil && len(unknown) > 0 {
		err = d.live.VisitOtherSlices(ctx, check)
	}
	if errors.Is(err, manifest.ErrCorruptPath) {
		return fmt.Errorf("%w: delete files that are still needed would be removed: %w", outcome.ErrIntegrity, err)
	}
	return err
}

// referencedPaths returns the paths that the position deletes e reference, and may leave out live data files. It reads
// the file only if its entry names no data file.
func (d unusedDeleteFinder) referencedPaths(ctx context.Context, e *snapshot.Entry) ([]string, error) {
	if path := e.RecordedTarget(); path != "" {
		return []string{path}, nil
	}
	return d.live.ReferencedFiles(ctx, d.storage, e)
}
