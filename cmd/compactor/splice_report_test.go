package main

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/stretchr/testify/require"

	"compactor/internal/result"
	"compactor/internal/testing/tabletest"
)

// An input row group that exceeds the table's limit is split evenly.
func TestRowGroupLimit_Applies(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		limit  string
		groups []int64
	}{
		"whole row groups fit":              {limit: "25", groups: []int64{20, 20, 20}},
		"input row group exceeds the limit": {limit: "8", groups: slices.Repeat([]int64{5}, 12)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tbl := tabletest.AppendFilesInOneCommit(t, f.create(), 6, 10)
			before := tabletest.Rows(t, tbl)
			require.Len(t, before, 60)

			tx := tbl.NewTransaction()
			require.NoError(t, tx.SetProperties(map[string]string{"write.parquet.row-group-limit": c.limit}))
			_, err := tx.Commit(t.Context())
			require.NoError(t, err)

			r := f.compact("--verify")
			require.Equal(t, 0, r.code, r.stdout+r.stderr)
			r.step(t) // Validates the report against its schema.
			after := f.load()
			require.Equal(t, before, tabletest.Rows(t, after))
			require.Equal(t, c.groups, f.rowGroupSizes(tabletest.Files(t, after)))

			require.EqualValues(t, 2*len(c.groups), r.pages(t).Encoded, "a page for each column of each row group")
		})
	}
}

func (e execution) pages(t *testing.T) result.Pages {
	t.Helper()
	var doc struct {
		Tables []struct {
			Steps []struct {
				Pages result.Pages `json:"pages"`
			} `json:"steps"`
		} `json:"tables"`
	}
	require.NoError(t, json.Unmarshal([]byte(e.stdout), &doc))
	require.Len(t, doc.Tables, 1)
	require.Len(t, doc.Tables[0].Steps, 1)
	return doc.Tables[0].Steps[0].Pages
}

// rowGroupSizes returns the row count of each row group. files must contain exactly one path.
func (f *fixture) rowGroupSizes(files []string) (rows []int64) {
	f.t.Helper()
	require.Len(f.t, files, 1)
	fs, err := f.load().FS(f.t.Context())
	require.NoError(f.t, err)
	input, err := fs.Open(files[0])
	require.NoError(f.t, err)
	pf, err := file.NewParquetReader(input)
	require.NoError(f.t, err)

	for i := range pf.NumRowGroups() {
		rows = append(rows, pf.MetaData().RowGroup(i).NumRows())
	}
	require.NoError(f.t, pf.Close())
	return rows
}
