package formats_test

import (
	"encoding/json"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// The tests of packages gc and trash pin imported.json, trash-hold, the cleanup of outside files and lists of versions.

// createExpirable creates a table with two appends, the statistics of the second, and a compaction.
func createExpirable(f *steptest.Fixture) {
	f.CreateWithSnapshots(2)
	_, err := f.Apply(maintenance.StatisticsOptions{})
	require.NoError(f.T, err)
	f.RewriteAll()
}

// An expiration of the two appends was killed during its commit, or has stopped at --max-deletes.
func TestCleanup_IsFinished(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fixture string
		isSplit bool // removes the two snapshots in separate commits, so that neither is the recorded commit
		isSwept bool
	}{
		"confirmed":                    {fixture: "cleanup-confirmed.json", isSwept: true},
		"unconfirmed, but applied":     {fixture: "cleanup-unconfirmed.json", isSwept: true},
		"unconfirmed, and not applied": {fixture: "cleanup-unconfirmed.json", isSplit: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{}) // Its policy deletes at once, but the record requires the trash.
			createExpirable(f)
			rows := tabletest.Rows(t, f.Load())
			record := readFixture(t, "0.6.0/"+c.fixture, variablesOf(f))
			files := f.Files()

			ids := history.IDs(f.Load().Metadata().Snapshots())
			if c.isSplit {
				f.CommitUpdates(table.NewRemoveSnapshotsUpdate(ids[:1], false))
				ids = ids[1:]
			}
			f.CommitUpdates(table.NewRemoveSnapshotsUpdate(ids[:len(ids)-1], false))
			path := writeRecord(f, "cleanup.json", record)

			_, err := f.Apply(maintenance.ExpireOptions{})
			require.NoError(t, err)
			require.NoFileExists(t, path)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			if !c.isSwept {
				require.Equal(t, files, f.Files())
				return
			}

			require.ElementsMatch(t, slices.Concat(f.ReachableFiles(), f.TrashFiles()), f.Files())
			listed, err := f.Apply(maintenance.RestoreOptions{})
			require.NoError(t, err)
			run := listed.Restore.Runs[0]
			require.Equal(t, 6, run.Files, "two data files, two manifests and two manifest lists")
			require.Equal(t, 7*day, run.Due.Sub(run.TrashedAt))
		})
	}
}

func TestCleanup_KeepsFilesOfLostRef(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(1)
	shared := tabletest.Files(t, tbl)[0]
	record := readFixture(t, "0.7.0/cleanup-lost-ref.json", variablesOf(f))
	tabletest.AppendFiles(t, tbl, 1, 1)
	f.RewriteAll()
	f.CommitUpdates(table.NewRemoveSnapshotsUpdate(history.IDs(tbl.Metadata().Snapshots()), false))
	writeRecord(f, "cleanup.json", record)

	rep, err := f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.Len(t, rep.Expire.Snapshots, 1)
	require.FileExists(t, localPath(shared))
}

// createNeglected creates a table whose compaction is postponed, because its branch setting names no branch.
func createNeglected(f *steptest.Fixture) {
	tabletest.AppendFilesInOneCommit(f.T, f.CreateTable(f.Ident, steptest.WithProps("compactor.branch", "dropped")), 6, 1)
}

func runAll(f *steptest.Fixture) error {
	_, err := f.Maintainer().Run(f.T.Context(), maintenance.Tables{All: true}, maintenance.RunOptions{})
	return err
}

func TestHint_KeepsTheStartOfAWait(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	createNeglected(f)
	hint := readFixture(t, "0.6.0/hint-waiting.json", nil)

	writeRecord(f, "hint.json", withAge(hint, 78*time.Hour))
	require.NoError(t, runAll(f))

	writeRecord(f, "hint.json", withAge(hint, 80*time.Hour))
	require.ErrorContains(t, runAll(f), "work has been due for over 79 hours")
}

// The table whose last attempt is older goes first. The hint's finished steps must not hide the work of either table.
func TestHint_KeepsTheOrderOfTables(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ release, first, second string }{
		{"0.6.0", "a", "b"}, {"0.6.0", "b", "a"}, {"0.7.0", "a", "b"}, {"0.7.0", "b", "a"},
		{"0.8.0", "a", "b"}, {"0.8.0", "b", "a"}, {"0.9.0", "a", "b"}, {"0.9.0", "b", "a"},
	} {
		f := steptest.New(t, steptest.Options{})
		first, second := f.Sibling(tc.first), f.Sibling(tc.second)
		for tbl, age := range map[*steptest.Fixture]time.Duration{first: 2 * time.Hour, second: time.Hour} {
			tbl.CreateWithFiles(6)
			writeRecord(tbl, "hint.json", withAge(readFixture(t, tc.release+"/hint-worked.json", variablesOf(tbl)), age))
		}

		var fileCounts [][]int
		f.Catalog.AfterCommit = func() {
			fileCounts = append(fileCounts, []int{len(tabletest.Files(t, first.Load())), len(tabletest.Files(t, second.Load()))})
		}
		require.NoError(t, runAll(f))
		require.Equal(t, [][]int{{1, 6}, {1, 1}}, fileCounts)
	}
}

