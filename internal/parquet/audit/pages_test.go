package audit

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// listFile returns a file whose lists have more than two batches of entries. Its first element is the least, and its
// last element, which is last, the greatest.
func listFile(t *testing.T, last int64, props ...parquet.WriterProperty) *File {
	t.Helper()
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "n", Type: &iceberg.ListType{ElementID: 2, Element: iceberg.PrimitiveTypes.Int64}},
		iceberg.NestedField{ID: 3, Name: "s", Type: &iceberg.ListType{ElementID: 4, Element: iceberg.PrimitiveTypes.String}})
	withIDs, err := table.SchemaToArrowSchemaWithOptions(sc, table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(t, err)
	b := array.NewRecordBuilder(memory.DefaultAllocator, withIDs)
	defer b.Release()

	numberLists, stringLists := b.Field(0).(*array.ListBuilder), b.Field(1).(*array.ListBuilder)
	numbers, texts := numberLists.ValueBuilder().(*array.Int64Builder), stringLists.ValueBuilder().(*array.StringBuilder)
	for i := range 2*batchEntries + 100 {
		if i%1001 == 0 {
			numberLists.Append(true)
			stringLists.Append(true)
		}
		if i%97 == 1 {
			numbers.AppendNull()
			texts.AppendNull()
		} else {
			numbers.Append(int64(min(i, 1+i%251)))
			texts.Append("abcde"[:i%5])
		}
	}
	numbers.Append(last)
	rec := b.NewRecordBatch()
	defer rec.Release()

	var raw bytes.Buffer
	w, err := pqarrow.NewFileWriter(withIDs, &raw, parquet.NewWriterProperties(append(props, parquet.WithPageIndexEnabled(true))...), pqarrow.DefaultWriterProps())
	require.NoError(t, err)
	require.NoError(t, w.Write(rec))
	require.NoError(t, w.Close())
	f, err := Open(bytes.NewReader(raw.Bytes()), int64(raw.Len()), Options{Schema: sc})
	require.NoError(t, err)
	return f
}

func TestCheck_DividesLongPages(t *testing.T) {
	check := func(f *File) (sum Checksum) {
		report, err := f.Check(t.Context(), Entry{}, &sum)
		require.NoError(t, err)
		assert.Empty(t, report.Mismatches)
		return sum
	}
	onePage, plain := parquet.WithDataPageSize(1<<30), parquet.WithDictionaryDefault(false)
	want := check(listFile(t, 1000, parquet.WithDataPageSize(64<<10), plain))

	for name, props := range map[string][]parquet.WriterProperty{
		"plain":      {onePage, plain},
		"dictionary": {onePage, parquet.WithDataPageVersion(parquet.DataPageV2)},
		"deltas": {onePage, plain, parquet.WithEncodingFor("n.list.element", parquet.Encodings.DeltaBinaryPacked),
			parquet.WithEncodingFor("s.list.element", parquet.Encodings.DeltaByteArray)},
	} {
		f := listFile(t, 1000, props...)
		assert.Equal(t, want, check(f), name)

		var batches int
		require.NoError(t, f.forEachPage(t.Context(), &f.footer.RowGroups[0], f.leaves[0], nil, func(p *page) {
			assert.Greater(t, p.entries(), 2*batchEntries, name)
			batches++
		}))
		assert.Equal(t, 3, batches, name)
	}
	assert.NotEqual(t, want, check(listFile(t, 1001, onePage, plain)), "the last batch counts")
}

func TestCheck_ComparesPageIndexWithEveryBatch(t *testing.T) {
	f := listFile(t, 1000, parquet.WithDataPageSize(1<<30))
	g, leaf := &f.footer.RowGroups[0], f.leaves[0]
	for name, edit := range map[string]func(*format.ColumnIndex){
		"healthy":     nil,
		"first batch": func(index *format.ColumnIndex) { index.MinValues[0][0]++ },
		"last batch":  func(index *format.ColumnIndex) { index.MaxValues[0][0]-- },
	} {
		var mismatches []string
		c := f.newChunkCheck(g, leaf, func(structure string) { mismatches = append(mismatches, structure) })
		require.NoError(t, c.readIndexes(f))
		index := c.columnIndex
		index.MinValues[0], index.MaxValues[0] = slices.Clone(index.MinValues[0]), slices.Clone(index.MaxValues[0])
		if edit != nil {
			edit(index)
		}

		require.NoError(t, f.forEachPage(t.Context(), g, leaf, nil, func(p *page) {
			z := &p.chunk.summarizer
			c.addBatch(p, z.summarize(leaf.kind, p), z.used)
		}))
		c.finish()
		assert.Equal(t, edit != nil, slices.Contains(mismatches, "column index"), name)
	}
}

func TestChunkReader_RejectsHugeClaims(t *testing.T) {
	const entries = math.MaxInt32
	run := func(level byte, n uint64) []byte { return append(binary.AppendUvarint(nil, n<<1), level) }
	leaf := &node{element: &element{Type: thrift.New(format.Int64)}, rep: 1, def: 1}

	for want, levels := range map[string][2][]byte{
		"past the end of the page": {run(0, 5), run(0, 5)},
		"Parquet row values":       {append(run(0, 1), run(1, entries-1)...), run(0, entries)},
	} {
		var p storedPage
		for _, section := range levels {
			p.body = append(binary.LittleEndian.AppendUint32(p.body, uint32(len(section))), section...)
		}
		p.UncompressedPageSize = int32(len(p.body))
		p.DataPageHeader.V = format.DataPageHeader{NumValues: entries, RepetitionLevelEncoding: format.RLE, DefinitionLevelEncoding: format.RLE}
		r := chunkReader{leaf: leaf, stored: []storedPage{p}, totalRows: 5, pageValues: valueDecoder{leaf: leaf}}

		_, err := r.next()
		require.ErrorContains(t, err, want)
		assert.LessOrEqual(t, cap(r.page.rep), 2*batchEntries)
	}
}
