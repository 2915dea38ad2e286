package schema

import (
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func TestResolver_CachesSchema(t *testing.T) {
	stored := func(e ...parquet.SchemaElement) *parquet.FileMetaData {
		f, err := parquet.ReadFooter(flatFooter(e...).Append(nil))
		require.NoError(t, err)
		return f
	}

	p := iceberg.PrimitiveTypes
	resolver := &Resolver{Schema: iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "a", Type: p.Int64}, iceberg.NestedField{ID: 2, Name: "b", Type: p.Int64})}
	a, b := element("a", 1, parquet.Optional, parquet.Int64), element("b", 2, parquet.Optional, parquet.Int64)
	first, err := resolver.Resolve(stored(a, b))
	require.NoError(t, err)
	second, err := resolver.Resolve(stored(a, b))
	require.NoError(t, err)
	assert.Same(t, first, second)

	reordered, err := resolver.Resolve(stored(b, a))
	require.NoError(t, err)
	assert.Equal(t, 1, reordered.Columns()[0].origin.Source, "a different file schema is resolved again")

	a.FieldID, b.FieldID = b.FieldID, a.FieldID
	renumbered, err := resolver.Resolve(stored(b, a))
	require.NoError(t, err)
	assert.Equal(t, 0, renumbered.Columns()[0].origin.Source, "only the field IDs differ")

	short := stored(b, a)
	_, err = resolver.Resolve(short)
	require.NoError(t, err)
	short.RowGroups = []parquet.RowGroup{{Columns: make([]parquet.ColumnChunk, 1)}}
	_, err = resolver.Resolve(short)
	require.ErrorIs(t, err, parquet.ErrCorrupt, "column counts are checked even on a cache hit")
}

func TestResolver_MapsNamesInEveryFile(t *testing.T) {
	names := iceberg.NameMapping{{FieldID: new(int), Names: []string{"a"}}}
	*names[0].FieldID = 7
	resolver := &Resolver{Schema: iceberg.NewSchema(0, iceberg.NestedField{ID: 7, Name: "a", Type: iceberg.PrimitiveTypes.Int64}), NameMapping: names}
	e := element("a", 0, parquet.Optional, parquet.Int64)
	e.FieldID = nil
	for range 2 {
		f, err := parquet.ReadFooter(flatFooter(e).Append(nil))
		require.NoError(t, err)
		s, err := resolver.Resolve(f)
		require.NoError(t, err)
		assert.Equal(t, 0, s.Columns()[0].origin.Source)
	}
}

// withoutID returns an element with no field ID. It is a leaf if children is zero, else a group.
func withoutID(name string, rep parquet.Repetition, children int32) parquet.SchemaElement {
	e := element(name, 0, rep, parquet.Int64)
	e.FieldID = nil
	if children > 0 {
		e.Type, e.NumChildren = nil, children
	}
	return e
}

func annotatedAs(e parquet.SchemaElement, kind parquet.LogicalKind) parquet.SchemaElement {
	e.Logical.Kind = kind
	return e
}

func schemaOf(children int32, elements ...parquet.SchemaElement) *parquet.FileMetaData {
	return &parquet.FileMetaData{Schema: append([]parquet.SchemaElement{{Name: "table", NumChildren: children}}, elements...)}
}

// fieldIDs returns the field ID of each element, or 0 if it has none.
func fieldIDs(m *parquet.FileMetaData) (out []int32) {
	for _, e := range m.Schema[1:] {
		id := int32(0)
		if e.FieldID != nil {
			id = *e.FieldID
		}
		out = append(out, id)
	}
	return out
}

func mappedField(id int, name string, inner ...iceberg.MappedField) iceberg.MappedField {
	return iceberg.MappedField{FieldID: &id, Names: []string{name, "old " + name}, Fields: inner}
}

