// Package tabletest creates and reads small Iceberg tables for tests. It works with any catalog.
package tabletest

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// Schema returns the schema that most tests use: id long, s string.
func Schema() *iceberg.Schema {
	return iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String},
	)
}

// PartitionedSchema returns Schema with an additional string column p.
func PartitionedSchema() *iceberg.Schema {
	return iceberg.NewSchema(0, append(slices.Clone(Schema().Fields()),
		iceberg.NestedField{ID: 3, Name: "p", Type: iceberg.PrimitiveTypes.String})...)
}

// Create creates a table and, if necessary, its namespace. ctx must carry the catalog's object
// store settings.
func Create(ctx context.Context, tb testing.TB, cat icebergcatalog.Catalog, ident table.Identifier, sc *iceberg.Schema, //nolint:revive // Mirrors the parameters of CreateTable.
	opts ...icebergcatalog.CreateTableOpt,
) *table.Table {
	tb.Helper()
	namespace := ident[:len(ident)-1]
	err := cat.CreateNamespace(ctx, namespace, nil)
	if err != nil && !errors.Is(err, icebergcatalog.ErrNamespaceAlreadyExists) {
		// Iceberg's JDBC catalog reports a failed INSERT if a parallel test has just created the namespace.
		exists, checkErr := cat.CheckNamespaceExists(ctx, namespace)
		require.True(tb, exists, "create namespace of %v: %v", ident, errors.Join(err, checkErr))
	}

	tbl, err := cat.CreateTable(ctx, ident, sc, opts...)
	require.NoError(tb, err, "create table %v", ident)
	return tbl
}

// Append commits rows, a JSON array of objects, as one snapshot with one file per partition. It
// returns the updated table.
func Append(tb testing.TB, tbl *table.Table, rows string) *table.Table {
	tb.Helper()
	next, err := AppendErr(context.Background(), tbl, rows)
	require.NoError(tb, err, "append to %v", tbl.Identifier())
	return next
}

// AppendErr is like Append, but returns an error instead of failing the test.
func AppendErr(ctx context.Context, tbl *table.Table, rows string) (*table.Table, error) {
	sc, err := table.SchemaToArrowSchema(tbl.Schema(), nil, true, false)
	if err != nil {
		return nil, fmt.Errorf("arrow schema of %v: %w", tbl.Identifier(), err)
	}
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, sc, strings.NewReader(rows))
	if err != nil {
		return nil, fmt.Errorf("read rows: %w", err)
	}
	defer rec.Release()
	arrowTable := array.NewTableFromRecords(sc, []arrow.RecordBatch{rec})
	defer arrowTable.Release()

	next, err := tbl.AppendTable(ctx, arrowTable, max(1, rec.NumRows()), nil)
	if err != nil {
		return nil, fmt.Errorf("append table: %w", err)
	}
	return next, nil
}

// SequentialRows returns n rows of Schema as JSON, with consecutive IDs starting at first.
func SequentialRows(first, n int) string {
	var b strings.Builder
	b.WriteByte('[')
	for i := range n {
		if i > 0 {
			b.WriteByte(',')
		}
		fmt.Fprintf(&b, `{"id":%d,"s":"row %d"}`, first+i, first+i)
	}
	b.WriteByte(']')
	return b.String()
}

// AppendFiles appends the given number of files, one per snapshot. Row IDs are consecutive from 0.
func AppendFiles(tb testing.TB, tbl *table.Table, files, rows int) *table.Table {
	tb.Helper()
	for i := range files {
		tbl = Append(tb, tbl, SequentialRows(i*rows, rows))
	}
	return tbl
}

// AppendFilesInOneCommit is like AppendFiles, but commits a single snapshot, which is much faster.
func AppendFilesInOneCommit(tb testing.TB, tbl *table.Table, files, rows int) *table.Table {
	tb.Helper()
	ctx := context.Background()
	var added []iceberg.DataFile
	for i := range files {
		added = append(added, WriteFile(tb, tbl, SequentialRows(i*rows, rows)))
	}

	tx := tbl.NewTransaction()
	require.NoError(tb, tx.NewRowDelta(nil).AddRows(added...).Commit(ctx)) // AddDataFiles does not assign row IDs.
	next, err := tx.Commit(ctx)
	require.NoError(tb, err)
	return next
}

// WriteFile writes rows to a single data file without committing it.
func WriteFile(tb testing.TB, tbl *table.Table, rows string) iceberg.DataFile {
	tb.Helper()
	sc, err := table.SchemaToArrowSchema(tbl.Schema(), nil, true, false)
	require.NoError(tb, err)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, sc, strings.NewReader(rows))
	require.NoError(tb, err)

	batches := func(yield func(arrow.RecordBatch, error) bool) { yield(rec, nil) }
	var files []iceberg.DataFile
	for df, err := range table.WriteRecords(context.Background(), tbl, sc, batches) {
		require.NoError(tb, err)
		files = append(files, df)
	}
	require.Len(tb, files, 1)
	return files[0]
}

