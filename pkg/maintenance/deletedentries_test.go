package maintenance

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/tabletest"
)

// pathsByStatus returns the paths of the head's live and DELETED entries, as iceberg-go reads them.
func (f *fixture) pathsByStatus() (live, deleted []string) {
	tbl := f.load()
	storage, err := tbl.FS(f.t.Context())
	require.NoError(f.t, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(storage)
	require.NoError(f.t, err)

	for _, m := range manifests {
		for e, err := range m.Entries(storage, false) {
			require.NoError(f.t, err)
			if e.Status() == iceberg.EntryStatusDELETED {
				deleted = append(deleted, e.DataFile().FilePath())
			} else {
				live = append(live, e.DataFile().FilePath())
			}
		}
	}
	return live, deleted
}

// Iceberg Java's expiration deletes exactly the files of DELETED entries.
func TestCommit_MarksPuffinFileDeletedWithLastVector(t *testing.T) {
	for name, removeFirstVector := range map[string]func(f *fixture) error{
		"conversion": func(f *fixture) error {
			f.deleteKeys(1, 1)
			_, err := f.compact(convertOptions())
			return err
		},
		"compaction": func(f *fixture) error {
			_, err := f.compact(CompactOptions{Plan: planner.Options{RewriteAll: true, Where: "id < 10"}})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			tabletest.AppendFilesInOneCommit(t, f.createTable(f.ident, withProps(table.PropertyFormatVersion, "3")), 2, 10)
			f.deleteKeys(9, 2)
			_, err := f.compact(convertOptions())
			require.NoError(t, err)
			vectors := f.currentPlan().Snapshot.Deletes.All
			shared := vectors[0].Path()
			require.Equal(t, shared, vectors[1].Path())

			require.NoError(t, removeFirstVector(f))
			require.Equal(t, "1", f.load().CurrentSnapshot().Summary.Properties["removed-dvs"])
			live, deleted := f.pathsByStatus()
			require.Contains(t, live, shared)
			require.NotContains(t, deleted, shared)

			_, err = f.compact(CompactOptions{Plan: planner.Options{RewriteAll: true}})
			require.NoError(t, err)
			live, deleted = f.pathsByStatus()
			require.NotContains(t, live, shared)
			require.Contains(t, deleted, shared)
		})
	}
}

// filesWith returns the files of the table whose path or content has value. The table's Parquet files
// must be uncompressed.
func (f *fixture) filesWith(value string) (paths []string) {
	for _, path := range f.allFiles() {
		content, err := os.ReadFile(path)
		require.NoError(f.t, err)
		if filepath.Ext(path) == ".avro" {
			content = tabletest.DecompressAvro(f.t, content)
		}
		if bytes.Contains(content, []byte(value)) || strings.Contains(path, value) {
			paths = append(paths, path)
		}
	}
	return paths
}

// The steps are those of "Erase deleted rows from storage" in docs/guides/deletes.md.
func TestErasure_LeavesNoValue(t *testing.T) {
	const secret = "zz-secret"
	isSecret := iceberg.EqualTo(iceberg.Reference("s"), secret)
	byPosition := func(f *fixture) { tabletest.DeleteWhere(f.t, f.load(), isSecret) }
	for name, c := range map[string]struct {
		version     string
		partitioned bool
		erase       func(f *fixture)
	}{
		"copy on write": {version: "1", erase: func(f *fixture) {
			_, err := f.load().Delete(f.t.Context(), isSecret, nil)
			require.NoError(f.t, err)
		}},
		"position delete": {version: "2", erase: byPosition},
		"deletion vector": {version: "3", erase: byPosition},
		"equality delete": {version: "2", erase: func(f *fixture) {
			tbl := f.load()
			tabletest.CommitEqualityDelete(f.t, tbl, tabletest.WriteFile(f.t, tbl, fmt.Sprintf(`[{"id":7,"s":%q}]`, secret)))
		}},
		"partition value": {version: "2", partitioned: true, erase: byPosition},
	} {
		t.Run(name, func(t *testing.T) {
			f, passes := newFixture(t, fixtureOptions{}), 1
			tbl := f.createTable(f.ident, withProps(table.PropertyFormatVersion, c.version, table.ParquetCompressionKey, "uncompressed"))
			if c.partitioned {
				tbl, passes = f.partitionByS(), 2
			}
			tabletest.Append(t, tabletest.AppendFiles(t, tbl, 1, 2), fmt.Sprintf(`[{"id":6,"s":"a"},{"id":7,"s":%q}]`, secret))
			_, err := f.computeStatistics(StatisticsOptions{})
			require.NoError(t, err)
			c.erase(f)
			require.NotEmpty(t, f.filesWith(secret))

			for range passes {
				_, err = f.compact(CompactOptions{Plan: planner.Options{RewriteAll: true}})
				require.NoError(t, err)
				_, err = f.expire(ExpireOptions{RetainLast: 1})
				require.NoError(t, err)
			}
			require.Empty(t, f.filesWith(secret))
			require.Len(t, tabletest.Rows(t, f.load()), 3)
		})
	}
}
