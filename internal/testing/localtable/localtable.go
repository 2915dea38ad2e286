// Package localtable creates tables for tests with iceberg-go alone, in a SQLite catalog and a local directory.
// Its methods fail the test on an error.
package localtable

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog"
	_ "github.com/apache/iceberg-go/catalog/sql" // Registers the catalog type.
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
	_ "github.com/uptrace/bun/driver/sqliteshim" // Registers the driver.
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/store/tableio"
)

// Table is a table in a SQLite catalog with a local directory as its warehouse.
type Table struct {
	T       *testing.T
	Catalog catalog.Catalog
	Name    table.Identifier
	Dir     string
}

// IDStringSchema has the columns id and s.
var IDStringSchema = iceberg.NewSchema(0,
	iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
	iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String},
)

// New creates a table of format version 2, unless props specifies another, in a temporary directory.
func New(t *testing.T, sc *iceberg.Schema, spec iceberg.PartitionSpec, props iceberg.Properties) *Table {
	t.Helper()
	return NewIn(t, t.TempDir(), sc, spec, props)
}

// NewIn is like New for a given directory.
func NewIn(t *testing.T, dir string, sc *iceberg.Schema, spec iceberg.PartitionSpec, props iceberg.Properties) *Table {
	t.Helper()
	e := Open(t, dir)
	require.NoError(t, e.Catalog.CreateNamespace(t.Context(), table.Identifier{"db"}, nil))

	merged := iceberg.Properties{"format-version": "2"}
	for k, v := range props {
		merged[k] = v
	}
	_, err := e.Catalog.CreateTable(t.Context(), e.Name, sc,
		catalog.WithPartitionSpec(&spec), catalog.WithProperties(merged), catalog.WithLocation("file://"+filepath.Join(dir, "t")))
	require.NoError(t, err)
	return e
}

// Open opens the catalog in dir without creating the table.
func Open(t *testing.T, dir string) *Table {
	t.Helper()
	cat, err := catalog.Load(t.Context(), "test", iceberg.Properties{
		"type": "sql", "sql.driver": "sqliteshim", "sql.dialect": "sqlite",
		"uri": "file:" + dir + "/catalog.db", "warehouse": "file://" + dir,
	})
	require.NoError(t, err)
	return &Table{T: t, Catalog: cat, Name: table.Identifier{"db", "t"}, Dir: dir}
}

// Load returns the current version of the table.
func (e *Table) Load() *table.Table {
	e.T.Helper()
	tbl, err := e.Catalog.LoadTable(e.T.Context(), e.Name)
	require.NoError(e.T, err)
	return tbl
}

// Commit calls apply in a new transaction, commits it and returns the updated table.
func (e *Table) Commit(apply func(tx *table.Transaction)) *table.Table {
	e.T.Helper()
	tx := e.Load().NewTransaction()
	apply(tx)
	tbl, err := tx.Commit(e.T.Context())
	require.NoError(e.T, err)
	return tbl
}

// CommitChanges commits the file changes on top of tbl's current snapshot and reloads the table.
func (e *Table) CommitChanges(tbl *table.Table, changes manifest.FileChanges) *table.Table {
	e.T.Helper()
	staged, err := new(manifest.Replacement).Stage(e.T.Context(), tbl, tableio.New(), changes, iceberg.Properties{"compactor.run-id": "test"})
	require.NoError(e.T, err)
	_, _, err = e.Catalog.CommitTable(e.T.Context(), e.Name, staged.Requirements, staged.Updates)
	require.NoError(e.T, err)
	return e.Load()
}

// AppendJSON appends rows given as JSON objects. It writes one file per partition.
func (e *Table) AppendJSON(rows ...string) *table.Table {
	e.T.Helper()
	return e.AppendBatch(BatchJSON(e.T, e.Load(), rows...))
}

// AppendBatch commits the rows of rec.
func (e *Table) AppendBatch(rec arrow.RecordBatch) *table.Table {
	e.T.Helper()
	rdr, err := array.NewRecordReader(rec.Schema(), []arrow.RecordBatch{rec})
	require.NoError(e.T, err)
	defer rdr.Release()
	return e.Commit(func(tx *table.Transaction) { require.NoError(e.T, tx.Append(e.T.Context(), rdr, nil)) })
}

// NewRecordBuilder returns a builder for the table's schema. The caller must release it.
func (e *Table) NewRecordBuilder() *array.RecordBuilder {
	e.T.Helper()
	sc, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{})
	require.NoError(e.T, err)
	return array.NewRecordBuilder(memory.DefaultAllocator, sc)
}

