package commit_test

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/commit"
	"compactor/internal/iceberg/history"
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

// keepOnlyHeads expires every snapshot that no ref points to, and deletes no file.
func keepOnlyHeads(f *steptest.Fixture) {
	meta := f.Load().Metadata()
	var expired []int64
	for _, s := range meta.Snapshots() {
		if !slices.ContainsFunc(history.Heads(meta), func(head table.Snapshot) bool { return head.SnapshotID == s.SnapshotID }) {
			expired = append(expired, s.SnapshotID)
		}
	}
	f.CommitUpdates(table.NewRemoveSnapshotsUpdate(expired, false))
}

// A commit whose snapshot has already expired is recognized by its files. It would otherwise count as failed, and be
// repeated or lose those files.
func TestResolve_ExpiredSnapshot(t *testing.T) {
	compaction := maintenance.CompactOptions{RewriteAll: true}
	appendToMain := func(f *steptest.Fixture) { f.AppendToBranch(table.MainBranch, 100) }
	thenApply := func(step maintenance.Step) func(*steptest.Fixture) {
		return func(f *steptest.Fixture) {
			appendToMain(f)
			rep, err := f.OtherProcess().Apply(step)
			require.NoError(f.T, err)
			require.Equal(f.T, outcome.Done, rep.Status)
		}
	}

	for name, test := range map[string]struct {
		step          maintenance.Step
		before, after func(*steptest.Fixture) // what other writers do around the commit
		response      string
	}{
		"the response is lost":        {step: compaction, after: appendToMain, response: "bad gateway"},
		"it wrote only manifests":     {step: maintenance.ManifestsOptions{}, after: appendToMain, response: "conflict"},
		"its manifests are rewritten": {step: compaction, after: thenApply(maintenance.ManifestsOptions{}), response: "conflict"},
		"its data file is rewritten":  {step: compaction, after: thenApply(compaction), response: "conflict"},
		"another branch also has a gap": {step: compaction, before: func(f *steptest.Fixture) {
			f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
		}, after: func(f *steptest.Fixture) {
			f.AppendToBranch(steptest.AuditBranch, 200)
			f.AppendToBranch(steptest.AuditBranch, 300)
			appendToMain(f)
		}, response: "conflict"},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateWithSnapshots(4)
			var rows []string
			if test.before != nil {
				test.before(f)
			}
			f.Catalog.AfterCommit = func() {
				test.after(f)
				keepOnlyHeads(f)
				rows = tabletest.Rows(t, f.Load())
			}
			f.Catalog.ReplaceCommitErr = func(error) error { return inconclusiveResponses()[test.response] }

			rep, err := f.Apply(test.step)
			require.NoError(t, err)
			require.True(t, rep.Rounds[0].ConfirmedByReload)
			require.Equal(t, 1, f.Catalog.Commits)
			require.Len(t, rows, 5*3)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

// If the files that would prove an expired commit cannot be read, its outcome stays unknown.
func TestResolve_ExpiredSnapshotIsUnreadable(t *testing.T) {
	for _, test := range []struct{ response, unreadable string }{
		{"conflict", "/snap-"}, {"conflict", "-m0.avro"}, {"throttled", "-m0.avro"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var isCommitted atomic.Bool
			f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) (fault storetest.Fault) {
				if isCommitted.Load() && strings.Contains(c.Path, test.unreadable) {
					fault.Err = storetest.ErrInjected
				}
				return fault
			}).Wrap})
			f.CreateWithFiles(2)
			var files []string
			f.Catalog.AfterCommit = func() {
				f.AppendToBranch(table.MainBranch, 100)
				f.OtherProcess().RewriteAll()
				keepOnlyHeads(f)
				files = f.Files()
				isCommitted.Store(true)
			}
			f.Catalog.ReplaceCommitErr = func(error) error { return inconclusiveResponses()[test.response] }

			_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
			require.ErrorIs(t, err, outcome.ErrAmbiguous, test)
			require.Equal(t, files, f.Files(), test)
		})
	}
}

// delayingCatalog holds the first commit request back, as a gateway may, and answers it with response.
type delayingCatalog struct {
	*steptest.Catalog

	response error
	deliver  func() error // applies the request that was held back; nil until there is one
}

func (c *delayingCatalog) CommitTable(ctx context.Context, ident table.Identifier, reqs []table.Requirement, updates []table.Update) (table.Metadata, string, error) {
	if c.deliver != nil {
		return c.Catalog.CommitTable(ctx, ident, reqs, updates)
	}
	c.deliver = sync.OnceValue(func() error {
		_, _, err := c.Catalog.Catalog.CommitTable(context.WithoutCancel(ctx), ident, reqs, updates)
		return err
	})
	c.NextCommitErr = c.response
	return c.Catalog.CommitTable(ctx, ident, reqs, updates)
}

