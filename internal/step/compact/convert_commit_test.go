package compact_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/iceberg/history"
	"compactor/internal/inspect"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// newConvertibleTable returns a table with equality deletes. Its steps stop after one round, before delete files are merged.
func newConvertibleTable(t *testing.T, version string) *steptest.Fixture {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithEqualityDeletes(version)
	f.Commit.MaxRounds = 1
	return f
}

// ownEntries returns the entries of the manifests that a snapshot has written, as iceberg-go reads them.
func ownEntries(f *steptest.Fixture, s *table.Snapshot) (entries []iceberg.ManifestEntry) {
	storage, err := f.Load().FS(f.T.Context())
	require.NoError(f.T, err)
	manifests, err := s.Manifests(storage)
	require.NoError(f.T, err)
	for _, m := range manifests {
		for e, err := range m.Entries(storage, false) {
			require.NoError(f.T, err)
			if m.SnapshotID() == s.SnapshotID {
				entries = append(entries, e)
			}
		}
	}
	return entries
}

// A reader of changes skips a replace, and applies the ADDED and DELETED entries of every other snapshot. A rewrite by
// Iceberg Java conflicts with the live delete files in the manifests of an overwrite or a delete.
func TestConversionCommit_IsNoChangeButAConflict(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		f := newConvertibleTable(t, version)
		before, rows := f.Load().CurrentSnapshot(), tabletest.Rows(t, f.Load())

		rep, err := f.Apply(steptest.ConvertOptions())
		require.NoError(t, err)
		require.Equal(t, 1, f.Catalog.Commits)
		snapshots := history.Current(f.Load().Metadata())
		guard, conversion := &snapshots[0], &snapshots[1]
		require.Equal(t, before.SnapshotID, *conversion.ParentSnapshotID)
		require.Equal(t, guard.SnapshotID, *rep.SnapshotAfter)
		require.Equal(t, []table.Operation{table.OpReplace, table.OpDelete}, []table.Operation{conversion.Summary.Operation, guard.Summary.Operation})

		var added, guarded []string
		for _, e := range ownEntries(f, conversion) {
			if e.Status() == iceberg.EntryStatusADDED {
				added = append(added, e.DataFile().FilePath())
			}
		}
		for _, e := range ownEntries(f, guard) {
			require.Equal(t, iceberg.EntryStatusEXISTING, e.Status())
			require.Equal(t, []int64{conversion.SnapshotID, conversion.SequenceNumber}, []int64{e.SnapshotID(), e.SequenceNum()})
			guarded = append(guarded, e.DataFile().FilePath())
		}
		require.NotEmpty(t, added)
		require.ElementsMatch(t, added, guarded)
		require.NotContains(t, guard.Summary.Properties, "added-delete-files")
		require.Equal(t, conversion.Summary.Properties["total-position-deletes"], guard.Summary.Properties["total-position-deletes"])

		commits, err := inspect.NewHistory(t.Context(), f.Load(), time.Time{})
		require.NoError(t, err)
		require.Len(t, commits.Commits, 1)
		requireIntact(f, rows)

		_, err = f.Apply(maintenance.ExpireOptions{})
		require.NoError(t, err)
		requireIntact(f, rows)
	}
}

func requireIntact(f *steptest.Fixture, rows []string) {
	f.T.Helper()
	tbl := f.Load()
	checked, err := check.Table(f.T.Context(), tbl, check.Options{ReadData: 1, Reload: func(context.Context) (*table.Table, error) { return tbl, nil }})
	require.NoError(f.T, err)
	require.Empty(f.T, checked.Findings)
	require.Equal(f.T, rows, tabletest.Rows(f.T, tbl))
}

// The first commit after an upgrade to version 3 assigns row IDs, and its guard must not assign them again.
func TestConversionCommit_AssignsRowIDsOnce(t *testing.T) {
	f := newConvertibleTable(t, "2")
	f.CommitUpdates(table.NewUpgradeFormatVersionUpdate(3))
	rows := tabletest.Rows(t, f.Load())

	_, err := f.Apply(steptest.ConvertOptions())
	require.NoError(t, err)
	guard := f.Load().CurrentSnapshot()
	require.Equal(t, []int64{31, 0, 31}, []int64{*guard.FirstRowID, *guard.AddedRows, f.Load().Metadata().NextRowID()})
	requireIntact(f, rows)
}

