package engine

import (
	"encoding/binary"
	"encoding/json"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/parquet"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// editFooter returns a copy of a Parquet file with a modified footer and the same pages.
func editFooter(t *testing.T, raw []byte, change func(*parquet.FileMetaData)) []byte {
	t.Helper()
	end := len(raw) - 8
	start := end - int(binary.LittleEndian.Uint32(raw[end:]))
	footer, err := parquet.ReadFooter(raw[start:end])
	require.NoError(t, err)

	change(footer)
	out := footer.Append(append([]byte(nil), raw[:start]...))
	return append(binary.LittleEndian.AppendUint32(out, uint32(len(out)-start)), "PAR1"...)
}

// withoutIDs returns a copy of a Parquet file without field IDs, as a non-Iceberg writer would
// produce. It renames columns according to names.
func withoutIDs(t *testing.T, raw []byte, names map[string]string) []byte {
	t.Helper()
	return editFooter(t, raw, func(footer *parquet.FileMetaData) {
		footer.KeyValues = nil // The embedded Arrow schema also has the IDs.
		for i := range footer.Schema {
			e := &footer.Schema[i]
			e.FieldID = nil
			if names[e.Name] != "" {
				e.Name = names[e.Name]
			}
		}
		for _, g := range footer.RowGroups {
			for _, c := range g.Columns {
				for i, part := range c.Meta.Path {
					if names[part] != "" {
						c.Meta.Path[i] = names[part]
					}
				}
			}
		}
	})
}

// setNameMapping sets the table's name mapping.
func (e *fixture) setNameMapping(mapping iceberg.NameMapping) {
	e.T.Helper()
	encoded, err := json.Marshal(mapping)
	require.NoError(e.T, err)
	e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.SetProperties(iceberg.Properties{table.DefaultNameMappingKey: string(encoded)}))
	})
}

func TestSplice_NameMapping(t *testing.T) {
	testenv.Integration(t)
	for i, cell := range corpusCells() {
		if i%5 != 1 { // A sample is enough, since name mapping does not depend on the page format.
			continue
		}
		t.Run(cell.String(), func(t *testing.T) {
			t.Parallel()
			e := newFixture(t, rewritetest.CorpusSchema(), *iceberg.UnpartitionedSpec, nil)
			sc := e.Load().Schema()
			e.setNameMapping(sc.NameMapping())
			for n := range 3 {
				rec, err := rewritetest.CorpusBatch(sc, cell.Nulls, 30+40*n, uint64(10*i+n))
				require.NoError(t, err)
				raw, err := rewritetest.WriteCell(cell, rec)
				require.NoError(t, err)
				if n != 1 { // Mix files with and without IDs.
					raw = withoutIDs(t, raw, map[string]string{"list": "bag", "element": "item", "key_value": "map"})
				}
				e.addRawFile(raw, rec.NumRows())
			}

			res := e.compareWithInputs()
			assert.EqualValues(t, 210, res.RowsOut)
			assert.Zero(t, res.Pages.ChunksConverted, "no column needs conversion")
		})
	}
}

// schemaWithNames returns a schema with a struct column, using the given field names.
func schemaWithNames(id, st, a string, extra ...iceberg.NestedField) *iceberg.Schema {
	p := iceberg.PrimitiveTypes
	return iceberg.NewSchema(0, append([]iceberg.NestedField{
		{ID: 1, Name: id, Type: p.Int64},
		{ID: 2, Name: st, Type: &iceberg.StructType{FieldList: []iceberg.NestedField{
			{ID: 3, Name: a, Type: p.String}, {ID: 4, Name: "l", Type: &iceberg.ListType{ElementID: 5, Element: p.Int32}},
		}}},
	}, extra...)...)
}

func mappedField(id int, names []string, fields ...iceberg.MappedField) iceberg.MappedField {
	return iceberg.MappedField{FieldID: &id, Names: names, Fields: fields}
}

// addWithoutIDs adds a file that has the given schema but no field IDs.
func (e *fixture) addWithoutIDs(sc *iceberg.Schema, rows int) {
	e.T.Helper()
	rec, err := rewritetest.CorpusBatch(sc, "some", rows, uint64(rows))
	require.NoError(e.T, err)
	raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: "v2", Encoding: "plain", Codec: "zstd"}, rec)
	require.NoError(e.T, err)
	e.addRawFile(withoutIDs(e.T, raw, nil), rec.NumRows())
}

func mappingWithAliases(extra ...iceberg.MappedField) iceberg.NameMapping {
	return append(iceberg.NameMapping{
		mappedField(1, []string{"id", "number"}),
		mappedField(2, []string{"st", "group"}, mappedField(3, []string{"a", "text"}), mappedField(4, []string{"l"}, mappedField(5, []string{"element"}))),
	}, extra...)
}

