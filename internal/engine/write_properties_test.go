package engine

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/planner"
	"compactor/internal/testing/testenv"
)

func TestPlan_SkipsInvalidWriteProperties(t *testing.T) {
	testenv.SkipIfShort(t)
	for key, values := range map[string][]string{
		"write.parquet.compression-codec":    {"lz4", "lzo", "", "zip"},
		"write.parquet.compression-level":    {"fast"},
		"write.target-file-size-bytes":       {"-1", "0", "512m"},
		"write.parquet.row-group-limit":      {"-5", "many"},
		"write.parquet.row-group-size-bytes": {"0"},
		"write.parquet.page-size-bytes":      {"-1"},
		"write.parquet.page-row-limit":       {"x"},
		"write.parquet.dict-size-bytes":      {"-2"},
	} {
		for _, value := range values {
			t.Run(key+"="+value, func(t *testing.T) {
				e := newFixture(t, idStringSchema, *iceberg.UnpartitionedSpec, nil)
				for i := range 6 {
					e.appendSeries(10*i, 10)
				}
				require.NotEmpty(t, e.plan(planner.Options{}).Groups)
				e.commit(func(tx *table.Transaction) { require.NoError(t, tx.SetProperties(iceberg.Properties{key: value})) })

				plan := e.plan(planner.Options{})
				assert.Empty(t, plan.Groups)
				require.Len(t, plan.Skipped, 1)
				assert.Contains(t, plan.Skipped[0].Reason, key)
				assert.Equal(t, 6, plan.Skipped[0].Files)
			})
		}
	}
}

func TestTableProperties_CodecIsCaseInsensitive(t *testing.T) {
	e := newFixture(t, idStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 6 {
		e.appendSeries(10*i, 10)
	}
	e.commit(func(tx *table.Transaction) {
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
		e.appendJSON(`{"a":"-1.28","b":"0.0001","s":""}`, `{"a":"2.55","b":"10.0000","s":"ä"}`, `{"s":null}`)
	}
	e.commit(func(tx *table.Transaction) {
		require.NoError(t, tx.UpdateSpec(true).AddField("a", iceberg.IdentityTransform{}, "a/=%").
			AddField("b", iceberg.TruncateTransform{Width: 10}, "1.käse").AddField("s", iceberg.IdentityTransform{}, "st.k").Commit())
	})

	for range 2 { // The first run migrates to the new spec, and the second rewrites within it.
		e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
		data, _ := e.files()
		require.Len(t, data, 3)
	}
}
