package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// addExternalFile adds a Parquet file to the given partition, as another writer would, and returns its
// path. columns maps the names of the stored columns (id, s, p) to field IDs, where 0 omits the ID.
// The rows are JSON objects.
func (e *fixture) addExternalFile(columns map[string]int, partition map[int]any, rows ...string) string {
	e.T.Helper()
	var fields []arrow.Field
	for _, name := range []string{"id", "s", "p"} {
		id, ok := columns[name]
		if !ok {
			continue
		}
		field := arrow.Field{Name: name, Type: arrow.BinaryTypes.String, Nullable: true}
		if name == "id" {
			field.Type = arrow.PrimitiveTypes.Int64
		}
		if id > 0 {
			field.Metadata = arrow.NewMetadata([]string{"PARQUET:field_id"}, []string{strconv.Itoa(id)})
		}
		fields = append(fields, field)
	}

	sc := arrow.NewSchema(fields, nil)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, sc, strings.NewReader("["+strings.Join(rows, ",")+"]"))
	require.NoError(e.T, err)
	defer rec.Release()

	path := filepath.Join(e.Dir, fmt.Sprintf("t/data/foreign-%d.parquet", len(e.FilesOnDisk())))
	require.NoError(e.T, os.MkdirAll(filepath.Dir(path), 0o755))
	out, err := os.Create(path)
	require.NoError(e.T, err)
	tbl := array.NewTableFromRecords(sc, []arrow.RecordBatch{rec})
	defer tbl.Release()
	require.NoError(e.T, pqarrow.WriteTable(tbl, out, 1<<20, nil, pqarrow.DefaultWriterProps()))
	info, err := os.Stat(path)
	require.NoError(e.T, err)

	b, err := iceberg.NewDataFileBuilder(e.Load().Spec(), iceberg.EntryContentData, "file://"+path, iceberg.ParquetFile,
		partition, nil, nil, rec.NumRows(), info.Size())
	require.NoError(e.T, err)
	e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.AddDataFiles(e.T.Context(), []iceberg.DataFile{b.Build()}, nil, table.WithoutAutoNameMapping()))
	})
	return path
}

var partitionedSchema = iceberg.NewSchema(0,
	iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
	iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String},
	iceberg.NestedField{ID: 3, Name: "p", Type: iceberg.PrimitiveTypes.String},
)

func identitySpecOnP() iceberg.PartitionSpec {
	return iceberg.NewPartitionSpec(iceberg.PartitionField{
		SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{},
	})
}

// specEvolutions lists ways in which the partition spec can change after files were written.
var specEvolutions = map[string]func(u *table.UpdateSpec) *table.UpdateSpec{
	"same spec":      nil,
	"unpartitioned":  func(u *table.UpdateSpec) *table.UpdateSpec { return u.RemoveField("p") },
	"field added":    func(u *table.UpdateSpec) *table.UpdateSpec { return u.AddIdentity("id") },
	"field replaced": func(u *table.UpdateSpec) *table.UpdateSpec { return u.RemoveField("p").AddIdentity("id") },
}

func (e *fixture) evolveSpec(change func(u *table.UpdateSpec) *table.UpdateSpec) {
	e.T.Helper()
	if change != nil {
		e.Commit(func(tx *table.Transaction) { require.NoError(e.T, change(tx.UpdateSpec(true)).Commit()) })
	}
}

// addHiveFiles adds six Hive-style files that omit the partition column, and one that stores it.
func (e *fixture) addHiveFiles(columns map[string]int, all map[string]int) {
	e.T.Helper()
	for i := range 6 {
		e.addExternalFile(columns, map[int]any{1000: "P0"}, fmt.Sprintf(`{"id":%d,"s":"x"}`, i))
	}
	e.addExternalFile(all, map[int]any{1000: "P0"}, `{"id":6,"s":"x","p":"P0"}`)
}

// hiveRows returns the rows that addHiveFiles adds, including the partition value.
func (e *fixture) hiveRows() []string {
	e.T.Helper()
	var rows []string
	for i := range 7 {
		rows = append(rows, fmt.Sprintf(`{"id":%d,"s":"x","p":"P0"}`, i))
	}
	return e.expectedRows(1, rows...)
}

