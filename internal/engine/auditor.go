package engine

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parquet"
	"compactor/internal/parquet/audit"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
)

// auditor reads the files of a table for the checks of a rewrite. It uses package audit, a Parquet reader that shares
// no code with the writer, so that it does not repeat the writer's bugs.
type auditor struct {
	tbl     *table.Table
	storage *tableio.Storage
	opts    audit.Options
	// copies has the ranges that the object store has copied into the outputs being checked, by path.
	copies map[string][]audit.Copy
}

// errBufferTooLarge means that package audit cannot read a file within Options.Memory.
var errBufferTooLarge = errors.New("raise --memory")

// newAuditor returns an auditor for the files of src. A read fails if it needs a single buffer that is larger than both
// Options.Memory and twice the memory that each concurrent group may use.
func (r *Rewriter) newAuditor(ctx context.Context, src datafile.Source) (auditor, error) {
	limit := max(r.opts.Memory, 2*r.groupShare())
	reserve := func(bytes int64) (func(), error) {
		if bytes > limit {
			return nil, fmt.Errorf("checking it needs a buffer of %d bytes; %w", bytes, errBufferTooLarge)
		}
		return func() {}, nil
	}
	o := audit.Options{NameMapping: src.Table.Metadata().NameMapping(), ReserveChunk: reserve, ReservePages: reserve, ReserveRows: reserve}
	storage, err := src.Open(ctx)
	return auditor{tbl: src.Table, storage: storage, opts: o}, err
}

// forGroup returns a copy of a that reads all fields that the outputs of g have.
func (a auditor) forGroup(g planner.Group) auditor {
	a.opts.Schema = a.tbl.Schema()
	if hasLineage(a.tbl, g) {
		a.opts.Schema = iceberg.SchemaWithRowLineage(a.opts.Schema)
	}
	return a
}

// entryOf returns what the table says about the data or equality delete file f.
func (a auditor) entryOf(f snapshot.File) audit.Entry {
	e := audit.Entry{File: f.Data, FirstRowID: f.FirstRowID, Sequence: f.SequenceNumber, Copies: a.copies[f.Data.FilePath()]}
	if f.Data.ContentType() == iceberg.EntryContentData {
		e.Spec = a.tbl.Metadata().PartitionSpecByID(int(f.Data.SpecID()))
	}
	return e
}

// open opens the data or equality delete file f, calls use with the file and its manifest entry, and closes the file.
// An error is a parquet.FileError.
func (a auditor) open(f snapshot.File, use func(*audit.File, audit.Entry) error) error {
	return parquet.InFile(f.Data.FilePath(), a.withFile(f.Data, func(in io.ReaderAt, size int64) error {
		file, err := audit.Open(in, size, a.opts)
		if err != nil {
			return err
		}
		return use(file, a.entryOf(f))
	}))
}

// withFile is tableio.WithFile for df. If only parts of the file may be needed, it starts with the footer, and not with
// a download of the first megabytes.
func (a auditor) withFile(df iceberg.DataFile, read func(in io.ReaderAt, size int64) error) error {
	var storage iceio.IO = a.storage
	if ranges := a.storage.Ranges(); ranges != nil && df.FileSizeBytes() > maxWholeFetchBytes {
		storage = tailOpener{IO: storage, ranges: ranges, size: df.FileSizeBytes()}
	}
	return tableio.WithFile(storage, df.FilePath(), read)
}

// tailOpener opens a file of a known size by fetching its tail.
type tailOpener struct {
	iceio.IO

	ranges tableio.Ranges
	size   int64
}

func (o tailOpener) Open(name string) (iceio.File, error) {
	in, _, err := o.ranges.OpenTail(name, o.size)
	return in, err
}

// markUnreadable makes datafile.IsUnusable true for an error that shows that package audit cannot read an input. Such
// a file cannot be verified, so it is skipped. Any other error is returned as it is.
func markUnreadable(err error) error {
	if errors.Is(err, audit.ErrCorrupt) || errors.Is(err, audit.ErrUnsupported) || errors.Is(err, errBufferTooLarge) {
		return outcome.Mark(datafile.ErrUnsupported, err)
	}
	return err
}