func TestConversionCommit_LostResponse(t *testing.T) {
	f := newConvertibleTable(t, "2")
	f.Catalog.ReplaceCommitErr = func(error) error {
		return &catalog.CommitError{Outcome: catalog.Unknown, Status: http.StatusGatewayTimeout, Sent: true, Err: errors.New("timeout")}
	}

	rep, err := f.Apply(steptest.ConvertOptions())
	require.NoError(t, err)
	require.Equal(t, 1, f.Catalog.Commits)
	require.Equal(t, history.Head(f.Load()), rep.SnapshotAfter)
}

// pickyCatalog rejects the commits for which rejects returns true, given their number of updates by action.
type pickyCatalog struct {
	*steptest.Catalog

	rejection *catalog.CommitError
	rejects   func(actions map[string]int) bool
}

func (c pickyCatalog) CommitTable(ctx context.Context, ident table.Identifier, reqs []table.Requirement, updates []table.Update) (table.Metadata, string, error) {
	actions := map[string]int{}
	for _, u := range updates {
		actions[u.Action()]++
	}
	if c.rejects(actions) {
		c.NextCommitErr = c.rejection
	}
	return c.Catalog.CommitTable(ctx, ident, reqs, updates)
}

func TestConversionCommit_FallsBackToOneSnapshot(t *testing.T) {
	twoSnapshots := func(actions map[string]int) bool { return actions[table.UpdateAddSnapshot] > 1 }
	statistics := func(actions map[string]int) bool { return actions[table.UpdateSetStatistics] > 0 }
	conflict := &catalog.CommitError{Outcome: catalog.Conflict, Status: http.StatusConflict, Sent: true, Err: table.ErrCommitFailed}
	badRequest := &catalog.CommitError{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: errors.New("unsupported")}

	for name, test := range map[string]struct {
		rejection       *catalog.CommitError
		rejects         func(map[string]int) bool
		wantSnapshots   int
		keepsStatistics bool
	}{
		"a conflict on an unchanged table": {conflict, twoSnapshots, 1, true},
		"a bad request":                    {badRequest, twoSnapshots, 1, true},
		"only statistics are rejected":     {badRequest, statistics, 2, false},
		"both are rejected":                {badRequest, func(a map[string]int) bool { return twoSnapshots(a) || statistics(a) }, 1, false},
		"nothing is rejected":              {nil, func(map[string]int) bool { return false }, 2, true},
		"every commit conflicts":           {conflict, func(map[string]int) bool { return true }, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newConvertibleTable(t, "2")
			_, err := f.Apply(maintenance.StatisticsOptions{})
			require.NoError(t, err)
			rows, before := tabletest.Rows(t, f.Load()), len(f.Load().Metadata().Snapshots())
			f.Commit.Catalog = pickyCatalog{f.Catalog, test.rejection, test.rejects}
			f.Commit.ResolveTimeout = 0

			rep, err := f.Apply(steptest.ConvertOptions())
			tbl := f.Load()
			require.Equal(t, test.wantSnapshots, len(tbl.Metadata().Snapshots())-before)
			requireIntact(f, rows)
			if test.wantSnapshots == 0 {
				require.ErrorIs(t, err, outcome.ErrConflict)
				require.Equal(t, 2, rep.Rounds[0].Attempts)
				return
			}

			require.NoError(t, err)
			require.Equal(t, table.OpDelete, tbl.CurrentSnapshot().Summary.Operation, "a concurrent rewrite must notice the deletes")
			isOfHead := func(file table.StatisticsFile) bool { return file.SnapshotID == *rep.SnapshotAfter }
			require.Equal(t, test.keepsStatistics, slices.ContainsFunc(slices.Collect(tbl.Metadata().Statistics()), isOfHead))
		})
	}
}

func TestConversionCommit_KeepsItsGuardAfterARealConflict(t *testing.T) {
	f := newConvertibleTable(t, "2")
	f.Catalog.BeforeCommit = func() {
		f.Catalog.BeforeCommit = nil
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"owner": "other"}))
		f.Catalog.NextCommitErr = &catalog.CommitError{Outcome: catalog.Conflict, Status: http.StatusConflict, Sent: true, Err: table.ErrCommitFailed}
	}

	_, err := f.Apply(steptest.ConvertOptions())
	require.NoError(t, err)
	require.Equal(t, table.OpReplace, history.Current(f.Load().Metadata())[1].Summary.Operation)
}
