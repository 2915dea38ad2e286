package datafile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/planner"
)

const (
	// inspectConcurrency is the number of files measured concurrently.
	inspectConcurrency = 4
	// maxPrefetchBytes is the size of the largest file that is fetched in a single request instead
	// of one request per column.
	maxPrefetchBytes = 1 << 20
	// columnBufferBytes is the read buffer size for a column of a larger file.
	columnBufferBytes = 128 << 10
	// unreservedPageBytes is the size of the largest page decompressed without reserving memory.
	unreservedPageBytes = 4 << 20
)

// errLargePage means that a page exceeds the inspection's size limit.
var errLargePage = errors.New("page too large to inspect")

// largePageError wraps errLargePage with the column and an upper bound on the page size.
type largePageError struct {
	column   string
	maxBytes int64
}

func (e *largePageError) Error() string { return "column " + e.column + ": " + errLargePage.Error() }
func (e *largePageError) Unwrap() error { return errLargePage }

// Reservation is memory for inspecting a file with large pages.
type Reservation struct {
	Bytes   int64
	Advice  string // how to get more
	Release func()
}

// reserveFunc waits for memory. The caller must release it.
type reserveFunc func(ctx context.Context) (Reservation, error)

// Inspection is the result of Inspect.
type Inspection struct {
	Files   []snapshot.File // the readable files
	Footers Footers
	Skipped []skippedFile
}

// SkipReasons returns the skipped files grouped by reason.
func (i Inspection) SkipReasons() []planner.Skip {
	var out planner.Skips
	for _, r := range i.Skipped {
		out.AddFile(r.file.Data, r.reason.Error())
	}
	return out
}

// SpliceOnly reports whether every skipped file was skipped with ErrSpliceOnly.
func (i Inspection) SpliceOnly() bool {
	return !slices.ContainsFunc(i.Skipped, func(r skippedFile) bool { return !errors.Is(r.reason, ErrSpliceOnly) })
}

// skippedFile is a file that cannot be read without risking data loss.
type skippedFile struct {
	file   snapshot.File
	reason error
}

// Err returns an error that names the file and wraps ErrUnsupported.
func (s skippedFile) Err() error {
	return fmt.Errorf("data file %s: %w", s.file.Data.FilePath(), s.reason)
}

// Inspect reads the footer of every file. It skips a file if reading it would lose values, for
// example because its columns cannot be identified. If reserve is nil, Inspect does not estimate
// memory, which avoids reading dictionaries, and it opens up to parallel.Requests files at a time.
func Inspect(ctx context.Context, src Source, files []snapshot.File, reserve reserveFunc) (Inspection, error) {
	out := Inspection{Footers: make(Footers, len(files))}
	storage, err := src.Open(ctx)
	if err != nil {
		return out, err
	}

	concurrency, limit := inspectConcurrency, int64(unreservedPageBytes)
	if reserve == nil {
		concurrency, limit = parallel.Requests, 0
	}
	keys, err := inspectEqualityDeletes(ctx, src, files, concurrency, out.Footers)
	if err != nil {
		return out, err
	}

	infos, reasons := make([]*footerInfo, len(files)), make([]error, len(files))
	err = parallel.ForEach(ctx, concurrency, files, func(ctx context.Context, i int, f snapshot.File) error {
		inspect := func(limit int64) (*footerInfo, error) { return inspectFile(src.Table, storage, f, keys, limit) }
		info, err := inspect(limit)
		if errors.Is(err, errLargePage) {
			info, err = inspectWithLargePages(ctx, reserve, inspect)
		}
		if errors.Is(err, ErrUnsupported) {
			reasons[i] = err
			return nil
		}
		if err != nil {
			return fmt.Errorf("data file %s: %w", f.Data.FilePath(), err)
		}
		infos[i] = info
		return nil
	})
	if err != nil {
		return out, err
	}

	for i, f := range files {
		if reasons[i] != nil {
			out.Skipped = append(out.Skipped, skippedFile{f, reasons[i]})
			continue
		}
		out.Files = append(out.Files, f)
		out.Footers[f.Data.FilePath()] = infos[i]
	}
	return out, nil
}

// InspectAll is like Inspect but returns an error if any file would be skipped.
func InspectAll(ctx context.Context, src Source, files []snapshot.File, reserve reserveFunc) (Footers, error) {
	inspection, err := Inspect(ctx, src, files, reserve)
	if err == nil && len(inspection.Skipped) > 0 {
		err = inspection.Skipped[0].Err()
	}
	return inspection.Footers, err
}

// inspectWithLargePages reserves memory and inspects a file again with a higher page size limit. The limit
// is half the reservation, because a page is held both compressed and decompressed.
func inspectWithLargePages(ctx context.Context, reserve reserveFunc, inspect func(limit int64) (*footerInfo, error)) (*footerInfo, error) {
	reserved, err := reserve(ctx)
	if err != nil {
		return nil, err
	}
	defer reserved.Release()

	info, err := inspect(max(unreservedPageBytes, reserved.Bytes/2))
	if large, ok := errors.AsType[*largePageError](err); ok {
		return nil, fmt.Errorf("a page of column %s needs up to %d bytes of memory, but the file group has %d: %s",
			large.column, 2*large.maxBytes, reserved.Bytes, reserved.Advice)
	}
	return info, err
}

