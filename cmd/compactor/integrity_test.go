package main

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/testing/tabletest"
)

// --verify detects reordered pages, and the row count check detects a dropped row. Both exit with
// code 12 and commit nothing.
func TestSplice_DetectsCorruptOutput(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command string
		flags   []string
		hook    engine.Faults
	}{
		"pages swapped in compact": {command: "compact", flags: []string{"--verify"}, hook: engine.Faults{BeforeChunk: swapPages}},
		"pages swapped in run":     {command: "run", flags: []string{"--verify"}, hook: engine.Faults{BeforeChunk: swapPages}},
		"one row dropped":          {command: "compact", hook: engine.Faults{BeforeRowGroup: dropFirstRowGroup}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			// The rows of one input file fill a page.
			small := f.create(icebergcatalog.WithProperties(iceberg.Properties{"write.parquet.page-size-bytes": "8"}))
			tbl := tabletest.AppendFilesInOneCommit(t, small, 8, 1)
			before, objects := tabletest.Rows(t, tbl), f.objects()

			f.rewriteFaults = c.hook
			r := f.runOnTable(c.command, c.flags...)
			require.Equal(t, 12, r.code, r.stdout+r.stderr)
			require.Zero(t, f.commitCount())
			require.Equal(t, before, tabletest.Rows(t, f.load()))
			require.Equal(t, objects, f.objects(), "the output files are removed")
			require.True(t, f.isClaimFree())

			f.rewriteFaults = engine.Faults{}
			r = f.runOnTable(c.command, c.flags...)
			require.Equal(t, 0, r.code, r.stdout+r.stderr)
			require.Equal(t, before, tabletest.Rows(t, f.load()))
		})
	}
}

// swapPages exchanges the first two data pages of the column id.
func swapPages(path []string, chunk *column.Output) {
	if path[0] != "id" {
		return
	}
	first, second := chunk.Locations[0], chunk.Locations[1]
	raw := slices.Concat(chunk.Pieces...)
	pages := raw[first.Offset : second.Offset+int64(second.Size)]
	swapped := slices.Concat(pages[first.Size:], pages[:first.Size])
	chunk.Pieces = [][]byte{raw[:first.Offset], swapped, raw[second.Offset+int64(second.Size):]}
}

// dropFirstRowGroup omits the first input row group, which has one row.
func dropFirstRowGroup(rowGroups []splice.RowGroup) []splice.RowGroup { return rowGroups[1:] }

func TestPanic_FailsOnlyItsTable(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for _, name := range []string{"a", "b"} {
		f.ident = table.Identifier{f.ident[0], name}
		tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
	}

	var panicked atomic.Bool
	f.rewriteFaults.BeforeChunk = func([]string, *column.Output) {
		if !panicked.Swap(true) {
			panic("a library's bug")
		}
	}
	r := f.compactor("compact", "--config", f.config, f.ident[0]+".*")
	require.Equal(t, 1, r.code, r.stdout+r.stderr)
	require.Contains(t, r.stdout, "a library's bug; this is a bug")

	var files []int
	for _, name := range []string{"a", "b"} {
		f.ident = table.Identifier{f.ident[0], name}
		files = append(files, len(tabletest.Files(t, f.load())))
		require.True(t, f.isClaimFree())
	}
	require.ElementsMatch(t, []int{1, 6}, files)
}
