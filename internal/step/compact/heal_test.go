package compact_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/engine"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/step/compact"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// lossFixture is a table of six files, with IDs 0 to 17, whose writers can commit long after they have read it.
type lossFixture struct {
	*steptest.Fixture

	rows []string // at the start
}

func newLossFixture(t *testing.T, version string, o steptest.Options) lossFixture {
	t.Helper()
	f := steptest.New(t, o)
	tbl := tabletest.AppendFilesInOneCommit(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, version)), 6, 3)
	return lossFixture{Fixture: f, rows: tabletest.Rows(t, tbl)}
}

// inBothVersions runs test on a table with position delete files, and on one with deletion vectors.
func inBothVersions(t *testing.T, name string, test func(*testing.T, lossFixture)) {
	t.Helper()
	for _, version := range []string{"2", "3"} {
		t.Run(name+"/v"+version, func(t *testing.T) { test(t, newLossFixture(t, version, steptest.Options{})) })
	}
}

func hasID(ids ...int64) iceberg.BooleanExpression {
	return iceberg.IsIn(iceberg.Reference("id"), ids...)
}

// prepare reads the table for a statement that deletes the matching rows and inserts the given ones. The result commits
// the statement without validation.
func (f lossFixture) prepare(where iceberg.BooleanExpression, inserts ...string) (commit func()) {
	read := f.Load()
	before := steptest.CurrentFiles(f.T, read)
	after := steptest.CurrentFiles(f.T, tabletest.DeleteWhere(f.T, read, where))
	f.rollBackTo(read)
	added := filesNotIn(after, before)
	require.NotEmpty(f.T, added)
	for _, rows := range inserts {
		added = append(added, tabletest.WriteFile(f.T, read, rows))
	}

	return func() {
		superseded := filesNotIn(before, after)
		gone := filesNotIn(superseded, steptest.CurrentFiles(f.T, f.Load()))
		f.CommitUnchecked(filesNotIn(superseded, gone), added...)
	}
}

func filesNotIn(files, others []iceberg.DataFile) []iceberg.DataFile {
	return slices.DeleteFunc(slices.Clone(files), func(df iceberg.DataFile) bool {
		return slices.ContainsFunc(others, func(other iceberg.DataFile) bool { return other.FilePath() == df.FilePath() })
	})
}

func (f lossFixture) rollBackTo(tbl *table.Table) {
	f.CommitUpdates(table.NewSetSnapshotRefUpdate(table.MainBranch, *history.Head(tbl), table.BranchRef, -1, -1, -1))
}

func (f lossFixture) prepareUpdate(id int64, value string) (commit func()) {
	return f.prepare(hasID(id), fmt.Sprintf(`[{"id":%d,"s":%q}]`, id, value))
}

// lose commits the statements after a compaction of all files.
func (f lossFixture) lose(statements ...func()) {
	f.RewriteAll()
	for _, commit := range statements {
		commit()
	}
}

func (f lossFixture) compact(o maintenance.CompactOptions) {
	o.RewriteAll = true
	_, err := f.Apply(o)
	require.NoError(f.T, err)
}

// rewriteEachFile gives each data file an output of its own, in one snapshot.
func (f lossFixture) rewriteEachFile() {
	rep, err := f.Apply(steptest.OneGroupPerFile(maintenance.CompactOptions{RewriteAll: true}))
	require.NoError(f.T, err)
	require.Len(f.T, rep.Rounds, 1)
}

// removeFileOf deletes all rows of the only data file whose bounds include id.
func (f lossFixture) removeFileOf(id int64) {
	tasks, err := f.Load().Scan(table.WithRowFilter(hasID(id))).PlanFiles(f.T.Context())
	require.NoError(f.T, err)
	require.Len(f.T, tasks, 1)
	f.CommitUnchecked([]iceberg.DataFile{tasks[0].File})
}

func (f lossFixture) insert(rows string) { tabletest.Append(f.T, f.Load(), rows) }

func (f lossFixture) alter(change func(*table.Transaction) error) {
	tx := f.Load().NewTransaction()
	require.NoError(f.T, change(tx))
	_, err := tx.Commit(f.T.Context())
	require.NoError(f.T, err)
}

// rewriteAsAnotherTool replaces the data files, which must have no deletes, with one file of the given rows.
func (f lossFixture) rewriteAsAnotherTool(rows string) {
	tbl := f.Load()
	isDelete := func(df iceberg.DataFile) bool { return df.ContentType() != iceberg.EntryContentData }
	changes := manifest.FileChanges{
		SnapshotID: *history.Head(tbl), Remove: slices.DeleteFunc(steptest.CurrentFiles(f.T, tbl), isDelete),
		Add: []manifest.AddedFile{{File: tabletest.WriteFile(f.T, tbl, rows)}},
	}
	staged, err := new(manifest.Replacement).Stage(f.T.Context(), tbl, tableio.New(), changes, nil)
	require.NoError(f.T, err)
	f.CommitUpdates(staged.Updates...)
}