// inspectFile checks and measures a file. It returns errLargePage if a page exceeds limit bytes.
// A limit of 0 disables measuring.
func inspectFile(tbl *table.Table, storage iceio.IO, f snapshot.File, keys equalityKeys, limit int64) (*footerInfo, error) {
	info, props := &footerInfo{}, parquet.NewReaderProperties(nil)
	if limit > 0 {
		props.BufferedStreamEnabled, props.BufferSize = true, columnBufferBytes
		props.MaxUncompressedPageSize, props.MaxCompressedPageSize = limit, limit
	}

	return info, withFile(storage, f.Data.FilePath(), func(in iceio.File) error {
		var source parquet.ReaderAtSeeker = in
		var err error
		if limit > 0 {
			if source, err = prefetchSmallFile(in, f.Data.FileSizeBytes()); err != nil {
				return WrapReadError(err)
			}
		}
		pf, err := file.NewParquetReader(source, file.WithReadProps(props))
		if err != nil {
			return WrapReadError(err)
		}

		if err := checkPageCompression(pf, source); err != nil {
			return err
		}
		var stored fileSchema
		if info.conversions, stored, err = planConversions(tbl, f, pf.MetaData()); err != nil {
			return err
		}
		if err = keys.planKeys(f, pf.MetaData(), stored, info); err == nil && limit > 0 {
			info.FileMemory, err = estimateReadMemory(pf)
		}
		return err
	})
}

// withFile opens a file and calls fn. It recovers from the panics that corrupt files cause in
// arrow-go.
func withFile(storage iceio.IO, path string, fn func(iceio.File) error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: read footer: %v", ErrUnreadable, p)
		}
	}()

	in, err := storage.Open(path)
	if err != nil {
		return WrapReadError(err)
	}
	defer func() { err = errors.Join(err, in.Close()) }()
	return fn(in)
}

// prefetchSmallFile reads a small file into memory. It returns in itself if the file is large or
// if size is wrong; arrow-go determines the actual size on its own.
func prefetchSmallFile(in iceio.File, size int64) (parquet.ReaderAtSeeker, error) {
	end, err := in.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, fmt.Errorf("find end of file: %w", err)
	}
	if _, err := in.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("rewind file: %w", err)
	}

	if end != size || size > maxPrefetchBytes {
		return in, nil
	}
	raw := make([]byte, size)
	if _, err := io.ReadFull(in, raw); err != nil {
		return nil, fmt.Errorf("read file: %w", err)
	}
	return bytes.NewReader(raw), nil
}

// planConversions checks that a file can be read without loss: its row count matches the manifest,
// its columns can be identified by ID or name, and their types can be converted. It returns the
// conversions that iceberg-go does not perform itself.
func planConversions(tbl *table.Table, f snapshot.File, footer *metadata.FileMetaData) (out conversions, stored fileSchema, err error) {
	if footer.NumRows != f.Data.Count() {
		return out, stored, fmt.Errorf("%w: its row count is %d, but the manifest records %d", ErrUnsupported, footer.NumRows, f.Data.Count())
	}
	if err := checkRowGroups(footer); err != nil {
		return out, stored, err
	}

	if footer, out.variants, err = withAnnotatedVariants(tbl, footer); err != nil {
		return out, stored, err
	}
	if stored, err = readFileSchema(tbl, footer); err != nil {
		return out, stored, err
	}

	out.timestamps = findTimestampColumns(footer, stored)
	if out.fixedDelta, err = findFixedDeltaColumns(footer, stored); err != nil {
		return out, stored, err
	}
	if err := stored.checkReadable(tbl, out.timestamps); err != nil {
		return out, stored, err
	}

	spec := tbl.Metadata().PartitionSpecByID(int(f.Data.SpecID()))
	if spec == nil {
		return out, stored, fmt.Errorf("%w: partition spec %d is not in the table metadata", ErrUnsupported, f.Data.SpecID())
	}
	out.constants, err = findConstantColumns(tbl, f, *spec, stored)
	return out, stored, err
}

// checkRowGroups returns ErrUnsupported if the footer's row counts are inconsistent. arrow-go does
// not detect a negative count and returns however many rows the pages hold.
func checkRowGroups(footer *metadata.FileMetaData) error {
	var rows int64
	for i := range footer.NumRowGroups() {
		n := footer.RowGroup(i).NumRows()
		if n < 0 {
			return fmt.Errorf("%w: row group %d has invalid row count %d", ErrUnsupported, i, n)
		}
		rows += n
	}

	if rows != footer.NumRows {
		return fmt.Errorf("%w: the row counts of its row groups total %d, but the footer records %d", ErrUnsupported, rows, footer.NumRows)
	}
	return nil
}

// ReadFooter reads the footer of a Parquet file.
func ReadFooter(storage iceio.IO, path string) (footer *metadata.FileMetaData, err error) {
	err = withFile(storage, path, func(in iceio.File) error {
		pf, err := file.NewParquetReader(in)
		if err != nil {
			return WrapReadError(err)
		}
		footer = pf.MetaData()
		return nil
	})
	return footer, err
}
