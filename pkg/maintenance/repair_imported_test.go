package maintenance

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

	"compactor/internal/testing/tabletest"
)

// importFile adds three rows as add_files does: in a file without field IDs, outside the table's
// location. The columns are in another order than the table's. It returns the file's local path.
func (f *fixture) importFile(firstID int) string {
	schema := arrow.NewSchema([]arrow.Field{
		{Name: "s", Type: arrow.BinaryTypes.String, Nullable: true}, {Name: "id", Type: arrow.PrimitiveTypes.Int64, Nullable: true},
	}, nil)
	rows, err := array.TableFromJSON(memory.DefaultAllocator, schema, []string{tabletest.SequentialRows(firstID, 3)})
	require.NoError(f.t, err)
	defer rows.Release()
	var content bytes.Buffer
	require.NoError(f.t, pqarrow.WriteTable(rows, &content, rows.NumRows(), nil, pqarrow.DefaultWriterProps()))

	path := filepath.Join(f.dir, "imported", fmt.Sprint(firstID, ".parquet"))
	require.NoError(f.t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(f.t, os.WriteFile(path, content.Bytes(), 0o600))

	tx := f.load().NewTransaction()
	require.NoError(f.t, tx.AddFiles(f.t.Context(), []string{"file://" + path}, nil, false))
	_, err = tx.Commit(f.t.Context())
	require.NoError(f.t, err)
	return path
}

func TestRepair_ImportedFiles(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createTable(f.ident)
	f.importFile(0)
	f.importFile(10)
	rows := tabletest.Rows(t, f.load())
	o := RepairOptions{ReadData: true, Drops: dropAll.Drops}
	require.Empty(t, f.requireRepaired(o, rows).Fixes)

	for _, corruption := range []string{"wrong bounds", "wrong data file size", "duplicate data file"} {
		f.victim().Inject(corruption)
		require.Len(t, f.requireRepaired(o, rows).Fixes, 1, corruption)
	}
	require.NoError(t, os.Remove(f.importFile(20)))
	require.EqualValues(t, 3, f.requireRepaired(o, rows).MissingRows)

	_, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(t, err)
	require.Len(t, tabletest.Files(t, f.load()), 1)
	f.cleanUpAfterRepair()
	require.Empty(t, f.requireRepaired(o, rows).Fixes)
}

func TestRepair_UnmountedDirectory(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := tabletest.Rows(t, f.createWithFiles(3))
	file := f.importFile(100)

	// The directory is either the mount point or below it.
	for _, path := range []string{file, filepath.Dir(file)} {
		require.NoError(t, os.Remove(path))
		f.requireStaysBroken(dropMissing, "not mounted")
	}
	f.requireRepaired(RepairOptions{Drops: RepairDrops{DropMissingFiles: true, MaxMissingRatio: 1}}, rows)
}
