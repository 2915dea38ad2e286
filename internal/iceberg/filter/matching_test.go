package filter

import (
	"fmt"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/testing/localtable"
)

func promote(path string, to iceberg.Type) func(u *table.UpdateSchema) {
	return func(u *table.UpdateSchema) {
		u.UpdateColumn([]string{path}, table.ColumnUpdate{FieldType: iceberg.Optional[iceberg.Type]{Val: to, Valid: true}})
	}
}

// The columns' types are promoted after the first files are written.
func TestMatchingPaths_TypePromotion(t *testing.T) {
	p := iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "i", Type: p.Int32}, iceberg.NestedField{ID: 2, Name: "f", Type: p.Float32}, iceberg.NestedField{ID: 3, Name: "s", Type: p.String})
	specOnI := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "i", Transform: iceberg.IdentityTransform{}})

	for name, spec := range map[string]iceberg.PartitionSpec{"no partitions": *iceberg.UnpartitionedSpec, "partitions": specOnI} {
		t.Run(name, func(t *testing.T) {
			e := localtable.New(t, sc, spec, nil)
			for i := range 3 {
				e.AppendJSON(fmt.Sprintf(`{"i":%d,"f":1.5,"s":"%[1]d"}`, i))
			}
			e.UpdateSchema(promote("i", p.Int64))
			e.UpdateSchema(promote("f", p.Float64))
			e.AppendJSON(`{"i":5000000000,"f":1.5,"s":"3"}`)

			for where, want := range map[string]int{"i = 1": 1, "not (i = 1 or f < 0)": 3, "i > 0 and s < '2'": 1, "s = '3'": 1, "i is null": 0} {
				tbl := e.Load()
				condition, err := Parse(where, tbl.Schema(), time.Now())
				require.NoError(t, err)
				files, err := MatchingPaths(t.Context(), tbl, condition)
				require.NoError(t, err)
				assert.Len(t, files, want, where)
			}
		})
	}
}

func TestMatchingFiles_AgreesWithPathsAndManifests(t *testing.T) {
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 3 {
		e.AppendSeries(10*i, 10)
	}
	tbl := e.Load()
	_, manifests, err := manifest.OpenSnapshot(t.Context(), tbl, tbl.CurrentSnapshot())
	require.NoError(t, err)
	condition, err := Parse("id >= 15", tbl.Schema(), time.Now())
	require.NoError(t, err)

	paths, err := MatchingPaths(t.Context(), tbl, condition)
	require.NoError(t, err)
	require.Len(t, paths, 2)

	set, err := MatchingFiles(t.Context(), tbl, condition, manifests)
	require.NoError(t, err)
	data, _ := e.Files()
	for _, df := range data {
		require.Equal(t, paths[df.FilePath()], set.Contains(df.FilePath()), df.FilePath())
	}

	matching, err := MatchingManifests(t.Context(), tbl, condition, manifests)
	require.NoError(t, err)
	var sequences []int64
	for _, m := range matching {
		sequences = append(sequences, m.SequenceNum())
	}
	require.ElementsMatch(t, []int64{2, 3}, sequences)
}