func TestSplice_NameMappingRenamedColumns(t *testing.T) {
	extra := iceberg.NestedField{ID: 6, Name: "added", Type: iceberg.PrimitiveTypes.String}
	dropped := iceberg.NestedField{ID: 7, Name: "gone", Type: iceberg.PrimitiveTypes.Int32}
	current := schemaWithNames("number", "group", "text", extra)
	e := newFixture(t, current, *iceberg.UnpartitionedSpec, nil)
	require.True(t, current.Equals(e.Load().Schema()), e.Load().Schema())
	e.setNameMapping(mappingWithAliases(mappedField(6, []string{"added"}), mappedField(7, []string{"gone"})))
	e.addWithoutIDs(schemaWithNames("id", "st", "a"), 30)
	e.addWithoutIDs(schemaWithNames("number", "group", "text"), 40)
	e.addWithoutIDs(schemaWithNames("id", "group", "a", extra), 50)
	e.addWithoutIDs(schemaWithNames("number", "st", "text", dropped, extra), 60)
	before := e.rows()
	assert.Len(t, before, 180)

	res := e.compareWithInputs()
	assert.EqualValues(t, 180, res.RowsOut)
	values, nulls := res.Outputs[0].ValueCounts(), res.Outputs[0].NullValueCounts()
	for _, id := range []int{1, 3, 6} {
		assert.EqualValues(t, 180, values[id], id)
		assert.Less(t, nulls[id], int64(160), id)
	}
	assert.GreaterOrEqual(t, nulls[6], int64(70), "two files lack the column")

	e.compact(planner.Options{RewriteAll: true}, Options{Verify: true})
	assert.Equal(t, before, e.rows())

	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.SetProperties(iceberg.Properties{table.DefaultNameMappingKey: "[]"}))
	})
	assert.Equal(t, before, e.rows(), "the output has field IDs")
}

func TestSplice_InvalidNameMapping(t *testing.T) {
	extra := iceberg.NestedField{ID: 6, Name: "added", Type: iceberg.PrimitiveTypes.String}
	for name, mapping := range map[string]iceberg.NameMapping{
		"unmapped column":         mappingWithAliases(),
		"two columns with one ID": mappingWithAliases(mappedField(1, []string{"added"})),
		"column without an ID":    mappingWithAliases(iceberg.MappedField{Names: []string{"added"}}),
		"unmapped list element": {
			mappedField(1, []string{"id"}), mappedField(2, []string{"st"}, mappedField(3, []string{"a"}), mappedField(4, []string{"l"})), mappedField(6, []string{"added"}),
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, schemaWithNames("id", "st", "a", extra), *iceberg.UnpartitionedSpec, nil)
			e.setNameMapping(mapping)
			for n := range 3 {
				e.addWithoutIDs(schemaWithNames("id", "st", "a", extra), 10+n)
			}
			disk := e.FilesOnDisk()
			plan := e.plan(planner.Options{RewriteAll: true})
			require.Len(t, plan.Groups, 1, plan.Reason)

			results, err := New(Options{}).Rewrite(t.Context(), e.Load(), tableio.New(), plan.Groups)
			require.NoError(t, err)
			require.Error(t, results[0].Err)
			require.NotErrorIs(t, results[0].Err, outcome.ErrIntegrity)
			t.Log(results[0].Err)
			assert.Equal(t, disk, e.FilesOnDisk())
		})
	}
}

func TestSplice_AdviceForUnmappedColumn(t *testing.T) {
	index := iceberg.NestedField{ID: 6, Name: "__index_level_0__", Type: iceberg.PrimitiveTypes.Int64}
	addIndex := func(e *fixture) {
		e.Commit(func(tx *table.Transaction) {
			require.NoError(e.T, tx.UpdateSchema(true, false).AddColumn([]string{index.Name}, index.Type, "", false, nil).Commit())
		})
		e.setNameMapping(e.Load().Schema().NameMapping())
	}

	for advice, c := range map[string]struct {
		stored *iceberg.Schema
		follow func(*fixture)
		kept   int // the field ID of the unmapped column's values, if they stay
	}{
		"an existing column": {schemaWithNames("number", "st", "a"), func(e *fixture) { e.setNameMapping(mappingWithAliases()) }, 1},
		"a new":              {schemaWithNames("id", "st", "a", index), addIndex, index.ID},
		"add that spelling": {schemaWithNames("ID", "st", "a"), func(e *fixture) {
			mapping := e.Load().Schema().NameMapping()
			mapping[0].Names = append(mapping[0].Names, "ID")
			e.setNameMapping(mapping)
		}, 1},
		"then drop it": {schemaWithNames("id", "st", "a", index), func(e *fixture) {
			addIndex(e)
			e.Commit(func(tx *table.Transaction) {
				require.NoError(e.T, tx.UpdateSchema(true, false).DeleteColumn([]string{index.Name}).Commit())
			})
		}, 0},
	} {
		t.Run(advice, func(t *testing.T) {
			e := newFixture(t, schemaWithNames("id", "st", "a"), *iceberg.UnpartitionedSpec, nil)
			e.setNameMapping(e.Load().Schema().NameMapping())
			e.addWithoutIDs(c.stored, 30)
			e.addWithoutIDs(c.stored, 40)

			plan := e.plan(planner.Options{RewriteAll: true})
			require.NoError(t, Inspect(t.Context(), e.Load(), plan))
			require.Empty(t, plan.Groups)
			require.Contains(t, plan.Skipped[0].Reason, advice)

			c.follow(e)
			res := e.compareWithInputs()
			require.EqualValues(t, 70, res.RowsOut)
			if c.kept == 0 {
				require.NotContains(t, res.Outputs[0].ValueCounts(), index.ID)
			} else {
				require.Less(t, res.Outputs[0].NullValueCounts()[c.kept], res.Outputs[0].ValueCounts()[c.kept])
			}
		})
	}
}
