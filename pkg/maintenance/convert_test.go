package maintenance

import (
	"context"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/tableio"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// convertOptions returns options under which no data file is too small or has too many deletes.
func convertOptions() CompactOptions {
	return CompactOptions{RewriteDeletes: true, Plan: planner.Options{MinFileSize: 1, DeleteRatioThreshold: 2}}
}

func (f *fixture) deleteKeys(first, n int) {
	tbl := f.load()
	tabletest.CommitEqualityDelete(f.t, tbl, tabletest.WriteFile(f.t, tbl, tabletest.SequentialRows(first, n)))
}

func (f *fixture) deleteByPosition(id int64) {
	tabletest.DeleteWhere(f.t, f.load(), iceberg.EqualTo(iceberg.Reference("id"), id))
}

// createWithEqualityDeletes creates three files of ten rows. It deletes ID 0 by position and IDs 9 and 10
// by key, and then inserts ID 9 again.
func (f *fixture) createWithEqualityDeletes(version string) {
	tabletest.AppendFilesInOneCommit(f.t, f.createTable(f.ident, withProps(table.PropertyFormatVersion, version)), 3, 10)
	f.deleteByPosition(0)
	f.deleteKeys(9, 2)
	tabletest.Append(f.t, f.load(), tabletest.SequentialRows(9, 1))
}

// currentPlan fails if a data file has two deletion vectors.
func (f *fixture) currentPlan() *planner.Plan {
	p, err := tableplan.New(f.t.Context(), f.load(), planner.Options{})
	require.NoError(f.t, err)
	return p
}

func (f *fixture) rollBackTo(snapshotID int64) {
	tx := f.load().NewTransaction()
	require.NoError(f.t, tx.RollbackToSnapshot(snapshotID))
	_, err := tx.Commit(f.t.Context())
	require.NoError(f.t, err)
}

// hookedConverter calls before whenever keys are about to be read.
type hookedConverter struct {
	Rewriter

	before func()
}

func (h hookedConverter) ConvertDeletes(ctx context.Context, tbl *table.Table, files *tableio.Files, inputs []snapshot.File) (*engine.Conversion, error) {
	h.before()
	return h.Rewriter.ConvertDeletes(ctx, tbl, files, inputs)
}

func TestConvert_ReplacesEqualityDeletes(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		f, o := newFixture(t, fixtureOptions{}), convertOptions()
		f.createWithEqualityDeletes(version)
		data, rows := tabletest.Files(t, f.load()), tabletest.Rows(t, f.load())

		o.DryRun = true
		rep, err := f.compact(o)
		require.NoError(t, err)
		require.Equal(t, "would rewrite 0 data files and convert 1 equality delete file", rep.Reason)

		o.DryRun, o.MaxRounds = false, 1
		rep, err = f.compact(o)
		require.NoError(t, err)
		require.Regexp(t, "^1 commit; 1 equality delete file converted", rep.Reason)
		require.Equal(t, []int{1, 0}, []int{rep.DeletesConverted, rep.EqualityFiles})
		require.ElementsMatch(t, data, tabletest.Files(t, f.load()))
		require.Equal(t, rows, tabletest.Rows(t, f.load()))

		// Iceberg Java's conflict detection depends on the operation and the sequence number.
		p := f.currentPlan()
		require.EqualValues(t, 3, p.Live.DeletedRows)
		require.Contains(t, []table.Operation{table.OpDelete, table.OpOverwrite}, f.load().CurrentSnapshot().Summary.Operation)
		require.Equal(t, p.SequenceNumber, p.Snapshot.Deletes.All[0].Sequence)
	}
}

func TestConvert_ReplacesBacklogRule(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(3)
	o := CompactOptions{RewriteDeletes: true, Plan: planner.Options{MinFileSize: 1}}

	f.deleteKeys(1, 4)
	rep, err := f.compact(o)
	require.NoError(t, err)
	require.Equal(t, []int{0, 1}, []int{rep.Rewritten.FilesIn, rep.DeletesConverted})

	f.deleteKeys(8, 1)
	rep, err = f.compact(o)
	require.NoError(t, err)
	require.Equal(t, 3, rep.Rewritten.FilesIn, "4 of 9 rows are now known to be deleted")
	require.Len(t, tabletest.Rows(t, f.load()), 4)
}

