package rowsort

import (
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestParse_ValidAndInvalidOrders(t *testing.T) {
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "odd name", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 3, Name: "l", Type: &iceberg.ListType{ElementID: 4, Element: iceberg.PrimitiveTypes.Int64}},
		iceberg.NestedField{ID: 5, Name: "v", Type: iceberg.VariantType{}},
		iceberg.NestedField{ID: 6, Name: "st", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 7, Name: "x", Type: iceberg.PrimitiveTypes.Int64}}}},
		iceberg.NestedField{ID: 8, Name: "g`h", Type: iceberg.PrimitiveTypes.Int64},
	)

	for input, wantErr := range map[string]string{
		"":                          "character 1: unexpected",
		"id,":                       `character 4: unexpected token "<EOF>" (expected Column)`,
		",id":                       "character 1: unexpected",
		"nope":                      "no column nope",
		"id asc desc":               `character 8: unexpected token "desc"`,
		"id nulls":                  `expected ("first" | "last")`,
		"id nulls middle":           `unexpected token "middle" (expected ("first" | "last"))`,
		`id "desc"`:                 `unexpected token "desc"`,
		`"day"(id)`:                 `unexpected token "("`,
		"zorder(id)":                "--cluster-by",
		"ZORDER(a, b, c)":           "--cluster-by",
		"upper(id)":                 `unknown transform "upper"`,
		"bucket(id)":                "takes a number",
		"bucket(0, id)":             "takes a number",
		"bucket(-4, id)":            "takes a number",
		"bucket(99999999999, id)":   "takes a number",
		"bucket(4 id)":              `expected ")"`,
		"bucket(4, id":              `expected ")"`,
		"day(4, id)":                "no number",
		"day(id)":                   "cannot be applied to column id",
		"l":                         "not sortable",
		"l.element":                 "inside a list",
		"v":                         "not sortable",
		"st":                        "not sortable",
		`"odd name`:                 "character 1: lexer: invalid input",
		"odd name":                  `unexpected token "name"`,
		"id; drop table":            `unexpected token "drop"`,
		"(id)":                      "character 1: unexpected",
		strings.Repeat("(", 100000): "character 1: unexpected",
	} {
		_, err := Parse(input, sc)
		require.ErrorIs(t, err, ErrUnsupported, input)
		assert.ErrorContains(t, err, wantErr, input)
	}

	for input, want := range map[string]string{
		`"odd name"`:                          "`odd name` asc nulls first",
		"`odd name` desc , id":                "`odd name` desc nulls last, id asc nulls first",
		"st.x nulls last":                     "st.x asc nulls last",
		"ID, `Odd Name`":                      "id asc nulls first, `odd name` asc nulls first",
		"`g``h`, \"g`h\" desc":                "`g``h` asc nulls first, `g``h` desc nulls last",
		"`st`.x, st.\"x\" desc":               "st.x asc nulls first, st.x desc nulls last",
		"Bucket( 16 ,id) DESC":                "bucket(16, id) desc nulls last",
		`truncate(4, "odd name") nulls first`: "truncate(4, `odd name`) asc nulls first",
	} {
		o, err := Parse(input, sc)
		require.NoError(t, err)
		assert.Equal(t, want, o.String())
	}

	o, err := Parse("bucket(16, id), st.x desc", sc)
	require.NoError(t, err)
	assert.Equal(t, "zorder(bucket(16, id), st.x)", NewCurveOrder("zorder", o).String())
}

// nestedSchema has nested columns and a key inside a struct.
var nestedSchema = iceberg.NewSchema(0,
	iceberg.NestedField{ID: 1, Name: "n", Type: iceberg.PrimitiveTypes.Int64},
	iceberg.NestedField{ID: 2, Name: "k", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{
		{ID: 3, Name: "s", Type: iceberg.PrimitiveTypes.String}, {ID: 4, Name: "u", Type: iceberg.PrimitiveTypes.UUID},
	}}},
	iceberg.NestedField{ID: 5, Name: "l", Type: &iceberg.ListType{ElementID: 6, Element: iceberg.PrimitiveTypes.UUID}},
	iceberg.NestedField{ID: 7, Name: "m", Type: &iceberg.MapType{KeyID: 8, KeyType: iceberg.PrimitiveTypes.String, ValueID: 9, ValueType: iceberg.DecimalTypeOf(9, 2)}},
	iceberg.NestedField{ID: 10, Name: "b", Type: iceberg.PrimitiveTypes.Bool},
	iceberg.NestedField{ID: 11, Name: "f", Type: iceberg.FixedTypeOf(3)},
)

func FuzzParse(f *testing.F) {
	sc := nestedSchema
	for _, input := range []string{"n", "k.s desc nulls last, bucket(16, n)", `"b" asc`, "truncate(3,k.s)"} {
		f.Add(input)
	}
	f.Fuzz(func(t *testing.T, input string) {
		o, err := Parse(input, sc)
		if err != nil {
			return
		}
		reparsed, err := Parse(o.String(), sc)
		require.NoError(t, err)
		require.True(t, o.Equal(reparsed))
	})
}
