package engine

import (
	"context"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/planner"
	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
)

// newSixFileTable returns a table of six files with ten rows each.
func newSixFileTable(t *testing.T, version string) *fixture {
	t.Helper()
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": version})
	for i := range 6 {
		e.AppendSeries(10*i, 10)
	}
	return e
}

func TestRewrite_SkipsHostileFile(t *testing.T) {
	testenv.Integration(t)
	edited := func(page func(*parquet.PageHeader), footer func(*parquet.FileMetaData)) func(*fixture) {
		return func(e *fixture) {
			raw, rows := movableFile(e.T, compress.Codecs.Zstd, false)
			raw, err := rewritetest.EditMetadata(raw, page, footer)
			require.NoError(e.T, err)
			e.addRawFile(raw, rows)
		}
	}
	page := func(edit func(*parquet.PageHeader)) func(*fixture) {
		return edited(edit, func(*parquet.FileMetaData) {})
	}
	footer := func(edit func(*parquet.FileMetaData)) func(*fixture) {
		return edited(func(*parquet.PageHeader) {}, edit)
	}

	for name, add := range map[string]func(*fixture){
		"page without its data header": page(func(h *parquet.PageHeader) { h.Data, h.DataV2 = nil, nil }),
		"page of 2 GiB":                page(func(h *parquet.PageHeader) { h.Uncompressed = 1<<31 - 1 }),
		"negative page size":           page(func(h *parquet.PageHeader) { h.Uncompressed = -1 }),
		"huge row group":               footer(func(m *parquet.FileMetaData) { m.RowGroups[0].NumRows = 1 << 50 }),
		"huge chunk":                   footer(func(m *parquet.FileMetaData) { m.RowGroups[0].Columns[0].Meta.TotalCompressed = 1 << 50 }),
		"huge record count": func(e *fixture) {
			ids := []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int64)}
			e.addFile(externalFile{fields: ids, rows: []string{`{"id":1}`}, count: func(int64) int64 { return 1 << 39 }})
		},
	} {
		for _, sortBy := range []string{"", "id"} {
			t.Run(name+" "+sortBy, func(t *testing.T) {
				e := newSixFileTable(t, "2")
				add(e)
				e.DeleteByColumn(1, `{"id":3}`)

				res := rewriteWith(t, e.Load(), e.plan(planner.Options{SortBy: sortBy, RewriteAll: true}), Options{Memory: 256 * mib, Verify: true})[0]
				assert.Len(t, res.Skipped, 1)
				assert.EqualValues(t, 59, res.RowsOut)
			})
		}
	}
}

// A delete file that cannot be read blocks only the data files that it applies to.
func TestRewrite_SkipsFilesOfUnreadableDeletes(t *testing.T) {
	for version, corrupt := range map[string]error{"2": parquet.ErrCorrupt, "3": deletefile.ErrCorruptVector} {
		for want, damage := range map[error]func(path string) error{
			os.ErrNotExist: os.Remove,
			corrupt:        func(path string) error { return os.Truncate(path, 20) },
		} {
			e := newSixFileTable(t, version)
			data, _ := e.Files()
			deleted := position{data[0].FilePath(), 1}
			if version == "3" {
				e.commitDeletionVectors(deleted)
			} else {
				e.deletePositions(data[0], deleted)
			}
			tbl, planned := e.Load(), e.plan(planner.Options{})
			_, deletes := e.Files()
			require.NoError(t, damage(strings.TrimPrefix(deletes[0].FilePath(), "file://")))

			results, err := New(Options{}).Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
			require.NoError(t, err)
			require.NotEmpty(t, results[0].Skipped)
			require.ErrorIs(t, results[0].Skipped[0].Err, want)
			if version == "3" { // The position delete file may apply to any file of the partition.
				require.NoError(t, results[0].Err)
				assert.EqualValues(t, 50, results[0].RowsOut)
			}
		}
	}
}

func TestRewrite_ManyMissingDeletesTakeThreeAttempts(t *testing.T) {
	e := newSixFileTable(t, "3")
	data, _ := e.Files()
	for _, df := range data[:4] {
		e.commitDeletionVectors(position{df.FilePath(), 1})
	}
	_, deletes := e.Files()
	for _, df := range deletes {
		require.NoError(t, os.Remove(strings.TrimPrefix(df.FilePath(), "file://")))
	}

	var opens atomic.Int64
	tbl, planned := e.Load(), e.plan(planner.Options{RewriteAll: true})
	counting := storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Open && c.Path == data[5].FilePath() {
			opens.Add(1)
		}
		return storetest.Fault{}
	})
	s, err := backends.New(store.Options{Wrap: counting.Wrap})
	require.NoError(t, err)
	tbl = table.New(tbl.Identifier(), tbl.Metadata(), tbl.MetadataLocation(),
		func(ctx context.Context) (iceio.IO, error) { return s.FS(ctx, nil), nil }, nil)

	res := rewriteWith(t, tbl, planned, Options{})[0]
	assert.Len(t, res.Skipped, 4)
	assert.LessOrEqual(t, opens.Load(), int64(3))
}

func TestRewrite_PanicFailsOnlyItsGroup(t *testing.T) {
	e := newSixFileTable(t, "2")
	before := e.FilesOnDisk()

	r := New(Options{}).WithFaults(Faults{BeforeChunk: func([]string, *column.Output) { panic("a library's bug") }})
	results, err := r.Rewrite(t.Context(), e.Load(), tableio.New(), e.plan(planner.Options{}).Groups)

	require.NoError(t, err)
	require.ErrorAs(t, results[0].Err, new(*parallel.PanicError))
	assert.Equal(t, before, e.FilesOnDisk())
}
