package engine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"os"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/outcome"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/rewritetest"
)

// newPrunableTable returns a table whose output has two row groups of five pages, with IDs from 0 to 99.
func newPrunableTable(t *testing.T) *fixture {
	t.Helper()
	p := iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64}, iceberg.NestedField{ID: 2, Name: "f", Type: p.Float64},
		iceberg.NestedField{ID: 3, Name: "p", Type: p.String}, iceberg.NestedField{ID: 4, Name: "u", Type: p.UUID})
	e := newFixture(t, sc, identitySpecOnP(), iceberg.Properties{
		"write.parquet.row-group-limit": "50", "write.parquet.page-row-limit": "10", "write.parquet.bloom-filter-enabled.column.id": "true",
	})
	for file := range 10 {
		rows := []string{fmt.Sprintf(`{"id":%d,"f":"NaN","p":"a","u":"10000000-0000-0000-0000-000000000000"}`, 10*file)}
		for i := 1; i < 10; i++ {
			rows = append(rows, fmt.Sprintf(`{"id":%d,"p":"a"}`, 10*file+i))
		}
		e.AppendJSON(rows...)
	}
	return e
}

func plainLong(n int64) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(n)) }

// editedEntry is a manifest entry whose values can be changed.
type editedEntry struct {
	iceberg.DataFile

	lower, upper        map[int][]byte
	values, nulls, nans map[int]int64
	partition           map[int]any
	offsets             []int64
	size                int64
}

func editEntry(df iceberg.DataFile, edit func(*editedEntry)) iceberg.DataFile {
	e := &editedEntry{
		DataFile: df, lower: maps.Clone(df.LowerBoundValues()), upper: maps.Clone(df.UpperBoundValues()),
		values: maps.Clone(df.ValueCounts()), nulls: maps.Clone(df.NullValueCounts()), nans: maps.Clone(df.NaNValueCounts()),
		partition: df.Partition(), offsets: df.SplitOffsets(), size: df.FileSizeBytes(),
	}
	edit(e)
	return e
}

func (e *editedEntry) LowerBoundValues() map[int][]byte { return e.lower }
func (e *editedEntry) UpperBoundValues() map[int][]byte { return e.upper }
func (e *editedEntry) ValueCounts() map[int]int64       { return e.values }
func (e *editedEntry) NullValueCounts() map[int]int64   { return e.nulls }
func (e *editedEntry) NaNValueCounts() map[int]int64    { return e.nans }
func (e *editedEntry) Partition() map[int]any           { return e.partition }
func (e *editedEntry) SplitOffsets() []int64            { return e.offsets }
func (e *editedEntry) FileSizeBytes() int64             { return e.size }

func TestVerify_DetectsWrongManifestEntry(t *testing.T) {
	e := newPrunableTable(t)
	tbl, planned := e.Load(), e.plan(planner.Options{})
	res := rewriteWith(t, tbl, planned, Options{Verify: true})[0]

	for name, c := range map[string]struct {
		edit func(*editedEntry)
		want string
	}{
		"lower bound":          {func(e *editedEntry) { e.lower[1] = plainLong(1) }, "bounds for column id"},
		"upper bound":          {func(e *editedEntry) { e.upper[1] = plainLong(98) }, "bounds for column id"},
		"null count":           {func(e *editedEntry) { e.nulls[2] = 0 }, "counts for column f"},
		"string bound":         {func(e *editedEntry) { e.upper[3] = []byte("A") }, "bounds for column p"},
		"UUID bound":           {func(e *editedEntry) { e.upper[4] = make([]byte, 16) }, "bounds for column u"},
		"value count":          {func(e *editedEntry) { e.values[1]-- }, "counts for column id"},
		"NaN count":            {func(e *editedEntry) { e.nans[2] = 0 }, "counts for column f"},
		"partition value":      {func(e *editedEntry) { e.partition = map[int]any{1000: "b"} }, "partition field"},
		"missing split offset": {func(e *editedEntry) { e.offsets = e.offsets[1:] }, "split offsets"},
		"shifted split offset": {func(e *editedEntry) { e.offsets = []int64{e.offsets[0], e.offsets[1] + 1} }, "split offsets"},
		"file size":            {func(e *editedEntry) { e.size-- }, "bytes, not"},
	} {
		t.Run(name, func(t *testing.T) {
			results := []Result{NewResult(res.Group, []iceberg.DataFile{editEntry(res.Outputs[0], c.edit)}, true)}
			_, err := New(Options{}).Check(t.Context(), tbl, planned, results)
			require.ErrorIs(t, err, outcome.ErrIntegrity)
			require.ErrorContains(t, err, c.want)
		})
	}
}

