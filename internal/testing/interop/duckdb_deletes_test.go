//go:build interop

package interop

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/steptest"
)

func TestDuckDB_DeletesCountAgainstTheirOwnFile(t *testing.T) {
	const merge = "MERGE INTO %s t USING (FROM range(600, 660) r(id)) s ON t.id = s.id WHEN MATCHED THEN DELETE"
	testDeletesOfOneFile(t, merge, func(statement string) (rows []string, err error) {
		err = python.eval(t, fmt.Sprintf("result = [str(row) for row in duck.execute(%q).fetchall()]", statement), &rows)
		return rows, err
	})
}

// testDeletesOfOneFile has a release of DuckDB change rows in eight full-size files, and checks which are rewritten.
// bulkDelete deletes the IDs 600 to 659, with MERGE if the release has it.
func testDeletesOfOneFile(t *testing.T, bulkDelete string, query func(statement string) ([]string, error)) {
	for name, c := range map[string]struct {
		partitioning           string
		changes, flags         []string
		rewritten, deleteFiles int
	}{
		"five deletes": {
			changes: []string{
				"DELETE FROM %s WHERE id = 301", "DELETE FROM %s WHERE id = 302", "DELETE FROM %s WHERE id = 303",
				"DELETE FROM %s WHERE id = 304", "DELETE FROM %s WHERE id = 305",
			},
			flags: []string{"--delete-file-threshold", "5"}, rewritten: 1,
		},
		"most of a file": {changes: []string{"DELETE FROM %s WHERE id BETWEEN 300 AND 388"}, rewritten: 1},
		"several files in partitions": {
			partitioning: "PARTITIONED BY (p)",
			changes:      []string{"UPDATE %s SET v = -1 WHERE id BETWEEN 150 AND 201", bulkDelete},
			rewritten:    2, deleteFiles: 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newReferenceHarness(t)
			sql := func(format string, args ...any) []string {
				rows, err := query(fmt.Sprintf(format, append([]any{"lake." + h.table("t")}, args...)...))
				require.NoError(t, err)
				return rows
			}
			sql("CREATE TABLE %s (id BIGINT, p INTEGER, v BIGINT) %s", c.partitioning)
			for file := range 8 {
				sql("INSERT INTO %s SELECT 100 * %d + i, %d, i FROM range(100) r(i)", file, file/4)
			}
			for _, change := range c.changes {
				sql(change)
			}
			rows := sql("FROM %s ORDER BY id")

			for _, want := range []int{c.rewritten, 0} {
				code, steps, log := h.compactor("t", "compact", append(c.flags, "--min-file-size", "1")...)
				require.Zero(t, code, log)
				require.Equal(t, want, steps[0].Rewritten.FilesIn)
				require.Equal(t, want > 0, steps[0].Status == "done", steps[0].Reason)
			}
			require.Equal(t, rows, sql("FROM %s ORDER BY id"))

			deleteFiles := 0
			for _, df := range steptest.CurrentFiles(t, h.load("t")) {
				if df.ContentType() != iceberg.EntryContentData {
					deleteFiles++
				}
			}
			require.Equal(t, c.deleteFiles, deleteFiles)

			// The rewrite has replaced the manifest of the remaining delete file, which must still name its data file.
			if deleteFiles > 0 {
				_, steps, log := h.compactor("t", "compact", "--delete-file-threshold", "1", "--min-file-size", "1")
				require.Equal(t, deleteFiles, steps[0].Rewritten.FilesIn, log)
			}
		})
	}
}