func TestPartitionValue_FillsMissingColumn(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, change := range specEvolutions {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, partitionedSchema, identitySpecOnP(), nil)
			e.addHiveFiles(map[string]int{"id": 1, "s": 2}, map[string]int{"id": 1, "s": 2, "p": 3})
			want := e.hiveRows()
			e.evolveSpec(change)

			e.compact(planner.Options{}, Options{})
			assert.Equal(t, want, e.rows())
		})
	}

	t.Run("missing value", func(t *testing.T) {
		e := newFixture(t, partitionedSchema, identitySpecOnP(), nil)
		for i := range 6 {
			e.addExternalFile(map[string]int{"id": 1, "s": 2}, map[int]any{1000: nil}, fmt.Sprintf(`{"id":%d,"s":"x"}`, i))
		}
		e.evolveSpec(specEvolutions["unpartitioned"])

		e.compactAndCompare(planner.Options{}, Options{})
		data, _ := e.Files()
		assert.Len(t, data, 1)
	})
}

func TestPartitionCheck_DetectsMisplacedRow(t *testing.T) {
	for name, change := range specEvolutions {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, partitionedSchema, identitySpecOnP(), nil)
			all := map[string]int{"id": 1, "s": 2, "p": 3}
			for i := range 6 {
				e.addExternalFile(all, map[int]any{1000: "P0"}, fmt.Sprintf(`{"id":%d,"s":"x","p":"P0"}`, i))
			}
			bad := e.addExternalFile(all, map[int]any{1000: "P0"}, `{"id":7,"s":"x","p":"P0"}`, `{"id":8,"s":"x","p":null}`)
			e.evolveSpec(change)

			res := e.compactAndCompare(planner.Options{}, Options{}).results[0]
			require.Len(t, res.Skipped, 1)
			assert.Contains(t, res.Skipped[0].File.FilePath(), bad)
			assert.ErrorContains(t, res.Skipped[0].Err, "partition")
		})
	}
}

func TestRewrite_WithoutFieldIDs(t *testing.T) {
	withoutIDs := map[string]int{"id": 0, "s": 0, "p": 0}
	const mapping = `[{"field-id":1,"names":["id"]},{"field-id":2,"names":["s"]},{"field-id":3,"names":["p"]}]`

	t.Run("without name mapping", func(t *testing.T) {
		e := newFixture(t, partitionedSchema, *iceberg.UnpartitionedSpec, nil)
		for i := range 6 {
			e.addExternalFile(withoutIDs, nil, fmt.Sprintf(`{"id":%d,"s":"x","p":"y"}`, i))
		}
		planned := e.plan(planner.Options{})

		results, err := New(Options{}).Rewrite(t.Context(), e.Load(), tableio.New(), planned.Groups)
		require.NoError(t, err)
		require.ErrorContains(t, results[0].Err, "no name mapping assigns one")
		assert.Len(t, e.FilesOnDisk(), 6)
	})

	t.Run("with name mapping", func(t *testing.T) {
		e := newFixture(t, partitionedSchema, identitySpecOnP(), iceberg.Properties{table.DefaultNameMappingKey: mapping})
		for i := range 6 {
			e.addExternalFile(withoutIDs, map[int]any{1000: "P0"}, fmt.Sprintf(`{"id":%d,"s":"x","p":"P0"}`, i))
		}
		e.evolveSpec(specEvolutions["unpartitioned"])

		e.compactAndCompare(planner.Options{}, Options{})
	})

	t.Run("without partition column", func(t *testing.T) {
		e := newFixture(t, partitionedSchema, identitySpecOnP(), iceberg.Properties{table.DefaultNameMappingKey: mapping})
		e.addHiveFiles(map[string]int{"id": 0, "s": 0}, withoutIDs)
		want := e.hiveRows()
		e.evolveSpec(specEvolutions["unpartitioned"])

		e.compact(planner.Options{}, Options{})
		assert.Equal(t, want, e.rows())
	})
}

func TestPartitionCheck_AllTypes(t *testing.T) {
	testenv.Integration(t)
	for _, id := range []int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16} {
		field, ok := wideSchema().FindFieldByID(id)
		require.True(t, ok)
		t.Run(fmt.Sprintf("%s %s", field.Type, field.Name), func(t *testing.T) {
			spec := iceberg.NewPartitionSpec(iceberg.PartitionField{
				SourceIDs: []int{id}, FieldID: 1000, Name: "part", Transform: iceberg.IdentityTransform{},
			})
			e := newFixture(t, wideSchema(), spec, nil)
			for range 6 {
				e.AppendBatch(withSpecialFloats(localtable.BatchJSON(t, e.Load(), wideRow(3), wideRow(4), wideRow(8)), 4))
			}
			e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpdateSpec(true).RemoveField("part").Commit()) })

			out := e.compact(planner.Options{}, Options{})

			require.Len(t, out.results, 1)
			assert.EqualValues(t, 18, out.results[0].RowsOut)
		})
	}
}
