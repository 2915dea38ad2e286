package commit_test

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// A catalog reports a conflict if it checks commit requirements against a dropped table. The
// outcome of that commit is not ambiguous.
func TestResolve_DroppedTable(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	var log bytes.Buffer
	f.Commit.Log, f.Commit.ResolveTimeout = zerolog.New(&log), 20*time.Second
	f.Catalog.BeforeCommit = func() {
		require.NoError(t, f.Catalog.Client().DropTable(storetest.Context(context.Background(), f.Catalog.Store()), f.Ident))
	}

	_, err := f.Apply(maintenance.CompactOptions{})
	require.Equal(t, catalog.Conflict, catalog.Classify(err))
	require.NotErrorIs(t, err, outcome.ErrAmbiguous)
	require.NotErrorIs(t, err, outcome.ErrConflict, "the error must not blame a concurrent writer")
	require.ErrorContains(t, err, "the table no longer exists")
	require.NotContains(t, log.String(), "inconclusive")
}

// After a lost response, a commit whose snapshot has already expired is recognized by its files.
func TestResolve_ExpiredSnapshot(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(6))
	f.Catalog.AfterCommit = func() {
		tbl := tabletest.Append(t, f.Load(), `[{"id":901,"s":"foreign"}]`)
		tx := tbl.NewTransaction()
		require.NoError(t, tx.ExpireSnapshots(table.WithOlderThan(0), table.WithRetainLast(1)))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
	}
	f.Catalog.ReplaceCommitErr = func(error) error {
		return &catalog.CommitError{Outcome: catalog.Unknown, Sent: true, Err: errors.New("the connection ended")}
	}

	rep, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.True(t, rep.Rounds[0].ConfirmedByReload)
	require.Equal(t, 1, f.Catalog.Commits)
	require.Len(t, f.Load().Metadata().Snapshots(), 1)
	require.ElementsMatch(t, append(rows, injectedRows(1)...), tabletest.Rows(t, f.Load()))
}

// A writer appends, and a compaction commits on top. The catalog then serves a version without either commit.
func TestResolve_StaleLoad(t *testing.T) {
	for name, response := range inconclusiveResponses() {
		for _, version := range []string{"1", "2"} {
			for staleLoads, want := range map[int]outcome.Status{2: outcome.Done, 1000: outcome.Ambiguous} {
				synctest.Test(t, func(t *testing.T) {
					f := steptest.New(t, steptest.Options{})
					older := tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps("format-version", version)), 5, 1)
					rows := tabletest.Rows(t, tabletest.Append(t, older, tabletest.SequentialRows(100, 1)))
					f.Catalog.ReplaceCommitErr = func(error) error { return response }
					f.Catalog.AfterLoad = func(current *table.Table) *table.Table {
						if f.Catalog.Commits == 0 || staleLoads == 0 {
							return current
						}
						staleLoads--
						return older
					}

					rep, err := f.Apply(maintenance.CompactOptions{})
					require.Equal(t, rows, tabletest.Rows(t, f.Load()), name)
					require.Equal(t, want, rep.Status, "%s: %v", name, err)
					require.Equal(t, 1, f.Catalog.Commits, name)
				})
			}
		}
	}
}

// The catalog keeps serving the version that the applied request was staged on.
func TestResolve_StaleLoadOfBase(t *testing.T) {
	for name, response := range inconclusiveResponses() {
		synctest.Test(t, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			rows := tabletest.Rows(t, f.CreateWithFiles(6))
			base := f.Load()
			f.Catalog.ReplaceCommitErr = func(error) error { return response }
			f.Catalog.AfterLoad = func(*table.Table) *table.Table { return base }

			_, err := f.Apply(maintenance.CompactOptions{})
			require.Error(t, err, name)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()), name)
		})
	}
}

