package datafile

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/compute"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/parquet/rowsort"
)

// BoundsGuard keeps wrong bounds out of the files that iceberg-go writes, as a Writer does for its own
// file. The rows must pass through Rows, and the files through Storage. It is safe for concurrent use.
type BoundsGuard struct {
	Schema     *iceberg.Schema
	Partitions rowsort.Order // the partition keys, if the rows have several partitions

	mu    sync.Mutex
	nans  nanChunks // row groups are not known in advance, so all NaNs count toward row 0
	files map[string]WrittenFile
}

// WrittenFile is a finished file. Footer still has the bounds that were removed from the file.
type WrittenFile struct {
	Footer *metadata.FileMetaData
	Bytes  int64
}

// File returns the file that was created under a name.
func (g *BoundsGuard) File(name string) WrittenFile {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.files[name]
}

// Rows returns the batches split by partition. iceberg-go would otherwise copy the rows of each
// partition, which undoes withValueBuffers.
func (g *BoundsGuard) Rows(ctx context.Context, in Rows) Rows {
	return func(yield func(arrow.RecordBatch, error) bool) {
		for rec, err := range in {
			var ends []int64
			if err == nil {
				g.observe(rec)
				ends, err = g.Partitions.RunEnds(rec)
			}
			if err != nil {
				yield(nil, err)
				return
			}

			var start int64
			for _, end := range ends {
				part, err := copyRows(ctx, rec, start, end)
				if !yield(part, err) || err != nil {
					return
				}
				start = end
			}
		}
	}
}

func (g *BoundsGuard) observe(rec arrow.RecordBatch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.nans == nil {
		g.nans = make(nanChunks)
	}
	for i := range g.Schema.NumFields() {
		g.nans.add(g.Schema.Field(i), rec.Column(i), 0)
	}
}

// copyRows returns a range of rows that is safe to write.
func copyRows(ctx context.Context, rec arrow.RecordBatch, start, end int64) (arrow.RecordBatch, error) {
	if end-start == rec.NumRows() {
		return withValueBuffers(rec), nil
	}

	rows := array.NewInt64Builder(memory.DefaultAllocator)
	for row := start; row < end; row++ {
		rows.Append(row)
	}
	taken, err := compute.Take(ctx, *compute.DefaultTakeOptions(), compute.NewDatumWithoutOwning(rec), compute.NewDatumWithoutOwning(rows.NewArray()))
	if err != nil {
		return nil, fmt.Errorf("select the rows of a partition: %w", err)
	}
	return withValueBuffers(taken.(*compute.RecordDatum).Value), nil //nolint:forcetypeassert // Take returns the kind of its input.
}

// isUntrusted reports whether the bounds of a column may exclude values. iceberg-go builds the columns
// of shredded variants itself, so their NaNs and empty strings are unknown.
func (g *BoundsGuard) isUntrusted(leaf *schema.Column, _ int64) bool {
	id := int(leaf.SchemaNode().FieldID())
	errorProne := slices.Contains([]parquet.Type{parquet.Types.ByteArray, parquet.Types.Float, parquet.Types.Double}, leaf.PhysicalType())
	return g.nans[chunkID{fieldID: id}] || id < 0 && leaf.Name() == "typed_value" && errorProne
}

// Storage returns storage whose new files get a footer without untrusted bounds when they are closed.
func (g *BoundsGuard) Storage(storage iceio.WriteFileIO) iceio.IO { return guardedStorage{storage, g} }

type guardedStorage struct {
	iceio.WriteFileIO
	guard *BoundsGuard
}

func (s guardedStorage) Create(name string) (iceio.FileWriter, error) {
	w, err := s.WriteFileIO.Create(name)
	if err != nil {
		return nil, err //nolint:wrapcheck // a transparent decorator
	}
	return &guardedFile{target: w, name: name, guard: s.guard}, nil
}

// guardedFile retains its last three writes. arrow-go ends a file with the footer, its length and
// the magic number.
type guardedFile struct {
	target iceio.FileWriter
	name   string
	guard  *BoundsGuard
	size   int64
	last   [3][]byte
}

func (f *guardedFile) Write(p []byte) (int, error) {
	f.last = [3][]byte{f.last[1], f.last[2], append(f.last[0][:0], p...)}
	n, err := f.target.Write(p)
	f.size += int64(n)
	return n, err //nolint:wrapcheck // a transparent decorator
}

func (f *guardedFile) ReadFrom(src io.Reader) (int64, error) {
	return io.Copy(struct{ io.Writer }{f}, src) //nolint:wrapcheck // a transparent decorator
}

func (f *guardedFile) Close() error { return errors.Join(f.finish(), f.target.Close()) }

func (f *guardedFile) finish() error {
	raw, length := f.last[0], f.last[1]
	if len(length) != 4 || int(binary.LittleEndian.Uint32(length)) != len(raw) {
		return fmt.Errorf("output %s has no footer", f.name)
	}
	footer, err := metadata.NewFileMetaData(raw, nil)
	if err != nil {
		return fmt.Errorf("read footer of output %s: %w", f.name, err)
	}

	g := f.guard
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := replaceFooter(f, footer, g.isUntrusted); err != nil {
		return err
	}
	if g.files == nil {
		g.files = make(map[string]WrittenFile)
	}
	g.files[f.name] = WrittenFile{Footer: footer, Bytes: f.size}
	return nil
}