func TestVerify_DetectsWrongFileMetadata(t *testing.T) {
	e := newPrunableTable(t)
	tbl, planned := e.Load(), e.plan(planner.Options{SortBy: "id"})

	for name, c := range map[string]struct {
		edit func(*column.Output)
		want string
	}{
		"chunk minimum":    {func(c *column.Output) { c.Statistics.Min = c.Statistics.Max }, "statistics"},
		"chunk maximum":    {func(c *column.Output) { c.Statistics.Max = c.Statistics.Min }, "statistics"},
		"chunk null count": {func(c *column.Output) { c.Statistics.NullCount = new(int64(50)) }, "statistics"},
		"page minimum":     {func(c *column.Output) { c.Index.Min[1] = c.Index.Max[1] }, "column index"},
		"page maximum":     {func(c *column.Output) { c.Index.Max[1] = c.Index.Min[1] }, "column index"},
		"null page":        {func(c *column.Output) { c.Index.NullPages[1] = true }, "column index"},
		"page null count":  {func(c *column.Output) { c.Index.NullCounts[1] = 1 }, "column index"},
		"order of pages":   {func(c *column.Output) { c.Index.Order = 2 }, "column index"},
		"first row":        {func(c *column.Output) { c.Locations[1].FirstRow++ }, "offset index"},
		"page offset":      {func(c *column.Output) { c.Locations[1].Offset = c.Locations[2].Offset }, "offset index"},
		"page size":        {func(c *column.Output) { c.Locations[1].Size-- }, "offset index"},
	} {
		t.Run(name, func(t *testing.T) {
			r := New(Options{}).WithFaults(Faults{BeforeChunk: func(path []string, chunk *column.Output) {
				if path[0] == "id" {
					c.edit(chunk)
				}
			}})
			results, err := r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
			require.NoError(t, err)
			require.NoError(t, results[0].Err)

			err = r.Verify(t.Context(), tbl, results)
			require.ErrorIs(t, err, outcome.ErrIntegrity)
			require.ErrorContains(t, err, c.want+" of column id")
		})
	}
}

func TestVerify_DetectsWrongBloomFilter(t *testing.T) {
	e := newPrunableTable(t)
	tbl := e.Load()
	results := rewriteWith(t, tbl, e.plan(planner.Options{}), Options{Verify: true})

	path := strings.TrimPrefix(results[0].Outputs[0].FilePath(), "file://")
	raw, err := os.ReadFile(path)
	require.NoError(t, err)
	chunk := footerOf(t, results[0].Outputs[0]).RowGroups[1].Columns[0].MetaData
	const blockBytes = 32
	clear(raw[chunk.GetBloomFilterOffset()+int64(chunk.GetBloomFilterLength())-blockBytes:][:blockBytes])
	require.NoError(t, os.WriteFile(path, raw, 0o600))

	err = New(Options{}).Verify(t.Context(), tbl, results)
	require.ErrorIs(t, err, outcome.ErrIntegrity)
	require.ErrorContains(t, err, "Bloom filter of column id")
}

func TestVerify_DetectsWrongGeometryBounds(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "g", Type: iceberg.GeometryType{}})
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
	tbl := e.appendV3(0, 7)
	results := rewriteWith(t, tbl, e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})

	results[0].Outputs[0] = editEntry(results[0].Outputs[0], func(e *editedEntry) {
		e.lower[1] = bytes.Repeat(plainLong(int64(math.Float64bits(0))), 2)
	})
	require.ErrorContains(t, New(Options{}).Verify(t.Context(), tbl, results), "bounds for column g")
}

// The bounds of an input may be wider than its values, which is no defect.
func TestCheck_AcceptsLooseInputBounds(t *testing.T) {
	e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64}), *iceberg.UnpartitionedSpec, nil)
	path, count, size := e.writeExternalFile(externalFile{fields: []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int64)}, rows: []string{`{"id":5}`}})
	b, err := iceberg.NewDataFileBuilder(e.Load().Spec(), iceberg.EntryContentData, "file://"+path, iceberg.ParquetFile, nil, nil, nil, count, size)
	require.NoError(t, err)
	df := b.LowerBoundValues(map[int][]byte{1: plainLong(0)}).UpperBoundValues(map[int][]byte{1: plainLong(9)}).Build()
	tbl := e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.AddDataFiles(t.Context(), []iceberg.DataFile{df}, nil))
	})

	res := rewriteWith(t, tbl, e.plan(planner.Options{RewriteAll: true}), Options{})[0]
	require.Equal(t, plainLong(5), res.Outputs[0].UpperBoundValues()[1])
}

// newMovableTable returns a table with three uncompressed files whose pages are moved. edit changes the metadata of the
// second file.
func newMovableTable(t *testing.T, edit func(*parquet.FileMetaData)) *fixture {
	t.Helper()
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{
		property.DictEnabledKey: "false", property.CompressionCodecKey: "uncompressed",
	})
	raw, rows := movableFile(t, compress.Codecs.Uncompressed, false)
	edited, err := rewritetest.EditMetadata(raw, func(*parquet.PageHeader) {}, edit)
	require.NoError(t, err)
	for _, file := range [][]byte{raw, edited, raw} {
		e.addRawFile(file, rows)
	}
	return e
}