// requireHealed requires that a scheduled run heals the table, and that the next has nothing to do.
func (f lossFixture) requireHealed(want []string, healed result.Healing) {
	f.T.Helper()
	steps, err := f.Run(maintenance.CompactOptions{})
	require.NoError(f.T, err)
	require.Equal(f.T, outcome.Done, steps[result.StepCompact].Status)
	require.Equal(f.T, healed, steps[result.StepCompact].Healed)
	require.ElementsMatch(f.T, want, tabletest.Rows(f.T, f.Load()))
	f.requireSoundHead()

	head := history.Head(f.Load())
	steps, err = f.Run(maintenance.CompactOptions{})
	require.NoError(f.T, err)
	require.Equal(f.T, outcome.NothingToDo, steps[result.StepCompact].Status)
	require.Equal(f.T, head, history.Head(f.Load()))
}

// requireSoundHead allows findings only in old snapshots, where two writers may each have added a vector for one file.
func (f lossFixture) requireSoundHead() {
	f.T.Helper()
	for _, finding := range checkTable(f.Fixture).Findings {
		require.Equal(f.T, check.MultipleVectors, finding.Kind)
		require.Empty(f.T, finding.Refs)
	}
}

// requireLeftToOperator requires that a compaction and its dry run fail without a change, and that the advice ends that.
func (f lossFixture) requireLeftToOperator(reason string) {
	f.T.Helper()
	before, files := f.Load(), f.Files()
	for _, dryRun := range []bool{true, false} {
		_, err := f.Apply(steptest.DryRun(maintenance.CompactOptions{}, dryRun))
		require.ErrorIs(f.T, err, outcome.ErrBroken)
		require.ErrorContains(f.T, err, reason)
		require.ErrorContains(f.T, err, "compactor repair ns.events --accept-lost-deletes")
		require.NotContains(f.T, err.Error(), "compactor compact")
		f.RequireUnchanged(before, files)
	}

	_, err := f.Apply(maintenance.RepairOptions{AcceptLostDeletes: true})
	require.NoError(f.T, err)
	rep, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(f.T, err)
	require.Zero(f.T, rep.Healed)
}

