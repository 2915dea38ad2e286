package engine

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"
	"sync"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

const (
	// keyShards is the number of maps among which keys are divided, so that workers can add keys concurrently.
	keyShards = 64
	// keysPerInsert is the number of keys that a worker collects for a shard before it takes the lock.
	keysPerInsert = 256
	// keyBytes is the memory per key in a map, including its growth.
	keyBytes = 64
	// keyReadBytes is the least memory for reading keys, and minKeyMemory the least for holding them.
	keyReadBytes = 32 << 20
	minKeyMemory = 16 << 20
)

// keyReaders provides a reader for each list of key columns. It is safe for concurrent use.
type keyReaders struct {
	tbl     *table.Table
	storage iceio.IO
	readers sync.Map // formatted IDs → func() (*datafile.Reader, error)
}

func (k *keyReaders) get(ids []int) (*datafile.Reader, error) {
	get, _ := k.readers.LoadOrStore(fmt.Sprint(ids), sync.OnceValues(func() (*datafile.Reader, error) {
		sc, err := datafile.KeySchema(k.tbl, ids)
		if err != nil {
			return nil, err
		}
		return datafile.NewReader(k.tbl, k.storage, sc), nil
	}))
	return get.(func() (*datafile.Reader, error))()
}

// equalityKeySet holds the keys of equality deletes that share their columns and their scope, each with the
// highest sequence number it was deleted at.
type equalityKeySet struct {
	ids     []int // sorted field IDs
	reader  *datafile.Reader
	columns *schema.Schema
	shards  [keyShards]keyShard
	newest  int64 // highest sequence number
	// nullLevels has an element per column. Bit n is set if a key is null at definition level n.
	nullLevels []uint64
}

// keyShard holds some of the keys of a set.
type keyShard struct {
	mu          sync.Mutex
	maxSequence map[xxh3.Uint128]int64
	filter      keyFilter // of maxSequence, once that is complete
}

// shardOf uses bits on which neither the filter nor, in effect, the pass depends.
func shardOf(key xxh3.Uint128) uint64 { return key.Lo >> 56 % keyShards }

func (s *keyShard) add(keys []xxh3.Uint128, sequence int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.maxSequence == nil {
		s.maxSequence = make(map[xxh3.Uint128]int64)
	}
	for _, key := range keys {
		s.maxSequence[key] = max(s.maxSequence[key], sequence)
	}
}

// keyFilter is a Bloom filter with 16 bits per key. It rules out 99% of the other keys, each of which would
// cost a cache miss in the much larger map.
type keyFilter []uint64

func newKeyFilter(keys map[xxh3.Uint128]int64) keyFilter {
	f := make(keyFilter, 1+len(keys)/4)
	for key := range keys {
		word, mask := f.locate(key)
		f[word] |= mask
	}
	return f
}

func (f keyFilter) locate(key xxh3.Uint128) (word, mask uint64) {
	word, _ = bits.Mul64(key.Hi, uint64(len(f)))
	return word, 1<<(key.Hi&63) | 1<<(key.Hi>>6&63) | 1<<(key.Hi>>12&63)
}

func (f keyFilter) mayContain(key xxh3.Uint128) bool {
	word, mask := f.locate(key)
	return f[word]&mask == mask
}

// equalityMatcher finds the rows that equality deletes remove from a group. A rewrite drops exactly these rows.
//
// A second matcher exists on purpose, because a wrong match loses rows and no count would reveal it:
// equalityChecker repeats the work in every Check. The two must share neither matching nor decoding.
type equalityMatcher struct {
	readers keyReaders
	pool    *parallel.Pool
	mu      sync.Mutex                   // guards the sets, except for their shards
	sets    map[string][]*equalityKeySet // by scope: a partition, or the whole table
	// Keys that do not fit in memory are partitioned by hash and processed in several passes.
	pass, passes uint64
}

// withKeyMemory calls match with the number of bytes that it may use for the keys of the files' deletes, and
// the pool that reads keys.
func (r *Rewriter) withKeyMemory(ctx context.Context, files []snapshot.File, match func(keyMemory int64, pool *parallel.Pool) error) error {
	keyMemory := max(minKeyMemory, min(keyBytes*countKeys(snapshot.EqualityDeletes(files)), r.groupShare()/2))
	return r.withScanPool(ctx, keyMemory, keyReadBytes, func(pool *parallel.Pool) error { return match(keyMemory, pool) })
}

