package engine

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/tabletest"
)

// The footers of the inputs omit the minimum and maximum of a row group that has a very long value.
func TestBounds_CoverOversizedValues(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		for _, partitioned := range []bool{false, true} {
			t.Run(fmt.Sprintf("v%s partitioned=%t", version, partitioned), func(t *testing.T) {
				spec := *iceberg.UnpartitionedSpec
				if partitioned {
					spec = iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "day", Transform: iceberg.IdentityTransform{}})
				}
				e := newFixture(t, iceberg.NewSchema(0,
					iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
					iceberg.NestedField{ID: 2, Name: "a.b", Type: iceberg.PrimitiveTypes.String},
					iceberg.NestedField{ID: 3, Name: "day", Type: iceberg.PrimitiveTypes.Date},
				), spec, iceberg.Properties{"format-version": version, "write.parquet.row-group-limit": "10"})
				for i := range 3 {
					var rows []string
					for j := range 10 {
						value := fmt.Sprintf("b%d", j)
						if i == 1 {
							value = strings.Repeat("z", 5000)
						}
						rows = append(rows, fmt.Sprintf(`{"id":%d,"a.b":%q,"day":"2026-11-30"}`, 10*i+j, value))
					}
					e.AppendJSON(rows...)
				}

				out := e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})

				require.Len(t, out.results, 1)
				require.Len(t, out.results[0].Outputs, 1)
				df := out.results[0].Outputs[0]
				require.Greater(t, len(df.SplitOffsets()), 1, "several row groups")
				assert.Equal(t, strings.Repeat("z", 15)+"{", string(df.UpperBoundValues()[2]))
				assert.Equal(t, "b0", string(df.LowerBoundValues()[2]))
				assert.EqualValues(t, 30, df.ValueCounts()[2])
				assert.EqualValues(t, 0, df.NullValueCounts()[2])

				found := 0
				_, batches, err := e.Load().Scan(table.WithRowFilter(iceberg.GreaterThan(iceberg.Reference("a.b"), "c"))).ToArrowRecords(t.Context())
				require.NoError(t, err)
				for rec, err := range batches {
					require.NoError(t, err)
					found += int(rec.NumRows())
					rec.Release()
				}
				assert.Equal(t, 10, found)
			})
		}
	}
}

// An empty string is a valid bound. If it were dropped, readers could not prune the file.
func TestBounds_EmptyString(t *testing.T) {
	e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "s", Type: iceberg.PrimitiveTypes.String}), *iceberg.UnpartitionedSpec, nil)
	for range 6 {
		e.AppendJSON(`{"s":""}`, `{"s":"m"}`)
	}

	out := e.compact(planner.Options{}, Options{})

	df := out.results[0].Outputs[0]
	assert.Equal(t, map[int][]byte{1: {}}, df.LowerBoundValues())
	assert.Equal(t, map[int][]byte{1: []byte("m")}, df.UpperBoundValues())
	data, _ := e.Files()
	assert.Equal(t, map[int][]byte{1: {}}, data[0].LowerBoundValues(), "in the manifest")
}

// rewriteEachKind passes check the first output of each kind of rewrite. The table
// has the columns s, d, p and l. Each element of files holds the rows of a data file.
func rewriteEachKind(t *testing.T, props iceberg.Properties, files [][]string, check func(*testing.T, iceberg.DataFile)) {
	t.Helper()
	for _, kind := range []string{"bin-pack", "partition evolution", "variant"} {
		t.Run(kind, func(t *testing.T) {
			p := iceberg.PrimitiveTypes
			fields := []iceberg.NestedField{
				{ID: 1, Name: "s", Type: p.String}, {ID: 2, Name: "d", Type: p.Float64},
				{ID: 3, Name: "p", Type: p.Int32}, {ID: 4, Name: "l", Type: &iceberg.ListType{ElementID: 5, Element: p.String}},
			}
			if kind == "variant" {
				fields = append(fields, iceberg.NestedField{ID: 6, Name: "v", Type: iceberg.VariantType{}})
			}
			e := newFixture(t, iceberg.NewSchema(0, fields...), *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
			stored, err := table.SchemaToArrowSchema(iceberg.NewSchema(0, fields[:4]...), nil, true, false)
			require.NoError(t, err)
			for _, rows := range files { // Deleting the extra row prevents moving pages.
				e.addFile(externalFile{fields: stored.Fields(), rows: append(slices.Clone(rows), `{"p":9}`)})
			}
			e.commitKeys(externalFile{fields: []arrow.Field{intKey(3, "p")}, rows: []string{`{"p":9}`}}, 3)
			e.Commit(func(tx *table.Transaction) {
				require.NoError(t, tx.SetProperties(props))
				if kind == "partition evolution" {
					require.NoError(t, tx.UpdateSpec(true).AddIdentity("p").Commit())
				}
			})

			df := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})[0].Outputs[0]
			info, err := os.Stat(strings.TrimPrefix(df.FilePath(), "file://"))
			require.NoError(t, err)
			assert.Equal(t, info.Size(), df.FileSizeBytes())
			check(t, df)
		})
	}
}