func TestHeal_DeletesTheSurvivors(t *testing.T) {
	const twin = `[{"id":100,"s":"twin"}]`
	const twinRow = "id=100;s=twin;"
	for name, test := range map[string]func(lossFixture){
		"a delete": func(f lossFixture) {
			f.lose(f.prepare(hasID(4, 5, 16)))
			f.requireHealed(withoutIDs(f.rows, 4, 5, 16), result.Healing{Commits: 1, Rows: 3})
		},
		"an update": func(f lossFixture) {
			f.lose(f.prepareUpdate(4, "new"))
			f.requireHealed(append(withoutIDs(f.rows, 4), "id=4;s=new;"), result.Healing{Commits: 1, Rows: 1})
		},
		"an update that changes nothing": func(f lossFixture) {
			f.lose(f.prepare(hasID(4), tabletest.SequentialRows(4, 1)))
			f.requireHealed(f.rows, result.Healing{Commits: 1, Rows: 1})
		},
		"several commits on one file": func(f lossFixture) {
			f.lose(f.prepareUpdate(3, "new"), f.prepare(hasID(4, 9)), f.prepare(hasID(4)))
			f.requireHealed(append(withoutIDs(f.rows, 3, 4, 9), "id=3;s=new;"), result.Healing{Commits: 3, Rows: 3})
		},
		"one run after another": func(f lossFixture) {
			later := f.prepareUpdate(5, "new")
			f.lose(f.prepare(hasID(4)))
			_, err := f.Apply(maintenance.CompactOptions{})
			require.NoError(f.T, err)
			later()
			f.requireHealed(append(withoutIDs(f.rows, 4, 5), "id=5;s=new;"), result.Healing{Commits: 1, Rows: 1})
		},
		"files with other deletes": func(f lossFixture) {
			f.DeleteByPosition(3)
			late := f.prepare(hasID(4))
			f.RewriteAll()
			f.prepareUpdate(5, "new")()
			f.DeleteKeys(6, 1)
			late()
			f.requireHealed(append(withoutIDs(f.rows, 3, 4, 5, 6), "id=5;s=new;"), result.Healing{Commits: 1, Rows: 1})
		},
		"as many equal rows as were lost": func(f lossFixture) {
			f.insert(`[{"id":100,"s":"twin"},{"id":100,"s":"twin"},{"id":101}]`)
			late := f.prepare(hasID(100))
			f.insert(twin)
			f.lose(late)
			f.insert(twin)
			f.requireHealed(append(f.rows, twinRow, twinRow, "id=101;s=(null);"), result.Healing{Commits: 1, Rows: 2})
		},
		"a row that was deleted before the rewrite, and inserted again": func(f lossFixture) {
			late := f.prepare(hasID(4))
			f.DeleteByPosition(4)
			f.insert(tabletest.SequentialRows(4, 1))
			f.lose(late)
			f.requireHealed(f.rows, result.Healing{Commits: 1})
		},
		"a row that was deleted again, and inserted again": func(f lossFixture) {
			f.lose(f.prepare(hasID(4, 5)))
			f.prepareUpdate(1, "new")()
			f.DeleteByPosition(4)
			f.prepareUpdate(2, "new")()
			f.insert(tabletest.SequentialRows(4, 1))
			f.requireHealed(append(withoutIDs(f.rows, 1, 2, 5), "id=1;s=new;", "id=2;s=new;"), result.Healing{Commits: 1, Rows: 1})
		},
		"a row that was deleted and inserted between two rewrites": func(f lossFixture) {
			late := f.prepare(hasID(4))
			f.RewriteAll()
			f.DeleteByPosition(4)
			f.insert(tabletest.SequentialRows(4, 1))
			f.lose(late)
			f.requireHealed(f.rows, result.Healing{Commits: 1})
		},
		"equal rows that were all deleted again": func(f lossFixture) {
			late := f.prepare(hasID(4))
			f.insert(tabletest.SequentialRows(4, 1))
			f.lose(late)
			f.DeleteByPosition(4)
			f.requireHealed(withoutIDs(f.rows, 4), result.Healing{Commits: 1})
		},
		"a row that was deleted again, and one that has an equal": func(f lossFixture) {
			late := f.prepare(hasID(4, 5))
			f.insert(tabletest.SequentialRows(4, 1))
			f.lose(late)
			f.DeleteByPosition(5)
			f.requireHealed(withoutIDs(f.rows, 5), result.Healing{Commits: 1, Rows: 1})
		},
		"equal rows that were both lost, of which one was deleted again": func(f lossFixture) {
			f.insert(`[{"id":100,"s":"twin"},{"id":101}]`)
			f.insert(`[{"id":100,"s":"twin"},{"id":102}]`)
			late := f.prepare(hasID(4, 100))
			f.insert(tabletest.SequentialRows(4, 1))
			f.rewriteEachFile()
			f.removeFileOf(102)
			late()
			f.requireHealed(append(f.rows, "id=101;s=(null);"), result.Healing{Commits: 1, Rows: 2})
		},
		"an equal row that was deleted during the rewrite": func(f lossFixture) {
			original := f.prepare(hasID(4))
			f.insert(tabletest.SequentialRows(4, 2))
			both := f.Load()
			original()
			late := f.prepare(hasID(4))
			f.rollBackTo(both)
			f.Catalog.BeforeCommit = sync.OnceFunc(original)
			f.lose(late)
			f.requireHealed(append(withoutIDs(f.rows, 4), f.rowOf(5)), result.Healing{Commits: 1, Rows: 1})
		},
		"an update whose row was deleted later": func(f lossFixture) {
			f.lose(f.prepareUpdate(4, "new"))
			f.DeleteByPosition(4)
			f.requireHealed(withoutIDs(f.rows, 4), result.Healing{Commits: 1})
		},
		"sorted outputs": func(f lossFixture) {
			late := f.prepare(hasID(0, 4))
			f.compact(maintenance.CompactOptions{SortBy: "id desc"})
			late()
			f.requireHealed(withoutIDs(f.rows, 0, 4), result.Healing{Commits: 1, Rows: 2})
		},
		"outputs in another spec": func(f lossFixture) {
			late := f.prepare(hasID(3, 4, 5, 10))
			f.partitionByID()
			f.lose(late)
			require.Len(f.T, tabletest.Files(f.T, f.Load()), 4)
			f.requireHealed(withoutIDs(f.rows, 3, 4, 5, 10), result.Healing{Commits: 1, Rows: 4})
		},
		"outputs that were compacted again": func(f lossFixture) {
			first := f.prepare(hasID(4, 5))
			f.RewriteAll()
			f.insert(tabletest.SequentialRows(100, 2))
			second := f.prepare(hasID(5, 9, 100))
			f.DeleteByPosition(101)
			f.insert(tabletest.SequentialRows(4, 1))
			f.compact(maintenance.CompactOptions{SortBy: "id desc"})
			f.lose(first, second)
			f.requireHealed(withoutIDs(f.rows, 5, 9), result.Healing{Commits: 2, Rows: 4})
		},
		"outputs that another tool compacted": func(f lossFixture) {
			late := f.prepare(hasID(4))
			f.RewriteAll()
			f.rewriteAsAnotherTool(tabletest.SequentialRows(0, 18))
			late()
			f.requireHealed(withoutIDs(f.rows, 4), result.Healing{Commits: 1, Rows: 1})
		},
		"schema evolution": func(f lossFixture) {
			late := f.prepare(hasID(4))
			f.alter(func(tx *table.Transaction) error {
				return tx.UpdateSchema(true, false).DeleteColumn([]string{"s"}).AddColumn([]string{"a"}, iceberg.PrimitiveTypes.Int32, "", false, nil).Commit()
			})
			f.lose(late)
			f.alter(func(tx *table.Transaction) error {
				return tx.UpdateSchema(true, false).RenameColumn([]string{"a"}, "b").AddColumn([]string{"s"}, iceberg.PrimitiveTypes.String, "", false, nil).Commit()
			})
			f.requireHealed(withoutIDs(tabletest.Rows(f.T, f.Load()), 4), result.Healing{Commits: 1, Rows: 1})
		},
	} {
		inBothVersions(t, name, func(_ *testing.T, f lossFixture) { test(f) })
	}
}

