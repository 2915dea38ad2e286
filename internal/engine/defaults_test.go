package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// fieldsWithDefaults returns a field with an initial default for each type that supports one.
func fieldsWithDefaults() map[string]iceberg.NestedField {
	p := iceberg.PrimitiveTypes
	return map[string]iceberg.NestedField{
		"boolean":        {Type: p.Bool, InitialDefault: true},
		"int":            {Type: p.Int32, InitialDefault: int32(-7)},
		"long":           {Type: p.Int64, InitialDefault: int64(1<<53 - 1)},
		"float":          {Type: p.Float32, InitialDefault: float32(-0.5)},
		"double":         {Type: p.Float64, InitialDefault: 0.1},
		"decimal":        {Type: iceberg.DecimalTypeOf(18, 2), InitialDefault: "-1.25"},
		"date":           {Type: p.Date, InitialDefault: iceberg.Date(-1)},
		"time":           {Type: p.Time, InitialDefault: iceberg.Time(86399999999)},
		"timestamp":      {Type: p.Timestamp, InitialDefault: iceberg.Timestamp(-1)},
		"timestamptz":    {Type: p.TimestampTz, InitialDefault: iceberg.Timestamp(1)},
		"timestamp_ns":   {Type: p.TimestampNs, InitialDefault: iceberg.TimestampNano(-1)},
		"timestamptz_ns": {Type: p.TimestampTzNs, InitialDefault: iceberg.TimestampNano(1)},
		"string":         {Type: p.String, InitialDefault: "käse"},
		"uuid":           {Type: p.UUID, InitialDefault: uuid.MustParse("00000000-0000-4000-8000-000000000001")},
		"binary":         {Type: p.Binary, InitialDefault: []byte{0, 255}},
		"fixed":          {Type: iceberg.FixedTypeOf(2), InitialDefault: []byte{1, 2}},
	}
}

// addColumnWithDefault adds column x with an initial default.
func (e *fixture) addColumnWithDefault(typ iceberg.Type, value iceberg.Literal, required bool) {
	e.T.Helper()
	e.Commit(func(tx *table.Transaction) {
		u := tx.UpdateSchema(true, true)
		u.AddColumn([]string{"x"}, typ, "", required, value)
		require.NoError(e.T, u.Commit())
	})
}

func TestDefaults_FillMissingColumn(t *testing.T) {
	testenv.Integration(t)
	for name, field := range fieldsWithDefaults() {
		for _, required := range []bool{true, false} {
			t.Run(fmt.Sprint(name, " required ", required), func(t *testing.T) {
				field.ID, field.Name, field.Required = 3, "x", required
				e := newFixture(t, iceberg.NewSchema(0, append(localtable.IDStringSchema.Fields(), field)...), *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
				for range 2 {
					e.addFile(externalFile{fields: []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int64)}, rows: []string{`{"id":1}`, `{"id":2}`}})
				}
				require.NotContains(t, e.rows()[0], "x=(null)")

				out := e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})

				require.Len(t, out.results, 1)
				assertExactMetrics(t, e.Load(), out.results[0].Outputs)
				footer := footerOf(t, out.results[0].Outputs[0])
				assert.GreaterOrEqual(t, footer.Schema.ColumnIndexByName("x"), 0, "the default is written to the output")
			})
		}
	}
}

func TestDefaults_IgnoreWriteDefault(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
	e.AppendSeries(0, 2)
	e.addColumnWithDefault(iceberg.PrimitiveTypes.Int64, iceberg.NewLiteral(int64(7)), false)
	e.AppendJSON(`{"id":10,"s":"a","x":null}`, `{"id":11,"s":"a","x":8}`)
	e.Commit(func(tx *table.Transaction) {
		u := tx.UpdateSchema(true, true)
		u.UpdateColumn([]string{"x"}, table.ColumnUpdate{WriteDefault: iceberg.Optional[iceberg.Literal]{Val: iceberg.NewLiteral(int64(9)), Valid: true}})
		require.NoError(t, u.Commit())
	})

	e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})

	rows := strings.Join(e.rows(), "\n")
	for _, want := range []string{"id=0/false s=41055/false x=7/false", "id=10/false s=a/false x=(null)/true", "id=11/false s=a/false x=8/false"} {
		assert.Contains(t, rows, want)
	}
}

func TestDefaults_ApplyToV2Files(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 3 {
		e.AppendSeries(3*i, 3)
	}
	e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpgradeFormatVersion(3)) })
	e.addColumnWithDefault(iceberg.PrimitiveTypes.String, iceberg.NewLiteral("default"), true)
	require.Contains(t, e.rows()[0], "x=default")

	out := e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})

	require.Len(t, out.results, 1)
	assert.False(t, out.plan.Groups[0].Lineage)
}

func TestEqualityDeletes_AddedColumn(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
	for i := range 3 {
		e.AppendSeries(3*i, 3)
	}
	e.addColumnWithDefault(iceberg.PrimitiveTypes.Int64, iceberg.NewLiteral(int64(7)), false)
	for i := range 3 {
		e.AppendJSON(fmt.Sprintf(`{"id":%d,"s":"a","x":null}`, 10+i), `{"id":100,"s":"a","x":8}`)
	}
	e.DeleteByColumns([]int{1, 3}, `{"id":2,"x":7}`, `{"id":4,"x":null}`, `{"id":10,"x":null}`)

	e.compact(planner.Options{RewriteAll: true}, Options{Verify: true})

	require.Len(t, e.rows(), 13)
	rows := strings.Join(e.rows(), "\n")
	assert.NotContains(t, rows, "id=2/")
	assert.NotContains(t, rows, "id=10/")
	assert.Contains(t, rows, "id=4/", "the row's x is the default, not null")
}

func TestEqualityDeletes_DroppedColumn(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		t.Run("v"+version, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": version})
			e.AppendJSON(`{"id":1,"s":"a"}`, `{"id":2,"s":"b"}`)
			e.AppendJSON(`{"id":3,"s":"a"}`, `{"id":4,"s":null}`)
			e.DeleteByColumn(2, `{"s":"a"}`, `{"s":null}`)
			e.AppendJSON(`{"id":5,"s":"a"}`)
			e.Commit(func(tx *table.Transaction) {
				u := tx.UpdateSchema(true, true)
				u.DeleteColumn([]string{"s"})
				require.NoError(t, u.Commit())
			})
			require.Equal(t, []string{"id=2/false", "id=5/false"}, e.rows())

			out := e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})

			assert.EqualValues(t, 3, sumRows(out.results).RowsDeleted)
			_, deletes := e.Files()
			assert.Empty(t, deletes)
		})
	}
}