// footerBounds returns the minimum and maximum of a leaf column in each row group. Missing bounds are nil.
func footerBounds(t *testing.T, df iceberg.DataFile, leaf int) (bounds [][2][]byte) {
	t.Helper()
	footer := footerOf(t, df)
	for _, group := range footer.RowGroups {
		s := group.Columns[leaf].MetaData.Statistics
		bounds = append(bounds, [2][]byte{s.MinValue, s.MaxValue})
	}
	return bounds
}

// arrow-go's reader takes a missing bound to be empty, so a long value must not cause one to be omitted.
func TestBounds_LongValuesAreTruncated(t *testing.T) {
	long := fmt.Sprintf(`{"s":%q,"d":1}`, strings.Repeat("z", 4097))
	files := [][]string{{`{"s":"a","d":1}`, `{"s":"b","d":1}`, `{"s":"c","d":1}`, long}}
	rewriteEachKind(t, iceberg.Properties{table.ParquetRowGroupLimitKey: "2"}, files, func(t *testing.T, df iceberg.DataFile) {
		assert.Equal(t, strings.Repeat("z", 15)+"{", string(df.UpperBoundValues()[1]))
		assert.Contains(t, df.UpperBoundValues(), 2)
		assert.Equal(t, [][2][]byte{{[]byte("a"), []byte("b")}, {[]byte("c"), []byte(strings.Repeat("z", 63) + "{")}}, footerBounds(t, df, 0))
	})
}

func TestBounds_CoverBatchOfEmptyStrings(t *testing.T) {
	files := [][]string{{`{"s":"","l":[""],"p":1}`}, {`{"s":"m","l":["m"],"p":2}`, `{"s":"n","l":["n"],"p":2}`}}
	rewriteEachKind(t, nil, files, func(t *testing.T, df iceberg.DataFile) {
		assert.Empty(t, df.LowerBoundValues()[1])
		assert.Equal(t, []byte{}, footerBounds(t, df, 0)[0][0])
		assert.Equal(t, []byte{}, footerBounds(t, df, 3)[0][0])
	})
}

func TestBounds_OmittedForNaNs(t *testing.T) {
	files := [][]string{{`{"s":"a","d":1}`, `{"s":"b","d":"NaN"}`}}
	rewriteEachKind(t, nil, files, func(t *testing.T, df iceberg.DataFile) {
		assert.Equal(t, [][2][]byte{{nil, nil}}, footerBounds(t, df, 1))
		assert.Equal(t, [][2][]byte{{[]byte("a"), []byte("b")}}, footerBounds(t, df, 0))
	})
}

// Polars truncates bounds without saying so.
func TestBounds_ExactOnlyIfKnown(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	raw, rows := movableFile(t, compress.Codecs.Zstd, false)
	raw, err := rewritetest.EditMetadata(raw, func(*parquet.PageHeader) {}, func(m *parquet.FileMetaData) {
		m.CreatedBy = "Polars"
		s := m.RowGroups[0].Columns[1].Meta.Statistics
		s.Min, s.Max, s.MinExact, s.MaxExact = []byte("val"), []byte("vam"), nil, nil
	})
	require.NoError(t, err)
	e.addRawFile(raw, rows)

	for range 2 { // The second pass rewrites the output of the first.
		res := e.compact(planner.Options{RewriteAll: true}, Options{}).results[0]
		footer := footerOf(t, res.Outputs[0])

		numbers, texts := footer.RowGroups[0].Columns[0].MetaData.Statistics, footer.RowGroups[0].Columns[1].MetaData.Statistics
		assert.True(t, numbers.GetIsMinValueExact() && numbers.GetIsMaxValueExact())
		assert.Equal(t, "vam", string(texts.MaxValue))
		assert.False(t, texts.GetIsMinValueExact() || texts.GetIsMaxValueExact())
	}
}

// Iceberg Java compares UUIDs as signed numbers, so it takes bounds on both sides of 0x80 to cover nothing.
func TestBounds_OmittedForUUIDsOfBothSigns(t *testing.T) {
	const low, middle, high = "10000000-0000-4000-8000-000000000000", "70000000-0000-4000-8000-000000000000", "f0000000-0000-4000-8000-000000000000"
	uuids := iceberg.PrimitiveTypes.UUID
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "both", Type: uuids}, iceberg.NestedField{ID: 2, Name: "positive", Type: uuids})
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, nil)
	tabletest.Append(t, e.Load(), fmt.Sprintf(`[{"both":%q,"positive":%q}]`, low, low))
	tabletest.Append(t, e.Load(), fmt.Sprintf(`[{"both":%q,"positive":%q}]`, high, middle))

	for range 2 { // The second pass rewrites the output of the first.
		df := e.compact(planner.Options{RewriteAll: true}, Options{Verify: true}).results[0].Outputs[0]
		assert.Equal(t, []int{2}, slices.Collect(maps.Keys(df.LowerBoundValues())))
		assert.Equal(t, []int{2}, slices.Collect(maps.Keys(df.UpperBoundValues())))
		assert.Equal(t, [][2][]byte{{nil, nil}}, footerBounds(t, df, 0))
		assert.Equal(t, [][2][]byte{{df.LowerBoundValues()[2], df.UpperBoundValues()[2]}}, footerBounds(t, df, 1))
	}
}
