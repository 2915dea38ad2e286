package planner

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// findMatching evaluates Options.Where, and prunes the data manifests that their partition summaries
// rule out. Delete manifests are never pruned, because a missed delete would restore rows.
func (x *index) findMatching(ctx context.Context, tbl *table.Table, manifests []iceberg.ManifestFile) error {
	o := x.options
	if o.Where == "" {
		return nil
	}
	condition, err := Where(o.Where, tbl.Schema(), o.Now)
	if err != nil {
		return nil // The first plan reports it, as the reason to skip the table.
	}

	data := slices.DeleteFunc(slices.Clone(manifests), isDeleteManifest)
	admitted, err := manifest.Prune(ctx, tbl, condition, data)
	if err != nil {
		return err
	}
	if x.matching, err = scanInChunks(ctx, tbl, condition, admitted, o.batchFiles()/2); err != nil {
		return err
	}

	x.pruned = make(map[string]bool)
	isAdmitted := cacheKeys(admitted)
	for _, m := range data {
		if !isAdmitted[cacheKey(m)] && countEntries(m) > 0 {
			x.pruned[m.FilePath()] = true
		}
	}
	return nil
}

func (x *index) matches(path pathHash) bool {
	return x.matching == nil || x.matching.containsHash(path)
}

func (x *index) withoutPruned(manifests []iceberg.ManifestFile) []iceberg.ManifestFile {
	return slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool { return x.pruned[m.FilePath()] })
}

// mayApplyToPruned reports whether a file in a pruned manifest may need a delete. It does not rely on the
// partition summaries, so that an incorrect summary cannot restore rows.
func (x *index) mayApplyToPruned(h *header) bool {
	if len(x.pruned) == 0 {
		return false
	}
	return h.kind != kindPositions || slices.ContainsFunc(h.paths, func(path pathHash) bool { return !x.matches(path) })
}

// addNeeded indexes and returns the manifests that are not pruned. It abandons pruning if that would
// keep the deletes of a matching partition in the table forever.
func (x *index) addNeeded(ctx context.Context, tbl *table.Table, reader manifest.Reader, all []iceberg.ManifestFile) ([]iceberg.ManifestFile, error) {
	needed := x.withoutPruned(all)
	if _, err := x.update(ctx, tbl, reader, needed); err != nil || len(x.pruned) == 0 {
		return needed, err
	}
	if keeps, err := x.pruningKeepsDeletes(); err != nil || !keeps {
		return needed, err
	}

	// Start over, because the headers of deletes depend on the paths of all data files.
	x.pruned = nil
	clear(x.manifests)
	_, err := x.update(ctx, tbl, reader, all)
	return all, err
}

// pruningKeepsDeletes reports whether a partition with matching files has a delete that may apply to a
// pruned file.
func (x *index) pruningKeepsDeletes() (bool, error) {
	matching, kept, global := make(map[uint32]bool), make(map[uint32]bool), false
	for _, m := range x.manifests {
		for h, err := range x.spill.headers(m.blocks...) {
			switch {
			case err != nil:
				return false, err
			case h.kind == kindData && x.matches(h.paths[0]):
				matching[h.partition] = true
			case h.kind != kindData && x.mayApplyToPruned(h):
				kept[h.partition] = true
				global = global || h.kind == kindEquality && x.partitions[h.partition].unpartitioned
			}
		}
	}

	for position := range matching {
		if global || kept[position] {
			return true, nil
		}
	}
	return false, nil
}
