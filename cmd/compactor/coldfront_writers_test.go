package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

// staleWorkload is a ColdFront table with two writers. Each reads a snapshot, waits for the claim, and commits
// position deletes without validation.
type staleWorkload struct {
	*fixture

	writers   sync.WaitGroup
	remaining atomic.Int64 // statements

	mu          sync.Mutex
	model       map[int]string
	longestWait time.Duration
}

func startStaleWorkload(t *testing.T, statements int64) *staleWorkload {
	t.Helper()
	const files, rowsPerFile = 6, 50
	w := &staleWorkload{fixture: newFixture(t), model: map[int]string{}}
	claimtest.InstallColdFront(t, w.db.DSN)
	w.mode = claim.ModeColdFront
	w.writeConfig("auto", "")
	for _, row := range tabletest.Rows(t, tabletest.AppendFilesInOneCommit(t, w.create(), files, rowsPerFile)) {
		var id int
		_, err := fmt.Sscanf(row, "id=%d;", &id)
		require.NoError(t, err)
		_, w.model[id], _ = strings.Cut(strings.TrimSuffix(row, ";"), "s=")
	}

	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	w.remaining.Store(statements)
	for own := range slices.Chunk(rand.New(rand.NewPCG(seed, 0)).Perm(len(w.model)), len(w.model)/2) {
		w.writers.Go(func() {
			t.Run("writer", func(t *testing.T) { w.write(t, own) })
			w.remaining.Store(0)
		})
	}
	return w
}

// write changes its rows in turn. Every fifth statement is a delete.
func (w *staleWorkload) write(t *testing.T, ids []int) {
	var writer tabletest.StaleWriter
	claimer := w.openClaimer()
	for n := 1; w.remaining.Add(-1) >= 0; n++ {
		id, value := ids[0], fmt.Sprint("update", n)
		var statement tabletest.Statement
		if ids = ids[1:]; n%5 == 0 {
			value = ""
			statement = writer.Delete(t, w.load(), id)
		} else {
			ids = append(ids, id)
			statement = writer.Update(t, w.load(), id, value)
		}

		held, err := claimer.Acquire(t.Context(), w.claimKey(), claim.AcquireOptions{Timeout: time.Minute})
		require.NoError(t, err)
		statement.Commit(t, w.load())
		require.NoError(t, held.Release(t.Context()))

		w.mu.Lock()
		w.model[id] = value
		w.longestWait = max(w.longestWait, held.Waited())
		w.mu.Unlock()
	}
}

// stop ends the writers and returns the rows that the table should have.
func (w *staleWorkload) stop() []string {
	w.remaining.Store(0)
	w.writers.Wait()
	maps.DeleteFunc(w.model, func(_ int, value string) bool { return value == "" })
	return tabletest.RowsOf(w.model)
}

func TestColdFront_BusyWritersKeepTheirDeletes(t *testing.T) {
	testenv.Integration(t)
	statements := int64(60)
	if testenv.FullSweeps {
		statements = 500
	}
	w := startStaleWorkload(t, statements)
	defer w.stop()

	runs := 0
	for ; w.remaining.Load() > 0; runs++ {
		flags := [][]string{{"--strategy", "binpack"}, {"--sort-order", "id desc"}}[runs%2]
		r := w.start(w.compactArgs(append(flags, "--rewrite-all")...)...).result(2 * time.Minute)
		require.Zero(t, r.code, r.stdout+r.stderr)
		require.Positive(t, r.step(t).Rewritten.FilesIn)
	}
	require.Equal(t, w.stop(), tabletest.Rows(t, w.load()))
	require.Less(t, w.longestWait, 15*time.Second, "the default of max_hold")
	require.Zero(t, w.runOnTable("run").code)
	require.Zero(t, w.runOnTable("check", "--all-snapshots").code)

	late := 0
	for _, s := range history.Current(w.load().Metadata()) {
		late += len(history.ResolvedDeletes(&s))
	}
	t.Logf("%d runs rebased %d late commits; the longest wait was %s", runs, late, w.longestWait)
}

// Only the catalog's state outlives a process, so compactor is killed before and after each of its commits.
func TestColdFront_KilledRunLosesNoDeleteSilently(t *testing.T) {
	testenv.Integration(t)
	for point, stride := testenv.Stride(t, 3); point < 6; point += stride {
		t.Run(fmt.Sprint(point), func(t *testing.T) {
			w := startStaleWorkload(t, 500)
			defer w.stop()

			started := make(chan *process, 1)
			var commits atomic.Int64
			kill := func() { _ = (<-started).cmd.Process.Kill() }
			rule := testenv.Rule{Match: func(r *http.Request) bool {
				return w.commitMatcher()(r.Method, r.URL.Path) && commits.Add(1) == int64(1+point/2)
			}}
			if point%2 == 0 {
				rule.Before = func(*http.Request) { kill() }
				rule.Action = testenv.DropWithoutForward()
			} else {
				rule.OnForwarded = func(*http.Request, int) { kill() }
			}
			w.catalog.Handle(rule)
			p := w.start(w.args("run")...)
			started <- p
			p.wait(2 * time.Minute)
			w.catalog.ClearRules()

			want := 6
			if slices.Equal(w.stop(), tabletest.Rows(t, w.load())) {
				want = 0
			}
			for _, command := range []string{"run", "check"} {
				r := w.runOnTable(command)
				require.Equal(t, want, r.code, r.stdout+r.stderr)
			}
			t.Logf("exit code %d", want)
		})
	}
}
