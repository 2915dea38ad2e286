package engine

import (
	"cmp"
	"context"
	"fmt"
	"math/bits"
	"slices"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet/audit"
)

// equalityChecker repeats the work of equalityMatcher. It reads and hashes keys with package audit, and takes
// the deletes of a file from the plan instead of deriving them from partitions. It is an independent
// verifier, so the two must not be merged.
type equalityChecker struct {
	auditor
	keyMemory int64
	deleted   map[string]*deletefile.Bitmap
}

// auditDeletedRows returns the rows that any delete removes from files, without the code that a rewrite uses.
// If found is not nil and has other rows, the error wraps outcome.ErrIntegrity.
func (r *Rewriter) auditDeletedRows(ctx context.Context, a auditor, files []snapshot.File, found map[string]*deletefile.Bitmap) (map[string]*deletefile.Bitmap, error) {
	deleted, err := readDeletedRows(ctx, a.storage, files, auditDeletes)
	if err != nil {
		return nil, err
	}

	if len(snapshot.EqualityDeletes(files)) > 0 {
		err := r.withKeyMemory(ctx, files, func(keyMemory int64) error {
			return equalityChecker{auditor: a, keyMemory: keyMemory, deleted: deleted}.applyAll(ctx, files)
		})
		if err != nil {
			return nil, err
		}
	}

	for path, rows := range deleted {
		if found != nil && !rows.Equal(found[path]) {
			return nil, fmt.Errorf("%w: the %d deleted rows of data file %s differ from the %d that an independent check found",
				outcome.ErrIntegrity, found[path].Count, path, rows.Count)
		}
	}
	return deleted, nil
}

// applyAll marks the rows that equality deletes remove from files.
func (c equalityChecker) applyAll(ctx context.Context, files []snapshot.File) error {
	sets := make(map[string][]*snapshot.Entry)
	for _, d := range snapshot.EqualityDeletes(files) {
		name := fmt.Sprint(d.File.EqualityFieldIDs(), d.Scope())
		sets[name] = append(sets[name], d)
	}
	for _, deletes := range sets {
		if err := c.apply(ctx, deletes, files); err != nil {
			return err
		}
	}
	return nil
}

// apply marks the rows that deletes remove from files. The deletes share their partition and columns.
func (c equalityChecker) apply(ctx context.Context, deletes []*snapshot.Entry, files []snapshot.File) (err error) {
	slices.SortStableFunc(deletes, func(a, b *snapshot.Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
	newest := deletes[len(deletes)-1]
	files = slices.DeleteFunc(slices.Clone(files), func(f snapshot.File) bool { return !slices.Contains(f.Applied.Equality, newest) })

	ids := newest.File.EqualityFieldIDs()
	keys := countKeys(deletes)
	if c.opts.Schema, err = datafile.KeySchema(c.tbl, ids); err != nil {
		return err
	}
	forEachKey := func(ctx context.Context, f snapshot.File, visit func(pos int64, key audit.Key)) error {
		return c.open(f, func(file *audit.File, e audit.Entry) error { return file.Keys(ctx, e, ids, visit) })
	}

	passes := uint64(1 + keys*keyBytes/(c.keyMemory+1))
	for pass := range passes {
		deletedAt := make(map[audit.Key]int64, uint64(keys)/passes)
		for _, d := range deletes {
			err := forEachKey(ctx, snapshot.File{Data: d.File}, func(_ int64, key audit.Key) {
				if key[0]%passes == pass {
					deletedAt[key] = d.Sequence
				}
			})
			if err != nil {
				return err
			}
		}

		// A bit set fits in the CPU's cache, and spares most rows the lookup in the map.
		candidates := make([]uint8, 1<<bits.Len(uint(len(deletedAt))))
		mask := uint64(len(candidates) - 1)
		for key := range deletedAt {
			candidates[key[1]/8&mask] |= 1 << (key[1] % 8)
		}

		err := parallel.ForEach(ctx, keyReadConcurrency, files, func(ctx context.Context, _ int, f snapshot.File) error {
			rows := c.deleted[f.Data.FilePath()]
			oldestApplied := f.Applied.Equality[0].Sequence
			return forEachKey(ctx, f, func(pos int64, key audit.Key) {
				if candidates[key[1]/8&mask]&(1<<(key[1]%8)) == 0 {
					return
				}
				if sequence, found := deletedAt[key]; found && sequence >= oldestApplied {
					rows.Add(pos)
				}
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}
