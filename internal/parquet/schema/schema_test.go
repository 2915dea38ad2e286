package schema

import (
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

	_, err := Resolve(sc, &parquet.FileMetaData{Schema: append(flatFooter(id, group).Schema, element("other", 1, parquet.Optional, parquet.Int32))})
	requireUnsupported(t, err, RuleDuplicateID)
	inner := element("a", 0, parquet.Optional, parquet.Int32)
	inner.FieldID = nil
	_, err = Resolve(sc, &parquet.FileMetaData{Schema: append([]parquet.SchemaElement{{Name: "table", NumChildren: 2}}, id, group, inner)})
	requireUnsupported(t, err, RuleNoIDs) // treating the column as missing would lose its values

	_, err = Resolve(sc, flatFooter(element("id", 1, parquet.Optional, parquet.Double)))
	requireUnsupported(t, err, RulePhysical)
	_, err = Resolve(iceberg.NewSchema(0, iceberg.NestedField{ID: 9, Name: "r", Type: p.Int64, Required: true}), flatFooter(id))
	requireUnsupported(t, err, RuleRequired)

	_, err = Resolve(iceberg.NewSchema(0, iceberg.NestedField{ID: 9, Name: "r", Type: p.Int64, InitialDefault: "seven"}), flatFooter(id))
	requireUnsupported(t, err, RuleDefault)
}

func TestSchema_Origins(t *testing.T) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64})
	mustResolve := func(e parquet.SchemaElement) *Schema {
		s, err := Resolve(sc, flatFooter(e))
		require.NoError(t, err)
		return s
	}

	optional, required := mustResolve(element("id", 1, parquet.Optional, parquet.Int64)), mustResolve(element("x", 1, parquet.Required, parquet.Int64))
	narrow := mustResolve(element("id", 1, parquet.Required, parquet.Int32))

	got, err := optional.Origins(mustResolve(element("other name", 1, parquet.Optional, parquet.Int64)))
	require.NoError(t, err)
	assert.True(t, got[0].IsMovable())

	got, err = optional.Origins(required)
	require.NoError(t, err)
	assert.False(t, got[0].IsMovable())
	assert.Equal(t, []int16{1}, got[0].Levels, "required values map to the non-null level")

	got, err = optional.Origins(narrow)
	require.NoError(t, err)
	assert.True(t, got[0].Converted)

	_, err = required.Origins(optional)
	requireUnsupported(t, err, RuleIncompatible)
}

func TestMapLevels(t *testing.T) {
	group := func(name string, id int32, rep parquet.Repetition) parquet.SchemaElement {
		return parquet.SchemaElement{Name: name, FieldID: &id, Repetition: &rep, NumChildren: 1}
	}
	to := []parquet.SchemaElement{
		group("a", 1, parquet.Optional), group("b", 2, parquet.Optional), group("c", 3, parquet.Optional), element("d", 4, parquet.Optional, parquet.Int64),
	}

	from := []parquet.SchemaElement{
		group("a", 1, parquet.Optional), group("b", 2, parquet.Required), group("c", 3, parquet.Optional), element("d", 4, parquet.Required, parquet.Int64),
	}
	levels, ok := mapLevels(to, from)
	require.True(t, ok)

	// A null a maps to level 0. A null c maps to 2, since b is required. A non-null c maps to 4, since
	// d is required.
	assert.Equal(t, [][]int16{{0, 2, 4}}, levels)

	_, ok = mapLevels(from, to)
	assert.False(t, ok)
}
