package engine

import (
	"cmp"
	"context"
	"fmt"
	"math/bits"
	"slices"
	"sync"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet/audit"
)

// equalityChecker finds the rows that equality deletes remove, to check the rows that equalityMatcher has found for a
// rewrite or a conversion. The two must not share code, or a bug could confirm itself. It therefore reads and hashes
// keys with package audit, a separate Parquet reader. It also takes the deletes of a file from the plan instead of
// deriving them from partitions.
type equalityChecker struct {
	auditor
	// keyMemory is the memory in bytes for holding deleted keys. If they need more, the files are read in several
	// passes, each for a part of the keys.
	keyMemory int64
	deleted   map[string]*deletefile.Bitmap // receives the deleted rows, by data file path
}

// auditDeletedRows returns the rows that deletes of any kind remove from files, by data file path. It serves the
// checks, so it does not use the code with which a rewrite finds those rows.
//
// found has the deleted rows according to a rewrite or a conversion, or is nil. If they differ for any of files, the
// error wraps outcome.ErrIntegrity.
func (r *Rewriter) auditDeletedRows(ctx context.Context, a auditor, files []snapshot.File, found map[string]*deletefile.Bitmap) (map[string]*deletefile.Bitmap, error) {
	deleted, err := readDeletedRows(ctx, a.storage, files, auditDeletes)
	if err != nil {
		return nil, err
	}

	if len(snapshot.EqualityDeletes(files)) > 0 {
		err := r.withKeyMemory(ctx, files, func(keyMemory int64, pool *parallel.Pool) error {
			a.opts.Pool = pool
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

// applyAll adds the rows that equality deletes remove from files to c.deleted.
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

// apply adds the rows that deletes remove from files to c.deleted. deletes must be equality delete files with the same
// partition and key columns.
func (c equalityChecker) apply(ctx context.Context, deletes []*snapshot.Entry, files []snapshot.File) (err error) {
	// If any of the deletes applies to a file, the newest does. The other files need not be read.
	slices.SortStableFunc(deletes, func(a, b *snapshot.Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
	newest := deletes[len(deletes)-1]
	files = slices.DeleteFunc(slices.Clone(files), func(f snapshot.File) bool { return !slices.Contains(f.Applied.Equality, newest) })

	ids := newest.File.EqualityFieldIDs()
	keys := countKeys(deletes)
	if c.opts.Schema, err = datafile.KeySchema(c.tbl, ids); err != nil {
		return err
	}

	// Each pass loads the part of the keys that fits in memory, and looks up all data rows in it.
	passes := uint64(1 + keys*keyBytes/(c.keyMemory+1))
	for pass := range passes {
		index := &checkedKeys{pass: pass, passes: passes}
		for i := range index.shards {
			index.shards[i].deletedAt = make(map[audit.Key]int64, uint64(keys)/passes/keyShards)
		}
		if err := c.load(ctx, deletes, ids, index); err != nil {
			return err
		}

		err := parallel.ForEach(ctx, c.opts.Pool.Workers(), files, func(ctx context.Context, _ int, f snapshot.File) error {
			var mu sync.Mutex
			rows := c.deleted[f.Data.FilePath()]
			return c.readKeys(ctx, f, ids, func(first int64, keys []audit.Key) {
				found := index.find(keys, f.Applied.Equality[0].Sequence)
				mu.Lock()
				defer mu.Unlock()
				for _, i := range found {
					rows.Add(first + int64(i))
				}
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readKeys passes the hashed key of every row of a data or equality delete file to visit, in batches. ids are the key
// columns, and first is the position of a batch's first row. visit may be called concurrently.
func (c equalityChecker) readKeys(ctx context.Context, f snapshot.File, ids []int, visit func(first int64, keys []audit.Key)) error {
	return c.open(f, func(file *audit.File, e audit.Entry) error { return file.Keys(ctx, e, ids, visit) })
}

// load reads the key columns ids of the equality delete files deletes into index, and prepares index for lookups.
func (c equalityChecker) load(ctx context.Context, deletes []*snapshot.Entry, ids []int, index *checkedKeys) error {
	err := parallel.ForEach(ctx, c.opts.Pool.Workers(), deletes, func(ctx context.Context, _ int, d *snapshot.Entry) error {
		return c.readKeys(ctx, snapshot.File{Data: d.File}, ids, func(_ int64, keys []audit.Key) { index.add(keys, d.Sequence) })
	})
	if err != nil {
		return err
	}

	return c.opts.Pool.Run(ctx, keyShards, func(_ context.Context, i int, _ *parallel.Task) error {
		s := &index.shards[i]
		s.candidates = make([]uint8, 2<<bits.Len(uint(len(s.deletedAt))))
		for key := range s.deletedAt {
			at, bit := s.candidate(key)
			*at |= bit
		}
		return nil
	})
}

// checkedKeys holds the deleted keys that an equalityChecker has in memory. If the keys do not all fit, they are
// divided by hash among several passes, and a checkedKeys holds those of one pass.
type checkedKeys struct {
	pass, passes uint64
	shards       [keyShards]checkedShard
}

// checkedShard holds a part of a checkedKeys under its own lock, so that workers can add keys concurrently.
type checkedShard struct {
	mu        sync.Mutex
	deletedAt map[audit.Key]int64 // the highest sequence number at which each key was deleted
	// candidates is a bit set in which each deleted key sets one bit. A row whose bit is clear is not deleted. The set
	// is far smaller than the map, and spares most rows a lookup there.
	candidates []uint8
}

// candidate returns the byte and the bit that represent key in s.candidates, a bit set that rules out most keys that
// are not deleted.
func (s *checkedShard) candidate(key audit.Key) (at *uint8, bit uint8) {
	n := key[1] / keyShards
	return &s.candidates[n/8&uint64(len(s.candidates)-1)], 1 << (n % 8)
}

// add records that keys were deleted at the given sequence number. If k holds only a part of all keys, to save memory,
// add ignores the other keys. keys must not be empty. It is safe for concurrent use.
func (k *checkedKeys) add(keys []audit.Key, sequence int64) {
	byShard := make([][]int32, keyShards)
	for i, key := range keys {
		if shard := key[1] % keyShards; key[0]%k.passes == k.pass {
			byShard[shard] = append(byShard[shard], int32(i))
		}
	}

	// Workers start at different shards, so that they do not queue behind each other.
	for n := range uint64(keyShards) {
		shard := (keys[0][1] + n) % keyShards
		s := &k.shards[shard]
		s.mu.Lock()
		for _, i := range byShard[shard] {
			s.deletedAt[keys[i]] = max(s.deletedAt[keys[i]], sequence)
		}
		s.mu.Unlock()
	}
}

// find looks up the keys of data rows, and returns the indexes of the deleted ones. oldestApplied is the sequence
// number of the oldest equality delete that applies to their file. Deletes before it do not count.
func (k *checkedKeys) find(keys []audit.Key, oldestApplied int64) (found []int32) {
	for i, key := range keys {
		s := &k.shards[key[1]%keyShards]
		if at, bit := s.candidate(key); *at&bit == 0 {
			continue
		}
		if sequence, isDeleted := s.deletedAt[key]; isDeleted && sequence >= oldestApplied {
			found = append(found, int32(i))
		}
	}
	return found
}
