package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// With --max-deletes, each expiration resumes the previous cleanup, and no more snapshots expire
// until it is complete. No unreferenced file remains at the end.
func TestMaxDeletes_ExpirationResumes(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const limit = 4
	f := newFixture(t)
	tbl := f.create()
	for i := range 6 {
		tbl = tabletest.Append(t, tbl, tabletest.SequentialRows(10*i, 3))
	}
	require.Equal(t, 0, f.compact("--min-input-files", "2").code)
	rows := tabletest.Rows(t, f.load())

	dry := f.runOnTable("expire", "--use-trash=false", "--older-than", "0s", "--max-deletes", "4", "--dry-run").step(t)
	require.Contains(t, dry.Reason, "at most 4 in a run")
	planned := dry.Expire.Files.Planned
	require.Greater(t, planned, 4*limit)

	tableFiles := func() []string { return slices.DeleteFunc(withoutMetadataJSON(f.objects()), isCleanupRecord) }
	before := tableFiles()
	runs := 0
	for ; ; runs++ {
		r := f.runOnTable("expire", "--use-trash=false", "--older-than", "0s", "--max-deletes", "4")
		require.Equal(t, 0, r.code, r.stdout+r.stderr)
		step := r.step(t)
		after := tableFiles()
		if step.Status == "nothing-to-do" {
			require.Equal(t, before, after)
			break
		}

		require.Positive(t, step.Expire.Files.Deleted, "every run makes progress")
		require.LessOrEqual(t, len(before)-len(after), limit)
		require.Len(t, after, len(before)-step.Expire.Files.Deleted)
		if step.Expire.Files.Left > 0 {
			require.Contains(t, step.Reason, "--max-deletes 4 was reached; the next expiration resumes the cleanup")
		}

		if runs == 1 { // Add snapshots that would expire if no cleanup were pending.
			for i := range 2 {
				tbl = tabletest.Append(t, f.load(), tabletest.SequentialRows(100+10*i, 3))
			}
			after = tableFiles()
			rows = tabletest.Rows(t, tbl)
		}
		if runs == 2 {
			require.Empty(t, step.Expire.Snapshots, "no further snapshot may expire")
			require.Len(t, snapshotIDs(f.load()), 3)
		}
		before = after
		require.Less(t, runs, 40)
	}

	require.GreaterOrEqual(t, runs, planned/limit)
	tbl = f.load()
	require.Len(t, snapshotIDs(tbl), 1)
	referenced := f.reachableFiles(tbl, snapshotIDs(tbl)...)
	require.ElementsMatch(t, setDifference(referenced, nil), withoutMetadataJSON(f.objects()), "exactly the referenced files remain")
	require.Equal(t, rows, tabletest.Rows(t, tbl))
}

// The limit also applies to orphan removal.
func TestMaxDeletes_LimitsOrphanRemoval(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 2, 2)
	for i := range 5 {
		f.putObjects(fmt.Sprintf("%s/data/stray-%d.parquet", tbl.Location(), i))
	}
	f.backdateObjects()

	objects := len(f.objects())
	for _, want := range []int{2, 2, 1} {
		r := f.orphans("--max-deletes", "2")
		require.Equal(t, 0, r.code, r.stdout+r.stderr)
		step := r.orphanStep(t)
		require.Equal(t, want, step.Orphans.Deleted)
		objects -= want
		require.Len(t, f.objectsOutsideTrash(), objects)
		if step.Orphans.Left > 0 {
			require.Contains(t, step.Reason, "left for the next run (--max-deletes 2)")
		}
	}
	require.Len(t, tabletest.Rows(t, f.load()), 4)

	r := f.orphans("--max-deletes", "0")
	require.Equal(t, 2, r.code)
	require.Contains(t, r.stderr, "--max-deletes 0: use 1 or more")
}

// Tables that are processed concurrently share one limit, and no referenced file is deleted.
func TestMaxDeletes_SharedByTables(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const orphans, limit = 4, 5
	f := newFixture(t)
	first, second := f.ident, table.Identifier{f.ident[0], "second"}
	idents := []table.Identifier{first, second}
	var rows []string
	for i, ident := range idents {
		f.ident = ident
		tbl := tabletest.AppendFiles(t, f.create(), 2, 2)
		rows = append(rows, strings.Join(tabletest.Rows(t, tbl), "\n"))
		for n := range orphans {
			f.putObjects(fmt.Sprintf("%s/data/stray-%d-%d.parquet", tbl.Location(), i, n))
		}
	}
	f.backdateObjects()

	count := func() (n int) {
		for _, ident := range idents {
			f.ident = ident
			n += len(f.objectsOutsideTrash())
		}
		return n
	}

	objects := count() + len(idents) // The first run adds the hints.
	for _, want := range []int{limit, 2*orphans - limit, 0} {
		r := f.compactor("orphans", "--config", f.config, "-o", "json", "--parallel", "2", "--memory", "1GiB", "--max-deletes", itoa(limit), first[0]+".*")
		require.Equal(t, 0, r.code, r.stdout+r.stderr)
		doc := r.multiTableReport(t)
		require.Len(t, doc.Tables, 2)
		deleted, left := 0, 0
		for _, tr := range doc.Tables {
			deleted, left = deleted+tr.Steps[0].Orphans.Deleted, left+tr.Steps[0].Orphans.Left
		}
		objects -= want
		require.Equal(t, want, deleted)
		require.Equal(t, objects, count())
		if want == limit {
			require.Equal(t, 2*orphans-limit, left, "the remaining orphans of both tables are reported")
		}
	}

	for i, ident := range idents {
		f.ident = ident
		require.Equal(t, rows[i], strings.Join(tabletest.Rows(t, f.load()), "\n"))
	}
}