func TestHeal_LeavesAmbiguityToTheOperator(t *testing.T) {
	const updated = "so the new version may be unwanted"
	for name, test := range map[string]func(lossFixture) (reason string){
		"updated after the lost delete": func(f lossFixture) string {
			f.lose(f.prepare(hasID(4)), f.prepare(hasID(9)))
			f.DeleteByPosition(1)
			f.prepareUpdate(4, "new")()
			f.DeleteByPosition(2)
			return updated
		},
		"updated by a writer that records no counts": func(f lossFixture) string {
			f.lose(f.prepare(hasID(4)))
			f.prepareUpdate(4, "new")()
			f.EditMetadata(func(meta map[string]any) {
				snapshots := meta["snapshots"].([]any)
				snapshots[len(snapshots)-1].(map[string]any)["summary"] = map[string]any{"operation": "overwrite"}
			})
			return updated
		},
		"updated while the lost delete was healed": func(f lossFixture) string {
			update := f.prepareUpdate(4, "new")
			f.lose(f.prepare(hasID(4)))
			f.Catalog.BeforeCommit = sync.OnceFunc(update)
			rep, err := f.Apply(maintenance.CompactOptions{})
			require.ErrorIs(f.T, err, outcome.ErrBroken)
			require.EqualValues(f.T, 1, rep.Healed.Rows)
			return updated
		},
		"updated between two rewrites, and inserted again": func(f lossFixture) string {
			late := f.prepare(hasID(4))
			f.RewriteAll()
			f.prepareUpdate(4, "new")()
			f.insert(tabletest.SequentialRows(4, 1))
			f.lose(late)
			return updated
		},
		"upserted": func(f lossFixture) string {
			f.lose(f.prepareUpdate(4, "first"))
			keys := tabletest.WriteFile(f.T, f.Load(), `[{"id":4}]`)
			b, err := iceberg.NewDataFileBuilder(f.Load().Spec(), iceberg.EntryContentEqDeletes, keys.FilePath(), iceberg.ParquetFile, nil, nil, nil, 1, keys.FileSizeBytes())
			require.NoError(f.T, err)
			f.CommitUnchecked(nil, b.EqualityFieldIDs([]int{1}).Build(), tabletest.WriteFile(f.T, f.Load(), `[{"id":4,"s":"second"}]`))
			return updated
		},
		"deleted before the lost update": func(f lossFixture) string {
			late := f.prepareUpdate(4, "new")
			f.RewriteAll()
			f.DeleteByPosition(4)
			late()
			return updated
		},
		"two lost updates of one row": func(f lossFixture) string {
			first := f.prepareUpdate(4, "first")
			f.RewriteAll()
			f.lose(first, f.prepareUpdate(4, "second"))
			return updated
		},
		"overwritten with equal rows": func(f lossFixture) string {
			late := f.prepare(hasID(4))
			f.RewriteAll()
			f.CommitUnchecked(steptest.CurrentFiles(f.T, f.Load()), tabletest.WriteFile(f.T, f.Load(), tabletest.SequentialRows(0, 18)))
			late()
			return updated
		},
		"missing from the outputs of another tool": func(f lossFixture) string {
			late := f.prepare(hasID(4))
			f.RewriteAll()
			f.rewriteAsAnotherTool(tabletest.SequentialRows(5, 18))
			late()
			return "lack some of the rows"
		},
		"replaced by another tool": func(f lossFixture) string {
			f.RewriteAll()
			late := f.prepare(hasID(4))
			f.rewriteAsAnotherTool(tabletest.SequentialRows(0, 18))
			late()
			return "another tool removed"
		},
		"expired before the delete was lost": func(f lossFixture) string {
			late := f.prepare(hasID(4))
			f.RewriteAll()
			f.CommitUpdates(table.NewRemoveSnapshotsUpdate([]int64{*f.Load().CurrentSnapshot().ParentSnapshotID}, false))
			late()
			require.NotContains(f.T, checkTable(f.Fixture).Findings[0].Fix, "compactor compact")
			return "had already left the table"
		},
	} {
		inBothVersions(t, name, func(_ *testing.T, f lossFixture) { f.requireLeftToOperator(test(f)) })
	}
}

