package tabletest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// StaleWriter changes rows as ColdFront does: it writes position deletes for the snapshot that it has read, and later
// commits them on any head without validation. The table must have Schema and format version 2. The zero value is
// ready to use. It is not safe for concurrent use.
type StaleWriter struct {
	files map[string][][2]string // the two columns of each data or delete file that was read
}

// Statement holds the files of an uncommitted UPDATE or DELETE.
type Statement struct {
	deletes iceberg.DataFile
	rows    []iceberg.DataFile
}

// Delete prepares DELETE WHERE id IN (ids).
func (w *StaleWriter) Delete(tb testing.TB, tbl *table.Table, ids ...int) Statement {
	tb.Helper()
	tasks, err := tbl.Scan().PlanFiles(tb.Context())
	require.NoError(tb, err)

	positions := map[string][]int64{}
	for _, task := range tasks {
		path := task.File.FilePath()
		for pos, row := range w.read(tb, tbl, path) {
			matches := func(id int) bool { return fmt.Sprint(id) == row[0] }
			deletesIt := func(df iceberg.DataFile) bool {
				return slices.Contains(w.read(tb, tbl, df.FilePath()), [2]string{path, fmt.Sprint(pos)})
			}
			if slices.ContainsFunc(ids, matches) && !slices.ContainsFunc(task.DeleteFiles, deletesIt) {
				positions[path] = append(positions[path], int64(pos))
			}
		}
	}
	require.NotEmpty(tb, positions, "rows %v", ids)
	return Statement{deletes: writePositionDeletes(tb, tbl, positions).Build()}
}

// Update prepares UPDATE SET s = value WHERE id = id. As in SQL, every matching row gets a new version.
func (w *StaleWriter) Update(tb testing.TB, tbl *table.Table, id int, value string) Statement {
	tb.Helper()
	s := w.Delete(tb, tbl, id)
	for range s.deletes.Count() {
		s.rows = append(s.rows, WriteFile(tb, tbl, fmt.Sprintf(`[{"id":%d,"s":%q}]`, id, value)))
	}
	return s
}

// Commit commits the statement on the current snapshot of head.
func (s Statement) Commit(tb testing.TB, head *table.Table) *table.Table {
	tb.Helper()
	tx := head.NewTransaction()
	require.NoError(tb, tx.NewRowDelta(nil).AddRows(s.rows...).AddDeletes(s.deletes).Commit(tb.Context()))
	next, err := tx.Commit(tb.Context())
	require.NoError(tb, err)
	return next
}

func (w *StaleWriter) read(tb testing.TB, tbl *table.Table, path string) (rows [][2]string) {
	tb.Helper()
	if cached, found := w.files[path]; found {
		return cached
	}
	storage, err := tbl.FS(tb.Context())
	require.NoError(tb, err)
	file, err := storage.Open(path)
	require.NoError(tb, err)
	contents, err := pqarrow.ReadTable(tb.Context(), file, nil, pqarrow.ArrowReadProperties{}, memory.DefaultAllocator)
	require.NoError(tb, err)
	require.NoError(tb, file.Close())

	for batches := array.NewTableReader(contents, 0); batches.Next(); {
		batch := batches.RecordBatch()
		for i := range int(batch.NumRows()) {
			rows = append(rows, [2]string{batch.Column(0).ValueStr(i), batch.Column(1).ValueStr(i)})
		}
	}
	if w.files == nil {
		w.files = map[string][][2]string{}
	}
	w.files[path] = rows
	return rows
}

// RowsOf returns what Rows would return for a table with Schema and the given values of s, by ID.
func RowsOf(values map[int]string) (rows []string) {
	for id, value := range values {
		rows = append(rows, fmt.Sprintf("id=%d;s=%s;", id, value))
	}
	slices.Sort(rows)
	return rows
}
