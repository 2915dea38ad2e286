package check

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/dustin/go-humanize"
	"golang.org/x/sync/semaphore"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/support"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/splice"
)

// openFileBytes is the most that an open file and its footer usually hold in memory.
const openFileBytes = 16 << 20

var errMemory = errors.New("raise --memory")

// memoryPool is a part of the memory budget.
type memoryPool struct {
	free           *semaphore.Weighted
	size, smallest int64
}

func newMemoryPool(size int64, users int) memoryPool {
	return memoryPool{free: semaphore.NewWeighted(size), size: size, smallest: size / int64(users)}
}

// reserve waits for n bytes. A sole user may have up to twice the pool's size.
func (p memoryPool) reserve(ctx context.Context, n int64) (release func(), err error) {
	if n > 2*p.size {
		return nil, fmt.Errorf("reading it needs a buffer of %s: %w", humanize.IBytes(uint64(n)), errMemory)
	}
	n = min(max(n, p.smallest), p.size)
	if p.free.Acquire(ctx, n) != nil {
		return nil, context.Cause(ctx)
	}
	return func() { p.free.Release(n) }, nil
}

// contentReader holds the state for reading data, delete and statistics files.
type contentReader struct {
	fraction float64
	seed     maphash.Seed
	first    atomic.Uint64 // hash of a path that is always selected, so that no subset is empty

	open, chunks, pages memoryPool // always reserved in this order
	codecs              *parquet.CodecPool
	files, bytes        atomic.Int64

	mu       sync.Mutex
	verified map[uint64]bool // hashes of the entries that match their files
	capacity int
}

func newContentReader(o Options) *contentReader {
	return &contentReader{
		fraction: o.ReadData, seed: maphash.MakeSeed(), codecs: parquet.NewCodecPool(parquet.Uncompressed, 0),
		open:     newMemoryPool(o.Memory/8, parallel.Requests),
		chunks:   newMemoryPool(o.Memory/6, parallel.Requests),
		pages:    newMemoryPool(o.Memory/8, runtime.GOMAXPROCS(0)),
		verified: map[uint64]bool{}, capacity: int(o.Memory / memoryPerIndexedFile / 2),
	}
}

// selects reports whether a file is in the subset to read.
func (r *contentReader) selects(f sizedFile) bool {
	if r.fraction == 0 {
		return false
	}
	r.first.CompareAndSwap(0, f.path)
	return r.first.Load() == f.path || float64(maphash.Comparable(r.seed, f.path)) <= r.fraction*math.MaxUint64
}

// entryHash covers everything that checkContents compares with a file.
func (r *contentReader) entryHash(df iceberg.DataFile) uint64 {
	var blob [2]int64
	if offset, size := df.ContentOffset(), df.ContentSizeInBytes(); offset != nil && size != nil {
		blob = [2]int64{*offset, *size}
	}
	return maphash.String(r.seed, fmt.Sprintln(df.FilePath(), blob, df.Count(), df.SpecID(), df.Partition(), manifest.HashStatistics(df)))
}

func (r *contentReader) isVerified(entry uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.verified[entry]
}

func (r *contentReader) setVerified(entry uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.verified) < r.capacity {
		r.verified[entry] = true
	}
}

func (r *contentReader) newScanner(ctx context.Context, file io.ReaderAt, size int64) (*splice.Scanner, error) {
	return splice.NewScanner(file, size, splice.ScanOptions{
		Codecs:       r.codecs,
		ReserveChunk: func(n int64) (func(), error) { return r.chunks.reserve(ctx, n) },
		ReservePages: func(n int64) (func(), error) { return r.pages.reserve(ctx, n) },
	})
}

// decodeFile opens a file and passes it to decode.
func (r *contentReader) decodeFile(ctx context.Context, storage icebergio.IO, path string, size int64, decode func(icebergio.File) error) (err error) {
	release, err := r.open.reserve(ctx, min(2*size, openFileBytes))
	if err != nil {
		return err
	}
	defer release()

	file, err := storage.Open(path)
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	defer func() {
		_ = file.Close()              // The file was only read.
		if p := recover(); p != nil { // Libraries panic on some corrupt input.
			err = fmt.Errorf("decode: %v", p)
		}
	}()
	return decode(file)
}