// rewriteWithoutDeletes replaces the file with IDs 10 to 19 like a compaction that started before the deletes.
func (f *fixture) rewriteWithoutDeletes() {
	tbl, p := f.load(), f.currentPlan()
	paths, err := filter.MatchingPaths(f.t.Context(), tbl, iceberg.EqualTo(iceberg.Reference("id"), int64(15)))
	require.NoError(f.t, err)
	require.Len(f.t, paths, 1)

	changes := manifest.FileChanges{SnapshotID: p.SnapshotID}
	for path := range paths {
		old := p.Snapshot.ByPath[path]
		changes.Remove = append(changes.Remove, old.File)
		changes.Add = append(changes.Add, manifest.AddedFile{File: tabletest.WriteFile(f.t, tbl, tabletest.SequentialRows(10, 10)), Sequence: &old.Sequence})
	}
	commit, err := manifest.Replace(f.t.Context(), tbl, changes, nil)
	require.NoError(f.t, err)
	_, _, err = f.cat.Catalog.CommitTable(f.t.Context(), f.ident, commit.Requirements, commit.Updates)
	require.NoError(f.t, err)
}

func TestConvert_ConcurrentCommits(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, c := range map[string]struct {
		write             func(*fixture)
		conversions, left int
	}{
		"equality delete": {func(f *fixture) { f.deleteKeys(8, 2) }, 1, 1},
		"position delete": {func(f *fixture) { f.deleteByPosition(15) }, 1, 0},
		"compaction":      {(*fixture).rewriteWithoutDeletes, 2, 0},
		"rollback":        {func(f *fixture) { f.rollBackTo(f.load().Metadata().Snapshots()[0].SnapshotID) }, 1, 0},
	} {
		for _, version := range []string{"2", "3"} {
			t.Run(name+", version "+version, func(t *testing.T) {
				f, conversions := newFixture(t, fixtureOptions{}), 0
				f.createWithEqualityDeletes(version)
				f.maintainer.Rewriter = hookedConverter{f.maintainer.Rewriter, func() {
					conversions++
					require.False(t, f.claim.held, "keys are read without the claim")
				}}
				var rows []string
				f.cat.beforeCommit = func() {
					f.cat.beforeCommit = nil
					c.write(f)
					rows = tabletest.Rows(t, f.load())
				}

				_, err := f.compact(convertOptions())
				require.NoError(t, err)
				require.Equal(t, rows, tabletest.Rows(t, f.load()))
				require.Equal(t, c.conversions, conversions)
				require.Equal(t, c.left, f.currentPlan().Live.EqualityFiles)
			})
		}
	}
}

// The tables have global deletes, old partition specs and partitions that span batches.
func TestConvert_Batches(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range 4 {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			r, o := newRandomTable(t, seed), convertOptions()
			rows := tabletest.Rows(t, r.load())
			r.cat.afterCommit = func() { require.Equal(t, rows, tabletest.Rows(t, r.load())) }

			o.Plan.BatchFiles = 4
			rep, err := r.compact(o)
			require.NoError(t, err)
			require.Equal(t, []int{0, 2}, []int{rep.Rewritten.FilesIn, rep.DeletesConverted})

			rep, err = r.compact(o)
			require.NoError(t, err)
			require.Equal(t, outcome.NothingToDo, rep.Status)
		})
	}
}