// CommitEqualityDelete commits keyFile as an equality delete file on field 1. It deletes all
// existing rows whose value in that field appears in keyFile.
func CommitEqualityDelete(tb testing.TB, tbl *table.Table, keyFile iceberg.DataFile) *table.Table {
	tb.Helper()
	b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentEqDeletes, keyFile.FilePath(), iceberg.ParquetFile,
		keyFile.Partition(), nil, nil, keyFile.Count(), keyFile.FileSizeBytes())
	require.NoError(tb, err)

	tx := tbl.NewTransaction()
	require.NoError(tb, tx.NewRowDelta(nil).AddDeletes(b.EqualityFieldIDs([]int{1}).Build()).Commit(context.Background()))
	next, err := tx.Commit(context.Background())
	require.NoError(tb, err)
	return next
}

// Rows returns the rows of the current snapshot as sorted strings.
func Rows(tb testing.TB, tbl *table.Table, opts ...table.ScanOption) []string {
	tb.Helper()
	rows, err := RowsErr(context.Background(), tbl, opts...)
	require.NoError(tb, err, "read %v", tbl.Identifier())
	return rows
}

// RowsErr is like Rows, but returns an error instead of failing the test.
func RowsErr(ctx context.Context, tbl *table.Table, opts ...table.ScanOption) ([]string, error) {
	if tbl.CurrentSnapshot() == nil {
		return nil, nil
	}
	_, batches, err := tbl.Scan(opts...).ToArrowRecords(ctx)
	if err != nil {
		return nil, fmt.Errorf("scan: %w", err)
	}

	var rows []string
	for rec, err := range batches {
		if err != nil {
			return nil, fmt.Errorf("scan: %w", err)
		}
		for i := range int(rec.NumRows()) {
			var b strings.Builder
			for c, col := range rec.Columns() {
				fmt.Fprintf(&b, "%s=%s;", rec.ColumnName(c), col.ValueStr(i))
			}
			rows = append(rows, b.String())
		}
		rec.Release()
	}

	slices.Sort(rows)
	return rows, nil
}

// DeleteWhere commits a merge-on-read delete of the rows that match.
func DeleteWhere(tb testing.TB, tbl *table.Table, filter iceberg.BooleanExpression) *table.Table {
	tb.Helper()
	ctx := context.Background()
	tx := tbl.NewTransaction()
	if tbl.Properties()[table.WriteDeleteModeKey] != table.WriteModeMergeOnRead {
		require.NoError(tb, tx.SetProperties(iceberg.Properties{table.WriteDeleteModeKey: table.WriteModeMergeOnRead}))
		next, err := tx.Commit(ctx)
		require.NoError(tb, err)
		tbl = next
	}

	next, err := tbl.Delete(ctx, filter, nil)
	require.NoError(tb, err, "delete from %v", tbl.Identifier())
	return next
}

