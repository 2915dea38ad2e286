package splice

import (
	"fmt"
	"slices"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
)

// HasPageIndexes reports whether every column chunk has an offset index. Column indexes do not
// count, because writers omit them for individual chunks, such as those with NaNs.
func (f *File) HasPageIndexes() bool {
	return !slices.ContainsFunc(f.Footer.RowGroups, func(g parquet.RowGroup) bool {
		return g.NumRows > 0 && slices.ContainsFunc(g.Columns, func(c parquet.ColumnChunk) bool { return c.OffsetIndexLength == 0 })
	})
}

// readIndexes reads a chunk's offset index and column index into out, if it has them.
func (rg RowGroup) readIndexes(leaf int, out *column.Output) error {
	chunk := &rg.metadata().Columns[leaf]
	if chunk.OffsetIndexLength == 0 {
		return nil
	}
	raw, err := rg.File.readIndex(chunk.OffsetIndexOffset, chunk.OffsetIndexLength)
	if err != nil {
		return err
	}
	if out.Locations, err = parquet.ReadOffsetIndex(raw); err != nil {
		return err
	}

	if chunk.ColumnIndexLength != 0 {
		if raw, err = rg.File.readIndex(chunk.ColumnIndexOffset, chunk.ColumnIndexLength); err != nil {
			return err
		}
		if out.Index, err = parquet.ReadColumnIndex(raw); err != nil {
			return err
		}
	}

	if pages := len(out.Locations); pages == 0 || (out.Index != nil && len(out.Index.NullPages) != pages) {
		return &parquet.UnsupportedError{Rule: RuleInvalidIndex}
	}
	return relocatePages(out, chunk.Meta.Start())
}

func (f *File) readIndex(off int64, n int32) ([]byte, error) {
	if n < 0 || n > maxIndexBytes || off <= 0 || off > f.footerOffset-int64(n) {
		return nil, &parquet.UnsupportedError{Rule: RuleInvalidIndex}
	}
	return f.readRange(off, int64(n))
}

// relocatePages makes page offsets relative to the chunk's start. The pages must cover the chunk
// without gaps.
func relocatePages(chunk *column.Output, start int64) error {
	// Before 1.12, parquet-mr stored the dictionary's offset as data_page_offset (PARQUET-1850).
	if chunk.DictionarySize == 0 && slices.ContainsFunc(chunk.Encodings, parquet.Encoding.IsDictionary) {
		chunk.DictionarySize = max(0, chunk.Locations[0].Offset-start)
	}

	offset := chunk.DictionarySize
	row := int64(-1)
	for i := range chunk.Locations {
		page := &chunk.Locations[i]
		page.Offset -= start
		if page.Offset != offset || page.FirstRow <= row || page.Size <= 0 {
			return fmt.Errorf("%w: page %d in the offset index does not follow the previous page", parquet.ErrCorrupt, i)
		}
		offset += int64(page.Size)
		row = page.FirstRow
	}
	if offset != chunk.Size || chunk.Locations[0].FirstRow != 0 || row >= chunk.Rows {
		return fmt.Errorf("%w: offset index does not match the column chunk", parquet.ErrCorrupt)
	}
	return nil
}