// read decodes a file and reports whether that succeeded.
func (c *checker) read(ctx context.Context, subject Finding, size int64, decode func(icebergio.File) error) (_ []Finding, readable bool) {
	storage := &watchedStorage{IO: c.files}
	err := c.contents.decodeFile(ctx, storage, subject.File, size, decode)

	switch _, isUnsupported := errors.AsType[*parquet.UnsupportedError](err); {
	case err == nil:
		return nil, true
	case isUnsupported || errors.Is(err, errMemory):
		return []Finding{subject.unchecked(err)}, false
	default:
		return []Finding{c.failedRead(subject, storage, err)}, false
	}
}

// checkContents compares a data or delete file with its entry.
func (c *checker) checkContents(ctx context.Context, subject Finding, df iceberg.DataFile, size int64) (findings []Finding, readable bool) {
	if support.FileLimitation(df) != "" {
		c.skip("the contents of ORC, Avro and encrypted files")
		return nil, false
	}
	hash := c.contents.entryHash(df)
	if c.contents.isVerified(hash) {
		return nil, true
	}

	var rows int64
	var columns []*column
	findings, readable = c.read(ctx, subject, size, func(file icebergio.File) (err error) {
		if table.IsDeletionVector(df) {
			rows, err = c.contents.countVector(ctx, file, size, df)
		} else {
			rows, columns, err = c.scanParquet(ctx, file, size, df)
		}
		return err
	})
	if !readable {
		return findings, false
	}
	c.contents.files.Add(1)

	subject.needsData = true
	findings = slices.Concat(compareMetrics(subject, df, columns, rows), comparePartition(subject, columns, rows))
	if rows != df.Count() {
		subject.Actual = &rows
		findings = append(findings, subject.problem(WrongRecordCount, "its row count is %d, but the manifest records %d", rows, df.Count()).asRepairable())
	}
	if len(findings) == 0 {
		c.contents.setVerified(hash)
	}
	return findings, true
}

// scanParquet decodes a whole file, and summarizes the columns that can be compared with its entry.
func (c *checker) scanParquet(ctx context.Context, file io.ReaderAt, size int64, df iceberg.DataFile) (rows int64, _ []*column, err error) {
	scanner, err := c.contents.newScanner(ctx, file, size)
	if err != nil {
		return 0, nil, err
	}

	if err := c.requireColumns(scanner.Leaves, df, size != df.FileSizeBytes()); err != nil {
		return 0, nil, err
	}

	columns := c.newColumns(scanner.Leaves, df)
	err = scanner.Scan(func(leaf int, value []byte, count int64) {
		if col := columns[leaf]; col != nil {
			col.add(value, count)
		}
	})
	if err != nil {
		return 0, nil, err
	}
	c.contents.bytes.Add(size)
	return scanner.Rows, slices.DeleteFunc(columns, func(col *column) bool { return col == nil }), nil
}

// countVector verifies a deletion vector's checksum and returns its cardinality. Like Iceberg Java,
// it does not consult the Puffin footer.
func (r *contentReader) countVector(ctx context.Context, file io.ReaderAt, size int64, df iceberg.DataFile) (int64, error) {
	offset, length := df.ContentOffset(), df.ContentSizeInBytes()
	if offset == nil || length == nil || *offset < 0 || *length < 0 || *length > size-*offset {
		return 0, errors.New("the deletion vector's offset and size are outside the file")
	}
	release, err := r.chunks.reserve(ctx, *length*2)
	if err != nil {
		return 0, err
	}
	defer release()

	blob := make([]byte, *length)
	if n, err := file.ReadAt(blob, *offset); n < len(blob) {
		return 0, fmt.Errorf("read blob at offset %d: %w", *offset, err)
	}
	const anyCardinality = -1
	bitmap, err := dv.DeserializeDV(blob, anyCardinality)
	if err != nil {
		return 0, fmt.Errorf("decode blob at offset %d: %w", *offset, err)
	}
	r.bytes.Add(*length)
	return bitmap.Cardinality(), nil
}