// Row IDs tell equal rows apart. Without them, the row that is already deleted may or may not be the lost one.
func TestHeal_OneOfTwoEqualRowsIsGone(t *testing.T) {
	inBothVersions(t, "", func(t *testing.T, f lossFixture) {
		original := f.prepare(hasID(4))
		intact := steptest.CurrentFiles(t, f.Load())
		f.insert(tabletest.SequentialRows(4, 2))
		both := f.Load()
		f.CommitUnchecked(intact) // The next statement sees only the second copy.
		twin := f.prepare(hasID(4))
		f.rollBackTo(both)

		f.lose(original)
		_, err := f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		twin()
		if f.Load().Metadata().Version() == 2 {
			f.requireLeftToOperator("some of several equal rows")
			return
		}
		f.requireHealed(append(withoutIDs(f.rows, 4), f.rowOf(5)), result.Healing{Commits: 1, Rows: 1})
	})
}

// Two outputs have the same row, and either may be the lost one. A later commit removes one of them.
func TestHeal_OneOfTwoEqualOutputsIsGone(t *testing.T) {
	for _, id := range []int64{-1, 100} {
		for _, isRewritten := range []bool{false, true} {
			f := newLossFixture(t, "2", steptest.Options{})
			f.insert(`[{"id":4,"s":"twin"},{"id":100,"s":"other"}]`)
			late := f.prepare(iceberg.EqualTo(iceberg.Reference("s"), "twin"))
			f.insert(`[{"id":4,"s":"twin"},{"id":-1}]`)
			f.rewriteEachFile()
			if isRewritten {
				f.compact(maintenance.CompactOptions{Where: fmt.Sprint("id = ", id)})
			}
			f.removeFileOf(id)
			late()
			f.requireLeftToOperator("some of several equal rows")
		}
	}
}

func (f lossFixture) rowOf(id int) string {
	return f.rows[slices.IndexFunc(f.rows, func(row string) bool { return strings.HasPrefix(row, fmt.Sprintf("id=%d;", id)) })]
}

// moveAway hides a file of the table until the result is called.
func (f lossFixture) moveAway(location string) (restore func()) {
	path, hidden := strings.TrimPrefix(location, "file://"), filepath.Join(f.T.TempDir(), "hidden")
	require.NoError(f.T, os.Rename(path, hidden))
	return func() { require.NoError(f.T, os.Rename(hidden, path)) }
}

func TestHeal_WaitsForMissingFiles(t *testing.T) {
	for name, selects := range map[string]func(f lossFixture, inputs []string) []string{
		"the replaced files": func(_ lossFixture, inputs []string) []string { return inputs },
		"one of the lost delete files": func(f lossFixture, _ []string) []string {
			return tabletest.DeleteFilePaths(f.T, f.Load())[:1]
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newLossFixture(t, "2", steptest.Options{})
			read := f.Load()
			f.DeleteByPosition(4)
			f.DeleteByPosition(9)
			deletes := filesNotIn(steptest.CurrentFiles(t, f.Load()), steptest.CurrentFiles(t, read))
			f.rollBackTo(read)
			f.lose(func() { f.CommitUnchecked(nil, deletes...) })
			var restores []func()
			for _, path := range selects(f, tabletest.Files(t, read)) {
				restores = append(restores, f.moveAway(path))
			}

			before, files := f.Load(), f.Files()
			_, err := f.Apply(maintenance.CompactOptions{})
			require.ErrorIs(t, err, outcome.ErrBroken)
			f.RequireUnchanged(before, files)

			for _, restore := range restores {
				restore()
			}
			f.requireHealed(withoutIDs(f.rows, 4, 9), result.Healing{Commits: 1, Rows: 2})
		})
	}
}

// Each read and write of the healing fails in turn. None of these failures needs an operator, or deletes another row.
func TestHeal_SurvivesStorageFailures(t *testing.T) {
	testenv.SkipIfShort(t)
	calls, failAt := 0, -1
	f := newLossFixture(t, "3", steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		calls++
		if calls == failAt {
			return storetest.Fault{Err: &fs.PathError{Op: "read", Path: c.Path, Err: errors.New("connection reset")}}
		}
		return storetest.Fault{}
	}).Wrap})
	late := f.prepare(hasID(4))
	f.RewriteAll()
	f.DeleteByPosition(5)
	late()
	restore := f.Checkpoint()

	for failAt = 1; ; failAt++ {
		calls = 0
		if _, err := f.Apply(maintenance.CompactOptions{}); err != nil {
			require.NotErrorIs(t, err, outcome.ErrBroken, "call %d", failAt)
			_, err = f.Apply(maintenance.CompactOptions{})
			require.NoError(t, err, "call %d", failAt)
		}
		require.Equal(t, withoutIDs(f.rows, 4, 5), tabletest.Rows(t, f.Load()), "call %d", failAt)
		if calls < failAt {
			break
		}
		restore()
	}
}