// AppendSeries appends one file with n rows of IDStringSchema. Their IDs count up from firstID.
func (e *Table) AppendSeries(firstID, n int) *table.Table {
	e.T.Helper()
	b := e.NewRecordBuilder()
	defer b.Release()
	for i := firstID; i < firstID+n; i++ {
		b.Field(0).(*array.Int64Builder).Append(int64(i))
		b.Field(1).(*array.StringBuilder).Append(fmt.Sprintf("%05x", xxh3.HashString(strconv.Itoa(i))&0xfffff))
	}

	rec := b.NewRecordBatch()
	defer rec.Release()
	return e.AppendBatch(rec)
}

// Files returns the table's live data files and delete files.
func (e *Table) Files() (data, deletes []iceberg.DataFile) {
	e.T.Helper()
	tbl := e.Load()
	fs, err := tbl.FS(e.T.Context())
	require.NoError(e.T, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(fs)
	require.NoError(e.T, err)

	for _, m := range manifests {
		for entry, err := range m.Entries(fs, true) {
			require.NoError(e.T, err)
			if entry.DataFile().ContentType() == iceberg.EntryContentData {
				data = append(data, entry.DataFile())
			} else {
				deletes = append(deletes, entry.DataFile())
			}
		}
	}
	return data, deletes
}

// FilesOnDisk returns the sorted paths of the Parquet and Puffin files in the warehouse.
func (e *Table) FilesOnDisk() []string {
	e.T.Helper()
	var out []string
	require.NoError(e.T, filepath.WalkDir(e.Dir, func(path string, d os.DirEntry, err error) error {
		if err == nil && (strings.HasSuffix(path, ".parquet") || strings.HasSuffix(path, ".puffin")) {
			out = append(out, path)
		}
		return err
	}))
	slices.Sort(out)
	return out
}

// DeleteByColumn commits an equality delete file on the column with the given field ID.
func (e *Table) DeleteByColumn(fieldID int, rows ...string) *table.Table {
	e.T.Helper()
	tbl := e.Load()
	field, ok := tbl.Schema().FindFieldByID(fieldID)
	require.True(e.T, ok)
	keySchema, err := table.SchemaToArrowSchemaWithOptions(iceberg.NewSchema(0, field), table.ArrowSchemaOptions{})
	require.NoError(e.T, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, keySchema, strings.NewReader("["+strings.Join(rows, ",")+"]"))
	require.NoError(e.T, err)

	return e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.CommitEqualityDeletes(e.T.Context(), []int{fieldID},
			func(yield func(arrow.RecordBatch, error) bool) { yield(rec, nil) }, nil))
	})
}

// DeleteByColumns commits an equality delete file on several top-level columns.
func (e *Table) DeleteByColumns(ids []int, rows ...string) *table.Table {
	e.T.Helper()
	var fields []iceberg.NestedField
	for _, id := range ids {
		field, ok := e.Load().Schema().FindFieldByID(id)
		require.True(e.T, ok)
		fields = append(fields, field)
	}

	keySchema, err := table.SchemaToArrowSchemaWithOptions(iceberg.NewSchema(0, fields...), table.ArrowSchemaOptions{})
	require.NoError(e.T, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, keySchema, strings.NewReader("["+strings.Join(rows, ",")+"]"))
	require.NoError(e.T, err)

	return e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.CommitEqualityDeletes(e.T.Context(), ids,
			func(yield func(arrow.RecordBatch, error) bool) { yield(rec, nil) }, nil))
	})
}

// UpdateSchema commits a schema change.
func (e *Table) UpdateSchema(do func(u *table.UpdateSchema)) {
	e.T.Helper()
	e.Commit(func(tx *table.Transaction) {
		u := tx.UpdateSchema(true, true)
		do(u)
		require.NoError(e.T, u.Commit())
	})
}

// BatchJSON returns a batch in the table's schema with rows given as JSON objects.
func BatchJSON(t *testing.T, tbl *table.Table, rows ...string) arrow.RecordBatch {
	t.Helper()
	sc, err := table.SchemaToArrowSchemaWithOptions(tbl.Schema(), table.ArrowSchemaOptions{})
	require.NoError(t, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, sc, strings.NewReader("["+strings.Join(rows, ",")+"]"))
	require.NoError(t, err)
	return rec
}
