package engine

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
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
	for name, c := range map[string]struct{ first, second, lower, upper string }{
		"root":        {`5`, `-3`, `{"$":-3}`, `{"$":5}`},
		"nested":      {`{"a":{"it's":true}}`, `{"a":{"it's":false},"b":1}`, `{"$['a']['it\\'s']":false}`, `{"$['a']['it\\'s']":true}`},
		"truncated":   {`"aaaaaaaaaaaaaaaaaaaa"`, `"bbbbbbbbbbbbbbbbbbbb"`, `{"$":"aaaaaaaaaaaaaaaa"}`, `{"$":"bbbbbbbbbbbbbbbc"}`},
		"null":        {`{"a":"x"}`, `{"a":null}`, `{"$['a']":"x"}`, `{"$['a']":"x"}`},
		"mixed types": {`{"a":1,"b":"x"}`, `{"a":"n/a"}`, `{"$['b']":"x"}`, `{"$['b']":"x"}`},
		"array":       {`[1]`, `[2]`, `{}`, `{}`},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
			e.appendVariants(c.second)
			e.setShredding(true)
			e.appendVariants(c.first)

			df := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})[0].Outputs[0]
			assert.JSONEq(t, c.lower, variantBoundAsJSON(t, df.LowerBoundValues()[2]))
			assert.JSONEq(t, c.upper, variantBoundAsJSON(t, df.UpperBoundValues()[2]))
		})
	}
}

func variantBoundAsJSON(t *testing.T, bound []byte) string {
	t.Helper()
	metadata, err := variant.NewMetadata(bound)
	require.NoError(t, err)
	value, err := variant.NewWithMetadata(metadata, bound[metadata.SizeBytes():])
	require.NoError(t, err)
	encoded, err := value.MarshalJSON()
	require.NoError(t, err)
	return string(encoded)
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

func (e *fixture) unsetShredding() {
	e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.RemoveProperties([]string{table.ParquetShredVariantsKey}))
	})
}

func TestRewrite_KeepsSharedShreddingWithoutTheProperty(t *testing.T) {
	const noFile = -1
	for name, c := range map[string]struct {
		files, unshreddedFile int
		isShredded            bool
	}{
		"every input shreds":            {files: fetchConcurrency + 2, unshreddedFile: noFile, isShredded: true},
		"the smallest input does not":   {files: fetchConcurrency + 2, unshreddedFile: 0},
		"the largest input does not":    {files: 3, unshreddedFile: 2},
		"the only input does not shred": {files: 1, unshreddedFile: 0},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
			for i := range c.files { // Each file is larger than the previous file, and shreds other fields.
				e.setShredding(i != c.unshreddedFile)
				var documents []string
				for range 1 + 200*i {
					documents = append(documents, fmt.Sprintf(`{"a":1,"field%d":%q}`, i, rand.Text()))
				}
				e.appendVariants(documents...)
			}
			e.unsetShredding()

			for _, order := range []string{"", "id"} {
				df := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true, SortBy: order}), Options{Verify: true})[0].Outputs[0]
				stored := footerOf(t, df).Schema.String()
				assert.Equal(t, c.isShredded, strings.Contains(stored, "typed_value"))
				assert.Equal(t, c.isShredded, strings.Contains(stored, fmt.Sprint("field", c.files-1)), "the layout of the largest input")
				assert.Equal(t, c.isShredded, df.LowerBoundValues()[2] != nil, "Spark recognizes a shredded file by its bounds")
			}

			e.setShredding(false)
			df := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})[0].Outputs[0]
			assert.NotContains(t, footerOf(t, df).Schema.String(), "typed_value")
		})
	}
}

func TestRewrite_SharedShreddingIsDecidedPerColumn(t *testing.T) {
	sc := iceberg.NewSchema(0, append(idVariantSchema.Fields(), iceberg.NestedField{ID: 3, Name: "other", Type: iceberg.VariantType{}})...)
	e := newFixture(t, sc, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
	e.setShredding(true)
	for _, row := range [][]string{{`{"everywhere":1}`, `null`}, {`{"everywhere":2}`, `{"once":3}`}} { // A null is not shredded.
		b := e.NewRecordBuilder()
		b.Field(0).(*array.Int32Builder).Append(1)
		for i, document := range row {
			value, err := variant.ParseJSON(document, false)
			require.NoError(t, err)
			b.Field(1 + i).(*extensions.VariantBuilder).Append(value)
		}
		e.AppendBatch(b.NewRecordBatch())
		b.Release()
	}
	e.unsetShredding()

	df := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})[0].Outputs[0]
	assert.Contains(t, footerOf(t, df).Schema.String(), "everywhere")
	assert.NotContains(t, footerOf(t, df).Schema.String(), "once")
}