// Another writer commits after the search, before the claim is granted.
func TestHeal_ConcurrentWriters(t *testing.T) {
	for name, test := range map[string]struct {
		write      func(f lossFixture, before *table.Table)
		deleted    []int
		inserted   []string
		healedRows int64
		searches   int
		want       error
	}{
		"deletes another row":  {deleted: []int{4, 5}, healedRows: 1, searches: 1, write: func(f lossFixture, _ *table.Table) { f.DeleteByPosition(5) }},
		"deletes another key":  {deleted: []int{4, 5}, healedRows: 1, searches: 1, write: func(f lossFixture, _ *table.Table) { f.DeleteKeys(5, 1) }},
		"inserts an equal row": {healedRows: 1, searches: 1, write: func(f lossFixture, _ *table.Table) { f.insert(tabletest.SequentialRows(4, 1)) }},
		"upgrades the table": {deleted: []int{4}, healedRows: 1, searches: 1, write: func(f lossFixture, _ *table.Table) {
			f.CommitUpdates(table.NewUpgradeFormatVersionUpdate(3))
		}},
		"deletes the row": {deleted: []int{4}, searches: 2, write: func(f lossFixture, _ *table.Table) { f.DeleteByPosition(4) }},
		"updates the row": {deleted: []int{4}, inserted: []string{"id=4;s=new;"}, searches: 2, want: outcome.ErrBroken, write: func(f lossFixture, _ *table.Table) {
			f.prepareUpdate(4, "new")()
		}},
		"heals the table": {deleted: []int{4}, searches: 1, write: func(f lossFixture, _ *table.Table) {
			_, err := f.OtherProcess().Apply(maintenance.CompactOptions{})
			require.NoError(f.T, err)
		}},
		"accepts the lost delete": {searches: 1, write: func(f lossFixture, _ *table.Table) {
			_, err := f.OtherProcess().Apply(maintenance.RepairOptions{AcceptLostDeletes: true})
			require.NoError(f.T, err)
		}},
		"rolls the lost delete back": {searches: 1, write: func(f lossFixture, before *table.Table) { f.rollBackTo(before) }},
	} {
		inBothVersions(t, name, func(t *testing.T, f lossFixture) {
			late := f.prepare(hasID(4))
			f.RewriteAll()
			before := f.Load()
			late()
			f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: sync.OnceFunc(func() { test.write(f, before) })}
			searches := 0
			f.WrapRewriter = func(r compact.Rewriter) compact.Rewriter {
				return observedSearch{r, func() {
					require.False(t, f.Claim.IsHeld(), "the search does not need the claim")
					searches++
				}}
			}

			rep, err := f.Apply(maintenance.CompactOptions{RewriteDeletes: new(false)})
			require.ErrorIs(t, err, test.want)
			require.Equal(t, test.healedRows, rep.Healed.Rows)
			require.Equal(t, test.searches, searches)
			require.ElementsMatch(t, append(withoutIDs(f.rows, test.deleted...), test.inserted...), tabletest.Rows(t, f.Load()))
			if test.want == nil {
				require.Empty(t, checkTable(f.Fixture).Findings)
			}
		})
	}
}

// observedSearch calls before at the start of each search for survivors.
type observedSearch struct {
	compact.Rewriter

	before func()
}

func (o observedSearch) NewRowReader() *engine.RowReader {
	o.before()
	return o.Rewriter.NewRowReader()
}

func TestHeal_FollowsAConcurrentRewrite(t *testing.T) {
	inBothVersions(t, "", func(_ *testing.T, f lossFixture) {
		f.lose(f.prepare(hasID(4)))
		f.Catalog.BeforeCommit = sync.OnceFunc(func() { f.rewriteAsAnotherTool(tabletest.SequentialRows(0, 18)) })
		f.requireHealed(withoutIDs(f.rows, 4), result.Healing{Commits: 1, Rows: 1})
	})
}

// The first request loses a conflict. The second reuses or replaces its delete files, and the others are removed.
func TestHeal_LeavesNoOrphansAfterAConflict(t *testing.T) {
	inBothVersions(t, "", func(t *testing.T, f lossFixture) {
		f.lose(f.prepare(hasID(4)))
		f.Catalog.BeforeCommit = sync.OnceFunc(func() { f.DeleteByPosition(5) })
		rep, err := f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, 2, rep.Rounds[0].Attempts)
		require.Equal(t, withoutIDs(f.rows, 4, 5), tabletest.Rows(t, f.Load()))
		require.ElementsMatch(t, f.Files(), slices.Concat(f.ReachableFiles(), rep.KeptFiles))
	})
}

