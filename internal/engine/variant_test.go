package engine

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/extensions"
	"github.com/apache/arrow-go/v18/parquet/variant"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/planner"
)

// stripVariantAnnotation copies a Parquet file, turning its column "var" into a plain group.
func stripVariantAnnotation(t *testing.T, path string) string {
	t.Helper()
	raw, err := os.ReadFile(path)
	require.NoError(t, err)
	end := len(raw) - 8
	start := end - int(binary.LittleEndian.Uint32(raw[end:]))
	footer, err := parquet.ReadFooter(raw[start:end])
	require.NoError(t, err)

	group := &footer.Schema[slices.IndexFunc(footer.Schema, func(e parquet.SchemaElement) bool { return e.Name == "var" })]
	require.NotZero(t, group.Logical)
	group.Logical = parquet.LogicalType{}

	encoded := footer.Append(nil)
	encoded = binary.LittleEndian.AppendUint32(encoded, uint32(len(encoded)))
	stripped := filepath.Join(t.TempDir(), "unannotated.parquet")
	require.NoError(t, os.WriteFile(stripped, slices.Concat(raw[:start], encoded, []byte("PAR1")), 0o600))
	return stripped
}

func TestRewrite_VariantsWithoutAnnotation(t *testing.T) {
	dir, cases, _ := shreddedCases(t)
	for _, name := range cases[:4] {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(dir, name+".parquet")
			annotated := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
			annotated.addInPlace(path)
			e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
			e.addInPlace(stripVariantAnnotation(t, path))

			e.compact(planner.Options{RewriteAll: true}, Options{})

			assert.Equal(t, annotated.readVariants(), e.readVariants())
		})
	}
}

func TestBounds_OfShreddedVariants(t *testing.T) {
	e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3", table.ParquetShredVariantsKey: "true"})
	b := e.NewRecordBuilder()
	defer b.Release()
	value, err := variant.ParseJSON(`{"s":"m"}`, false)
	require.NoError(t, err)
	b.Field(0).(*array.Int32Builder).Append(1)
	b.Field(1).(*extensions.VariantBuilder).Append(value)
	e.AppendBatch(b.NewRecordBatch())

	df := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})[0].Outputs[0]

	const shreddedString = 4 // after id, metadata, value and the value of s
	assert.Equal(t, [][2][]byte{{[]byte("m"), []byte("m")}}, footerBounds(t, df, shreddedString))
	assert.Contains(t, df.LowerBoundValues(), 1)
	assert.NotContains(t, df.LowerBoundValues(), 2)
}

func (e *fixture) setShredding(enabled bool) {
	e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.SetProperties(iceberg.Properties{table.ParquetShredVariantsKey: strconv.FormatBool(enabled)}))
	})
}

// appendVariants appends one file to a table with idVariantSchema.
func (e *fixture) appendVariants(documents ...string) {
	b := e.NewRecordBuilder()
	defer b.Release()
	for i, document := range documents {
		value, err := variant.ParseJSON(document, false)
		require.NoError(e.T, err)
		b.Field(0).(*array.Int32Builder).Append(int32(i))
		b.Field(1).(*extensions.VariantBuilder).Append(value)
	}
	e.AppendBatch(b.NewRecordBatch())
}

func TestRewrite_ShreddingFollowsTheProperty(t *testing.T) {
	e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
	for range fetchConcurrency { // The unshredded files are the oldest, the newest and the largest.
		e.appendVariants(slices.Repeat([]string{`{"s":"old"}`}, 2000)...)
	}
	e.setShredding(true)
	e.appendVariants(`{"s":"shredded"}`)
	e.setShredding(false)
	e.appendVariants(`{"s":"new"}`)

	for _, enabled := range []bool{true, false} {
		e.setShredding(enabled)
		df := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})[0].Outputs[0]
		assert.Equal(t, enabled, strings.Contains(footerOf(t, df).Schema.String(), "typed_value"))
	}
}