// liveFiles returns the current snapshot's data files or delete files, sorted by path.
func liveFiles(tb testing.TB, tbl *table.Table, deletes bool) []iceberg.DataFile {
	tb.Helper()
	if tbl.CurrentSnapshot() == nil {
		return nil
	}
	fio, err := tbl.FS(context.Background())
	require.NoError(tb, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(fio)
	require.NoError(tb, err)

	var files []iceberg.DataFile
	for _, m := range manifests {
		for e, err := range m.Entries(fio, true) {
			require.NoError(tb, err)
			if deletes == (e.DataFile().ContentType() != iceberg.EntryContentData) {
				files = append(files, e.DataFile())
			}
		}
	}

	slices.SortFunc(files, func(a, b iceberg.DataFile) int { return strings.Compare(a.FilePath(), b.FilePath()) })
	return files
}

func filePaths(files []iceberg.DataFile) []string {
	var out []string
	for _, f := range files {
		out = append(out, f.FilePath())
	}
	return out
}

// Files returns the paths of the live data files of the current snapshot.
func Files(tb testing.TB, tbl *table.Table) []string {
	tb.Helper()
	return filePaths(liveFiles(tb, tbl, false))
}

// CreateSparseFiles creates each live data file of a local table as a sparse file of its recorded size.
func CreateSparseFiles(tb testing.TB, tbl *table.Table) {
	tb.Helper()
	for _, f := range liveFiles(tb, tbl, false) {
		path := strings.TrimPrefix(f.FilePath(), "file://")
		require.NoError(tb, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(tb, os.WriteFile(path, nil, 0o600))
		require.NoError(tb, os.Truncate(path, f.FileSizeBytes()))
	}
}

// DeleteFilePaths returns the paths of the live delete files.
func DeleteFilePaths(tb testing.TB, tbl *table.Table) []string {
	tb.Helper()
	return filePaths(liveFiles(tb, tbl, true))
}

// SpecIDsByPath maps the path of each live data file to its partition spec ID.
func SpecIDsByPath(tb testing.TB, tbl *table.Table) map[string]int {
	tb.Helper()
	specs := map[string]int{}
	for _, f := range liveFiles(tb, tbl, false) {
		specs[f.FilePath()] = int(f.SpecID())
	}
	return specs
}

// LargestFileSize returns the size of the largest live data file in bytes.
func LargestFileSize(tb testing.TB, tbl *table.Table) int64 {
	tb.Helper()
	var largest int64
	for _, f := range liveFiles(tb, tbl, false) {
		largest = max(largest, f.FileSizeBytes())
	}
	return largest
}

// The reserved field ids of position-delete files (Iceberg spec, "Reserved Field IDs").
const (
	fieldFile     = 2147483646
	fieldFilePath = 2147483546
	fieldPos      = 2147483545
)

// CommitSharedPositionDelete deletes the rows with the given IDs from an unpartitioned table. It commits
// a single partition-scoped position delete file, whereas iceberg-go writes one per data file.
func CommitSharedPositionDelete(tb testing.TB, tbl *table.Table, ids []int64) *table.Table {
	tb.Helper()
	rows := map[string][]int64{}
	for _, path := range Files(tb, tbl) {
		rows[path] = findPositions(tb, tbl, path, ids)
	}
	deletes := writePositionDeletes(tb, tbl, rows).Build()
	require.EqualValues(tb, len(ids), deletes.Count(), "number of matching rows")
	return Statement{deletes: deletes}.Commit(tb, tbl)
}

// CommitDuckDBDelete deletes positions from a data file of an unpartitioned table, as DuckDB 1.5 does. The entry of the
// delete file has bounds only for the metadata column _file, and they equal named. DuckDB sets named to dataFile.
func CommitDuckDBDelete(tb testing.TB, tbl *table.Table, dataFile, named string, positions ...int64) *table.Table {
	tb.Helper()
	bounds := map[int][]byte{fieldFile: []byte(named)}
	deletes := writePositionDeletes(tb, tbl, map[string][]int64{dataFile: positions}).LowerBoundValues(bounds).UpperBoundValues(bounds)
	return Statement{deletes: deletes.Build()}.Commit(tb, tbl)
}

// writePositionDeletes writes a position delete file, and returns its entry without bounds. rows has the positions by
// data file.
func writePositionDeletes(tb testing.TB, tbl *table.Table, rows map[string][]int64) *iceberg.DataFileBuilder {
	tb.Helper()
	fio, err := tbl.FS(context.Background())
	require.NoError(tb, err)
	raw, n := encodePositionDeletes(tb, rows)

	path := fmt.Sprintf("%s/data/shared-deletes-%s.parquet", tbl.Location(), rand.Text())
	w, ok := fio.(icebergio.WriteFileIO)
	require.True(tb, ok)
	require.NoError(tb, w.WriteFile(path, raw))
	b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentPosDeletes, path, iceberg.ParquetFile,
		nil, nil, nil, int64(n), int64(len(raw)))
	require.NoError(tb, err)
	return b
}

func encodePositionDeletes(tb testing.TB, rows map[string][]int64) ([]byte, int) {
	tb.Helper()
	meta := func(id int) arrow.Metadata {
		return arrow.MetadataFrom(map[string]string{"PARQUET:field_id": fmt.Sprint(id)})
	}
	sc := arrow.NewSchema([]arrow.Field{
		{Name: "file_path", Type: arrow.BinaryTypes.String, Metadata: meta(fieldFilePath)},
		{Name: "pos", Type: arrow.PrimitiveTypes.Int64, Metadata: meta(fieldPos)},
	}, nil)

	paths, positions := array.NewStringBuilder(memory.DefaultAllocator), array.NewInt64Builder(memory.DefaultAllocator)
	for _, path := range slices.Sorted(maps.Keys(rows)) {
		for _, pos := range rows[path] {
			paths.Append(path)
			positions.Append(pos)
		}
	}

	n := positions.Len()
	rec := array.NewRecordBatch(sc, []arrow.Array{paths.NewArray(), positions.NewArray()}, int64(n))
	var buf bytes.Buffer
	w, err := pqarrow.NewFileWriter(sc, &buf, parquet.NewWriterProperties(), pqarrow.DefaultWriterProps())
	require.NoError(tb, err)
	require.NoError(tb, w.Write(rec))
	require.NoError(tb, w.Close())
	return buf.Bytes(), n
}

// findPositions returns the positions of the rows with the given IDs in a data file.
func findPositions(tb testing.TB, tbl *table.Table, path string, ids []int64) []int64 {
	tb.Helper()
	ctx := context.Background()
	tasks, err := tbl.Scan().PlanFiles(ctx)
	require.NoError(tb, err)

	var out []int64
	for _, task := range tasks {
		if task.File.FilePath() != path {
			continue
		}
		task.Start, task.Length = 0, task.File.FileSizeBytes()
		_, batches, err := tbl.Scan(table.WithSelectedFields("id")).ReadTasks(ctx, []table.FileScanTask{task})
		require.NoError(tb, err)

		offset := int64(0)
		for rec, err := range batches {
			require.NoError(tb, err)
			col, ok := rec.Column(0).(*array.Int64)
			require.True(tb, ok)
			for i := range col.Len() {
				for _, id := range ids {
					if col.Value(i) == id {
						out = append(out, offset+int64(i))
					}
				}
			}
			offset += int64(col.Len())
			rec.Release()
		}
		return out
	}
	return out
}