func TestNameMapping_AssignsIDs(t *testing.T) {
	const opt, rep = parquet.Optional, parquet.Repeated
	m := schemaOf(3,
		withoutID("old a", opt, 0),
		annotatedAs(withoutID("l", opt, 1), parquet.LogicalList), withoutID("bag", rep, 1), withoutID("array_element", opt, 2),
		withoutID("x", opt, 0), withoutID("old y", opt, 0),
		annotatedAs(withoutID("m", opt, 1), parquet.LogicalMap), withoutID("entries", rep, 2), withoutID("k", parquet.Required, 0), withoutID("v", opt, 0))
	require.NoError(t, ApplyNameMapping(m, iceberg.NameMapping{
		mappedField(7, "not in the file"), mappedField(1, "a"),
		mappedField(2, "l", mappedField(3, "element", mappedField(4, "x"), mappedField(5, "y"))),
		mappedField(6, "m", mappedField(8, "key"), mappedField(9, "value")),
	}))
	assert.Equal(t, []int32{1, 2, 0, 3, 4, 5, 6, 0, 8, 9}, fieldIDs(m))
}

func TestNameMapping_RejectsUnmappedOrAmbiguous(t *testing.T) {
	const opt, rep = parquet.Optional, parquet.Repeated
	mapping := iceberg.NameMapping{
		mappedField(1, "a"), mappedField(2, "twice"), mappedField(3, "twice"), {Names: []string{"no id"}}, mappedField(4, "l", mappedField(5, "element")), mappedField(-1, "negative"),
		mappedField(1<<40, "large"), mappedField(6, "m", mappedField(7, "key")), mappedField(8, "st", mappedField(9, "x")),
	}

	for name, elements := range map[string][]parquet.SchemaElement{
		"not mapped":              {withoutID("b", opt, 0)},
		"different letter case":   {withoutID("A", opt, 0)},
		"ambiguous name":          {withoutID("twice", opt, 0)},
		"without an id":           {withoutID("no id", opt, 0)},
		"negative id":             {withoutID("negative", opt, 0)},
		"id beyond 32 bits":       {withoutID("large", opt, 0)},
		"unannotated list":        {withoutID("l", opt, 1), withoutID("list", rep, 1), withoutID("element", opt, 0)},
		"value not mapped":        {annotatedAs(withoutID("m", opt, 1), parquet.LogicalMap), withoutID("key_value", rep, 2), withoutID("key", parquet.Required, 0), withoutID("value", opt, 0)},
		"in a struct":             {withoutID("st", opt, 1), withoutID("y", opt, 0)},
		"map without values":      {annotatedAs(withoutID("m", opt, 1), parquet.LogicalMap), withoutID("key_value", rep, 1), withoutID("key", parquet.Required, 0)},
		"mapping describes a map": {withoutID("m", opt, 1), withoutID("x", opt, 0)},
	} {
		t.Run(name, func(t *testing.T) {
			want := RuleUnmapped
			if slices.Contains([]string{"ambiguous name", "without an id", "negative id", "id beyond 32 bits"}, name) {
				want = RuleNoIDs
			}
			if name == "different letter case" {
				want = RuleOtherCase
			}
			requireUnsupported(t, ApplyNameMapping(schemaOf(1, elements...), mapping), want)
		})
	}

	two := schemaOf(2, withoutID("a", parquet.Optional, 0), withoutID("old a", parquet.Optional, 0))
	require.NoError(t, ApplyNameMapping(two, mapping))
	_, err := Resolve(iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "a", Type: iceberg.PrimitiveTypes.Int64}), two, Keep{})
	requireUnsupported(t, err, RuleDuplicateID)
	require.ErrorIs(t, ApplyNameMapping(schemaOf(3, withoutID("a", parquet.Optional, 0)), mapping), parquet.ErrCorrupt)
}

func TestNameMapping_PrefersFileIDs(t *testing.T) {
	m := flatFooter(element("a", 9, parquet.Optional, parquet.Int64), withoutID("b", parquet.Optional, 0))
	require.NoError(t, ApplyNameMapping(m, iceberg.NameMapping{mappedField(1, "a"), mappedField(2, "b")}))
	assert.Equal(t, []int32{9, 0}, fieldIDs(m))
}
