package maintenance

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math/bits"
	"reflect"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/outcome"
	"compactor/internal/scalar"
	"compactor/internal/tableio"
)

// manifestRewrite merges the manifests of one snapshot. It implements rebaser.
type manifestRewrite struct {
	opts          ManifestsOptions
	meta          table.Metadata
	specs         manifest.Specs
	reader        manifest.Reader
	commit        *manifest.Commit
	replaced      map[string]bool   // paths of the input manifests
	firstRowIDs   map[string]*int64 // of the input manifests, by path
	written       []manifest.File
	inputChecksum entryChecksum // covers their live entries
}

func newManifestRewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, o ManifestsOptions) (*manifestRewrite, error) {
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return nil, err
	}
	reader.AllFields = true
	commit, err := manifest.Begin(ctx, tbl, files)
	return &manifestRewrite{
		opts: o, meta: tbl.Metadata(), specs: manifest.NewSpecs(tbl.Metadata()), reader: reader, commit: commit,
		replaced: map[string]bool{}, firstRowIDs: map[string]*int64{},
	}, err
}

// rewrite merges each group, as many entries at a time as fit in memory.
func (r *manifestRewrite) rewrite(ctx context.Context, plan manifestPlan) error {
	for _, g := range plan.groups {
		out, err := r.commit.Writer(g.SpecID, g.content, r.opts.TargetSize)
		if err != nil {
			return err
		}
		err = r.merge(ctx, g, out)
		written, closeErr := out.Close()
		if err := errors.Join(err, closeErr); err != nil {
			return err
		}
		r.written = append(r.written, written...)
	}
	return nil
}

// merge copies the live entries of a group, clustered by partition.
func (r *manifestRewrite) merge(ctx context.Context, g manifestGroup, out *manifest.Writer) error {
	// The rest of the memory is for open manifests and for garbage.
	sorter := &entrySorter{spec: r.meta.PartitionSpecByID(g.SpecID), out: out, limit: r.opts.Memory / 4}

	// The manifests are in partition order, and concurrent reads interleave their entries. If more than
	// a batch were read at a time, every output would span the partitions of all open manifests.
	for adjacent := range batchesBySize(g.manifests, sorter.limit, decodedBytes) {
		if err := r.read(ctx, adjacent, sorter); err != nil {
			return err
		}
		if err := sorter.flush(ctx); err != nil {
			return err
		}
	}
	return nil
}

// decodedBytes estimates the memory of a manifest's entries. An error affects only the clustering.
func decodedBytes(m iceberg.ManifestFile) int64 {
	const perEntry, compressionRatio = 1 << 10, 4
	return compressionRatio*m.Length() + perEntry*(int64(m.AddedDataFiles())+int64(m.ExistingDataFiles()))
}