// The hint is that of ns.events, from a time when ns.event existed too.
func TestHint_TellsARenameFromADroppedTable(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		table, entry string
		isStopped    bool // by the hint; without it, the opposite happens
	}{
		"renamed":               {table: "clicks", entry: "ns.events", isStopped: true},
		"the lookalike is gone": {table: "events", entry: "ns.event"},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{}).Sibling(c.table)
			f.YAML = "tables: [{match: " + c.entry + ", disabled: true}]"
			f.CreateWithSnapshots(2)
			isStopped := func() bool {
				tabletest.AppendFiles(t, f.Load(), 1, 1)
				_, err := f.Apply(maintenance.ExpireOptions{})
				hasExpired := len(f.Load().Metadata().Snapshots()) == 1
				require.Equal(t, hasExpired, err == nil, "%v", err)
				return !hasExpired
			}
			require.Equal(t, !c.isStopped, isStopped())

			writeRecord(f, "hint.json", readFixture(t, "0.8.0/hint-worked.json", variablesOf(f)))
			require.Equal(t, c.isStopped, isStopped())
		})
	}
}

// createWithUnreadableHead creates a table with two snapshots. The second has lost its manifest list.
func createWithUnreadableHead(f *steptest.Fixture) {
	f.CreateWithSnapshots(2)
	f.Victim().Remove(f.Load().CurrentSnapshot().ManifestList)
}

// "repair --rollback-to --expire-broken" has rolled the table back, and has failed to expire the broken snapshot.
func TestRepair_IsFinished(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	createWithUnreadableHead(f)
	intact := *f.Load().CurrentSnapshot().ParentSnapshotID
	f.CommitUpdates(table.NewSetSnapshotRefUpdate(table.MainBranch, intact, table.BranchRef, -1, -1, -1))
	findings := func() string {
		rep, _ := f.Maintainer().Check(t.Context(), maintenance.Tables{All: true}, maintenance.CheckOptions{})
		require.Len(t, rep.Tables, 1)
		encoded, err := json.Marshal(rep.Tables[0].Findings)
		require.NoError(t, err)
		return string(encoded)
	}
	require.NotContains(t, findings(), string(check.UnfinishedRepair))

	path := writeRecord(f, "repair.json", readFixture(t, "0.6.0/repair.json", variablesOf(f)))
	require.Contains(t, findings(), string(check.UnfinishedRepair))

	_, err := f.Apply(maintenance.RepairOptions{})
	require.NoError(t, err)
	require.Equal(t, []int64{intact}, history.IDs(f.Load().Metadata().Snapshots()))
	require.NoFileExists(t, path)
}

func TestRejected_FilesAreDeleted(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location := f.CreateWithFiles(3).Location()
	record := withAge(readFixture(t, "0.7.0/rejected.json", variablesOf(f)), time.Hour)
	path := writeRecord(f, "rejected.json", record)
	output := f.WriteOrphan(location, "data/00000-0-6e86f6cb-a39f-4c9a-adda-e1441a3e5229-merged.parquet", time.Hour)
	f.WriteOrphan(location, "data/unlisted.parquet", time.Hour)

	before := f.AllFiles()
	f.RewriteAll()
	f.RequireDeleted(before, output, path)
}

// Only the record shows that the unreadable table uses this table's files.
func TestImporters_UnreadableTableStopsTheRemoval(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	importer := f.Sibling("importer")
	importer.CreateTable(importer.Ident)
	importer.Import(tabletest.Files(t, f.Load())[0])
	f.RewriteAll()
	require.NoError(t, os.Remove(localPath(importer.Load().CurrentSnapshot().ManifestList)))
	writeRecord(f, "importers.json", readFixture(t, "0.7.0/importers.json", nil))

	before := f.AllFiles()
	_, err := f.Apply(maintenance.ExpireOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.ErrorContains(t, err, "ns.importer has imported files")
	f.RequireDeleted(before)
}
