package splice

import (
	"fmt"
	"slices"
	"strings"

	arrowparquet "github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
)

// streamBufferBytes is the read size for streaming a column chunk.
const streamBufferBytes = 4 << 20

// ReadOptions configures File.Values.
type ReadOptions struct {
	Pool         *parquet.CodecPool
	MaxPageBytes int64 // larger pages are unsupported
}

// Values calls visit at least once for every non-null value of a column, in no particular order.
// The file must have been opened with OpenFile. For a fully dictionary-encoded chunk, only the
// dictionary page is read. Other chunks are decoded page by page, and Values returns their number.
//
// Values are PLAIN-encoded, without the length prefix of byte arrays, and have the type
// c.SourceType. The slice passed to visit is valid only during the call. Errors are as for
// OpenFile.
func (f *File) Values(c schema.Column, r ReadOptions, visit func(value []byte)) (decoded int, err error) {
	for i := range f.Footer.RowGroups {
		m := f.Footer.RowGroups[i].Columns[c.Source].Meta
		if s := m.Statistics; m.NumValues == 0 || s != nil && s.NullCount != nil && *s.NullCount == m.NumValues {
			continue
		}

		if f.isDictionaryEncoded(i, c.Source) {
			err = f.visitDictionary(m, f.Schema.Stored(c.Source), r, visit)
		} else {
			decoded++
			err = column.VisitValues(func() (*file.Reader, error) { return f.newStreamingReader(r.MaxPageBytes) }, i, c.Source, visit)
			if err != nil && strings.Contains(err.Error(), "page size") { // arrow-go has no sentinel for this.
				err = &parquet.UnsupportedError{Rule: parquet.RulePageTooLarge, Detail: fmt.Sprintf("more than %d bytes", r.MaxPageBytes)}
			}
		}
		if err != nil {
			return decoded, fmt.Errorf("row group %d: %w", i, err)
		}
	}
	return decoded, nil
}

// isDictionaryEncoded reports whether all data pages of a chunk are known to be dictionary-encoded.
// Without encoding_stats it relies on the list of encodings, where PLAIN indicates a dictionary
// fallback. V2 writers also list PLAIN for the dictionary page itself, so the result is false for
// them.
func (f *File) isDictionaryEncoded(rowGroup, leaf int) bool {
	m := f.Footer.RowGroups[rowGroup].Columns[leaf].Meta
	offset := m.DictionaryOffset
	hasDictionaryPage := offset != nil && m.Start() == *offset && m.DataPageOffset-*offset <= m.TotalCompressed
	if !hasDictionaryPage || !slices.ContainsFunc(m.Encodings, parquet.Encoding.IsDictionary) {
		return false
	}

	extras, err := f.extras()
	if err != nil {
		return false
	}
	if pages := extras.RowGroups[rowGroup].Columns[leaf].Meta.EncodingStats; len(pages) > 0 {
		return !slices.ContainsFunc(pages, func(p parquet.PageEncodingStats) bool {
			return p.Type != parquet.DictionaryPage && p.Count > 0 && !p.Encoding.IsDictionary()
		})
	}
	return !slices.ContainsFunc(m.Encodings, func(e parquet.Encoding) bool {
		return !e.IsDictionary() && e != parquet.RLE && e != bitPacked
	})
}

// bitPacked is the deprecated level encoding. Older writers list it for columns without levels.
const bitPacked parquet.Encoding = 4

// visitDictionary reads only the dictionary page and calls visit for each entry.
func (f *File) visitDictionary(m *parquet.ColumnMetaData, desc parquet.ColumnDescriptor, r ReadOptions, visit func([]byte)) error {
	size := m.DataPageOffset - m.Start()
	if size > r.MaxPageBytes {
		return &parquet.UnsupportedError{Rule: parquet.RulePageTooLarge, Detail: fmt.Sprintf("dictionary of %d bytes", size)}
	}

	raw, err := f.readRange(m.Start(), size)
	if err != nil {
		return err
	}
	page, err := parquet.ParseChunk(raw, &parquet.ColumnMetaData{Codec: m.Codec}, desc)
	switch {
	case err != nil:
		return err
	case page.Dictionary == nil:
		return fmt.Errorf("%w: no dictionary page at the offset given in the footer", parquet.ErrCorrupt)
	case int64(page.Dictionary.Header.Uncompressed) > r.MaxPageBytes:
		return &parquet.UnsupportedError{Rule: parquet.RulePageTooLarge, Detail: fmt.Sprintf("dictionary of %d bytes", page.Dictionary.Header.Uncompressed)}
	}

	return column.VisitDictionaryValues(page, desc, r.Pool, visit)
}

// newStreamingReader returns an arrow-go reader that streams from the file's source.
func (f *File) newStreamingReader(maxPageBytes int64) (*file.Reader, error) {
	props := arrowparquet.NewReaderProperties(nil)
	props.BufferedStreamEnabled, props.BufferSize = true, streamBufferBytes
	props.MaxCompressedPageSize, props.MaxUncompressedPageSize = maxPageBytes, maxPageBytes

	footer, err := f.arrowFooter()
	if err != nil {
		return nil, fmt.Errorf("%w: read footer: %w", parquet.ErrCorrupt, err)
	}
	pf, err := file.NewParquetReader(f.verified(), file.WithReadProps(props), file.WithMetadata(footer))
	if err != nil {
		return nil, fmt.Errorf("%w: open file: %w", parquet.ErrCorrupt, err)
	}
	return pf, nil
}