// read adds the live entries of manifests to sorter and records them as input. Deleted entries are
// dropped, because they only describe what an older snapshot removed.
func (r *manifestRewrite) read(ctx context.Context, manifests []iceberg.ManifestFile, sorter *entrySorter) error {
	checksums := make([]entryChecksum, len(manifests))
	err := manifest.ForEach(ctx, manifests, func(ctx context.Context, i int, m iceberg.ManifestFile) error {
		for e, err := range r.reader.Entries(ctx, m) {
			if err != nil {
				return err
			}
			checksums[i].add(r.specs, e)
			if err := sorter.add(ctx, e); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	for i, m := range manifests {
		r.inputChecksum.merge(checksums[i])
		r.replaced[m.FilePath()], r.firstRowIDs[m.FilePath()] = true, m.FirstRowID()
	}
	return nil
}

// batchesBySize splits list into consecutive batches whose total size is at most limit. An item larger
// than limit forms its own batch.
func batchesBySize[T any](list []T, limit int64, size func(T) int64) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		first, sum := 0, int64(0)
		for i, item := range list {
			n := size(item)
			if i > first && sum+n > limit {
				if !yield(list[first:i]) {
					return
				}
				first, sum = i, 0
			}
			sum += n
		}
		if first < len(list) {
			yield(list[first:])
		}
	}
}

// entrySorter writes entries in batches that are sorted by partition, sequence number and path.
type entrySorter struct {
	spec  *iceberg.PartitionSpec
	limit int64 // memory of a batch, in bytes

	mu    sync.Mutex
	out   *manifest.Writer
	batch []sortableEntry
	bytes int64
}

type sortableEntry struct {
	entry     iceberg.ManifestEntry
	partition []any // normalized values
}

// add adds an entry and writes the batch if it is full. It is safe for concurrent use.
func (s *entrySorter) add(ctx context.Context, e iceberg.ManifestEntry) error {
	values, partition := e.DataFile().Partition(), make([]any, 0, s.spec.NumFields())
	for _, field := range s.spec.Fields() {
		partition = append(partition, scalar.Normalize(values[field.FieldID]))
	}
	size := manifest.EntryBytes(e)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.batch, s.bytes = append(s.batch, sortableEntry{e, partition}), s.bytes+size
	if s.bytes < s.limit {
		return nil
	}
	return s.flush(ctx)
}

func (s *entrySorter) flush(ctx context.Context) error {
	batch := s.batch
	s.batch, s.bytes = nil, 0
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

// rebase checks that every input manifest is still in the current snapshot. The format version must be
// unchanged too, because an upgrade assigns row IDs to the files in existing manifests.
func (r *manifestRewrite) rebase(_ context.Context, tbl *table.Table) error {
	if version := tbl.Metadata().Version(); version != r.meta.Version() {
		return fmt.Errorf("the table was upgraded to format version %d: %w", version, outcome.ErrConflict)
	}
	head := tbl.CurrentSnapshot()
	if head == nil {
		return fmt.Errorf("the table no longer has a snapshot: %w", outcome.ErrConflict)
	}

	listed, err := r.reader.List(*head)
	if err != nil {
		return err
	}
	present := 0
	for _, m := range listed {
		// After an upgrade, the first commit to each branch assigns row IDs to its manifests.
		if r.replaced[m.FilePath()] && reflect.DeepEqual(r.firstRowIDs[m.FilePath()], m.FirstRowID()) {
			present++
		}
	}
	if present < len(r.replaced) {
		return fmt.Errorf("%d of %d merged manifests were changed by other writers: %w", len(r.replaced)-present, len(r.replaced), outcome.ErrConflict)
	}
	return nil
}

// unusedFiles returns all files of failed attempts, because each attempt writes its own manifest list.
func (*manifestRewrite) unusedFiles(superseded []string) []string { return superseded }

// stage writes a manifest list in which the new manifests replace the inputs, and builds the commit
// request. The set of live files does not change.
func (r *manifestRewrite) stage(ctx context.Context, tbl *table.Table, files *tableio.Files, now time.Time, summary iceberg.Properties) (table.TableCommit, error) {
	commit, err := manifest.Begin(ctx, tbl, files)
	if err != nil {
		return table.TableCommit{}, err
	}
	listed, err := r.reader.List(*tbl.CurrentSnapshot())
	if err != nil {
		return table.TableCommit{}, err
	}

	manifests := commit.Adopt(r.written)
	for _, m := range listed {
		if !r.replaced[m.FilePath()] {
			manifests = append(manifests, manifest.NewFile(m))
		}
	}
	kept := len(manifests) - len(r.written)
	if len(listed)-kept != len(r.replaced) {
		return table.TableCommit{}, fmt.Errorf("%d manifests were merged, of which %d are in the snapshot", len(r.replaced), len(listed)-kept)
	}

	summary["manifests-created"] = strconv.Itoa(len(r.written))
	summary["manifests-kept"] = strconv.Itoa(kept)
	summary["manifests-replaced"] = strconv.Itoa(len(r.replaced))
	summary["entries-processed"] = strconv.FormatInt(r.inputChecksum.n, 10)
	return commit.Stage(ctx, now, manifests, summary)
}

// verify reads the new manifests back and returns ErrIntegrity if their entries differ from the input.
func (r *manifestRewrite) verify(ctx context.Context, tbl *table.Table) error {
	manifests, checksums := make([]iceberg.ManifestFile, len(r.written)), make([]entryChecksum, len(r.written))
	for i, m := range r.written {
		manifests[i] = m.Manifest(r.meta.Version())
	}
	reader := r.reader
	reader.Deleted = true
	if err := reader.All(ctx, manifests, func(i int, e iceberg.ManifestEntry) { checksums[i].add(r.specs, e) }); err != nil {
		return fmt.Errorf("read back the new manifests of %s: %w", tableName(tbl), err)
	}

	var out entryChecksum
	for _, checksum := range checksums {
		out.merge(checksum)
	}
	if out != r.inputChecksum {
		return fmt.Errorf("the new manifests of %s differ from the originals (entries read: %d, written: %d): %w", tableName(tbl), r.inputChecksum.n, out.n, outcome.ErrIntegrity)
	}
	return nil
}

// entryChecksum is an order-independent checksum of manifest entries: the sum of their hashes modulo 2^128.
type entryChecksum struct {
	hi, lo uint64
	n      int64
}

// add hashes every field of an entry except its status, which a rewrite changes from added to existing,
// and the deprecated distinct counts. Partition values are hashed independently of their encoding,
// because type promotion may have changed it.
func (d *entryChecksum) add(specs manifest.Specs, e iceberg.ManifestEntry) {
	f := e.DataFile()
	b := make([]byte, 0, 512)
	b = appendNumbers(b, e.SnapshotID(), e.SequenceNum(), int64(f.ContentType()), int64(f.SpecID()), f.Count(), f.FileSizeBytes())
	b = binary.LittleEndian.AppendUint64(b, manifest.HashStatistics(f))
	b = appendNumbers(b, f.SplitOffsets()...)
	b = appendNumbers(b, f.EqualityFieldIDs()...)
	b = appendNumbers(b, noneOrOne(f.SortOrderID())...)
	for _, optional := range []*int64{e.FileSequenceNum(), f.FirstRowID(), f.ContentOffset(), f.ContentSizeInBytes()} {
		b = appendNumbers(b, noneOrOne(optional)...)
	}

	partition := partition.Key(specs[int(f.SpecID())].PartitionSpec, f.Partition())
	b = appendStrings(b, f.FilePath(), string(f.FileFormat()), partition, string(f.KeyMetadata()))
	b = appendStrings(b, noneOrOne(f.ReferencedDataFile())...)

	sum := xxh3.Hash128(b)
	d.merge(entryChecksum{hi: sum.Hi, lo: sum.Lo, n: 1})
}

func (d *entryChecksum) merge(o entryChecksum) {
	lo, carry := bits.Add64(d.lo, o.lo, 0)
	hi, _ := bits.Add64(d.hi, o.hi, carry)
	d.lo, d.hi, d.n = lo, hi, d.n+o.n
}

// appendNumbers encodes a list with its length, so that adjacent lists cannot be confused.
func appendNumbers[T int | int64](b []byte, list ...T) []byte {
	b = binary.AppendVarint(b, int64(len(list)))
	for _, n := range list {
		b = binary.AppendVarint(b, int64(n))
	}
	return b
}

// appendStrings is like appendNumbers for strings.
func appendStrings(b []byte, list ...string) []byte {
	b = binary.AppendVarint(b, int64(len(list)))
	for _, s := range list {
		b = append(binary.AppendVarint(b, int64(len(s))), s...)
	}
	return b
}

func noneOrOne[T any](p *T) []T {
	if p == nil {
		return nil
	}
	return []T{*p}
}

func deref[T any](p *T) any {
	if p == nil {
		return nil
	}
	return *p
}