func TestHeal_IsReported(t *testing.T) {
	inBothVersions(t, "", func(t *testing.T, f lossFixture) {
		f.lose(f.prepare(hasID(4, 9)))
		f.Settings["defaults.expire.enabled"] = "true"
		before, files, claims := f.Load(), f.Files(), f.Claim.Acquired()
		require.Contains(t, checkTable(f.Fixture).Findings[0].Fix, "the next compactor run or compactor compact ns.events deletes the rows")

		steps, err := f.Run(steptest.DryRun(maintenance.CompactOptions{}, true))
		require.NoError(t, err)
		require.Equal(t, outcome.Planned, steps[result.StepExpire].Status, steps[result.StepExpire].Reason)
		require.Contains(t, steps[result.StepCompact].Reason, "would first heal the lost deletes of 1 commit by deleting 2 rows")
		requireJSON(t, `"lost_deletes_to_heal":{"commits":1,"rows":2}`, steps[result.StepCompact])
		f.RequireUnchanged(before, files)
		require.Equal(t, claims, f.Claim.Acquired())

		steps, err = f.Run(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, outcome.Done, steps[result.StepExpire].Status)
		require.Contains(t, steps[result.StepCompact].Reason, "lost deletes of 1 commit healed by deleting 2 rows")
		requireJSON(t, `"lost_deletes_healed":{"commits":1,"rows":2}`, steps[result.StepCompact])
	})
}

func requireJSON(t *testing.T, want string, step result.Step) {
	t.Helper()
	encoded, err := json.Marshal(step)
	require.NoError(t, err)
	require.Contains(t, string(encoded), want)
}

// Iceberg Java looks for conflicting deletes only in overwrite and delete snapshots.
func TestHeal_PrecedesTheCompaction(t *testing.T) {
	inBothVersions(t, "", func(t *testing.T, f lossFixture) {
		f.lose(f.prepare(hasID(4)))
		rep := f.RewriteAll()
		require.Equal(t, 1, rep.Groups)
		require.Equal(t, table.OpOverwrite, f.Load().SnapshotByID(*rep.Rounds[0].SnapshotID).Summary.Operation)
		require.Equal(t, withoutIDs(f.rows, 4), tabletest.Rows(t, f.Load()))
		require.Empty(t, tabletest.DeleteFilePaths(t, f.Load()))
	})
}

// The delete is lost after the step has planned, but before it has the claim.
func TestHeal_DuringAStep(t *testing.T) {
	inBothVersions(t, "", func(t *testing.T, f lossFixture) {
		late := f.prepare(hasID(4))
		f.RewriteAll()
		f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: sync.OnceFunc(late)}

		rep := f.RewriteAll()
		require.Equal(t, result.Healing{Commits: 1, Rows: 1}, rep.Healed)
		require.Equal(t, int64(17), rep.Rewritten.RowsOut)
		require.Zero(t, rep.GroupsLeft)
		require.Equal(t, withoutIDs(f.rows, 4), tabletest.Rows(t, f.Load()))
	})
}

// Both writers commit while the rewrite watches for late deletes, which it can rebase only within the same spec.
func TestHeal_WhileWatchingForLateDeletes(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		for _, repartitions := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				f := newLossFixture(t, version, steptest.Options{})
				f.Commit.StaleWriters = true
				first, second := f.prepare(hasID(3)), f.prepare(hasID(4))
				if repartitions {
					f.partitionByID()
				}
				queueAfterCommit(f.Fixture, func() {
					first()
					second()
				})

				rep := f.RewriteAll()
				require.Equal(t, repartitions, rep.Healed.Rows == 2)
				require.Equal(t, withoutIDs(f.rows, 3, 4), tabletest.Rows(t, f.Load()))
				f.requireSoundHead()
			})
		}
	}
}

// The rewrite can rebase only the delete of its own input. The other vector must stay until it is healed.
func TestHeal_AfterRebasingAnotherLateDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newLossFixture(t, "3", steptest.Options{})
		older := f.prepare(hasID(3))
		f.RewriteAll()
		newer := f.prepare(hasID(9))
		f.Commit.StaleWriters = true
		f.Catalog.Commits = 0
		queueAfterCommit(f.Fixture, func() {
			older()
			newer()
		})

		require.Equal(t, result.Healing{Commits: 1, Rows: 1}, f.RewriteAll().Healed)
		require.Equal(t, withoutIDs(f.rows, 3, 9), tabletest.Rows(t, f.Load()))
	})
}

