package datafile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

const (
	// pageRows is the number of rows that writers add between page size checks. Pages of long
	// values therefore exceed the configured page size.
	pageRows = 1024
	// measureBatchSize is the number of values that totalLength decodes at a time.
	measureBatchSize = 16
	// offsetWidth is the memory overhead of a string, in bytes.
	offsetWidth = 8
)

// footerInfo holds a data file's memory estimate and the conversions needed to read it.
type footerInfo struct {
	planner.FileMemory
	conversions

	keys      *keyLayout // nil for a data file without equality deletes
	plainKeys bool       // see HasPlainKeys
}

// Footers holds the results of inspecting data files and their equality deletes, by path.
type Footers map[string]*footerInfo

// Memory returns a function that estimates the memory needed to read a file. The function falls
// back to the manifest entry for files that were not inspected.
func (f Footers) Memory(tbl *table.Table) func(snapshot.File) planner.FileMemory {
	columns := planner.CountColumns(tbl.Schema())
	return func(file snapshot.File) planner.FileMemory {
		if info := f[file.Data.FilePath()]; info != nil {
			return info.FileMemory
		}
		return planner.EstimateFile(columns, file)
	}
}

// conversionsFor returns the conversions for a file, or none if it was not inspected.
func (f Footers) conversionsFor(file snapshot.File) conversions {
	if info := f[file.Data.FilePath()]; info != nil {
		return info.conversions
	}
	return conversions{}
}

// conversions lists the columns of a file that iceberg-go cannot read correctly by itself.
type conversions struct {
	constants  []constantColumn  // columns that the file does not store
	variants   []int32           // field IDs of variants that lack their annotation
	timestamps []timestampColumn // timestamps stored differently from the table's type
	fixedDelta []int             // leaf indexes of fixed-length DELTA_BYTE_ARRAY columns
}

// HasPlainKeys reports whether Read can apply the equality deletes of a file. iceberg-go finds keys by
// position and compares their stored bytes. That is correct only for top-level columns of the current
// schema that all files store in the same type, in a file without dropped columns, and not for NaNs. Use
// ReadKeys for any other key.
func (f Footers) HasPlainKeys(file snapshot.File) bool {
	info := f[file.Data.FilePath()]
	return info != nil && info.plainKeys
}

// estimateReadMemory estimates the memory needed to read a file from its footer and dictionaries.
func estimateReadMemory(pf *file.Reader) (s planner.FileMemory, err error) {
	for i := range pf.NumRowGroups() {
		group := pf.RowGroup(i)
		rows := max(1, group.NumRows())
		var decoded, pages, stored, encoded int64
		for c := range group.NumColumns() {
			chunk, err := group.MetaData().ColumnChunk(c)
			if err != nil {
				return s, fmt.Errorf("read metadata of column %d in row group %d: %w", c, i, err)
			}
			values, dictionary, err := measureColumn(group, c, chunk)
			if errors.Is(err, errLargePage) {
				err = &largePageError{chunk.PathInSchema().String(), chunk.TotalUncompressedSize()}
			}
			if err != nil {
				return s, fmt.Errorf("measure column %d in row group %d: %w", c, i, err)
			}

			size := chunk.TotalUncompressedSize()
			decoded += values
			pages += dictionary + min(size, max(planner.PageBytes, pageRows*(size/max(1, chunk.NumValues()))))
			stored += chunk.TotalCompressedSize()
			encoded += size
		}

		s.Decoded += decoded
		s.RowBytes = max(s.RowBytes, decoded/rows)
		s.DistinctRowBytes = max(s.DistinctRowBytes, encoded/rows)
		s.Chunk = max(s.Chunk, stored)
		s.Pages = max(s.Pages, pages)
		s.Encoded = max(s.Encoded, encoded)
	}
	return s, nil
}

