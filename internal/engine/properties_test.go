package engine

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
)

// newStructTable creates a table with nested columns and two files. The properties are set last,
// because iceberg-go cannot write with some of them.
func newStructTable(t *testing.T, props iceberg.Properties) *fixture {
	t.Helper()
	types := iceberg.PrimitiveTypes
	e := newFixture(t, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: types.Int64},
		iceberg.NestedField{ID: 2, Name: "st", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{
			{ID: 5, Name: "in", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 7, Name: "x", Type: types.Int32}}}},
			{ID: 6, Name: "a b", Type: types.String},
		}}},
		iceberg.NestedField{ID: 3, Name: "tags", Type: &iceberg.ListType{ElementID: 8, Element: types.Int32}},
		iceberg.NestedField{ID: 4, Name: "p", Type: types.Int32},
	), *iceberg.UnpartitionedSpec, nil)
	e.AppendJSON(`{"id":1,"st":{"in":{"x":7},"a b":"aaaaaaaaaaaaaaaaaaaa"},"tags":[1],"p":1}`, `{"id":2,"st":null,"tags":null,"p":1}`)
	e.AppendJSON(`{"id":3,"st":{"in":{"x":5},"a b":"mmmmmmmmmmmmmmmmmmmm"},"tags":[2],"p":1}`)
	if props != nil {
		e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.SetProperties(props)) })
	}

	return e
}

// compactEachKind compacts a struct table with and without partition evolution. It passes the committed
// data file to check.
func compactEachKind(t *testing.T, props iceberg.Properties, check func(*testing.T, *fixture, iceberg.DataFile)) {
	t.Helper()
	for _, kind := range []string{"bin-pack", "partition evolution"} {
		t.Run(kind, func(t *testing.T) {
			e := newStructTable(t, props)
			if kind == "partition evolution" {
				e.Commit(func(tx *table.Transaction) {
					require.NoError(t, tx.UpdateSpec(true).AddField("p", iceberg.IdentityTransform{}, "p").Commit())
				})
			}

			e.compactAndCompare(planner.Options{RewriteAll: true}, Options{Recompress: true})
			data, _ := e.Files()
			require.Len(t, data, 1)
			check(t, e, data[0])
		})
	}
}

func (e *fixture) boundsByName(bounds map[int][]byte) map[string]string {
	out, schema := map[string]string{}, e.Load().Schema()
	for id, bound := range bounds {
		name, _ := schema.FindColumnName(id)
		out[name] = string(bound)
	}

	return out
}

func TestManifestEntry_StructBounds(t *testing.T) {
	compactEachKind(t, nil, func(t *testing.T, e *fixture, df iceberg.DataFile) {
		lower, upper := e.boundsByName(df.LowerBoundValues()), e.boundsByName(df.UpperBoundValues())
		require.Equal(t, "\x05\x00\x00\x00", lower["st.in.x"])
		require.Equal(t, "\x07\x00\x00\x00", upper["st.in.x"])
		require.Equal(t, "aaaaaaaaaaaaaaaa", lower["st.a b"])
		require.Equal(t, "mmmmmmmmmmmmmmmn", upper["st.a b"])
		require.NotContains(t, lower, "tags.element")
	})
}

func TestManifestEntry_UnsortedOrderIDIsZero(t *testing.T) {
	compactEachKind(t, nil, func(t *testing.T, _ *fixture, df iceberg.DataFile) {
		require.Equal(t, new(0), df.SortOrderID())
	})
}

func TestTableProperties_JavaSpellings(t *testing.T) {
	props := iceberg.Properties{"write.parquet.compression-codec": "LZ4_RAW", "write.object-storage.enabled": "tRUE"}
	compactEachKind(t, props, func(t *testing.T, _ *fixture, df iceberg.DataFile) {
		chunk, _ := columnChunk(t, openParquet(t, df), 0, 1)
		require.Equal(t, compress.Codecs.Lz4Raw, chunk.Compression())
		require.Regexp(t, `/data/[01]{4}/[01]{4}/`, df.FilePath())
	})
}

func TestTableProperties_MetricsModes(t *testing.T) {
	const (
		mode   = "write.metadata.metrics.default"
		column = "write.metadata.metrics.column."
		limit  = "write.metadata.metrics.max-inferred-column-defaults"
	)
	all := []string{"id", "p", "st.a b", "st.in.x"}
	for name, c := range map[string]struct {
		props      iceberg.Properties
		sortBy     string
		tableOrder bool
		want       []string
	}{
		"invalid modes":             {props: iceberg.Properties{mode: "all", column + "id": "truncate(0)"}, want: all},
		"struct field override":     {props: iceberg.Properties{mode: "Counts", column + "st.a b": "FULL"}, want: []string{"st.a b"}},
		"limit":                     {props: iceberg.Properties{limit: "3"}, want: all[:3]},
		"limit and explicit mode":   {props: iceberg.Properties{limit: "1", mode: "full"}, want: all},
		"limit and sort column":     {props: iceberg.Properties{limit: "1"}, sortBy: "p", want: all[:2]},
		"sort order overrides none": {props: iceberg.Properties{mode: "none"}, tableOrder: true, want: all[:1]},
	} {
		t.Run(name, func(t *testing.T) {
			e := newStructTable(t, c.props)
			if c.tableOrder {
				e.setOrder(table.SortField{SourceIDs: []int{1}, Transform: iceberg.IdentityTransform{}, Direction: table.SortASC, NullOrder: table.NullsFirst})
			}

			e.compactAndCompare(planner.Options{RewriteAll: true, SortBy: c.sortBy}, Options{})
			data, _ := e.Files()
			require.Len(t, data, 1)
			require.Equal(t, c.want, slices.Sorted(maps.Keys(e.boundsByName(data[0].LowerBoundValues()))))
		})
	}
}

func TestManifestEntry_WideTableKeepsInputMetrics(t *testing.T) {
	const lastColumnMode = "write.metadata.metrics.column.c101"
	fields := make([]iceberg.NestedField, 101)
	for i := range fields {
		fields[i] = iceberg.NestedField{ID: i + 1, Name: fmt.Sprintf("c%d", i+1), Type: iceberg.PrimitiveTypes.Int64}
	}

	for inputMode, want := range map[string][]string{"full": {"c1", "c101"}, "none": {"c1"}} {
		t.Run(inputMode, func(t *testing.T) {
			e := newFixture(t, iceberg.NewSchema(0, fields...), *iceberg.UnpartitionedSpec, iceberg.Properties{lastColumnMode: inputMode})
			e.AppendJSON(`{"c1":1,"c101":2}`)
			e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.RemoveProperties([]string{lastColumnMode})) })

			e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
			data, _ := e.Files()
			require.Len(t, data, 1)
			require.Equal(t, want, slices.Sorted(maps.Keys(e.boundsByName(data[0].LowerBoundValues()))))
		})
	}
}
