package engine

import (
	"context"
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
	_ "github.com/apache/iceberg-go/catalog/sql"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/stretchr/testify/require"
	_ "github.com/uptrace/bun/driver/sqliteshim"
	"github.com/zeebo/xxh3"
	"go.uber.org/goleak"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m,
		// The catalogs are never closed, so database/sql's opener runs until the process exits.
		goleak.IgnoreTopFunction("database/sql.(*DB).connectionOpener"))
}

// fixture is a table in a SQLite catalog with a local directory as its warehouse.
type fixture struct {
	t    *testing.T
	cat  catalog.Catalog
	name table.Identifier
	dir  string

	faults Faults // for compact
}

var idStringSchema = iceberg.NewSchema(0,
	iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
	iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String},
)

func newFixture(t *testing.T, sc *iceberg.Schema, spec iceberg.PartitionSpec, props iceberg.Properties) *fixture {
	t.Helper()
	return newFixtureIn(t, t.TempDir(), sc, spec, props)
}

func newFixtureIn(t *testing.T, dir string, sc *iceberg.Schema, spec iceberg.PartitionSpec, props iceberg.Properties) *fixture {
	t.Helper()
	e := openFixture(t, dir)
	require.NoError(t, e.cat.CreateNamespace(t.Context(), table.Identifier{"db"}, nil))

	merged := iceberg.Properties{"format-version": "2"}
	for k, v := range props {
		merged[k] = v
	}
	_, err := e.cat.CreateTable(t.Context(), e.name, sc,
		catalog.WithPartitionSpec(&spec), catalog.WithProperties(merged), catalog.WithLocation("file://"+filepath.Join(dir, "t")))
	require.NoError(t, err)
	return e
}

// openFixture opens the catalog in dir without creating the table.
func openFixture(t *testing.T, dir string) *fixture {
	t.Helper()
	cat, err := catalog.Load(t.Context(), "test", iceberg.Properties{
		"type": "sql", "sql.driver": "sqliteshim", "sql.dialect": "sqlite",
		"uri": "file:" + dir + "/catalog.db", "warehouse": "file://" + dir,
	})
	require.NoError(t, err)
	return &fixture{t: t, cat: cat, name: table.Identifier{"db", "t"}, dir: dir}
}

func (e *fixture) load() *table.Table {
	e.t.Helper()
	tbl, err := e.cat.LoadTable(e.t.Context(), e.name)
	require.NoError(e.t, err)
	return tbl
}

// commit calls apply in a new transaction, commits it and returns the updated table.
func (e *fixture) commit(apply func(tx *table.Transaction)) *table.Table {
	e.t.Helper()
	tx := e.load().NewTransaction()
	apply(tx)
	tbl, err := tx.Commit(e.t.Context())
	require.NoError(e.t, err)
	return tbl
}

// commitChanges commits the file changes on top of tbl's current snapshot and reloads the table.
func (e *fixture) commitChanges(tbl *table.Table, changes manifest.FileChanges) *table.Table {
	e.t.Helper()
	staged, err := manifest.Replace(e.t.Context(), tbl, changes, iceberg.Properties{"compactor.run-id": "test"})
	require.NoError(e.t, err)
	_, _, err = e.cat.CommitTable(e.t.Context(), e.name, staged.Requirements, staged.Updates)
	require.NoError(e.t, err)
	return e.load()
}

// appendJSON appends rows given as JSON objects. It writes one file per partition.
func (e *fixture) appendJSON(rows ...string) *table.Table {
	e.t.Helper()
	return e.appendBatch(batchJSON(e.t, e.load(), rows...))
}

func batchJSON(t *testing.T, tbl *table.Table, rows ...string) arrow.RecordBatch {
	t.Helper()
	sc, err := table.SchemaToArrowSchemaWithOptions(tbl.Schema(), table.ArrowSchemaOptions{})
	require.NoError(t, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, sc, strings.NewReader("["+strings.Join(rows, ",")+"]"))
	require.NoError(t, err)
	return rec
}

