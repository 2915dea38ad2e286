package engine

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// countPages returns the number of pages of each type in the files, such as "DATA_PAGE_V2".
func countPages(t *testing.T, files []iceberg.DataFile) map[string]int {
	t.Helper()
	counts := map[string]int{}
	for _, df := range files {
		reader, err := file.OpenParquetFile(strings.TrimPrefix(df.FilePath(), "file://"), false)
		require.NoError(t, err)
		for group := range reader.NumRowGroups() {
			for column := range reader.RowGroup(group).NumColumns() {
				pages, err := reader.RowGroup(group).GetColumnPageReader(column)
				require.NoError(t, err)
				for pages.Next() {
					counts[pages.Page().Type().String()]++
				}
				require.NoError(t, pages.Err())
				require.NoError(t, pages.Close())
			}
		}
		require.NoError(t, reader.Close())
	}
	return counts
}

func TestRewrite_PageVersion(t *testing.T) {
	testenv.SkipIfShort(t)
	const v1, v2 = "DATA_PAGE", "DATA_PAGE_V2"
	for property, want := range map[string]string{"": v1, "v1": v1, "1": v1, "v2": v2, "2": v2} {
		t.Run("page-version="+property, func(t *testing.T) {
			e := newFixture(t, writerSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{table.ParquetPageVersionKey: "1"})
			for range 3 {
				e.AppendJSON(`{"id":1,"s":"a","tags":["x",null],"st":{"x":1}}`, `{"id":2,"s":"b"}`)
			}
			e.Commit(func(tx *table.Transaction) {
				if property == "" {
					require.NoError(t, tx.RemoveProperties([]string{table.ParquetPageVersionKey}))
				} else {
					require.NoError(t, tx.SetProperties(iceberg.Properties{table.ParquetPageVersionKey: property}))
				}
			})
			check := func(path string, options Options) {
				results := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), options)
				require.Len(t, results, 1)
				counts := countPages(t, results[0].Outputs)
				assert.Positive(t, counts[want], path)
				assert.Equal(t, counts[want], counts[v1]+counts[v2], path)
			}

			check("bin-pack", Options{})

			data, _ := e.Files()
			e.deletePositions(data[0], position{data[0].FilePath(), 0})
			check("deletes", Options{})

			e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpdateSpec(true).AddIdentity("s").Commit()) })
			check("partition evolution", Options{})
		})
	}
}

func TestRewrite_OneZstdFramePerPage(t *testing.T) {
	const rows = 1150 // Numeric pages of about 9 KiB, which are coalesced.
	e := newFixture(t, rewritetest.EventSchema(), *iceberg.UnpartitionedSpec, iceberg.Properties{table.ParquetPageVersionKey: "2"})
	for seed := range uint64(6) {
		raw, err := rewritetest.EventFile(e.Load().Schema(), rows, seed, false)
		require.NoError(t, err)
		e.addRawFile(raw, rows)
	}

	result := rewriteWith(t, e.Load(), e.plan(planner.Options{}), Options{})[0]
	require.Positive(t, result.Pages.Encoded)
	require.Len(t, result.Outputs, 1)

	output, err := os.ReadFile(strings.TrimPrefix(result.Outputs[0].FilePath(), "file://"))
	require.NoError(t, err)
	frameMagic := []byte{0x28, 0xb5, 0x2f, 0xfd}
	pages := countPages(t, result.Outputs)
	assert.Equal(t, pages["DATA_PAGE_V2"]+pages["DICTIONARY_PAGE"], bytes.Count(output, frameMagic))
}
