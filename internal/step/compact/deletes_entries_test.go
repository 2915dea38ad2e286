package compact_test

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
	"compactor/internal/step/compact"
	"compactor/internal/step/expire"
	"compactor/internal/step/statistics"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
)

// Iceberg Java's expiration deletes exactly the files of DELETED entries.
func TestCommit_MarksPuffinFileDeletedWithLastVector(t *testing.T) {
	for name, removeFirstVector := range map[string]func(f *steptest.Fixture) error{
		"conversion": func(f *steptest.Fixture) error {
			f.DeleteKeys(1, 1)
			_, err := f.Compact(steptest.ConvertOptions())
			return err
		},
		"compaction": func(f *steptest.Fixture) error {
			_, err := f.Compact(compact.Options{Plan: planner.Options{RewriteAll: true, Where: "id < 10"}})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			tabletest.AppendFilesInOneCommit(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, "3")), 2, 10)
			tabletest.DeleteWhere(t, f.Load(), iceberg.IsIn[int64](iceberg.Reference("id"), 9, 10))
			vectors := currentPlan(f).Snapshot.Deletes.All
			shared := vectors[0].Path()
			require.Equal(t, shared, vectors[1].Path())

			require.NoError(t, removeFirstVector(f))
			require.Equal(t, "1", f.Load().CurrentSnapshot().Summary.Properties["removed-dvs"])
			live, deleted := f.PathsByStatus()
			require.Contains(t, live, shared)
			require.NotContains(t, deleted, shared)

			_, err := f.Compact(compact.Options{Plan: planner.Options{RewriteAll: true}})
			require.NoError(t, err)
			live, deleted = f.PathsByStatus()
			require.NotContains(t, live, shared)
			require.Contains(t, deleted, shared)
		})
	}
}

// filesWith returns the files of the table whose path or content has value. The table's Parquet files
// must be uncompressed.
func filesWith(f *steptest.Fixture, value string) (paths []string) {
	for _, path := range f.AllFiles() {
		content, err := os.ReadFile(path)
		require.NoError(f.T, err)
		if filepath.Ext(path) == ".avro" {
			content = tabletest.DecompressAvro(f.T, content)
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
	byPosition := func(f *steptest.Fixture) { tabletest.DeleteWhere(f.T, f.Load(), isSecret) }
	for name, c := range map[string]struct {
		version     string
		partitioned bool
		erase       func(f *steptest.Fixture)
	}{
		"copy on write": {version: "1", erase: func(f *steptest.Fixture) {
			_, err := f.Load().Delete(f.T.Context(), isSecret, nil)
			require.NoError(f.T, err)
		}},
		"position delete": {version: "2", erase: byPosition},
		"deletion vector": {version: "3", erase: byPosition},
		"equality delete": {version: "2", erase: func(f *steptest.Fixture) {
			tbl := f.Load()
			tabletest.CommitEqualityDelete(f.T, tbl, tabletest.WriteFile(f.T, tbl, fmt.Sprintf(`[{"id":7,"s":%q}]`, secret)))
		}},
		"partition value": {version: "2", partitioned: true, erase: byPosition},
	} {
		t.Run(name, func(t *testing.T) {
			f, passes := steptest.New(t, steptest.Options{}), 1
			tbl := f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, c.version, table.ParquetCompressionKey, "uncompressed"))
			if c.partitioned {
				tbl, passes = partitionByS(f), 2
			}
			tabletest.Append(t, tabletest.AppendFiles(t, tbl, 1, 2), fmt.Sprintf(`[{"id":6,"s":"a"},{"id":7,"s":%q}]`, secret))
			_, err := f.ComputeStatistics(statistics.Options{})
			require.NoError(t, err)
			c.erase(f)
			require.NotEmpty(t, filesWith(f, secret))

			for range passes {
				_, err = f.Compact(compact.Options{Plan: planner.Options{RewriteAll: true}})
				require.NoError(t, err)
				_, err = f.Expire(expire.Options{RetainLast: 1})
				require.NoError(t, err)
			}
			require.Empty(t, filesWith(f, secret))
			require.Len(t, tabletest.Rows(t, f.Load()), 3)
		})
	}
}