// measureColumn returns an upper bound on a column chunk's decoded size, and the size of its
// dictionary, in bytes.
func measureColumn(group *file.RowGroupReader, column int, chunk *metadata.ColumnChunkMetaData) (decoded, dictionary int64, err error) {
	values := chunk.NumValues()
	if chunk.Type() != parquet.Types.ByteArray {
		width := int64(planner.ValueBytes)
		if chunk.Type() == parquet.Types.FixedLenByteArray {
			width += int64(group.MetaData().Schema.Column(column).TypeLength())
		}
		return values * width, reencodedBytes(group.MetaData().Schema.Column(column), chunk), nil
	}

	decoded = chunk.TotalUncompressedSize() + offsetWidth*values
	for _, encoding := range chunk.Encodings() {
		switch encoding {
		case parquet.Encodings.RLEDict, parquet.Encodings.PlainDict:
			longest, size, err := measureDictionary(group, column)
			if err != nil {
				return 0, 0, err
			}
			return decoded + longest*values, size, nil
		case parquet.Encodings.DeltaByteArray:
			total, err := totalLength(group, column)
			return decoded + total, 0, err
		}
	}
	return decoded, 0, nil
}

// measureDictionary returns the length of the longest entry and the total size of a column
// chunk's dictionary, which is its first page.
func measureDictionary(group *file.RowGroupReader, column int) (longest, size int64, err error) {
	pages, err := group.GetColumnPageReader(column)
	if err != nil {
		return 0, 0, fmt.Errorf("open dictionary: %w", err)
	}
	defer func() { err = errors.Join(err, pages.Close()) }()

	if !pages.Next() {
		return 0, 0, classifyPageError(pages.Err())
	}
	page, ok := pages.Page().(*file.DictionaryPage)
	if !ok { // The writer listed the encoding without using it.
		return 0, 0, nil
	}

	raw := page.Data()
	size = int64(len(raw))
	for len(raw) >= 4 {
		length := int(binary.LittleEndian.Uint32(raw))
		longest = max(longest, int64(length))
		raw = raw[min(len(raw), 4+length):]
	}
	return longest, size, nil
}

// totalLength returns the total size of the values in a DELTA_BYTE_ARRAY column chunk. It has to
// decode them, because the file does not record that size.
func totalLength(group *file.RowGroupReader, column int) (int64, error) {
	reader, err := group.Column(column)
	if err != nil {
		return 0, fmt.Errorf("open column: %w", err)
	}
	byteArrays, ok := reader.(*file.ByteArrayColumnChunkReader)
	if !ok {
		return 0, fmt.Errorf("open column: %T is not a byte array reader", reader)
	}

	var (
		total      int64
		values     [measureBatchSize]parquet.ByteArray
		levels     [measureBatchSize]int16
		repetition [measureBatchSize]int16
	)
	for byteArrays.HasNext() {
		rows, read, err := byteArrays.ReadBatch(measureBatchSize, values[:], levels[:], repetition[:])
		if err != nil {
			return 0, classifyPageError(err)
		}
		if rows == 0 {
			return total, classifyPageError(reader.Err())
		}
		for _, v := range values[:read] {
			total += int64(len(v))
		}
	}
	return total, classifyPageError(reader.Err())
}

// classifyPageError distinguishes an oversized page from a corrupt one. It returns nil for io.EOF.
func classifyPageError(err error) error {
	switch {
	case err == nil || errors.Is(err, io.EOF):
		return nil
	case strings.Contains(err.Error(), "page size"):
		return errors.Join(errLargePage, err)
	default:
		return fmt.Errorf("read page: %w", WrapReadError(err))
	}
}

// needed reports whether any column must be converted.
func (c conversions) needed() bool { return len(c.timestamps)+len(c.fixedDelta)+len(c.variants) > 0 }

// reencodedBytes returns the memory needed to re-encode a chunk, or 0 if it is never re-encoded.
func reencodedBytes(column *schema.Column, chunk *metadata.ColumnChunkMetaData) int64 {
	if hasNanoseconds(column) || chunk.Type() == parquet.Types.Int96 ||
		slices.ContainsFunc(chunk.Encodings(), func(e parquet.Encoding) bool { return isFixedDelta(chunk.Type(), e) }) {
		return chunk.TotalCompressedSize()
	}
	return 0
}
