package splice

import (
	"cmp"
	"fmt"
	"slices"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
)

const (
	// streamBufferBytes is the read size for streaming a column chunk.
	streamBufferBytes = 4 << 20
	// maxPageHeaderBytes allows for the statistics in the header of a page that is streamed.
	maxPageHeaderBytes = 256 << 10
)

// Values calls visit at least once for every non-null value of a column of the file's schema, in no
// particular order. It holds one page at a time. For a fully dictionary-encoded chunk, only the dictionary
// page is read. Values returns the number of other chunks.
//
// Values are PLAIN-encoded, without the length prefix of byte arrays, and valid only during the call. The
// file must have been opened with OpenFile, and errors are as for that.
func (f *File) Values(i int, o column.Options, visit func(value []byte)) (decoded int, err error) {
	origin := f.origins[i]
	if origin.Default != nil && f.Footer.NumRows > 0 {
		visit(origin.Default)
	}
	if origin.Source < 0 || origin.Ancestor != nil {
		return 0, nil
	}

	for _, rg := range f.RowGroups() {
		m := rg.metadata().Columns[origin.Source].Meta
		if s := m.Statistics; s != nil && s.NullCount != nil && *s.NullCount == m.NumValues {
			continue
		}

		size := m.TotalCompressed
		onlyDictionary := isDictionaryEncoded(m)
		if onlyDictionary {
			size = m.DataPageOffset - m.Start()
		} else {
			decoded++
		}

		values := column.NewValueVisitor(f.Schema.Columns()[i].Descriptor, f.Schema.Stored(origin.Source), m.Codec, origin.Conversion, o)
		err := f.forEachPage(m.Start(), size, o, func(p parquet.Page) error { return values.AddPage(p, onlyDictionary, visit) })
		if err != nil {
			return decoded, fmt.Errorf("row group %d: %w", rg.Index, err)
		}
	}
	return decoded, nil
}

// forEachPage streams the pages in a range of the file.
func (f *File) forEachPage(offset, size int64, o column.Options, visit func(parquet.Page) error) (err error) {
	var buffered []byte // starts at offset
	fill := func(n int64) {
		n = min(n, size)
		if int64(len(buffered)) < n && err == nil {
			var more []byte
			more, err = f.readRange(offset+int64(len(buffered)), min(size, max(n, streamBufferBytes))-int64(len(buffered)))
			buffered = slices.Concat(buffered, more)
		}
	}

	for size > 0 {
		if fill(maxPageHeaderBytes); err != nil {
			return err
		}
		if h, n, headerErr := parquet.ReadPageHeader(buffered); headerErr == nil {
			if int64(h.Compressed) > o.InputPageLimit() && int64(h.Compressed) <= size {
				return &column.PageSizeError{Bytes: int64(h.Compressed)}
			}
			fill(min(int64(n)+int64(h.Compressed), maxPageHeaderBytes+o.InputPageLimit()))
		}

		page, parseErr := parquet.ParsePage(buffered)
		if err = cmp.Or(err, parseErr); err == nil {
			err = visit(page)
		}
		if err != nil {
			return err
		}
		buffered = buffered[len(page.Raw):]
		offset += int64(len(page.Raw))
		size -= int64(len(page.Raw))
	}
	return nil
}

// isDictionaryEncoded reports whether all data pages of a chunk are known to be dictionary-encoded.
// Without encoding_stats it relies on the list of encodings, where PLAIN indicates a dictionary
// fallback. V2 writers also list PLAIN for the dictionary page itself, so the result is false for
// them.
func isDictionaryEncoded(m *parquet.ColumnMetaData) bool {
	offset := m.DictionaryOffset
	hasDictionaryPage := offset != nil && m.Start() == *offset && m.DataPageOffset-*offset <= m.TotalCompressed
	if !hasDictionaryPage || !slices.ContainsFunc(m.Encodings, parquet.Encoding.IsDictionary) {
		return false
	}

	if pages := m.EncodingStats; len(pages) > 0 {
		return !slices.ContainsFunc(pages, func(p parquet.PageEncodingStats) bool {
			return p.Type != parquet.DictionaryPage && p.Count > 0 && !p.Encoding.IsDictionary()
		})
	}
	return !slices.ContainsFunc(m.Encodings, func(e parquet.Encoding) bool {
		return !e.IsDictionary() && e != parquet.RLE && e != parquet.BitPacked
	})
}