// The catalog applies a request some time after its response. The work must be committed once, and keep its files.
func TestResolve_LateRequest(t *testing.T) {
	setProperty := func(f *steptest.Fixture) {
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"owner": "somebody"}))
	}
	for name, test := range map[string]struct {
		response     string
		schedule     func(f *steptest.Fixture, deliver func())
		wantRequests int
	}{
		"while the round waits for the outcome": {"bad gateway", func(f *steptest.Fixture, deliver func()) {
			started := time.Now()
			f.Catalog.BeforeCommit = func() { setProperty(f) } // That does not rule the request out.
			f.Catalog.BeforeLoad = func() {
				if time.Since(started) > 5*time.Second {
					deliver()
				}
			}
		}, 1},
		"after a reload has not found the table": {"bad gateway", func(f *steptest.Fixture, deliver func()) {
			started, away := time.Now(), table.Identifier{"ns", "away"}
			f.Catalog.BeforeCommit = func() { renameTable(f, f.Ident, away) }
			f.Catalog.BeforeLoad = func() {
				if time.Since(started) > time.Second {
					f.Catalog.BeforeLoad = nil
					renameTable(f, away, f.Ident)
					deliver()
				}
			}
		}, 1},
		"shortly after a conflict": {"conflict", func(f *steptest.Fixture, deliver func()) {
			started := time.Now()
			f.Catalog.BeforeLoad = func() {
				if time.Since(started) > time.Second/2 {
					deliver()
				}
			}
		}, 1},
		"while the round waits for the claim": {"throttled", func(f *steptest.Fixture, deliver func()) {
			f.Commit.MaxHold = time.Hour
			f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
				if f.Catalog.Commits > 0 {
					deliver()
				}
			}}
		}, 1},
		"after the last retry": {"throttled", func(f *steptest.Fixture, deliver func()) {
			f.Commit.MaxAttempts = 1
			f.Catalog.BeforeCommit = deliver
		}, 1},
		"after the last retry and a failed reload": {"throttled", func(f *steptest.Fixture, deliver func()) {
			f.Commit.MaxAttempts = 1
			f.Catalog.BeforeCommit = func() {
				deliver()
				f.Catalog.FailingLoads = 1
			}
		}, 1},
		"just before a retry that has other files": {"conflict", func(f *steptest.Fixture, deliver func()) {
			f.Catalog.BeforeCommit = func() {
				setProperty(f)
				f.Catalog.BeforeCommit = deliver
			}
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := steptest.New(t, steptest.Options{})
				rows := tabletest.Rows(t, f.CreateWithFiles(2))
				gateway := &delayingCatalog{Catalog: f.Catalog, response: inconclusiveResponses()[test.response]}
				f.Commit.Catalog, f.Commit.ResolveTimeout = gateway, commit.DefaultResolveTimeout
				test.schedule(f, func() { require.NoError(t, gateway.deliver()) })

				rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
				require.NoError(t, err)
				require.True(t, rep.Rounds[0].ConfirmedByReload)
				require.Equal(t, test.wantRequests, f.Catalog.Commits)
				require.Len(t, f.Load().Metadata().Snapshots(), 2)
				require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			})
		})
	}
}

// Without the claim, no retry may be sent. The first request can still arrive, and then needs its files.
func TestResolve_ClaimIsTakenBeforeRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		rows := tabletest.Rows(t, f.CreateWithFiles(2))
		gateway := &delayingCatalog{Catalog: f.Catalog, response: inconclusiveResponses()["throttled"]}
		f.Commit.Catalog, f.Commit.MaxHold = gateway, time.Hour
		f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() { f.Claim.Busy = f.Catalog.Commits > 0 }}

		_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
		require.ErrorIs(t, err, outcome.ErrClaimHeld)
		require.Equal(t, 1, f.Catalog.Commits)
		require.NoError(t, gateway.deliver())
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	})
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
	// A retry that certainly fails says nothing about the first request.
	for attempts, want := range map[int]error{1: outcome.ErrConflict, 2: catalog.ErrInvalidUpdates} {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithFiles(6)
		f.Commit.MaxAttempts = attempts
		f.Catalog.BeforeCommit = func() {
			f.Catalog.NextCommitErr = &catalog.CommitError{Outcome: catalog.Rejected, Err: catalog.ErrInvalidUpdates}
			if f.Catalog.Commits == 1 {
				f.AppendToBranch(table.MainBranch, 100)
				f.Catalog.NextCommitErr = inconclusiveResponses()["bad gateway"]
			}
		}

		rep, err := f.Apply(maintenance.CompactOptions{})
		require.ErrorIs(t, err, want)
		require.NotEmpty(t, rep.KeptFiles)
		require.Len(t, f.Files(), len(f.ReachableFiles())+len(rep.KeptFiles))
	}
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

func renameTable(f *steptest.Fixture, from, to table.Identifier) {
	direct := f.OpenCatalog(nil)
	_, err := direct.Client().RenameTable(storetest.Context(f.T.Context(), direct.Store()), from, to)
	require.NoError(f.T, err)
}

// renameAndRecreate renames the fixture's table and creates another table under its name.
func renameAndRecreate(f *steptest.Fixture, renamed table.Identifier) {
	renameTable(f, f.Ident, renamed)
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

// A step that went on from the version before its own commit would act as if that commit had not happened.
func TestReload_RejectsVersionBeforeOwnCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithSnapshots(2)
		base := f.Load()
		c := commit.Begin(f.Commit, "test", base)
		require.NoError(t, commitRollback(t.Context(), c, func(*rollback) {}))

		f.Catalog.AfterLoad = func(*table.Table) *table.Table { return base }
		_, err := c.Reload(t.Context())
		require.ErrorContains(t, err, "older version")
	})
}
