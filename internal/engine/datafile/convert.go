package datafile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	arrowparquet "github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/schema"
	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet"
)

// scanInputs describes how the files of a scan must be prepared for iceberg-go's reader.
type scanInputs struct {
	conversions map[string]conversions // by path
	vectors     map[string]bool        // paths of Puffin files, whose reader verifies their checksums
	tempDir     string
}

func newScanInputs(files []snapshot.File, o ReadOptions) scanInputs {
	inputs := scanInputs{conversions: make(map[string]conversions), vectors: make(map[string]bool), tempDir: o.TempDir}
	for _, f := range files {
		if c := o.Footers.conversionsFor(f); c.needed() {
			inputs.conversions[f.Data.FilePath()] = c
		}
		if v := f.Applied.Vector; v != nil {
			inputs.vectors[v.Path()] = true
		}
	}
	return inputs
}

// scanStorage is the FileIO of iceberg-go's reader. It verifies page checksums, and converts the columns
// that iceberg-go cannot read. Rows, row order and file paths are unchanged, so deletes still apply. A file
// is converted each time it is opened, and the converted columns are kept in a temporary file.
type scanStorage struct {
	iceio.IO
	inputs scanInputs
}

func (s scanStorage) Open(name string) (iceio.File, error) {
	in, err := s.IO.Open(name)
	if err == nil && !s.inputs.vectors[name] {
		in, err = verifyPages(in, name)
	}
	columns := s.inputs.conversions[name]
	if err != nil || !columns.needed() {
		return in, err
	}

	var out *convertedFile
	err = catchPanic(func() (err error) {
		out, err = newConvertedFile(in, columns, s.inputs.tempDir)
		return err
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("convert columns: %w", err), in.Close())
	}
	return out, nil
}

// convertedFile is a virtual Parquet file: the original file, then the converted column chunks,
// then a new footer that points to them.
type convertedFile struct {
	*io.SectionReader
	file  iceio.File
	spill *os.File
}

func (f *convertedFile) Stat() (fs.FileInfo, error) { return f.file.Stat() } //nolint:wrapcheck // a transparent decorator

func (f *convertedFile) Close() error { return errors.Join(f.file.Close(), f.spill.Close()) }

// newConvertedFile converts the given columns of in. On success, the result owns in.
func newConvertedFile(in iceio.File, columns conversions, dir string) (_ *convertedFile, err error) {
	size, err := in.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, fmt.Errorf("find end of file: %w", err)
	}

	spill, err := os.CreateTemp(dir, "compactor-columns-*")
	if err != nil {
		return nil, fmt.Errorf("create file for converted columns: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, spill.Close())
		}
	}()

	// An unlinked file is freed when it is closed, even if the process crashes.
	if err := os.Remove(spill.Name()); err != nil {
		return nil, fmt.Errorf("unlink file for converted columns: %w", err)
	}

	props := arrowparquet.NewReaderProperties(nil)
	props.BufferedStreamEnabled, props.BufferSize = true, columnBufferBytes
	pf, err := file.NewParquetReader(in, file.WithReadProps(props))
	if err != nil {
		return nil, fmt.Errorf("open file: %w", err)
	}
	footer, err := editableFooter(pf.MetaData())
	if err != nil {
		return nil, err
	}

	chunkBytes, err := convertAll(pf.MetaData().Schema, footer, columns, reencoder{in: in, inputSize: size, out: spill})
	if err != nil {
		return nil, err
	}
	annotateVariants(footer, columns.variants)

	trailer := footer.Append(nil)
	trailer = binary.LittleEndian.AppendUint32(trailer, uint32(len(trailer)))
	if _, err := spill.Write(append(trailer, "PAR1"...)); err != nil {
		return nil, fmt.Errorf("write footer: %w", err)
	}

	totalBytes := size + chunkBytes + int64(len(trailer)) + 4
	out := &convertedFile{file: in, SectionReader: io.NewSectionReader(concatReader{in, spill, size}, 0, totalBytes), spill: spill}
	return out, checkUnconvertedColumns(pf, out, columns.timestamps)
}