func TestResolve_KeepsFilesOfUnansweredRequest(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	injectAppends(f, 1)
	f.Commit.MaxAttempts = 1
	f.Catalog.NextCommitErr = inconclusiveResponses()["bad gateway"]

	rep, err := f.Apply(maintenance.CompactOptions{})
	require.ErrorIs(t, err, outcome.ErrConflict)
	require.NotEmpty(t, rep.KeptFiles)
	require.Len(t, f.Files(), len(f.ReachableFiles())+len(rep.KeptFiles))
}

// inconclusiveResponses returns the responses that a request can receive although it was applied.
func inconclusiveResponses() map[string]*catalog.CommitError {
	responses := map[string]*catalog.CommitError{
		"bad gateway": {Outcome: catalog.Unknown, Status: http.StatusBadGateway},
		"conflict":    {Outcome: catalog.Conflict, Status: http.StatusConflict},
		"bad request": {Outcome: catalog.Rejected, Status: http.StatusBadRequest},
		"throttled":   {Outcome: catalog.Unknown, Status: http.StatusTooManyRequests},
	}
	for name, response := range responses {
		response.Sent = true
		response.Err = errors.New(name)
	}
	return responses
}

// renameAndRecreate renames the fixture's table and creates another table under its name.
func renameAndRecreate(f *steptest.Fixture, renamed table.Identifier) {
	direct := f.OpenCatalog(nil)
	_, err := direct.Client().RenameTable(storetest.Context(f.T.Context(), direct.Store()), f.Ident, renamed)
	require.NoError(f.T, err)
	tabletest.AppendFiles(f.T, f.CreateTable(f.Ident, icebergcatalog.WithLocation("file://"+f.Dir+"/warehouse/new")), 1, 2)
}

// A renamed table keeps the files of a commit whose response was lost.
func TestResolve_TableReplacedAfterCommit(t *testing.T) {
	for name, response := range inconclusiveResponses() {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			rows := tabletest.Rows(t, f.CreateWithFiles(6))
			renamed := table.Identifier{"ns", "renamed"}
			f.Catalog.AfterCommit = func() { renameAndRecreate(f, renamed) }
			f.Catalog.ReplaceCommitErr = func(error) error { return response }

			rep, err := f.Apply(maintenance.CompactOptions{})
			require.ErrorIs(t, err, outcome.ErrAmbiguous)
			require.Equal(t, outcome.Ambiguous, rep.Status)
			require.Contains(t, rep.Reason, "another table")
			require.Equal(t, 1, f.Catalog.Commits)

			f.Ident = renamed
			require.Equal(t, table.OpReplace, f.Load().CurrentSnapshot().Summary.Operation)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

// An expiration that was never applied must not look applied because another table lacks its snapshots.
func TestResolve_TableReplacedBeforeExpiration(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateExpirable(3)
	before := f.AllFiles()
	f.Catalog.BeforeCommit = func() { renameAndRecreate(f, table.Identifier{"ns", "renamed"}) }
	f.Catalog.NextCommitErr = &catalog.CommitError{Outcome: catalog.Unknown, Sent: true, Err: errors.New("the connection ended")}

	_, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.ErrorIs(t, err, outcome.ErrAmbiguous)
	f.RequireDeleted(before)
}

func TestReload_TableReplacedBeforeTheClaim(t *testing.T) {
	for name, run := range map[string]func(*steptest.Fixture) (result.Step, error){
		"compact": func(f *steptest.Fixture) (result.Step, error) {
			return f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
		},
		"orphans": func(f *steptest.Fixture) (result.Step, error) { return f.Apply(maintenance.OrphanOptions{}) },
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.WriteOrphan(f.CreateWithFiles(3).Location(), "data/stray.parquet", steptest.TenDays)
			before := f.AllFiles()
			f.Commit.BeforeRound = func() error {
				renameAndRecreate(f, table.Identifier{"ns", "renamed"})
				return nil
			}

			_, err := run(f)
			require.ErrorIs(t, err, catalog.ErrTableReplaced)
			require.ErrorIs(t, err, outcome.ErrSkipped)
			require.Zero(t, f.Catalog.Commits)
			f.RequireDeleted(before)
		})
	}
}