// A moved page aliases its input, so a writer that changes it in place changes both sides of the comparison.
func TestVerify_DetectsChangedInputBuffer(t *testing.T) {
	e := newMovableTable(t, func(*parquet.FileMetaData) {})
	r := New(Options{}).WithFaults(Faults{BeforeChunk: func(path []string, chunk *column.Output) {
		if body := chunk.Pieces[1]; path[0] == "id" {
			body[len(body)-16]-- // The value stays within the bounds.
		}
	}})

	results, err := r.Rewrite(t.Context(), e.Load(), tableio.New(), e.plan(planner.Options{RewriteAll: true}).Groups)
	require.NoError(t, err)
	require.ErrorIs(t, results[0].Err, outcome.ErrIntegrity)
}

// The outputs are right, although they do not have the pages that the writer claims to have moved.
func TestVerify_ToleratesWrongClaim(t *testing.T) {
	e := newMovableTable(t, func(*parquet.FileMetaData) {})
	tbl, planned := e.Load(), e.plan(planner.Options{RewriteAll: true})
	var log bytes.Buffer
	r := New(Options{Logger: zerolog.New(&log)})
	moved := rewriteOnly(t, tbl, planned, r)
	require.Positive(t, moved[0].Pages.Moved)

	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.SetProperties(iceberg.Properties{property.CompressionCodecKey: "zstd"}))
	})
	encoded := rewriteOnly(t, e.Load(), planned, New(Options{}))
	require.Zero(t, encoded[0].Pages.Moved)
	moved[0].Outputs = encoded[0].Outputs

	require.NoError(t, r.Verify(t.Context(), tbl, moved))
	require.True(t, moved[0].Verified)
	require.Contains(t, log.String(), "reading the inputs again")
}

func TestVerify_ReplacesWrongStatisticsOfInput(t *testing.T) {
	for name, o := range map[string]Options{"moved": {ServerSideCopy: splice.CopyNever}, "copied": {ServerSideCopy: splice.CopyAlways}} {
		t.Run(name, func(t *testing.T) {
			e := newMovableTable(t, func(m *parquet.FileMetaData) {
				m.RowGroups[0].Columns[0].Meta.Statistics.NullCount = new(int64(7))
			})
			before := e.rows()
			tbl, planned, r := withCopyingStore(t, e.Load()), e.plan(planner.Options{RewriteAll: true}), New(o)
			results := rewriteOnly(t, tbl, planned, r)
			require.EqualValues(t, 7, results[0].Outputs[0].NullValueCounts()[1])

			checked, err := r.Check(t.Context(), tbl, planned, results)
			require.NoError(t, err)
			require.Empty(t, results[0].Skipped)
			require.Zero(t, results[0].Outputs[0].NullValueCounts()[1])
			require.Len(t, e.FilesOnDisk(), 4, "the first outputs are deleted")
			e.CommitChanges(e.Load(), Changes(results, checked))
			require.Equal(t, before, e.rows())
		})
	}
}

func TestVerify_SkipsInputWithRowOfAnotherPartition(t *testing.T) {
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "t", Transform: iceberg.TruncateTransform{Width: 100}})
	for name, c := range map[string]struct {
		file    externalFile
		skipped int
	}{
		"other value":    {externalFile{fields: []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int64)}, rows: []string{`{"id":500}`}}, 1},
		"missing column": {externalFile{fields: []arrow.Field{arrowField(2, "s", arrow.BinaryTypes.String)}, rows: []string{`{"s":"a"}`}}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			sc := iceberg.NewSchema(0,
				iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64}, iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String})
			e := newFixture(t, sc, spec, nil)
			e.AppendJSON(`{"id":1}`)
			e.AppendJSON(`{"id":2}`)
			path, count, size := e.writeExternalFile(c.file)
			b, err := iceberg.NewDataFileBuilder(e.Load().Spec(), iceberg.EntryContentData, "file://"+path, iceberg.ParquetFile, map[int]any{1000: int64(0)}, nil, nil, count, size)
			require.NoError(t, err)
			tbl := e.Commit(func(tx *table.Transaction) {
				require.NoError(t, tx.AddDataFiles(t.Context(), []iceberg.DataFile{b.Build()}, nil))
			})

			results, err := New(Options{}).RewritePart(t.Context(), tbl, tableio.New(), e.plan(planner.Options{RewriteAll: true}).Groups, 1)
			require.NoError(t, err)
			require.NotErrorIs(t, results[0].Err, outcome.ErrIntegrity)
			require.EqualValues(t, 3-c.skipped, results[0].RowsOut)
			require.Len(t, results[0].Skipped, c.skipped)
			require.ErrorContains(t, results[0].Skipped[0].Err, "outside")
		})
	}
}