func TestVerify_FindsWrongVariantBounds(t *testing.T) {
	for _, values := range [][2]string{
		{`-1`, `1`}, {`-70000`, `70000`}, {`false`, `true`}, {`"a"`, `"b"`}, {`-1e300`, `1e300`}, {`-1.5`, `1.5`},
		{`-12345678901234567890.5`, `12345678901234567890.5`},
	} {
		e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3", table.ParquetShredVariantsKey: "true"})
		e.appendVariants(`{"a":`+values[0]+`}`, `{"a":`+values[1]+`}`)
		results := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})
		df := results[0].Outputs[0]

		for _, bound := range [][]byte{df.LowerBoundValues()[2], df.UpperBoundValues()[2]} {
			b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, df.ContentType(), df.FilePath(), df.FileFormat(), nil, nil, nil, df.Count(), df.FileSizeBytes())
			require.NoError(t, err)
			results[0].Outputs[0] = b.LowerBoundValues(map[int][]byte{2: bound}).UpperBoundValues(map[int][]byte{2: bound}).Build()
			assert.ErrorContains(t, New(Options{}).Verify(t.Context(), e.Load(), results), "bounds for column var", values)
		}
	}
}

func TestRewrite_InfersShredding(t *testing.T) {
	for name, c := range map[string]struct {
		documents []string
		lower     string
	}{
		"root": {[]string{`"b"`, `"a"`, `null`}, `{"$":"a"}`},
		"types": {
			[]string{`{"a":false,"b":300,"c":70000,"d":5000000000,"e":1e300,"f":{"g":"x"},"h":[1],"i":null,"j":{}}`},
			`{"$['a']":false,"$['b']":300,"$['c']":70000,"$['d']":5000000000,"$['e']":1e300,"$['f']['g']":"x"}`,
		},
		"decimals": {
			[]string{`{"a":-1.5,"b":1234567890.25,"c":12345678901234567890.5}`},
			`{"$['a']":-1.5,"$['b']":1234567890.25,"$['c']":12345678901234567890.5}`,
		},
		"rare field":      {append(slices.Repeat([]string{`{"a":1}`}, 20), `{"b":1}`), `{"$['a']":1}`},
		"mixed types":     {slices.Repeat([]string{`{"a":1,"b":1}`, `{"a":"x"}`, `7`}, 50), `{"$['b']":1}`},
		"ambiguous names": {[]string{`{"A":1,"a":2,"":3,"a.b":4}`}, `{"$['A']":1}`},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
			e.appendVariants(append([]string{`{"erased":1}`}, c.documents...)...)
			e.DeleteByColumn(1, `{"id":0}`)
			e.setShredding(true)

			df := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true})[0].Outputs[0]
			assert.JSONEq(t, c.lower, variantBoundAsJSON(t, df.LowerBoundValues()[2]))
			assert.NotContains(t, footerOf(t, df).Schema.String(), "erased")
		})
	}
}

// The first input determines the output's schema, and has no variant at all.
func TestRewrite_ShredsAddedVariant(t *testing.T) {
	old := newFixture(t, iceberg.NewSchema(0, idVariantSchema.Field(0)), *iceberg.UnpartitionedSpec, nil)
	b := old.NewRecordBuilder()
	defer b.Release()
	b.Field(0).(*array.Int32Builder).Append(7)
	old.AppendBatch(b.NewRecordBatch())
	data, _ := old.Files()

	e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
	e.addInPlace(strings.TrimPrefix(data[0].FilePath(), "file://"))
	e.appendVariants(`{"a":1}`)
	e.setShredding(true)

	for _, order := range []string{"", "id"} {
		df := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true, SortBy: order}), Options{Verify: true})[0].Outputs[0]
		assert.JSONEq(t, `{"$['a']":1}`, variantBoundAsJSON(t, df.LowerBoundValues()[2]))
	}
}
