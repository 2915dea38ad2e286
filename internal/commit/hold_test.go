package commit_test

import (
	"bytes"
	"context"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/store"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// yielding returns a fixture whose rounds yield at once to a waiting writer, and a function that blocks
// until the claim is released.
func yielding(t *testing.T, o steptest.Options) (f *steptest.Fixture, awaitRelease func()) {
	t.Helper()
	f = steptest.New(t, o)
	f.Commit.MaxHold = time.Second
	return f, func() {
		f.Claim.SetContended(true)
		for f.Claim.IsHeld() {
			<-time.After(time.Second) // On the fake clock.
		}
		f.Claim.SetContended(false)
	}
}

// onFirstWrite returns options that call stall when a step first creates a file with the given suffix.
func onFirstWrite(suffix string, stall *func()) steptest.Options {
	var called atomic.Bool
	return steptest.Options{Wrap: func(b store.Backend) store.Backend {
		return createHook{b, func(path string) {
			if strings.HasSuffix(path, suffix) && !called.Swap(true) {
				(*stall)()
			}
		}}
	}}
}

// createHook holds no lock while it calls the hook, so that the hook can sleep on the fake clock.
type createHook struct {
	store.Backend

	hook func(path string)
}

func (h createHook) Create(ctx context.Context, path string) (store.Writer, error) {
	h.hook(path)
	return h.Backend.Create(ctx, path)
}

func TestYield_OnlyToAWaitingWriter(t *testing.T) {
	for name, test := range map[string]struct {
		maxHold      time.Duration
		contended    bool
		wantAcquired int
	}{
		"a writer waits":       {time.Second, true, 2},
		"nobody waits":         {time.Second, false, 1},
		"within the limit":     {time.Hour, true, 1},
		"max_hold is disabled": {0, true, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var stall func()
				f := steptest.New(t, onFirstWrite(".parquet", &stall))
				rows := tabletest.Rows(t, f.CreateWithFiles(6))
				f.Commit.MaxHold, stall = test.maxHold, func() { <-time.After(time.Minute) }
				f.Claim.SetContended(test.contended)
				f.Catalog.BeforeCommit = func() { assert.True(t, f.Claim.IsHeld()) }

				rep, err := f.Apply(maintenance.CompactOptions{})
				require.NoError(t, err)
				require.Equal(t, test.wantAcquired, f.Claim.Acquired())
				require.Equal(t, test.wantAcquired-1, rep.Rounds[0].Yields)
				require.Equal(t, test.wantAcquired == 2, time.Duration(rep.Rounds[0].LongestHold) == time.Second)
				require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			})
		})
	}
}

func TestYield_AtOnceToAStaleWriter(t *testing.T) {
	for _, maxHold := range []time.Duration{0, 15 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var stall func()
			f := steptest.New(t, onFirstWrite(".parquet", &stall))
			rows := tabletest.Rows(t, f.CreateWithFiles(6))
			f.Commit.MaxHold = maxHold
			f.Commit.StaleWriters = true
			stall = func() {
				<-time.After(5 * time.Second) // On the fake clock.
				assert.True(t, f.Claim.IsHeld(), "nobody waits")

				f.Claim.SetContended(true)
				<-time.After(time.Second / 4)
				assert.False(t, f.Claim.IsHeld())
				f.Claim.SetContended(false)
			}

			rep, err := f.Apply(maintenance.CompactOptions{})
			require.NoError(t, err)
			require.Equal(t, 6, rep.Rewritten.FilesIn)
			require.Equal(t, 1, rep.Rounds[0].Yields, "after a few needless yields, the rewrite would commit ahead of waiting writers")
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

// The writer that received the claim commits. That causes no conflict, whichever stage the round was in.
func TestYield_ReloadsAndRebases(t *testing.T) {
	for _, suffix := range []string{".parquet", ".avro"} {
		synctest.Test(t, func(t *testing.T) {
			var stall func()
			f, awaitRelease := yielding(t, onFirstWrite(suffix, &stall))
			f.CreateWithFiles(6)
			var rows []string
			stall = func() {
				awaitRelease()
				rows = tabletest.Rows(t, tabletest.Append(t, f.Load(), tabletest.SequentialRows(100, 1)))
			}

			rep, err := f.Apply(maintenance.CompactOptions{})
			require.NoError(t, err)
			require.Equal(t, 1, f.Catalog.Commits)
			require.Empty(t, rep.ConcurrentCommits)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			require.Subset(t, f.ReachableFiles(), f.Files(), "no orphan files remain")
		})
	}
}

func TestYield_DoesNotRestoreRowsThatTheWriterDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stall func()
		f, awaitRelease := yielding(t, onFirstWrite(".parquet", &stall))
		f.CreateWithFiles(6)
		var rows []string
		stall = func() {
			awaitRelease()
			rows = tabletest.Rows(t, tabletest.DeleteWhere(t, f.Load(), iceberg.EqualTo(iceberg.Reference("id"), int64(1))))
		}

		rep, err := f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, outcome.Done, rep.Status)
		require.Len(t, rows, 6*3-1)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		require.Subset(t, f.ReachableFiles(), f.Files(), "no orphan files remain")
	})
}