func (e *fixture) appendBatch(rec arrow.RecordBatch) *table.Table {
	e.t.Helper()
	rdr, err := array.NewRecordReader(rec.Schema(), []arrow.RecordBatch{rec})
	require.NoError(e.t, err)
	defer rdr.Release()
	return e.commit(func(tx *table.Transaction) { require.NoError(e.t, tx.Append(e.t.Context(), rdr, nil)) })
}

// newRecordBuilder returns a builder for the table's schema. The caller must release it.
func (e *fixture) newRecordBuilder() *array.RecordBuilder {
	e.t.Helper()
	sc, err := table.SchemaToArrowSchemaWithOptions(e.load().Schema(), table.ArrowSchemaOptions{})
	require.NoError(e.t, err)
	return array.NewRecordBuilder(memory.DefaultAllocator, sc)
}

// appendSeries appends one file with n rows of idStringSchema. Their IDs count up from firstID.
func (e *fixture) appendSeries(firstID, n int) *table.Table {
	e.t.Helper()
	b := e.newRecordBuilder()
	defer b.Release()
	for i := firstID; i < firstID+n; i++ {
		b.Field(0).(*array.Int64Builder).Append(int64(i))
		b.Field(1).(*array.StringBuilder).Append(fmt.Sprintf("%05x", xxh3.HashString(strconv.Itoa(i))&0xfffff))
	}

	rec := b.NewRecordBatch()
	defer rec.Release()
	return e.appendBatch(rec)
}

// rows returns the table's rows as sorted strings.
func (e *fixture) rows() []string {
	e.t.Helper()
	return tableRows(e.t, e.load())
}

func tableRows(t *testing.T, tbl *table.Table) []string {
	t.Helper()
	_, batches, err := tbl.Scan().ToArrowRecords(t.Context())
	require.NoError(t, err)

	var out []string
	for rec, err := range batches {
		require.NoError(t, err)
		out = append(out, recordRows(rec)...)
		rec.Release()
	}

	slices.Sort(out)
	return out
}

