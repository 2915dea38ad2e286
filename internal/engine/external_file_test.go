package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/localtable"
)

// externalFile describes a Parquet file from another writer, and its manifest entry.
type externalFile struct {
	fields       []arrow.Field // with field IDs in their metadata
	rows         []string      // JSON objects
	props        []parquet.WriterProperty
	arrow        []pqarrow.WriterOption
	raw          []byte            // if set, replaces the contents of the file
	rowGroupRows int64             // rows per row group; 0 means a single row group
	count        func(int64) int64 // changes the record count in the manifest
	size         func(int64) int64 // changes the file size in the manifest
}

// arrowField returns a nullable field with the given field ID, or without one if id is 0.
func arrowField(id int, name string, typ arrow.DataType) arrow.Field {
	f := arrow.Field{Name: name, Type: typ, Nullable: true}
	if id > 0 {
		f.Metadata = arrow.NewMetadata([]string{"PARQUET:field_id"}, []string{strconv.Itoa(id)})
	}
	return f
}

// addFile adds an external file to an unpartitioned table.
func (e *fixture) addFile(f externalFile) string {
	e.T.Helper()
	path, count, size := e.writeExternalFile(f)
	b, err := iceberg.NewDataFileBuilder(e.Load().Spec(), iceberg.EntryContentData, "file://"+path, iceberg.ParquetFile, nil, nil, nil, count, size)
	require.NoError(e.T, err)
	if meta := e.Load().Metadata(); meta.Version() >= 3 {
		b.FirstRowID(meta.NextRowID())
	}

	e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.AddDataFiles(e.T.Context(), []iceberg.DataFile{b.Build()}, nil, table.WithoutAutoNameMapping()))
	})
	return path
}

// writeExternalFile writes f to the table's data directory and returns the values for its manifest
// entry.
func (e *fixture) writeExternalFile(f externalFile) (path string, count, size int64) {
	e.T.Helper()
	sc := arrow.NewSchema(f.fields, nil)
	rec, _, err := array.RecordFromJSON(memory.DefaultAllocator, sc, strings.NewReader("["+strings.Join(f.rows, ",")+"]"))
	require.NoError(e.T, err)
	defer rec.Release()

	path = filepath.Join(e.Dir, fmt.Sprintf("t/data/foreign-%d.parquet", len(e.FilesOnDisk())))
	require.NoError(e.T, os.MkdirAll(filepath.Dir(path), 0o755))
	out, err := os.Create(path)
	require.NoError(e.T, err)
	tbl := array.NewTableFromRecords(sc, []arrow.RecordBatch{rec})
	defer tbl.Release()
	group := f.rowGroupRows
	if group == 0 {
		group = 1 << 20
	}
	require.NoError(e.T, pqarrow.WriteTable(tbl, out, group, parquet.NewWriterProperties(f.props...), pqarrow.NewArrowWriterProperties(f.arrow...)))
	if f.raw != nil {
		require.NoError(e.T, os.WriteFile(path, f.raw, 0o600))
	}

	info, err := os.Stat(path)
	require.NoError(e.T, err)
	count, size = rec.NumRows(), info.Size()
	if f.count != nil {
		count = f.count(count)
	}
	if f.size != nil {
		size = f.size(size)
	}
	return path, count, size
}

// expectedRows formats JSON rows like tableRows does, repeating each the given number of times.
func (e *fixture) expectedRows(times int, rows ...string) []string {
	e.T.Helper()
	rec := localtable.BatchJSON(e.T, e.Load(), rows...)
	defer rec.Release()
	var out []string
	for range times {
		out = append(out, recordRows(rec)...)
	}
	slices.Sort(out)
	return out
}

func recordRows(rec arrow.RecordBatch) []string {
	var out []string
	for i := range int(rec.NumRows()) {
		var cells []string
		for c, col := range rec.Columns() {
			cells = append(cells, rec.ColumnName(c)+"="+col.ValueStr(i)+fmt.Sprintf("/%t", col.IsNull(i)))
		}
		out = append(out, strings.Join(cells, " "))
	}
	return out
}