// deleteNewDataFiles does what orphan removal with a short minimum age would.
func deleteNewDataFiles(f *steptest.Fixture, before []string) {
	for _, path := range f.AllFiles() {
		if strings.HasSuffix(path, ".parquet") && !slices.Contains(before, path) {
			assert.NoError(f.T, os.Remove(path))
		}
	}
}

func TestYield_RewritesFilesThatWereDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stall func()
		f, awaitRelease := yielding(t, onFirstWrite(".avro", &stall))
		rows, before := tabletest.Rows(t, f.CreateWithFiles(6)), f.AllFiles()
		stall = func() {
			awaitRelease()
			deleteNewDataFiles(f, before)
		}

		rep, err := f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Len(t, rep.Rounds, 2)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	})
}

func TestClaimCommit_RewritesFilesThatWereDeleted(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows, before := tabletest.Rows(t, f.CreateWithFiles(6)), f.AllFiles()
	f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: sync.OnceFunc(func() { deleteNewDataFiles(f, before) })}

	rep, err := f.Apply(maintenance.CompactOptions{ClaimScope: "commit"})
	require.NoError(t, err)
	require.Len(t, rep.Rounds, 2)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestClaimCommit_DoesNotPublishFilesThatWereDeleted(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(6)
	rows, before := tabletest.Rows(t, tbl), f.AllFiles()
	results := f.RunTasks(tbl)
	f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() { deleteNewDataFiles(f, before) }}

	_, err := f.Apply(maintenance.PublishOptions{Results: results})
	require.ErrorIs(t, err, os.ErrNotExist)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// Staging takes longer than the shortest hold, and every writer in between makes it necessary again.
func TestYield_CommitsDespiteSlowStoreAndBusyWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := yielding(t, slowWrites("/snap-", 5*time.Second))
		rows := tabletest.Rows(t, f.CreateWithFiles(6))
		f.Claim.SetContended(true)
		f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
			rows = tabletest.Rows(t, tabletest.Append(t, f.Load(), tabletest.SequentialRows(100+len(rows), 1)))
		}}

		rep, err := f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, 3, rep.Rounds[0].Yields, "after 1, 2 and 4 seconds")
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	})
}

func TestYield_NotWhileARequestIsInFlight(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	f.Commit.MaxHold = time.Millisecond

	// The fake clock cannot be used, because it stands still while a goroutine waits for a mutex.
	released := make(chan struct{}, 1)
	f.Claim.OnRelease = func() { released <- struct{}{} }
	f.Catalog.BeforeCommit = func() {
		f.Claim.SetContended(true)
		select {
		case <-released:
			t.Error("the claim was released during the request")
		case <-time.After(time.Second):
		}
	}

	_, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, 1, f.Claim.Acquired())
}

func TestYield_BackoffReleasesTheClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := yielding(t, steptest.Options{})
		f.CreateWithFiles(6)
		f.Commit.MaxHold, f.Catalog.NextCommitErr = time.Hour, tooManyRequests(20*time.Second)

		rep, err := f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, 2, f.Claim.Acquired())
		require.Zero(t, rep.Rounds[0].ClaimHold, "no time passed under the claim")
	})
}

// A request that was staged before a backoff can be sent as it is, but storage may have changed.
func TestYield_RepairKeepsARestoredFile(t *testing.T) {
	for _, maxHold := range []time.Duration{time.Second, 0} {
		synctest.Test(t, func(t *testing.T) {
			f, _ := yielding(t, steptest.Options{})
			f.Commit.MaxHold = maxHold
			f.Settings["claim.max_hold"] = maxHold.String()
			files := tabletest.Files(t, f.CreateWithFiles(2))
			path := strings.TrimPrefix(files[0], "file://")
			require.NoError(t, os.Rename(path, path+".lost"))
			f.Catalog.NextCommitErr = tooManyRequests(0)
			f.Catalog.BeforeCommit = func() { require.NoError(t, os.Rename(path+".lost", path)) }

			_, err := f.Apply(steptest.DropMissing)
			require.ErrorContains(t, err, "restored or replaced since the check")
			require.Equal(t, files, tabletest.Files(t, f.Load()))
		})
	}
}

