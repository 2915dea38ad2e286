package maintenance

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/tabletest"
)

// A catalog reports a conflict if it checks commit requirements against a dropped table. The
// outcome of that commit is not ambiguous.
func TestResolve_DroppedTable(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(6)
	var log bytes.Buffer
	f.maintainer.Log, f.maintainer.ResolveTimeout = zerolog.New(&log), 20*time.Second
	f.cat.beforeCommit = func() {
		require.NoError(t, f.cat.Client().DropTable(f.cat.Context(context.Background()), f.ident))
	}

	_, err := f.compact(CompactOptions{})
	require.Equal(t, catalog.Conflict, catalog.Classify(err))
	require.NotErrorIs(t, err, outcome.ErrAmbiguous)
	require.NotErrorIs(t, err, outcome.ErrConflict, "the error must not blame a concurrent writer")
	require.ErrorContains(t, err, "the table no longer exists")
	require.NotContains(t, log.String(), "inconclusive")
}

// After a lost response, a commit whose snapshot has already expired is recognized by its files.
func TestResolve_ExpiredSnapshot(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := tabletest.Rows(t, f.createWithFiles(6))
	f.cat.afterCommit = func() {
		tbl := tabletest.Append(t, f.load(), `[{"id":901,"s":"foreign"}]`)
		tx := tbl.NewTransaction()
		require.NoError(t, tx.ExpireSnapshots(table.WithOlderThan(0), table.WithRetainLast(1)))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
	}
	f.cat.replaceCommitErr = func(error) error {
		return &catalog.CommitError{Outcome: catalog.Unknown, Sent: true, Err: errors.New("the connection ended")}
	}

	rep, err := f.compact(CompactOptions{})
	require.NoError(t, err)
	require.True(t, rep.Rounds[0].ConfirmedByReload)
	require.Equal(t, 1, f.cat.commits)
	require.Len(t, f.load().Metadata().Snapshots(), 1)
	require.ElementsMatch(t, append(rows, injectedRows(1)...), tabletest.Rows(t, f.load()))
}

// renameAndRecreate renames the fixture's table and creates another table under its name.
func (f *fixture) renameAndRecreate(renamed table.Identifier) {
	direct := f.openCatalog(nil)
	_, err := direct.Client().RenameTable(direct.Context(f.t.Context()), f.ident, renamed)
	require.NoError(f.t, err)
	tabletest.AppendFiles(f.t, f.createTable(f.ident, icebergcatalog.WithLocation("file://"+f.dir+"/warehouse/new")), 1, 2)
}

// A renamed table keeps the files of a commit whose response was lost.
func TestResolve_TableReplacedAfterCommit(t *testing.T) {
	for name, response := range map[string]*catalog.CommitError{
		"bad gateway": {Outcome: catalog.Unknown, Status: http.StatusBadGateway},
		"conflict":    {Outcome: catalog.Conflict, Status: http.StatusConflict},
		"bad request": {Outcome: catalog.Rejected, Status: http.StatusBadRequest},
		"throttled":   {Outcome: catalog.Unknown, Status: http.StatusTooManyRequests},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			rows := tabletest.Rows(t, f.createWithFiles(6))
			renamed := table.Identifier{"ns", "renamed"}
			f.cat.afterCommit = func() { f.renameAndRecreate(renamed) }
			response.Sent, response.Err = true, errors.New(name)
			f.cat.replaceCommitErr = func(error) error { return response }

			rep, err := f.compact(CompactOptions{})
			require.ErrorIs(t, err, outcome.ErrAmbiguous)
			require.Equal(t, outcome.Ambiguous, rep.Status)
			require.Contains(t, rep.Reason, "another table")
			require.Equal(t, 1, f.cat.commits)

			f.ident = renamed
			require.Equal(t, table.OpReplace, f.load().CurrentSnapshot().Summary.Operation)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		})
	}
}

// An expiration that was never applied must not look applied because another table lacks its snapshots.
func TestResolve_TableReplacedBeforeExpiration(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createExpirable(3)
	before := f.allFiles()
	f.cat.beforeCommit = func() { f.renameAndRecreate(table.Identifier{"ns", "renamed"}) }
	f.cat.nextCommitErr = &catalog.CommitError{Outcome: catalog.Unknown, Sent: true, Err: errors.New("the connection ended")}

	_, err := f.expire(ExpireOptions{RetainLast: 1})
	require.ErrorIs(t, err, outcome.ErrAmbiguous)
	f.requireDeleted(before)
}

func TestReload_TableReplacedBeforeTheClaim(t *testing.T) {
	for name, run := range map[string]func(*fixture) (result.Step, error){
		"compact": func(f *fixture) (result.Step, error) { return f.compact(CompactOptions{Plan: smallPlanOptions()}) },
		"orphans": func(f *fixture) (result.Step, error) { return f.removeOrphans(OrphanOptions{}) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			f.writeOrphan(f.createWithFiles(3).Location(), "data/stray.parquet", tenDays)
			before := f.allFiles()
			f.maintainer.BeforeRound = func() error {
				f.renameAndRecreate(table.Identifier{"ns", "renamed"})
				return nil
			}

			_, err := run(f)
			require.ErrorIs(t, err, catalog.ErrTableReplaced)
			require.ErrorIs(t, err, outcome.ErrSkipped)
			require.Zero(t, f.cat.commits)
			f.requireDeleted(before)
		})
	}
}
