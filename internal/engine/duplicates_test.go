package engine

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
)

// replayCommit adds entries for files that are already live, in one new manifest.
func (e *fixture) replayCommit(files ...iceberg.DataFile) {
	e.T.Helper()
	tbl := e.Load()
	x := manifest.FileChanges{SnapshotID: tbl.CurrentSnapshot().SnapshotID}
	for _, df := range files {
		x.Add = append(x.Add, manifest.AddedFile{File: df})
	}
	e.CommitChanges(tbl, x)
}

// sixFileTable returns a table with the ids 0 to 59 in six data files.
func sixFileTable(t *testing.T, version string) (*fixture, []iceberg.DataFile) {
	t.Helper()
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": version})
	for i := range 6 {
		e.AppendSeries(10*i, 10)
	}
	data, _ := e.Files()
	return e, data
}

func TestDuplicateDataFile_IsSkipped(t *testing.T) {
	for name, o := range map[string]planner.Options{"unsorted": {}, "sorted": {SortBy: "id", MaxOverlap: 6}} {
		t.Run(name, func(t *testing.T) {
			e, data := sixFileTable(t, "2")
			e.deletePositions(data[0], position{data[0].FilePath(), 0}, position{data[1].FilePath(), 0})
			e.DeleteByColumn(1, `{"id":5}`, `{"id":55}`)
			e.replayCommit(data[0], data[0])

			out := e.compactAndCompare(o, Options{Verify: true})
			require.Len(t, out.plan.Skipped, 1)
			assert.Contains(t, out.plan.Skipped[0].Subject, data[0].FilePath())
			assert.Contains(t, out.plan.Skipped[0].Reason, "more than once")

			data, deletes := e.Files()
			assert.Len(t, data, 4, "one output and the three entries of the duplicate")
			assert.Len(t, deletes, 2, "both still apply to the oldest entry")
			assert.Empty(t, e.plan(o).Groups)
		})
	}
}

func TestDuplicateDataFile_AddedDuringRewrite(t *testing.T) {
	e, data := sixFileTable(t, "2")
	u := e.beginRewrite(Options{}, planner.Options{})
	e.replayCommit(data[0])

	tbl := e.Load()
	head, err := tableplan.Refresh(t.Context(), tbl, u.plan)
	require.NoError(t, err)

	_, err = u.rewriter.Check(t.Context(), tbl, head, u.results)
	require.ErrorIs(t, err, outcome.ErrIntegrity)

	_, err = new(manifest.Replacement).Stage(t.Context(), tbl, tableio.New(), Changes(u.results, CheckResult{SnapshotID: head.SnapshotID}), nil)
	require.ErrorContains(t, err, "files to remove (6) do not match the live entries (7)")

	_, err = u.rewriter.Rebase(t.Context(), tbl, tableio.New(), head, u.check, u.results)
	require.NoError(t, err)
	require.ErrorIs(t, u.results[0].Err, ErrChanged)
}

func TestDuplicateDeleteFile_IsRemoved(t *testing.T) {
	for kind, version := range map[string]string{"position": "2", "equality": "2", "vector": "3"} {
		t.Run(kind, func(t *testing.T) {
			e, data := sixFileTable(t, version)
			switch kind {
			case "position":
				e.deletePositions(data[0], position{data[0].FilePath(), 3})
			case "equality":
				e.DeleteByColumn(1, `{"id":3}`)
			default:
				e.commitDeletionVectors(position{data[0].FilePath(), 3})
			}
			want := e.rows()
			require.Len(t, want, 59)
			_, deletes := e.Files()
			e.replayCommit(deletes[0], deletes[0])

			e.compact(planner.Options{}, Options{Verify: true})
			assert.Equal(t, want, e.rows())
			_, deletes = e.Files()
			assert.Empty(t, deletes)
		})
	}
}

func TestDuplicateDeleteFile_StaysWhileOneEntryApplies(t *testing.T) {
	e, small := sixFileTable(t, "2")
	e.DeleteByColumn(1, `{"id":3}`, `{"id":100}`)
	e.AppendSeries(100, 3000)
	_, deletes := e.Files()
	e.replayCommit(deletes[0]) // Only this entry applies to the large file.
	require.Len(t, e.rows(), 3058)

	e.compactAndCompare(planner.Options{MinFileSize: 2 * small[0].FileSizeBytes()}, Options{})
	data, deletes := e.Files()
	assert.Len(t, data, 2)
	assert.Len(t, deletes, 2)

	e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
	_, deletes = e.Files()
	assert.Empty(t, deletes)
}
