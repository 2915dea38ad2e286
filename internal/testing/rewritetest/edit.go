package rewritetest

import (
	"encoding/binary"

	"compactor/internal/parquet"
)

// EditMetadata returns a copy of a Parquet file with editPage applied to every page header and
// editFooter applied to the footer, to imitate another writer. The copy has no page index.
func EditMetadata(raw []byte, editPage func(*parquet.PageHeader), editFooter func(*parquet.FileMetaData)) ([]byte, error) {
	const tail = 8
	end := len(raw) - tail
	m, err := parquet.ReadFooter(raw[end-int(binary.LittleEndian.Uint32(raw[end:])) : end])
	if err != nil {
		return nil, err
	}

	out := []byte("PAR1")
	for g := range m.RowGroups {
		for c := range m.RowGroups[g].Columns {
			meta := m.RowGroups[g].Columns[c].Meta
			m.RowGroups[g].Columns[c] = parquet.ColumnChunk{Meta: meta}
			pages, start := raw[meta.Start():][:meta.TotalCompressed], int64(len(out))
			meta.DictionaryOffset, meta.DataPageOffset = nil, start
			meta.BloomOffset, meta.BloomLength = 0, 0
			meta.EncodingStats = nil
			for len(pages) > 0 {
				h, n, err := parquet.ReadPageHeader(pages)
				if err != nil {
					return nil, err
				}
				editPage(h)
				size := n + int(h.Compressed)
				out = append(h.Append(out), pages[n:size]...)
				pages = pages[size:]
				if h.Type == parquet.DictionaryPage {
					meta.DictionaryOffset, meta.DataPageOffset = &start, int64(len(out))
				}
			}
			meta.TotalCompressed = int64(len(out)) - start
		}
	}

	editFooter(m)
	end = len(out)
	out = m.Append(out)
	return append(binary.LittleEndian.AppendUint32(out, uint32(len(out)-end)), "PAR1"...), nil
}