func TestConvert_RollbackBetweenBatches(t *testing.T) {
	f, o := newFixture(t, fixtureOptions{}), convertOptions()
	f.createWithFiles(4)
	f.deleteKeys(1, 10)
	rows, start := tabletest.Rows(t, f.load()), f.load().CurrentSnapshot().SnapshotID
	f.cat.beforeLoad = func() {
		if f.cat.commits == 1 && !f.claim.held {
			f.cat.beforeLoad = nil
			f.rollBackTo(start)
		}
	}

	o.Plan.BatchFiles = 2
	_, err := f.compact(o)
	require.NoError(t, err)
	require.Nil(t, f.cat.beforeLoad)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

func TestConvert_KeepsDeletesOfUncoveredFiles(t *testing.T) {
	f, o := newFixture(t, fixtureOptions{}), convertOptions()
	data := tabletest.Files(t, f.createWithFiles(3))
	f.deleteKeys(2, 5)

	o.Plan.Where = "id < 3"
	rep, err := f.compact(o)
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)

	require.NoError(t, os.Truncate(strings.TrimPrefix(data[0], "file://"), 10))
	_, err = f.compact(convertOptions())
	require.ErrorContains(t, err, data[0])
	require.Zero(t, f.claim.acquired)
}

// The branch's deletes were committed as delete snapshots, and those of main as an overwrite.
func TestConvert_OnBranch(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		f := newFixture(t, fixtureOptions{})
		f.createWithEqualityDeletes(version)
		f.pointRef(auditBranch, table.BranchRef, table.MainBranch)
		f.deleteKeys(20, 2)
		f.editMetadata(func(meta map[string]any) {
			snapshots := meta["snapshots"].([]any)
			snapshots[len(snapshots)-1].(map[string]any)["summary"].(map[string]any)["operation"] = "overwrite"
		})
		var want []any
		f.afterRoundLoads(func() {
			f.appendToBranch(table.MainBranch, 100)
			want = f.branchInvariants()
		})

		rep, err := f.maintainer.Compact(t.Context(), f.loadAudit(), convertOptions())
		require.NoError(t, err)
		require.Equal(t, []int{1, 0}, []int{rep.DeletesConverted, rep.EqualityFiles})
		require.Equal(t, want, f.branchInvariants())
		require.Equal(t, table.OpDelete, f.load().SnapshotByID(*rep.Rounds[0].SnapshotID).Summary.Operation)
	}
}

// No data file that the step has surveyed needs the delete, so it looks covered.
func TestConvert_KeepsDeletesOfPrunedFiles(t *testing.T) {
	f, o := newFixture(t, fixtureOptions{}), batchOptions(5)
	f.createTwoPartitions()
	f.cat.beforeCommit = func() {
		f.cat.beforeCommit = nil
		tabletest.CommitEqualityDelete(t, f.load(), tabletest.WriteFile(t, f.load(), `[{"id":8,"s":"b"}]`))
	}

	o.Plan.Where, o.RewriteDeletes = "s = 'a'", true
	rep, err := f.compact(o)
	require.NoError(t, err)
	require.Equal(t, 3, rep.Before.PrunedFiles)
	require.Len(t, tabletest.Rows(t, f.load()), 11)
}

func TestConvert_DroppedKeyColumn(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(2)
	f.deleteKeys(1, 1)
	tx := f.load().NewTransaction()
	require.NoError(t, tx.UpdateSchema(true, false).DeleteColumn([]string{"id"}).Commit())
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)
	before := tabletest.Rows(t, f.load())

	rep, err := f.compact(convertOptions())
	require.NoError(t, err)
	require.Equal(t, 1, rep.DeletesConverted)
	require.Equal(t, before, tabletest.Rows(t, f.load()))
}

// Only the conversion reveals the delete ratio of a file. No run rewrites more than its dry run lists.
func TestConvert_Converges(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithEqualityDeletes("3")
	f.deleteKeys(20, 5)

	for _, want := range []struct{ converted, rewritten, commits int }{{2, 0, 1}, {0, 1, 1}, {0, 0, 0}} {
		rep, err := f.compact(CompactOptions{RewriteDeletes: true, Plan: planner.Options{MinFileSize: 1}})
		require.NoError(t, err)
		require.Equal(t, []int{want.converted, want.rewritten}, []int{rep.DeletesConverted, rep.Rewritten.FilesIn})
		require.Len(t, rep.Rounds, want.commits)
	}
}
