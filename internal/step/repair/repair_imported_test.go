package repair_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// importFile adds three rows as add_files does: in a file without field IDs, outside the table's
// location. The columns are in another order than the table's. It returns the file's local path.
func importFile(f *steptest.Fixture, firstID int) string {
	schema := arrow.NewSchema([]arrow.Field{
		{Name: "s", Type: arrow.BinaryTypes.String, Nullable: true}, {Name: "id", Type: arrow.PrimitiveTypes.Int64, Nullable: true},
	}, nil)
	rows, err := array.TableFromJSON(memory.DefaultAllocator, schema, []string{tabletest.SequentialRows(firstID, 3)})
	require.NoError(f.T, err)
	defer rows.Release()
	var content bytes.Buffer
	require.NoError(f.T, pqarrow.WriteTable(rows, &content, rows.NumRows(), nil, pqarrow.DefaultWriterProps()))

	path := filepath.Join(f.Dir, "imported", fmt.Sprint(firstID, ".parquet"))
	require.NoError(f.T, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(f.T, os.WriteFile(path, content.Bytes(), 0o600))

	tx := f.Load().NewTransaction()
	require.NoError(f.T, tx.AddFiles(f.T.Context(), []string{"file://" + path}, nil, false))
	_, err = tx.Commit(f.T.Context())
	require.NoError(f.T, err)
	return path
}

func TestRepair_ImportedFiles(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateTable(f.Ident)
	importFile(f, 0)
	importFile(f, 10)
	rows := tabletest.Rows(t, f.Load())
	o := maintenance.RepairOptions{ReadData: true, DropMissingFiles: true, DropMissingDeleteFiles: true, DropDuplicateFiles: true}
	require.Empty(t, f.RequireRepaired(o, rows).Fixes)

	for _, corruption := range []string{"wrong bounds", "wrong data file size", "duplicate data file"} {
		f.Victim().Inject(corruption)
		require.Len(t, f.RequireRepaired(o, rows).Fixes, 1, corruption)
	}
	require.NoError(t, os.Remove(importFile(f, 20)))
	require.EqualValues(t, 3, f.RequireRepaired(o, rows).MissingRows)

	_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)
	require.Len(t, tabletest.Files(t, f.Load()), 1)
	cleanUpAfterRepair(f)
	require.Empty(t, f.RequireRepaired(o, rows).Fixes)
}

func TestRepair_UnmountedDirectory(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(3))
	file := importFile(f, 100)

	// The directory is either the mount point or below it.
	for _, path := range []string{file, filepath.Dir(file)} {
		require.NoError(t, os.Remove(path))
		requireStaysBroken(f, steptest.DropMissing, "not mounted")
	}
	f.RequireRepaired(maintenance.RepairOptions{DropMissingFiles: true, MaxMissingRatio: 1}, rows)
}

func TestRepair_RestoresFromTheTrashOfAnotherTable(t *testing.T) {
	owner := steptest.New(t, steptest.Options{})
	file := tabletest.WriteFile(t, owner.CreateWithFiles(2), tabletest.SequentialRows(100, 3))
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(3)
	f.CommitUnchecked(nil, file)
	rows := tabletest.Rows(t, f.Load())
	owner.AgeAllFiles()
	require.Equal(t, 1, owner.TrashOrphans().Found)

	require.Contains(t, f.RequireRepaired(steptest.DropMissing, rows).Fixes[0].Action, "imported")

	owner.AgeAllFiles()
	require.Zero(t, owner.TrashOrphans().Found, "the next search keeps the file")
}
