package maintenance

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

// createWithDanglingDelete creates a table with one data file and a position delete for a file that
// another writer has since removed.
func (f *fixture) createWithDanglingDelete() {
	f.t.Helper()
	tbl := f.createWithFiles(2)
	tbl = tabletest.CommitSharedPositionDelete(f.t, tbl, []int64{0})

	tx := tbl.NewTransaction()
	rewrite := tx.NewRewrite(nil)
	tasks, err := tbl.Scan().PlanFiles(f.t.Context())
	require.NoError(f.t, err)
	for _, task := range tasks {
		rewrite.DeleteFile(task.File)
	}
	require.NoError(f.t, rewrite.Commit(f.t.Context()))
	next, err := tx.Commit(f.t.Context())
	require.NoError(f.t, err)

	tabletest.Append(f.t, next, `[{"id":100,"s":"x"}]`)
}

func TestCompact_RemovesDanglingDeletes(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithDanglingDelete()
	before, rows := tabletest.Files(t, f.load()), tabletest.Rows(t, f.load())
	require.Len(t, tabletest.DeleteFilePaths(t, f.load()), 1)

	rep, err := f.compact(CompactOptions{DryRun: true})
	require.NoError(t, err)
	assert.Equal(t, outcome.Planned, rep.Status)
	assert.Equal(t, 1, rep.Plan.DeleteFiles)
	assert.Equal(t, "would rewrite 0 data files and remove or replace 1 delete file", rep.Reason)
	require.Zero(t, f.claim.acquired)

	rep, err = f.compact(CompactOptions{})
	require.NoError(t, err)
	assert.Equal(t, outcome.Done, rep.Status)
	assert.Equal(t, 1, rep.DeletesRemoved)
	assert.Zero(t, rep.Rewritten.FilesIn)
	assert.Equal(t, 1, f.claim.acquired)
	assert.Equal(t, 1, f.cat.commits)
	assert.Empty(t, tabletest.DeleteFilePaths(t, f.load()))
	assert.Equal(t, before, tabletest.Files(t, f.load()), "no data file is rewritten")
	assert.Equal(t, rows, tabletest.Rows(t, f.load()))
	assert.Equal(t, table.OpReplace, f.load().CurrentSnapshot().Summary.Operation)

	rep, err = f.compact(CompactOptions{})
	require.NoError(t, err)
	assert.Equal(t, outcome.NothingToDo, rep.Status)
	assert.Equal(t, 1, f.claim.acquired)
}

// createWithPositionDeletes creates a table with two data files and three position delete files.
func (f *fixture) createWithPositionDeletes() {
	f.t.Helper()
	tbl := f.createWithFiles(2)
	for _, id := range []int64{4, 1, 0} { // Descending, because the helper derives positions from live rows.
		tbl = tabletest.CommitSharedPositionDelete(f.t, tbl, []int64{id})
	}
}

func TestCompact_MergesPositionDeletes(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithPositionDeletes()
	data, rows := tabletest.Files(t, f.load()), tabletest.Rows(t, f.load())

	rep, err := f.compact(CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status, "RewriteDeletes is not set")

	rep, err = f.compact(CompactOptions{RewriteDeletes: true})
	require.NoError(t, err)
	assert.Equal(t, outcome.Done, rep.Status)
	assert.Equal(t, []int{3, 1}, []int{rep.DeletesRemoved, rep.DeletesAdded})
	assert.Len(t, tabletest.DeleteFilePaths(t, f.load()), 1)
	assert.Equal(t, data, tabletest.Files(t, f.load()))
	assert.Equal(t, rows, tabletest.Rows(t, f.load()))

	rep, err = f.compact(CompactOptions{RewriteDeletes: true})
	require.NoError(t, err)
	assert.Equal(t, outcome.NothingToDo, rep.Status)
}

func TestCompact_RemovesMergedDeletesAfterConflict(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.maintainer.CommitRetryTimeout = time.Nanosecond
	f.createWithPositionDeletes()
	before := f.files()
	f.cat.beforeCommit = func() {
		f.cat.beforeCommit = nil
		tabletest.Append(t, f.load(), `[{"id":999,"s":"foreign"}]`)
	}

	rep, err := f.compact(CompactOptions{RewriteDeletes: true})
	require.ErrorIs(t, err, outcome.ErrConflict)
	assert.Equal(t, outcome.Conflict, rep.Status)
	assert.Empty(t, rep.KeptFiles)
	assert.Subset(t, f.files(), before)
	assert.Len(t, f.files(), len(before)+3, "only the other writer's data file, manifest and manifest list are new")
	require.Len(t, tabletest.DeleteFilePaths(t, f.load()), 3)

	rep, err = f.compact(CompactOptions{RewriteDeletes: true})
	require.NoError(t, err)
	assert.Equal(t, 1, rep.DeletesAdded)
	assert.Len(t, tabletest.Rows(t, f.load()), 4)
}

func TestCompact_RebasesMergedDeletes(t *testing.T) {
	for name, c := range map[string]struct {
		write  func(*fixture)
		reused bool
	}{
		"append":          {func(f *fixture) { f.appendToBranch(table.MainBranch, 100) }, true},
		"other branch":    {func(f *fixture) { f.appendToBranch(auditBranch, 100) }, true},
		"equality delete": {func(f *fixture) { f.deleteKeys(5, 1) }, true},
		"position delete": {func(f *fixture) { f.deleteByPosition(5) }, true},
		"rollback":        {func(f *fixture) { f.rollBackTo(*f.load().CurrentSnapshot().ParentSnapshotID) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			f.createWithPositionDeletes()
			var rows, files []string
			f.cat.beforeCommit = func() {
				f.cat.beforeCommit = nil
				c.write(f)
				rows, files = tabletest.Rows(t, f.load()), f.files()
			}

			rep, err := f.compact(convertOptions())
			require.NoError(t, err)
			require.Equal(t, 1, rep.DeletesAdded)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))

			mergedAgain := slices.ContainsFunc(f.files(), func(path string) bool {
				return strings.HasSuffix(path, ".parquet") && !slices.Contains(files, path)
			})
			require.Equal(t, c.reused, !mergedAgain)
		})
	}
}

// The rollback restores the data files, and with them the need for the delete.
func TestCompact_KeepsDanglingDeleteAfterRollback(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithDanglingDelete()
	f.cat.beforeCommit = func() {
		f.cat.beforeCommit = nil
		f.rollBackTo(branchview.History(f.load().Metadata())[2].SnapshotID)
	}

	_, err := f.compact(convertOptions())
	require.NoError(t, err)
	require.Len(t, tabletest.Rows(t, f.load()), 5)
}