// openHook is like createHook for reads.
type openHook struct {
	store.Backend

	hook func(path string)
}

func (h openHook) Open(ctx context.Context, path string) (icebergio.File, error) {
	h.hook(path)
	return h.Backend.Open(ctx, path)
}

func (h openHook) OpenTail(ctx context.Context, path string, size int64) (icebergio.File, string, error) {
	h.hook(path)
	return h.Backend.OpenTail(ctx, path, size)
}

// Another process compacts the table and expires the round's inputs. That does not make the table broken.
func TestYield_PlansAgainIfInputsHaveExpired(t *testing.T) {
	for name, test := range map[string]struct {
		suffix string // of the file that the round is about to read
		run    func(*steptest.Fixture) (result.Step, error)
	}{
		"compact": {".parquet", func(f *steptest.Fixture) (result.Step, error) { return f.Apply(maintenance.CompactOptions{}) }},
		"claim scope commit": {".parquet", func(f *steptest.Fixture) (result.Step, error) {
			return f.Apply(maintenance.CompactOptions{ClaimScope: "commit"})
		}},
		"manifests": {".avro", func(f *steptest.Fixture) (result.Step, error) { return f.Apply(maintenance.ManifestsOptions{}) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var stall func(path string)
				f, awaitRelease := yielding(t, steptest.Options{Wrap: func(b store.Backend) store.Backend {
					return openHook{b, func(path string) { stall(path) }}
				}})
				stall = func(string) {}
				rows := f.CreateWithSnapshots(6)

				var stalled atomic.Bool
				other := f.OtherProcess()
				other.Commit.Claimer = f.Claim
				stall = func(path string) {
					isInput := strings.HasSuffix(path, test.suffix) && (test.suffix == ".parquet" || f.Claim.IsHeld())
					if !isInput || stalled.Swap(true) {
						return
					}
					awaitRelease()
					_, err := other.Apply(maintenance.CompactOptions{})
					assert.NoError(t, err)
					<-time.After(time.Hour)
					_, err = other.Apply(maintenance.ExpireOptions{})
					assert.NoError(t, err)
				}

				rep, err := test.run(f)
				require.NoError(t, err)
				require.Equal(t, outcome.NothingToDo, rep.Status)
				require.Contains(t, strings.Join(rep.Notes, "\n"), "expired while its files were being read")
				require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			})
		})
	}
}

// slowWrites returns options under which creating a file takes the given time, if its path contains part.
func slowWrites(part string, delay time.Duration) steptest.Options {
	return steptest.Options{Wrap: func(b store.Backend) store.Backend {
		return createHook{b, func(path string) {
			if strings.Contains(path, part) {
				<-time.After(delay) // On the fake clock.
			}
		}}
	}}
}

func TestRecentClaim_IsAcquiredAgainAfterALongRewrite(t *testing.T) {
	for name, test := range map[string]struct {
		ackAge, rewrite time.Duration
		wantAcquired    int
	}{
		"long rewrite":  {5 * time.Second, time.Minute, 2},
		"short rewrite": {5 * time.Second, 4 * time.Second, 1},
		"no mesh":       {0, time.Minute, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var stall func()
				f := steptest.New(t, onFirstWrite(".parquet", &stall))
				rows := tabletest.Rows(t, f.CreateWithFiles(6))
				f.Claim.AckAge = test.ackAge
				stall = func() {
					<-time.After(test.rewrite)
					assert.True(t, f.Claim.IsHeld(), "the claim covers the rewrite")
				}

				rep, err := f.Apply(maintenance.CompactOptions{})
				require.NoError(t, err)
				require.Equal(t, 6, rep.Rewritten.FilesIn)
				require.Equal(t, test.wantAcquired, f.Claim.Acquired())
				require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			})
		})
	}
}

