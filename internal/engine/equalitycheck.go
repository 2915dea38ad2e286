package engine

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/zeebo/xxh3"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/planner"
)

// checkedKeyBytes is the memory per key of an equalityChecker.
const checkedKeyBytes = 64

// equalityChecker repeats the work of equalityCounter, with which it shares only the reader of key
// columns. It encodes and hashes keys differently, and takes the deletes of a file from the plan
// instead of deriving them from partitions. It is an independent verifier, so the two must not be merged.
type equalityChecker struct {
	source  deleteCounter
	budget  planner.Budget
	deleted map[string]*deletefile.Bitmap
}

// checkDeletedRows finds the deleted rows of files again. Its error wraps outcome.ErrIntegrity if they differ
// from found, the result of findDeletedRows.
func (c deleteCounter) checkDeletedRows(ctx context.Context, files []snapshot.File, found map[string]*deletefile.Bitmap, budget planner.Budget) error {
	deleted, err := readDeletedRows(ctx, c.storage, files, deletefile.ScanPositions)
	if err != nil {
		return err
	}

	sets := make(map[string][]*snapshot.Entry)
	for _, d := range snapshot.EqualityDeletes(files) {
		name := fmt.Sprint(d.File.EqualityFieldIDs(), d.Scope())
		sets[name] = append(sets[name], d)
	}
	checker := equalityChecker{source: c, budget: budget, deleted: deleted}
	for _, deletes := range sets {
		if err := checker.apply(ctx, deletes, files); err != nil {
			return err
		}
	}

	for path, rows := range deleted {
		if !rows.Equal(found[path]) {
			return fmt.Errorf("%w: the %d deleted rows of data file %s differ from the %d that an independent check found",
				outcome.ErrIntegrity, found[path].Count, path, rows.Count)
		}
	}
	return nil
}

// apply marks the rows that deletes remove from files. The deletes share their partition and columns.
func (c equalityChecker) apply(ctx context.Context, deletes []*snapshot.Entry, files []snapshot.File) error {
	slices.SortStableFunc(deletes, func(a, b *snapshot.Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
	newest := deletes[len(deletes)-1]
	files = slices.DeleteFunc(slices.Clone(files), func(f snapshot.File) bool { return !slices.Contains(f.Applied.Equality, newest) })

	ids := newest.File.EqualityFieldIDs()
	var keys int64
	for _, d := range deletes {
		keys += d.File.Count()
	}

	passes := uint64(1 + keys*checkedKeyBytes/max(1, c.budget.KeyBytes))
	for pass := range passes {
		deletedAt := make(map[xxh3.Uint128]int64, uint64(keys)/passes)
		for _, d := range deletes {
			err := c.forEachKey(ctx, snapshot.File{Data: d.File}, ids, func(_ int64, key xxh3.Uint128) {
				if key.Hi%passes == pass {
					deletedAt[key] = d.Sequence
				}
			})
			if err != nil {
				return err
			}
		}

		err := parallel.ForEach(ctx, keyReadConcurrency, files, func(ctx context.Context, _ int, f snapshot.File) error {
			rows, oldestApplied := c.deleted[f.Data.FilePath()], f.Applied.Equality[0].Sequence
			return c.forEachKey(ctx, f, ids, func(pos int64, key xxh3.Uint128) {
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

// forEachKey calls visit with the position of each row of f and the hash of the given key columns.
func (c equalityChecker) forEachKey(ctx context.Context, f snapshot.File, ids []int, visit func(pos int64, key xxh3.Uint128)) error {
	var pos int64
	var key []byte
	return c.source.readKeys(ctx, f, ids, c.budget, func(columns []datafile.KeyColumn) {
		encoders := make([]keyEncoder, len(columns))
		for i, column := range columns {
			encoders[i] = newKeyEncoder(column.Values())
		}

		for row := range columns[0].Values().Len() {
			key = key[:0]
			for i, column := range columns {
				// Each value is followed by its length, which is -1 for a null.
				start, length := len(key), -1
				if !slices.ContainsFunc(column, func(a arrow.Array) bool { return a.IsNull(row) }) {
					key = encoders[i](key, row)
					length = len(key) - start
				}
				key = binary.LittleEndian.AppendUint32(key, uint32(length))
			}
			visit(pos, xxh3.Hash128(key))
			pos++
		}
	})
}

// A keyEncoder appends the bytes of a non-null value to key.
type keyEncoder func(key []byte, row int) []byte

func newKeyEncoder(column arrow.Array) keyEncoder {
	switch a := column.(type) {
	case array.ExtensionArray:
		return newKeyEncoder(a.Storage())
	case *array.Dictionary:
		encode := newKeyEncoder(a.Dictionary())
		return func(key []byte, row int) []byte { return encode(key, a.GetValueIndex(row)) }
	case interface{ Value(int) []byte }:
		return func(key []byte, row int) []byte { return append(key, a.Value(row)...) }
	case *array.Int32, *array.Int64, *array.Date32, *array.Time64, *array.Timestamp, *array.Decimal128:
		width, offset, values := a.DataType().(arrow.FixedWidthDataType).Bytes(), a.Data().Offset(), a.Data().Buffers()[1]
		return func(key []byte, row int) []byte { return append(key, values.Bytes()[(offset+row)*width:][:width]...) }
	default: // Formatting makes all NaNs equal, as they are in Iceberg Java.
		return func(key []byte, row int) []byte { return append(key, a.ValueStr(row)...) }
	}
}
