package engine

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
)

func TestTableProperties_CodecIsCaseInsensitive(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 6 {
		e.AppendSeries(10*i, 10)
	}
	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.SetProperties(iceberg.Properties{property.CompressionCodecKey: "GZIP"}))
	})

	e.compactAndCompare(planner.Options{}, Options{})
}

// iceberg-go cannot write a manifest with several decimal partition fields or with invalid Avro names.
func TestRewrite_DecimalPartitionsAndSpecialNames(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "a", Type: iceberg.DecimalTypeOf(9, 2)},
		iceberg.NestedField{ID: 2, Name: "b", Type: iceberg.DecimalTypeOf(18, 4)}, iceberg.NestedField{ID: 3, Name: "s", Type: iceberg.PrimitiveTypes.String})
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, nil)
	for range 3 {
		e.AppendJSON(`{"a":"-1.28","b":"0.0001","s":""}`, `{"a":"2.55","b":"10.0000","s":"ä"}`, `{"s":null}`)
	}
	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.UpdateSpec(true).AddField("a", iceberg.IdentityTransform{}, "a/=%").
			AddField("b", iceberg.TruncateTransform{Width: 10}, "1.käse").AddField("s", iceberg.IdentityTransform{}, "st.k").Commit())
	})

	for range 2 { // The first run migrates to the new spec, and the second rewrites within it.
		e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
		data, _ := e.Files()
		require.Len(t, data, 3)
	}
}