// The hashes of the lost rows need more than the 16 MiB that a search has at least, so they take two passes.
func TestHeal_InSeveralPasses(t *testing.T) {
	testenv.SkipIfShort(t)
	const lost = 270_000
	f := newLossFixture(t, "3", steptest.Options{})
	f.insert(tabletest.SequentialRows(100, lost+1))
	f.lose(f.prepare(iceberg.GreaterThan(iceberg.Reference("id"), int64(100))))
	f.WrapRewriter = func(compact.Rewriter) compact.Rewriter { return engine.New(engine.Options{Memory: 32 << 20}) }

	rep, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, result.Healing{Commits: 1, Rows: lost}, rep.Healed)
	rows := tabletest.Rows(t, f.Load())
	require.Len(t, rows, len(f.rows)+1)
	require.Equal(t, f.rows, withoutIDs(rows, 100))
}

func (f lossFixture) partitionByID() {
	f.alter(func(tx *table.Transaction) error {
		return tx.UpdateSpec(true).AddField("id", iceberg.TruncateTransform{Width: 5}, "fives").Commit()
	})
}

func TestHeal_ReadsOnlyTheRowsPartition(t *testing.T) {
	fixture, opens := steptest.NewOpenCountingFixture(t, ".parquet")
	f := lossFixture{Fixture: fixture}
	f.CreatePartitioned(2)
	for range 2 {
		f.insert(`[{"id":1,"p":"a"},{"id":2,"p":"a"},{"id":1,"p":"b"}]`)
	}
	f.lose(f.prepare(hasID(2)))
	clear(opens)

	rep, err := f.Apply(maintenance.CompactOptions{DeleteRatioThreshold: 0.9})
	require.NoError(t, err)
	require.Equal(t, result.Healing{Commits: 1, Rows: 2}, rep.Healed)
	require.Len(t, tabletest.Rows(t, f.Load()), 4)
	for path := range opens {
		require.NotContains(t, path, "p=b")
	}
}

func TestHeal_OnABranch(t *testing.T) {
	f := newLossFixture(t, "2", steptest.Options{})
	late := f.prepare(hasID(4))
	f.RewriteAll()
	before := f.Load()
	late()
	f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
	f.rollBackTo(before)
	require.Contains(t, checkTable(f.Fixture).Findings[0].Fix, "compactor compact ns.events --branch audit deletes")

	_, err := f.Apply(maintenance.CompactOptions{Branch: steptest.AuditBranch})
	require.NoError(t, err)
	require.Equal(t, withoutIDs(f.rows, 4), tabletest.Rows(t, f.LoadAudit()))
	require.Equal(t, f.rows, tabletest.Rows(t, f.Load()))
}

// The healing would keep the branch from being published.
func TestHeal_WaitsForAnUnpublishedBranch(t *testing.T) {
	f := newLossFixture(t, "2", steptest.Options{})
	delete(f.Settings, "defaults.expire.older_than")
	f.lose(f.prepare(hasID(4)))
	f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
	f.AppendToBranch(steptest.AuditBranch, 100)

	steps, err := f.Run(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.LimitationUnpublishedBranch, steps[result.StepCompact].Limitation)
	require.Contains(t, strings.Join(steps[result.StepCompact].Notes, "\n"), "a delete was lost")

	f.PointRef(table.MainBranch, table.BranchRef, steptest.AuditBranch)
	want := withoutIDs(tabletest.Rows(t, f.Load()), 4)
	_, err = f.Run(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, want, tabletest.Rows(t, f.Load()))
}

func TestHeal_IgnoresAnchors(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		f := lossFixture{Fixture: newUpsertedFixture(t, version)}
		f.Settings["defaults.compact.rewrite_deletes"] = "false"
		f.insert(tabletest.SequentialRows(5000, 2))
		rows := tabletest.Rows(t, f.Load())
		late := f.prepare(hasID(5000))
		requireStatus(f.Fixture, maintenance.CompactOptions{}, outcome.Done)
		require.NotEmpty(t, anchorSequences(f.Fixture))
		late()

		rep, err := f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, result.Healing{Commits: 1, Rows: 1}, rep.Healed)
		require.ElementsMatch(t, withoutIDs(rows, 5000), tabletest.Rows(t, f.Load()))
	}
}

func TestHeal_MovesOnlyPublishedBranches(t *testing.T) {
	for _, isPublished := range []bool{true, false} {
		inBothVersions(t, fmt.Sprint(isPublished), func(t *testing.T, f lossFixture) {
			f.lose(f.prepare(hasID(4)))
			f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.wap.enabled": fmt.Sprint(isPublished)}))
			f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
			want := history.Head(f.Load())

			requireStatus(f.Fixture, maintenance.CompactOptions{}, outcome.Done)
			require.ElementsMatch(t, withoutIDs(f.rows, 4), tabletest.Rows(t, f.Load()))
			if isPublished {
				want = history.Head(f.Load())
			}
			require.Equal(t, want, history.Head(f.LoadAudit()))
		})
	}
}
