package shredding

import (
	"bytes"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/variant"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
)

// objectLayout shreds the field n as an 8-bit integer, and the field tags as an array of strings.
func objectLayout(tb testing.TB) *Layout {
	tb.Helper()
	required, optional, repeated := new(parquet.Required), new(parquet.Optional), new(parquet.Repeated)
	value := parquet.SchemaElement{Name: "value", Repetition: optional, Type: new(parquet.ByteArray)}
	typed := func(t columnType) parquet.SchemaElement {
		return parquet.SchemaElement{Name: "typed_value", Repetition: optional, Type: &t.physical, Logical: t.logical}
	}
	root, err := parquet.NewTree([]parquet.SchemaElement{
		{NumChildren: 3},
		{Name: "metadata", Repetition: required, Type: new(parquet.ByteArray)},
		value,
		{Name: "typed_value", Repetition: optional, NumChildren: 2},
		{Name: "n", Repetition: required, NumChildren: 2},
		value,
		typed(integer(parquet.Int32, 8)),
		{Name: "tags", Repetition: required, NumChildren: 2},
		value,
		{Name: "typed_value", Repetition: optional, NumChildren: 1, Logical: parquet.LogicalType{Kind: parquet.LogicalList}},
		{Name: "list", Repetition: repeated, NumChildren: 1},
		{Name: "element", Repetition: required, NumChildren: 2},
		value,
		typed(annotated(parquet.ByteArray, parquet.LogicalString)),
	})
	require.NoError(tb, err)

	layout, err := Parse(root)
	require.NoError(tb, err)
	require.True(tb, layout.IsComplete())
	return layout
}

func newColumns(layout *Layout) Columns {
	c := Columns{Layout: layout}
	for _, leaf := range layout.Root().Leaves() {
		c.Vectors = append(c.Vectors, column.NewVector(parquet.ColumnDescriptor{Type: *leaf.Type, MaxDef: leaf.Def, MaxRep: leaf.Rep}))
	}
	return c
}

// shred converts one encoded variant to the columns of a layout.
func shred(layout *Layout, metadata, value []byte) (Columns, error) {
	from, to := newColumns(Unshredded()), newColumns(layout)
	from.Vectors[0].AddValue(0, metadata)
	from.Vectors[1].AddValue(0, value)
	return to, Convert(from, to, nil)
}

func parse(tb testing.TB, text string) variant.Value {
	tb.Helper()
	value, err := variant.ParseJSON(text, false)
	require.NoError(tb, err)
	return value
}

func TestConvert_MovesOnlyValuesOfTheSameType(t *testing.T) {
	const untyped, typed = 2, 3 // the columns of n
	for text, want := range map[string]int{`{"n":-3}`: typed, `{"n":300}`: untyped, `{"n":"3"}`: untyped, `{"n":null}`: untyped} {
		value := parse(t, text)

		shredded, err := shred(objectLayout(t), value.Metadata().Bytes(), value.Bytes())

		require.NoError(t, err)
		for _, i := range []int{untyped, typed} {
			assert.Equal(t, i == want, shredded.Vectors[i].Entry(0).Value != nil, "%s, column %d", text, i)
		}
	}
}

func TestConvert_RejectsObjectsThatWouldLoseFields(t *testing.T) {
	const secondID = 3 // after the header, the number of fields and the first ID
	for name, id := range map[string]byte{"unknown field ID": 9, "repeated field ID": 0} {
		t.Run(name, func(t *testing.T) {
			value := parse(t, `{"n":1,"other":2}`)
			corrupt := bytes.Clone(value.Bytes())
			corrupt[secondID] = id

			_, err := shred(objectLayout(t), value.Metadata().Bytes(), corrupt)

			require.ErrorIs(t, err, parquet.ErrCorrupt)
		})
	}
}

// toJSON returns an encoded variant as JSON, or "" if it is invalid.
func toJSON(metadata, value []byte) string {
	defer func() { _ = recover() }() // arrow-go panics on a decimal whose scale is out of range.
	parsed, err := variant.New(metadata, value)
	if err != nil {
		return ""
	}
	return parsed.String()
}

// A valid variant is unchanged by shredding and assembling it. An invalid one must not cause a panic.
func FuzzConvert(f *testing.F) {
	for _, text := range []string{
		`null`, `1.5`, `[]`, `{}`, `{"n":1}`, `{"n":300,"z":{"n":1}}`, `{"a":true,"tags":[]}`, `{"tags":"none"}`,
		`{"tags":["a",null,1,["b"]]}`, `{"tags":[` + strings.Repeat(`"a",`, 300) + `"` + strings.Repeat("b", 100) + `"]}`,
	} {
		value := parse(f, text)
		f.Add(value.Metadata().Bytes(), value.Bytes())
	}
	layout := objectLayout(f)

	f.Fuzz(func(t *testing.T, metadata, value []byte) {
		assembled := newColumns(Unshredded())
		shredded, err := shred(layout, metadata, value)
		if err == nil {
			err = Convert(shredded, assembled, nil)
		}

		if before := toJSON(metadata, value); before != "" {
			require.NoError(t, err)
			require.Equal(t, before, toJSON(assembled.Vectors[0].Entry(0).Value, assembled.Vectors[1].Entry(0).Value))
		}
	})
}
