package schema

import (
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func element(name string, id int32, rep parquet.Repetition, typ parquet.Type) parquet.SchemaElement {
	return parquet.SchemaElement{Name: name, FieldID: &id, Repetition: &rep, Type: &typ}
}

// flatFooter returns a footer with the given top-level elements.
func flatFooter(elements ...parquet.SchemaElement) *parquet.FileMetaData {
	root := parquet.SchemaElement{Name: "table", NumChildren: int32(len(elements))}
	return &parquet.FileMetaData{Schema: append([]parquet.SchemaElement{root}, elements...)}
}

func requireUnsupported(t *testing.T, err error, rule parquet.Rule) {
	t.Helper()
	var unsupportedErr *parquet.UnsupportedError
	require.ErrorAs(t, err, &unsupportedErr)
	assert.Equal(t, rule, unsupportedErr.Rule)
}

func TestResolve_UnsupportedFiles(t *testing.T) {
	p := iceberg.PrimitiveTypes
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: p.Int64},
		iceberg.NestedField{ID: 2, Name: "st", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 3, Name: "a", Type: p.Int32}}}})
	id := element("id", 1, parquet.Optional, parquet.Int64)
	optional, number := parquet.Optional, int32(2)
	group := parquet.SchemaElement{Name: "st", FieldID: &number, Repetition: &optional, NumChildren: 1}

	_, err := Resolve(sc, &parquet.FileMetaData{Schema: append(flatFooter(id, group).Schema, element("other", 1, parquet.Optional, parquet.Int32))}, Keep{})
	requireUnsupported(t, err, RuleDuplicateID)
	inner := element("a", 0, parquet.Optional, parquet.Int32)
	inner.FieldID = nil
	_, err = Resolve(sc, &parquet.FileMetaData{Schema: append([]parquet.SchemaElement{{Name: "table", NumChildren: 2}}, id, group, inner)}, Keep{})
	requireUnsupported(t, err, RuleNoIDs) // treating the column as missing would lose its values

	_, err = Resolve(sc, flatFooter(element("id", 1, parquet.Optional, parquet.Double)), Keep{})
	requireUnsupported(t, err, RulePhysical)

	for rule, missing := range map[parquet.Rule]iceberg.NestedField{
		RuleRequired: {ID: 9, Name: "r", Type: p.Int64, Required: true},
		RuleDefault:  {ID: 9, Name: "r", Type: p.Int64, InitialDefault: "seven"},
	} {
		s, err := Resolve(iceberg.NewSchema(0, missing), flatFooter(id), Keep{})
		require.NoError(t, err)
		_, err = s.Origins(s, nil)
		requireUnsupported(t, err, rule)

		origins, err := s.Origins(s, map[int]any{9: int64(1)})
		require.NoError(t, err)
		assert.Equal(t, []byte{1, 0, 0, 0, 0, 0, 0, 0}, origins[0].Default, "an identity partition value comes first")
	}
}

func TestSchema_Origins(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64})
	mustResolve := func(e parquet.SchemaElement) *Schema {
		s, err := Resolve(sc, flatFooter(e), Keep{})
		require.NoError(t, err)
		return s
	}

	optional, required := mustResolve(element("id", 1, parquet.Optional, parquet.Int64)), mustResolve(element("x", 1, parquet.Required, parquet.Int64))
	narrow := mustResolve(element("id", 1, parquet.Required, parquet.Int32))

	got, err := optional.Origins(mustResolve(element("other name", 1, parquet.Optional, parquet.Int64)), nil)
	require.NoError(t, err)
	assert.True(t, got[0].IsMovable())

	got, err = optional.Origins(required, nil)
	require.NoError(t, err)
	assert.False(t, got[0].IsMovable())
	assert.Equal(t, []int16{1}, got[0].Levels, "required values map to the non-null level")

	got, err = optional.Origins(narrow, nil)
	require.NoError(t, err)
	assert.True(t, got[0].Converted)

	got, err = required.Origins(optional, nil)
	require.NoError(t, err)
	assert.True(t, got[0].IsMovable(), "the table decides whether the output is optional")
}

func TestSchema_OriginsMapLevels(t *testing.T) {
	const opt, req = parquet.Optional, parquet.Required
	levels := func(table, file [4]parquet.Repetition) []int16 {
		field := iceberg.NestedField{ID: 4, Name: "d", Type: iceberg.PrimitiveTypes.Int64, Required: table[3] == req}
		elements := []parquet.SchemaElement{element("d", 4, file[3], parquet.Int64)}
		for i := 2; i >= 0; i-- {
			name := "abc"[i : i+1]
			field = iceberg.NestedField{ID: i + 1, Name: name, Type: &iceberg.StructType{FieldList: []iceberg.NestedField{field}}, Required: table[i] == req}
			elements = slices.Insert(elements, 0, parquet.SchemaElement{Name: name, FieldID: new(int32(i + 1)), Repetition: &file[i], NumChildren: 1})
		}

		s, err := Resolve(iceberg.NewSchema(0, field), schemaOf(1, elements...), Keep{})
		require.NoError(t, err)
		origins, err := s.Origins(s, nil)
		require.NoError(t, err)
		return origins[0].Levels
	}

	// A null a maps to level 0. A null c maps to 2, since b is required. A non-null c maps to 4, since
	// d is required.
	loose, strict := [4]parquet.Repetition{opt, opt, opt, opt}, [4]parquet.Repetition{opt, req, opt, req}
	assert.Equal(t, []int16{0, 2, 4}, levels(loose, strict))
	assert.Equal(t, []int16{0, -1, 1, -1, 2}, levels(strict, loose), "a null b or d has no level")
}