// The claim ages at the last moment, while it is being verified.
func TestRecentClaim_IsRequiredByEveryStep(t *testing.T) {
	for name, step := range map[string]maintenance.Step{
		"compact":            maintenance.CompactOptions{},
		"claim scope commit": maintenance.CompactOptions{ClaimScope: "commit"},
		"manifests":          maintenance.ManifestsOptions{},
		"statistics":         maintenance.StatisticsOptions{},
		"expire":             maintenance.ExpireOptions{},
		"orphans":            maintenance.OrphanOptions{},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := steptest.New(t, steptest.Options{})
				rows := f.CreateWithSnapshots(6)
				orphan := f.WriteOrphan(f.Load().Location(), "data/stray.parquet", steptest.TenDays)
				<-time.After(steptest.TenDays) // The snapshots can then expire.

				f.Claim.AckAge = 5 * time.Second
				f.Claim.OnVerify = sync.OnceFunc(func() { <-time.After(6 * time.Second) })
				f.Claim.OnRelease = sync.OnceFunc(func() {
					assert.Zero(t, f.Catalog.Commits)
					assert.Contains(t, f.AllFiles(), orphan)
				})

				rep, err := f.Apply(step)
				require.NoError(t, err)
				require.Equal(t, outcome.Done, rep.Status)
				require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			})
		})
	}
}

func TestRecentClaim_ReplicationLags(t *testing.T) {
	const deadline = 30 * time.Second
	for name, step := range map[string]maintenance.Step{
		"compact":            maintenance.CompactOptions{},
		"claim scope commit": maintenance.CompactOptions{ClaimScope: "commit"},
		"manifests":          maintenance.ManifestsOptions{},
		"expire":             maintenance.ExpireOptions{},
		"orphans":            maintenance.OrphanOptions{},
	} {
		for scenario, test := range map[string]struct {
			lag, lasts, maxDuration time.Duration
			wantWarnings            int
			wantErr                 error
		}{
			"past the deadline":  {6 * time.Second, time.Hour, deadline, 1, outcome.ErrSkipped},
			"without a deadline": {6 * time.Second, time.Hour, 0, 1, outcome.ErrSkipped},
			"until it ends":      {6 * time.Second, 15 * time.Second, deadline, 1, nil},
			"within the limit":   {time.Second, time.Hour, deadline, 0, nil},
		} {
			t.Run(name+"/"+scenario, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := steptest.New(t, steptest.Options{})
					f.CreateWithSnapshots(6)
					f.WriteOrphan(f.Load().Location(), "data/stray.parquet", steptest.TenDays)
					<-time.After(steptest.TenDays) // The snapshots can then expire.

					started := time.Now()
					f.Claim.AckAge = 5 * time.Second
					f.Claim.Lag = func() time.Duration {
						if time.Since(started) < test.lasts {
							return test.lag
						}
						return 0
					}
					var log bytes.Buffer
					rep, err := f.Apply(steptest.Tuned(step, func(r *runner.Runner) {
						r.Budget.MaxDuration = test.maxDuration
						r.Log = zerolog.New(zerolog.SyncWriter(&log))
					}))

					require.ErrorIs(t, err, test.wantErr)
					require.Equal(t, test.wantWarnings, strings.Count(log.String(), "replication lags; retrying"))
					if test.maxDuration > 0 {
						require.Less(t, time.Since(started), test.maxDuration+2*test.lag)
					}
					if test.wantErr == nil {
						require.Equal(t, outcome.Done, rep.Status)
						return
					}
					require.Contains(t, rep.Reason, "find out why replication")
					require.Zero(t, f.Catalog.Commits)
				})
			})
		}
	}
}

func TestRecentClaim_CommitsOnASlowStore(t *testing.T) {
	for name, hasWriters := range map[string]bool{"idle": false, "busy writers": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, _ := yielding(t, slowWrites("/snap-", 20*time.Second))
				rows := tabletest.Rows(t, f.CreateWithFiles(6))
				f.Claim.AckAge = 5 * time.Second
				f.Commit.StaleWriters = true
				if hasWriters {
					f.Claim.SetContended(true)
					f.Catalog.BeforeCommit = func() { f.Claim.SetContended(false) }
					f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
						if f.Catalog.Commits == 0 {
							rows = tabletest.Rows(t, tabletest.Append(t, f.Load(), tabletest.SequentialRows(100+len(rows), 1)))
						}
					}}
				}

				rep, err := f.Apply(maintenance.CompactOptions{})
				require.NoError(t, err)
				require.GreaterOrEqual(t, rep.Rewritten.FilesIn, 6)
				require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			})
		})
	}
}