// convertAll re-encodes the columns, updates footer and returns the number of bytes written.
func convertAll(sc *schema.Schema, footer *parquet.FileMetaData, columns conversions, r reencoder) (int64, error) {
	r.offset = r.inputSize
	for _, c := range columns.timestamps {
		if c.keptUnit == 0 {
			if err := r.writeColumn(footer, c.column, sc.Column(c.column), c.target()); err != nil {
				return 0, err
			}
		}
		if err := c.annotate(footer); err != nil {
			return 0, err
		}
	}

	for _, i := range columns.fixedDelta {
		if err := r.writeColumn(footer, i, sc.Column(i), fixedDeltaTarget(sc.Column(i).TypeLength())); err != nil {
			return 0, err
		}
	}
	return r.offset - r.inputSize, nil
}

// checkUnconvertedColumns verifies that the other columns kept their types. The new footer is
// written by the splice engine's encoder, which drops annotations that it does not know.
func checkUnconvertedColumns(before *file.Reader, converted *convertedFile, columns []timestampColumn) error {
	after, err := file.NewParquetReader(converted)
	if err != nil {
		return fmt.Errorf("open file with converted columns: %w", err)
	}

	for i := range before.MetaData().Schema.NumColumns() {
		a, b := before.MetaData().Schema.Column(i), after.MetaData().Schema.Column(i)
		if slices.ContainsFunc(columns, func(c timestampColumn) bool { return c.column == i }) {
			continue
		}

		// Some writers also set a type length on numeric columns, where it has no meaning.
		sameLength := a.PhysicalType() != arrowparquet.Types.FixedLenByteArray || a.TypeLength() == b.TypeLength()
		sameType := a.LogicalType().Equals(b.LogicalType()) && a.PhysicalType() == b.PhysicalType() && sameLength
		sameLevels := a.MaxDefinitionLevel() == b.MaxDefinitionLevel() && a.MaxRepetitionLevel() == b.MaxRepetitionLevel()
		if !sameType || !sameLevels || a.Path() != b.Path() {
			return fmt.Errorf("%w: the type of column %s cannot be preserved while other columns are converted", ErrUnsupported, a.Path())
		}
	}
	return nil
}

// editableFooter returns a copy of a footer that can be modified and serialized.
func editableFooter(meta *metadata.FileMetaData) (*parquet.FileMetaData, error) {
	var raw bytes.Buffer
	if _, err := meta.WriteTo(&raw, nil); err != nil {
		return nil, fmt.Errorf("copy footer: %w", err)
	}
	footer, err := parquet.ReadFooter(raw.Bytes())
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnreadable, err)
	}

	for i := range footer.Schema {
		// Older writers mark decimals only with the legacy converted type.
		if e := &footer.Schema[i]; e.Converted != nil && *e.Converted == parquet.ConvertedDecimal {
			e.Logical = parquet.LogicalType{Kind: parquet.LogicalDecimal, Precision: e.Precision, Scale: e.Scale}
		}
	}
	return footer, nil
}

// checkPageCompression returns ErrUnsupported if compressed pages are marked as uncompressed.
// iceberg-go would interpret the compressed bytes as values.
func checkPageCompression(pf *file.Reader, in io.ReaderAt) error {
	if !strings.HasPrefix(pf.MetaData().GetCreatedBy(), parquet.LegacyArrowPrefix) {
		return nil
	}

	footer, err := editableFooter(pf.MetaData())
	if err != nil {
		return err
	}
	mislabeled, err := footer.MislabelsCompression(in)
	if err != nil {
		return WrapReadError(err)
	}
	if mislabeled {
		return fmt.Errorf("%w: it has %s", ErrUnsupported, parquet.RuleMislabeledCompression)
	}
	return nil
}

// concatReader is the concatenation of two readers.
type concatReader struct {
	first, second io.ReaderAt
	firstSize     int64
}

func (r concatReader) ReadAt(p []byte, off int64) (int, error) {
	if off >= r.firstSize {
		return r.second.ReadAt(p, off-r.firstSize) //nolint:wrapcheck // io.EOF must not be wrapped
	}

	head := min(int64(len(p)), r.firstSize-off)
	n, err := r.first.ReadAt(p[:head], off)
	if int64(n) < head {
		return n, err //nolint:wrapcheck // as above
	}
	if int64(len(p)) == head {
		return n, nil
	}

	tail, err := r.second.ReadAt(p[head:], 0)
	return n + tail, err //nolint:wrapcheck // as above
}