// countKeys returns the rows of delete files. It cannot overflow, whatever the manifests claim.
func countKeys(deletes []*snapshot.Entry) (keys int64) {
	for _, d := range deletes {
		keys = min(keys+min(max(0, d.File.Count()), 1<<40), 1<<40)
	}
	return keys
}

// findDroppedRows returns the rows that any delete removes from a group with equality deletes, by data
// file. For another group it returns nil.
func (r *Rewriter) findDroppedRows(ctx context.Context, src datafile.Source, g planner.Group) (dropped map[string]*deletefile.Bitmap, err error) {
	if !hasEqualityDeletes(g) {
		return nil, nil
	}
	storage, err := src.Open(ctx)
	if err != nil {
		return nil, err
	}
	if dropped, err = readDeletedRows(ctx, storage, g.Files, writerDeletes); err != nil {
		return nil, err
	}

	return dropped, r.withKeyMemory(ctx, g.Files, func(keyMemory int64, pool *parallel.Pool) error {
		m := &equalityMatcher{readers: keyReaders{tbl: src.Table, storage: storage}, pool: pool}
		return m.apply(ctx, g.Files, keyMemory, dropped)
	})
}

// apply marks the rows that equality deletes remove from files. It makes as many passes as keyMemory requires.
func (m *equalityMatcher) apply(ctx context.Context, files []snapshot.File, keyMemory int64, deleted map[string]*deletefile.Bitmap) error {
	deletes := snapshot.EqualityDeletes(files)
	for m.passes = uint64(max(1, divideRoundingUp(keyBytes*countKeys(deletes), keyMemory))); m.pass < m.passes; m.pass++ {
		m.sets = make(map[string][]*equalityKeySet)
		err := parallel.ForEach(ctx, m.pool.Workers(), deletes, func(ctx context.Context, _ int, d *snapshot.Entry) error { return m.load(ctx, d) })
		if err != nil {
			return err
		}
		err = m.pool.Run(ctx, keyShards, func(_ context.Context, i int, _ *parallel.Task) error {
			for _, sets := range m.sets {
				for _, set := range sets {
					set.shards[i].filter = newKeyFilter(set.shards[i].maxSequence)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}

		err = parallel.ForEach(ctx, m.pool.Workers(), files, func(ctx context.Context, _ int, f snapshot.File) error {
			return m.markDeleted(ctx, f, deleted[f.Data.FilePath()])
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// load reads the keys of a delete file.
func (m *equalityMatcher) load(ctx context.Context, d *snapshot.Entry) error {
	scope := d.Scope()
	if spec := m.readers.tbl.Metadata().PartitionSpecByID(d.Spec()); spec != nil && spec.IsUnpartitioned() {
		scope = ""
	}
	set, err := m.keySetFor(scope, slices.Compact(slices.Sorted(slices.Values(d.File.EqualityFieldIDs()))))
	if err == nil {
		err = set.reader.Open(d.File, func(file *splice.File) error {
			if err := datafile.CheckStoresKeys(file); err != nil {
				return err
			}
			return file.DecodeIn(ctx, m.pool, set.columns, set.reader.Options, func(_ int64, rows int, keys []*column.Vector) error {
				m.addKeys(set, d.Sequence, rows, keys)
				return nil
			})
		})
	}
	if err != nil {
		return fmt.Errorf("read equality deletes %w", parquet.InFile(d.Path(), err))
	}
	return nil
}

func (m *equalityMatcher) addKeys(set *equalityKeySet, sequence int64, rows int, keys []*column.Vector) {
	var pending [keyShards][]xxh3.Uint128
	nullLevels := make([]uint64, len(keys))
	hash := newKeyHasher(set.columns, keys)
	for row := range rows {
		key := hash(row)
		if !m.inPass(key) {
			continue
		}
		shard := shardOf(key)
		pending[shard] = append(pending[shard], key)
		if len(pending[shard]) == keysPerInsert {
			set.shards[shard].add(pending[shard], sequence)
			pending[shard] = pending[shard][:0]
		}
		for i := range keys {
			nullLevels[i] |= set.nullLevel(keys, i, row)
		}
	}
	for shard, rest := range pending {
		set.shards[shard].add(rest, sequence)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	set.newest = max(set.newest, sequence)
	for i, levels := range nullLevels {
		set.nullLevels[i] |= levels
	}
}

// newKeyHasher returns a function that hashes the key of a row. As in Iceberg Java, all NaNs are equal. A
// key in a null struct hashes like a null.
func newKeyHasher(columns *schema.Schema, keys []*column.Vector) func(row int) xxh3.Uint128 {
	const isNull, isNaN, isValue = 0, 1, 2
	leaves := columns.Columns()
	encoded := make([]byte, 0, 128) // A smaller buffer could share a cache line with that of another worker.
	return func(row int) xxh3.Uint128 {
		encoded = encoded[:0]
		for i, key := range keys {
			switch value, isPresent := key.Value(row); {
			case !isPresent:
				encoded = append(encoded, isNull)
			case leaves[i].Descriptor.IsFloat() && parquet.CountNaNs(leaves[i].Descriptor, value) > 0:
				encoded = append(encoded, isNaN)
			default:
				encoded = append(binary.AppendUvarint(append(encoded, isValue), uint64(len(value))), value...)
			}
		}
		return xxh3.Hash128(encoded)
	}
}

// nullLevel returns a mask for the level at which nested key i of a row is null, or 0 if there is none.
func (s *equalityKeySet) nullLevel(keys []*column.Vector, i, row int) uint64 {
	if _, isPresent := keys[i].Value(row); isPresent || len(s.columns.Columns()[i].Path) == 1 {
		return 0
	}
	return 1 << min(keys[i].Entry(row).Def, 63)
}

// checkNulls returns ErrUnsupported if a row may match only because a null struct counts as a null key.
// The specification says that it does, but Iceberg Java keeps such a row.
func (s *equalityKeySet) checkNulls(keys []*column.Vector, row int) error {
	for i := range keys {
		if level := s.nullLevel(keys, i, row); level != 0 && level != s.nullLevels[i] {
			return fmt.Errorf("%w: readers disagree on whether equality deletes on column %d match its rows, because a null struct "+
				"is compared with a null field; rewrite the file with the engine that reads the table", datafile.ErrUnsupported, s.columns.Columns()[i].ID)
		}
	}
	return nil
}

// inPass reports whether the current pass handles key.
func (m *equalityMatcher) inPass(key xxh3.Uint128) bool {
	return m.passes == 1 || key.Lo%m.passes == m.pass
}

// keySetFor returns the key set for a scope and its equality columns, creating it if necessary.
func (m *equalityMatcher) keySetFor(scope string, ids []int) (_ *equalityKeySet, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.sets[scope] {
		if slices.Equal(s.ids, ids) {
			return s, nil
		}
	}

	s := &equalityKeySet{ids: ids, nullLevels: make([]uint64, len(ids))}
	if s.reader, err = m.readers.get(ids); err != nil {
		return nil, err
	}
	if s.columns, err = s.reader.Schema(); err != nil {
		return nil, err
	}
	m.sets[scope] = append(m.sets[scope], s)
	return s, nil
}

// markDeleted reads the key of every row of f, and adds the rows matched by a later delete to deleted.
func (m *equalityMatcher) markDeleted(ctx context.Context, f snapshot.File, deleted *deletefile.Bitmap) error {
	var mu sync.Mutex // guards deleted
	for _, set := range slices.Concat(m.sets[""], m.sets[f.Entry.Scope()]) {
		if set.newest <= f.SequenceNumber {
			continue
		}

		err := set.reader.Open(f.Data, func(file *splice.File) error {
			return file.DecodeIn(ctx, m.pool, set.columns, set.reader.Options, func(first int64, rows int, keys []*column.Vector) error {
				matches, err := set.match(f.SequenceNumber, rows, keys)
				mu.Lock()
				defer mu.Unlock()
				for _, row := range matches {
					deleted.Add(first + int64(row))
				}
				return err
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// match returns the rows of a batch that were deleted after a sequence number.
func (s *equalityKeySet) match(sequence int64, rows int, keys []*column.Vector) (matches []int32, _ error) {
	hash := newKeyHasher(s.columns, keys)
	for row := range rows {
		key := hash(row)
		if shard := &s.shards[shardOf(key)]; shard.filter.mayContain(key) && shard.maxSequence[key] > sequence {
			if err := s.checkNulls(keys, row); err != nil {
				return nil, err
			}
			matches = append(matches, int32(row))
		}
	}
	return matches, nil
}

// hasEqualityDeletes reports whether equality deletes apply to a group.
func hasEqualityDeletes(g planner.Group) bool {
	return slices.ContainsFunc(g.Files, func(f snapshot.File) bool { return len(f.Applied.Equality) > 0 })
}
