package audit

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/parquet-go/parquet-go/format"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/rewritetest"
)

// A file stands in for its own copy. Any difference must either show as an error or a mismatch, or make Check hash the values,
// which the checksum of the source lacks.
func TestCheck_ComparesCopyWithSource(t *testing.T) {
	sc := pairSchema(t, iceberg.PrimitiveTypes.Int64)
	var rows []string
	for i := range 200 {
		rows = append(rows, fmt.Sprintf(`{"a":%d,"b":%d}`, i, -i))
	}
	cell := rewritetest.Cell{Version: "v2", Encoding: "plain", Codec: "none"}

	for name, edit := range map[string]func(*Copy, []columnChunk){
		"healthy":         nil,
		"another file":    func(c *Copy, _ []columnChunk) { c.Path = "other" },
		"shifted range":   func(c *Copy, _ []columnChunk) { c.Offset++ },
		"short range":     func(c *Copy, chunks []columnChunk) { c.Length = chunks[1].Meta.start() + chunks[1].Meta.Size - 1 },
		"swapped columns": func(_ *Copy, chunks []columnChunk) { chunks[0], chunks[1] = chunks[1], chunks[0] },
		"size":            func(_ *Copy, chunks []columnChunk) { chunks[0].Meta.Size-- },
		"codec":           func(_ *Copy, chunks []columnChunk) { chunks[0].Meta.Codec = format.Snappy },
		"value count":     func(_ *Copy, chunks []columnChunk) { chunks[0].Meta.Values++ },
		"encodings":       func(_ *Copy, chunks []columnChunk) { chunks[0].Meta.Encodings = nil },
		"bounds":          func(_ *Copy, chunks []columnChunk) { chunks[0].Meta.Statistics.Max = chunks[0].Meta.Statistics.Min },
		"null count":      func(_ *Copy, chunks []columnChunk) { chunks[0].Meta.Statistics.Nulls.V++ },
		"corrupt page":    func(*Copy, []columnChunk) {},
		"Bloom filter":    func(_ *Copy, chunks []columnChunk) { chunks[0].Meta.BloomOffset = 4 },
		"offset index": func(_ *Copy, chunks []columnChunk) {
			chunks[0].OffsetIndexOffset, chunks[0].OffsetIndexLength = chunks[1].OffsetIndexOffset, chunks[1].OffsetIndexLength
		},
		"column index": func(_ *Copy, chunks []columnChunk) {
			chunks[0].ColumnIndexOffset, chunks[0].ColumnIndexLength = chunks[1].ColumnIndexOffset, chunks[1].ColumnIndexLength
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := Entry{Numbering: &Numbering{}, Unchanged: &Unchanged{}}
			hasher, err := fileOf(t, sc, cell, batchOf(t, sc, rows...)).NewHasher(e)
			require.NoError(t, err)
			want, err := hasher.Sum(t.Context(), RowGroup{CopiedFrom: "source"})
			require.NoError(t, err)
			require.Len(t, e.Unchanged.chunks, 2)

			output := fileOf(t, sc, cell, batchOf(t, sc, rows...))
			e.Copies = []Copy{{Path: "source", Length: output.Size()}}
			if edit != nil {
				edit(&e.Copies[0], output.footer.RowGroups[0].Columns)
			}
			if name == "corrupt page" {
				clear(output.tail.Data[output.footer.RowGroups[0].Columns[1].Meta.start():][:8])
			}
			var got Checksum
			report, err := output.Check(t.Context(), e, &got)
			assert.Equal(t, edit == nil, err == nil && len(report.Mismatches) == 0 && got == want)
		})
	}
}
