package manifests

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/scalar"
)

// entrySorter buffers manifest entries up to a memory limit, and then writes them to out, sorted by partition, sequence
// number and path. Each such batch is sorted on its own; batches are not merged with each other.
type entrySorter struct {
	spec  *iceberg.PartitionSpec
	limit int64 // memory of a batch, in bytes

	mu    sync.Mutex
	out   *manifest.Writer
	batch []sortableEntry
	bytes int64 // estimated memory of batch
}

type sortableEntry struct {
	entry     iceberg.ManifestEntry
	partition []any // the entry's partition values in the order of the spec, normalized for scalar.Compare
}

// add buffers an entry. Once the buffer reaches its memory limit, add sorts and writes the buffered entries. It is safe
// for concurrent use.
func (s *entrySorter) add(ctx context.Context, e iceberg.ManifestEntry) error {
	values := e.DataFile().Partition()
	partition := make([]any, 0, s.spec.NumFields())
	for _, field := range s.spec.Fields() {
		partition = append(partition, scalar.Normalize(values[field.FieldID]))
	}
	size := manifest.EntryBytes(e)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.batch = append(s.batch, sortableEntry{e, partition})
	s.bytes += size
	if s.bytes < s.limit {
		return nil
	}
	return s.flush(ctx)
}

// flush sorts and writes the buffered entries, and empties the buffer. The caller must hold s.mu, or know that no call
// of add is running.
func (s *entrySorter) flush(ctx context.Context) error {
	batch := s.batch
	s.batch = nil
	s.bytes = 0
	slices.SortFunc(batch, func(a, b sortableEntry) int {
		if c := slices.CompareFunc(a.partition, b.partition, scalar.Compare); c != 0 {
			return c
		}
		x, y := a.entry, b.entry
		return cmp.Or(cmp.Compare(x.SequenceNum(), y.SequenceNum()), cmp.Compare(x.DataFile().FilePath(), y.DataFile().FilePath()))
	})

	for _, e := range batch {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := s.out.Keep(e.entry); err != nil {
			return err
		}
	}
	return nil
}