// files returns the table's live data files and delete files.
func (e *fixture) files() (data, deletes []iceberg.DataFile) {
	e.t.Helper()
	tbl := e.load()
	fs, err := tbl.FS(e.t.Context())
	require.NoError(e.t, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(fs)
	require.NoError(e.t, err)

	for _, m := range manifests {
		for entry, err := range m.Entries(fs, true) {
			require.NoError(e.t, err)
			if entry.DataFile().ContentType() == iceberg.EntryContentData {
				data = append(data, entry.DataFile())
			} else {
				deletes = append(deletes, entry.DataFile())
			}
		}
	}
	return data, deletes
}

// filesOnDisk returns the sorted paths of the Parquet and Puffin files in the warehouse.
func (e *fixture) filesOnDisk() []string {
	e.t.Helper()
	var out []string
	require.NoError(e.t, filepath.WalkDir(e.dir, func(path string, d os.DirEntry, err error) error {
		if err == nil && (strings.HasSuffix(path, ".parquet") || strings.HasSuffix(path, ".puffin")) {
			out = append(out, path)
		}
		return err
	}))
	slices.Sort(out)
	return out
}

// position identifies a row in a data file.
type position struct {
	path string
	pos  int64
}

// deletePositions commits one position delete file in dataFile's partition, as an engine with
// partition-scoped deletes would.
func (e *fixture) deletePositions(dataFile iceberg.DataFile, positions ...position) *table.Table {
	e.t.Helper()
	slices.SortFunc(positions, func(a, b position) int { return strings.Compare(a.path, b.path)*2 + int(min(1, max(-1, a.pos-b.pos))) })
	tbl := e.load()
	path := filepath.Join(e.dir, fmt.Sprintf("t/data/deletes-%d.parquet", len(e.filesOnDisk())))
	size := writePositions(e.t, path, positions)

	spec := tbl.Metadata().PartitionSpecByID(int(dataFile.SpecID()))
	b, err := iceberg.NewDataFileBuilder(*spec, iceberg.EntryContentPosDeletes, "file://"+path, iceberg.ParquetFile,
		dataFile.Partition(), nil, nil, int64(len(positions)), size)
	require.NoError(e.t, err)

	return e.commit(func(tx *table.Transaction) {
		require.NoError(e.t, tx.NewRowDelta(nil).AddDeletes(b.Build()).Commit(e.t.Context()))
	})
}

// deleteByColumn commits an equality delete file on the column with the given field ID.
func (e *fixture) deleteByColumn(fieldID int, rows ...string) *table.Table {
	e.t.Helper()
	tbl := e.load()
	field, ok := tbl.Schema().FindFieldByID(fieldID)
	require.True(e.t, ok)
	keySchema, err := table.SchemaToArrowSchemaWithOptions(iceberg.NewSchema(0, field), table.ArrowSchemaOptions{})
	require.NoError(e.t, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, keySchema, strings.NewReader("["+strings.Join(rows, ",")+"]"))
	require.NoError(e.t, err)

	return e.commit(func(tx *table.Transaction) {
		require.NoError(e.t, tx.CommitEqualityDeletes(e.t.Context(), []int{fieldID},
			func(yield func(arrow.RecordBatch, error) bool) { yield(rec, nil) }, nil))
	})
}

// deleteByColumns commits an equality delete file on several top-level columns.
func (e *fixture) deleteByColumns(ids []int, rows ...string) *table.Table {
	e.t.Helper()
	var fields []iceberg.NestedField
	for _, id := range ids {
		field, ok := e.load().Schema().FindFieldByID(id)
		require.True(e.t, ok)
		fields = append(fields, field)
	}

	keySchema, err := table.SchemaToArrowSchemaWithOptions(iceberg.NewSchema(0, fields...), table.ArrowSchemaOptions{})
	require.NoError(e.t, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, keySchema, strings.NewReader("["+strings.Join(rows, ",")+"]"))
	require.NoError(e.t, err)

	return e.commit(func(tx *table.Transaction) {
		require.NoError(e.t, tx.CommitEqualityDeletes(e.t.Context(), ids,
			func(yield func(arrow.RecordBatch, error) bool) { yield(rec, nil) }, nil))
	})
}

// commitDeletionVectors commits deletion vectors for the positions, all in one Puffin file.
func (e *fixture) commitDeletionVectors(positions ...position) *table.Table {
	e.t.Helper()
	tbl := e.load()
	data, _ := e.files()
	fs, err := tbl.FS(e.t.Context())
	require.NoError(e.t, err)

	w := dv.NewDVWriter(fs.(iceio.WriteFileIO), func(id int32) *iceberg.PartitionSpec {
		return tbl.Metadata().PartitionSpecByID(int(id))
	})
	for _, p := range positions {
		for _, df := range data {
			if df.FilePath() == p.path {
				require.NoError(e.t, w.Add(p.path, []int64{p.pos}, df.SpecID(), df.Partition()))
			}
		}
	}
	vectors, err := w.Flush(e.t.Context(), fmt.Sprintf("%s/data/dv-%d.puffin", tbl.Location(), len(e.filesOnDisk())))
	require.NoError(e.t, err)

	return e.commit(func(tx *table.Transaction) {
		require.NoError(e.t, tx.NewRowDelta(nil).AddDeletes(vectors...).Commit(e.t.Context()))
	})
}

func (e *fixture) plan(o planner.Options) *planner.Plan {
	e.t.Helper()
	p, err := tableplan.New(context.WithoutCancel(e.t.Context()), e.load(), o)
	require.NoError(e.t, err)
	return p
}

const mib = 1 << 20

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// engineUsed returns the engine that a value of Options.Engine selects for a group that can be spliced.
func engineUsed(option string) string {
	if option == EngineGeneral {
		return EngineGeneral
	}
	return EngineSplice
}
