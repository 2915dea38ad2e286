package splice

import (
	"bytes"
	"encoding/binary"
	"math"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
	"compactor/internal/testing/rewritetest"
)

// Leaf columns of rewritetest.EventSchema.
const regionLeaf, priceLeaf = 2, 5

func openEventFile(t *testing.T, raw []byte) *File {
	t.Helper()
	f, err := OpenBytes(raw, &schema.Resolver{Schema: rewritetest.EventSchema()}, nil)
	require.NoError(t, err)
	return f
}

// editedEventFile returns a file with one row group and page indexes, after editing its footer.
func editedEventFile(t *testing.T, edit func(*parquet.FileMetaData, []parquet.ColumnChunk)) []byte {
	t.Helper()
	raw, err := rewritetest.EventFile(rewritetest.EventSchema(), 1000, 1, false)
	require.NoError(t, err)
	f := openEventFile(t, raw)
	edit(f.Footer, f.Footer.RowGroups[0].Columns)

	footer := f.Footer.Append(nil)
	return append(binary.LittleEndian.AppendUint32(append(raw[:f.footerOffset], footer...), uint32(len(footer))), magic...)
}

func removeIndexes(_ *parquet.FileMetaData, chunks []parquet.ColumnChunk) {
	for i := range chunks {
		chunks[i] = parquet.ColumnChunk{Meta: chunks[i].Meta}
	}
}

func imitateTrino(m *parquet.FileMetaData, chunks []parquet.ColumnChunk) {
	removeIndexes(m, chunks)
	m.CreatedBy, m.ColumnOrders = "parquet-mr-trino version 476 (build n/a)", nil
}

func TestCopy_IncompleteFooters(t *testing.T) {
	complete := editedEventFile(t, func(*parquet.FileMetaData, []parquet.ColumnChunk) {})
	for name, c := range map[string]struct {
		edit    func(*parquet.FileMetaData, []parquet.ColumnChunk)
		indexed bool
	}{
		"no indexes":      {removeIndexes, false},
		"Trino":           {imitateTrino, false},
		"no column index": {func(_ *parquet.FileMetaData, c []parquet.ColumnChunk) { c[priceLeaf].ColumnIndexLength = 0 }, true},
		"no dictionary offset": {func(_ *parquet.FileMetaData, c []parquet.ColumnChunk) {
			m := c[regionLeaf].Meta
			m.DataPageOffset, m.DictionaryOffset = *m.DictionaryOffset, nil
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			o := Options{Column: columnOptions(), CopyMode: CopyAlways, CreatedBy: "compactor version 2.1.0"}
			out, _, skipped := copyAll(t, rewritetest.EventSchema(), o, complete, editedEventFile(t, c.edit))
			require.Empty(t, skipped)
			assertSameValues(t, out, complete, complete)

			groups := openEventFile(t, out).Footer.RowGroups
			for i, want := range groups[0].Columns {
				got := groups[1].Columns[i]
				assert.Equal(t, want.Meta.Statistics, got.Meta.Statistics)
				assert.Equal(t, want.Meta.DataPageOffset-want.Meta.Start(), got.Meta.DataPageOffset-got.Meta.Start())
				assert.Equal(t, c.indexed, want.OffsetIndexLength > 0)
				assert.Equal(t, c.indexed, got.OffsetIndexLength > 0)
			}
		})
	}
}

func TestCopy_RejectsDoubtfulFooters(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(*parquet.FileMetaData, []parquet.ColumnChunk)
		want parquet.Rule
	}{
		"another writer": {func(m *parquet.FileMetaData, _ []parquet.ColumnChunk) { m.CreatedBy = "parquet-mr version 1.9.0" }, RuleUnknownBounds},
		"NaN": {func(_ *parquet.FileMetaData, c []parquet.ColumnChunk) {
			c[priceLeaf].Meta.Statistics.Max = binary.LittleEndian.AppendUint64(nil, math.Float64bits(math.NaN()))
		}, RuleUnknownBounds},
		"silent truncation": {func(_ *parquet.FileMetaData, c []parquet.ColumnChunk) {
			s := c[regionLeaf].Meta.Statistics
			s.Max, s.MaxExact = bytes.Repeat([]byte("z"), 1024), nil
		}, RuleUnknownBounds},
		"value count": {func(_ *parquet.FileMetaData, c []parquet.ColumnChunk) { c[0].Meta.NumValues++ }, "1001 values in 1000 rows"},
	} {
		raw := editedEventFile(t, func(m *parquet.FileMetaData, chunks []parquet.ColumnChunk) {
			imitateTrino(m, chunks)
			c.edit(m, chunks)
		})
		_, err := openEventFile(t, raw).RowGroups()[0].PrepareCopy("file", "v1", &Options{Column: columnOptions(), CopyMode: CopyAlways})
		assert.ErrorContains(t, err, string(c.want), name)
	}
}

func TestCopy_RejectsListsFromUnknownWriters(t *testing.T) {
	raw := editedEventFile(t, func(m *parquet.FileMetaData, _ []parquet.ColumnChunk) { m.CreatedBy = "another" })
	tags, _ := rewritetest.EventSchema().FindFieldByName("tags")
	_, _, skipped := copyAll(t, iceberg.NewSchema(0, tags), Options{Column: columnOptions(), CopyMode: CopyAlways}, raw)
	require.Len(t, skipped, 1)
	assert.ErrorContains(t, skipped[0], string(RuleUnknownNulls))
}

func TestCopy_DictionaryShare(t *testing.T) {
	for percent, want := range map[int64]bool{15: true, 30: false} {
		raw := editedEventFile(t, func(m *parquet.FileMetaData, chunks []parquet.ColumnChunk) {
			removeIndexes(m, chunks)
			for _, c := range chunks {
				start := c.Meta.Start()
				c.Meta.DictionaryOffset, c.Meta.DataPageOffset = &start, start+c.Meta.TotalCompressed*percent/100
			}
		})
		rg, err := openEventFile(t, raw).RowGroups()[0].PrepareCopy("file", "v1", &Options{Column: columnOptions(), CopyMode: CopyAuto})
		assert.Equal(t, want, rg.IsCopy(), "%d%%: %v", percent, err)
	}
}
