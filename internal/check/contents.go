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
	"github.com/dustin/go-humanize"
	"golang.org/x/sync/semaphore"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/support"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/audit"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
)

// openFileBytes is the most that an open file and its footer usually hold in memory.
const openFileBytes = 16 << 20

var errMemory = errors.New("raise --memory")

// LacksMemory reports whether a check with the results rep and err would get further with a higher Options.Memory.
func LacksMemory(rep Report, err error) bool {
	lacks := func(err error) bool { return errors.Is(err, errMemory) }
	return lacks(err) || slices.ContainsFunc(rep.Findings, func(f Finding) bool { return lacks(f.Err) })
}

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

	open, rows, chunks, pages memoryPool // always reserved in this order
	files, bytes              atomic.Int64

	mu       sync.Mutex
	verified map[uint64]bool // hashes of the entries that match their files
	capacity int
	footers  map[string]puffinFooter // of the last few Puffin files, by path
}

func newContentReader(o Options) *contentReader {
	return &contentReader{
		fraction: o.ReadData, seed: maphash.MakeSeed(),
		open:    newMemoryPool(o.Memory/8, parallel.Requests),
		rows:    newMemoryPool(o.Memory/32, parallel.Requests),
		chunks:  newMemoryPool(o.Memory/6, parallel.Requests),
		pages:   newMemoryPool(o.Memory/8, runtime.GOMAXPROCS(0)),
		footers: map[string]puffinFooter{}, verified: map[uint64]bool{}, capacity: int(o.Memory / memoryPerIndexedFile / 2),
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
	return maphash.String(r.seed, fmt.Sprintln(df.FilePath(), blob, deletefile.Target(df), df.Count(), df.SpecID(), df.Partition(), df.SplitOffsets(), manifest.HashStatistics(df)))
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

// auditOptions returns options that reserve memory from the pools.
func (r *contentReader) auditOptions(ctx context.Context) audit.Options {
	return audit.Options{
		ReserveRows:  func(n int64) (func(), error) { return r.rows.reserve(ctx, n) },
		ReserveChunk: func(n int64) (func(), error) { return r.chunks.reserve(ctx, n) },
		ReservePages: func(n int64) (func(), error) { return r.pages.reserve(ctx, n) },
	}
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
	defer func() { _ = file.Close() }() // The file was only read.
	defer parallel.Recover(&err)
	return decode(file)
}

// checkContents compares a data or delete file with its entry.
func checkContents(ctx context.Context, src *source, subject Finding, df iceberg.DataFile, size int64) (findings []Finding, readable bool) {
	if support.FileLimitation(df) != "" {
		src.coverage.skip("the contents of ORC, Avro and encrypted files")
		return checkFormat(ctx, src, subject, df, size), false
	}
	hash := src.contents.entryHash(df)
	if src.contents.isVerified(hash) {
		return nil, true
	}

	var report audit.Report
	findings, readable = src.read(ctx, subject, size, func(file icebergio.File) (err error) {
		if table.IsDeletionVector(df) {
			report.Rows, err = src.contents.countVector(ctx, file, size, df)
		} else {
			report, err = auditParquet(ctx, src, file, size, df)
		}
		return err
	})
	if !readable {
		return findings, false
	}
	src.contents.files.Add(1)

	subject.needsData = true
	if len(report.Mismatches) > 0 {
		subject.reencodeFlags = reencodeFlags(src.info, df)
	}
	findings = describeMismatches(subject, df, report)
	if table.IsDeletionVector(df) {
		footer, failure := readPuffinFooter(ctx, src, subject, size)
		if len(failure) > 0 && failure[0].Kind != Corrupt {
			return failure, true
		}
		findings = checkPuffinFooter(footer, subject, df, report.Rows)
		if statusOf(findings) == Broken {
			return findings, true
		}
	}
	if rows := report.Rows; rows != df.Count() {
		subject.Actual = &rows
		findings = append(findings, subject.problem(WrongRecordCount, "its row count is %d, but the manifest records %d", rows, df.Count()).asRepairable())
	}
	if len(findings) == 0 {
		src.contents.setVerified(hash)
	}
	return findings, true
}

// checkFormat finds a Parquet file whose entry says that it is in a format that the check cannot decode.
func checkFormat(ctx context.Context, src *source, subject Finding, df iceberg.DataFile, size int64) []Finding {
	if len(df.KeyMetadata()) > 0 {
		return nil
	}
	magic := make([]byte, len("PAR1"))
	findings, _ := src.read(ctx, subject, size, func(file icebergio.File) error {
		if _, err := file.ReadAt(magic, 0); err != nil {
			return fmt.Errorf("read header: %w", err)
		}
		return nil
	})
	if string(magic) == "PAR1" {
		return []Finding{subject.problem(InvalidEntry, "it is a Parquet file, but its entry has the file format %s, so queries fail", df.FileFormat())}
	}
	return findings
}

// auditParquet decodes a whole file, and compares it with its entry and its own metadata.
func auditParquet(ctx context.Context, src *source, data io.ReaderAt, size int64, df iceberg.DataFile) (audit.Report, error) {
	o := src.contents.auditOptions(ctx)
	o.Schema = src.info.columns.schema
	o.NameMapping = src.info.columns.mapping
	file, err := audit.Open(data, size, o)
	if err == nil {
		err = requireColumns(src.info, file, df, size != df.FileSizeBytes())
	}
	if err != nil {
		return audit.Report{}, err
	}

	report, err := file.Check(ctx, audit.Entry{File: df, Spec: src.info.specOf(df)}, nil)
	if err != nil {
		return report, err
	}
	for _, what := range report.Unchecked {
		src.coverage.skip(what)
	}

	// Compaction may reject the footer of a file that package audit has decoded.
	_, err = splice.OpenFile(data, size, &schema.Resolver{Schema: src.info.columns.schema, NameMapping: src.info.columns.mapping}, nil)
	if errors.Is(err, parquet.ErrCorrupt) {
		report.Mismatches = append(report.Mismatches, audit.Mismatch{Subject: audit.Format, Detail: fmt.Sprintf("footer (%v)", err)})
	}

	src.contents.bytes.Add(size)
	return report, nil
}
