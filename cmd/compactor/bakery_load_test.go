package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// Two compactors and four writers on three nodes commit to one table without a conflict.
func TestBakery_ConcurrentWorkload(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	newWorkload(t).run(t, 20*time.Second)
}

// workload runs concurrent writers and compactors on one table. They all reach the catalog through
// the proxy, which counts conflicts.
type workload struct {
	*fixture
	mesh     testMesh
	claimers [4]claim.Claimer
	catalogs [4]*catalog.Catalog

	mu   sync.Mutex
	rows []string
	// compactions counts the commits of each compactor.
	compactions [2]int
}

func newWorkload(t *testing.T) *workload {
	t.Helper()
	m := newMesh(t)
	f := m.newFixture(t)
	f.create(props("write.metadata.previous-versions-max", "10", "write.metadata.delete-after-commit.enabled", "true"))

	wl := &workload{fixture: f, mesh: m}
	for i := range wl.claimers {
		wl.claimers[i], wl.catalogs[i] = f.openClaimerOn(m[i%3]), f.openCatalog(f.catalog.URL)
	}
	return wl
}

// run runs the workload for the given duration, or longer until both compactors have committed. It
// then checks that no commit conflicted and no row was lost.
func (wl *workload) run(t *testing.T, duration time.Duration) {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), duration)
	defer stop()
	writeCtx, stopWriting := context.WithCancel(t.Context())
	defer stopWriting()

	var writers, compactors sync.WaitGroup
	errs := make(chan error, 6)
	for i := range 4 {
		writers.Go(func() { errs <- wl.write(writeCtx, i) })
	}
	for i := range 2 {
		compactors.Go(func() { errs <- wl.keepCompacting(ctx, i) })
	}

	compactors.Wait() // The writers keep running so that there is always something to compact.
	stopWriting()
	writers.Wait()
	for range 6 {
		require.NoError(t, <-errs)
	}

	conflicts := wl.catalog.Count(func(r testenv.Request) bool { return r.ServerStatus == 409 || r.Status == 409 })
	t.Logf("%d rows, %v compactions, %d commits", len(wl.rows), wl.compactions, wl.commitCount())
	require.Zero(t, conflicts, "no commit may conflict")
	slices.Sort(wl.rows)
	require.Equal(t, wl.rows, tabletest.Rows(t, wl.load()))
	require.GreaterOrEqual(t, wl.commitCount(), len(wl.rows)/rowsPerAppend+wl.compactions[0]+wl.compactions[1])
}

// rowsPerAppend is the number of rows in each append.
const rowsPerAppend = 5

// write appends rows until ctx is done, acquiring the claim for each append.
func (wl *workload) write(ctx context.Context, writer int) error {
	for i := 0; ctx.Err() == nil; i++ {
		first := writer*1_000_000 + i*rowsPerAppend
		held, err := wl.claimers[writer].Acquire(ctx, wl.claimKey(), claim.AcquireOptions{})
		if ctx.Err() != nil {
			break // Close releases a claim that was just acquired.
		}
		if err != nil {
			return fmt.Errorf("writer %d: %w", writer, err)
		}

		// Once the claim is acquired, finish the append even if ctx is canceled.
		if err := wl.append(context.WithoutCancel(ctx), held, wl.catalogs[writer], first); err != nil {
			return fmt.Errorf("writer %d: %w", writer, err)
		}
		sleepContext(ctx, 200*time.Millisecond)
	}
	return nil
}

// append loads the table under the claim and commits rows to it.
func (wl *workload) append(ctx context.Context, held *claim.Claim, cat *catalog.Catalog, first int) error {
	defer held.Release(ctx) //nolint:errcheck // The claim ends even if Release fails.
	tbl, err := cat.LoadTable(ctx, wl.ident)
	if err != nil {
		return fmt.Errorf("load: %w", err)
	}

	deadline, err := held.Verify(ctx)
	if err != nil {
		return fmt.Errorf("verify: %w", err)
	}

	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if _, err := tabletest.AppendErr(ctx, tbl, tabletest.SequentialRows(first, rowsPerAppend)); err != nil {
		return fmt.Errorf("append: %w", err)
	}

	wl.mu.Lock()
	defer wl.mu.Unlock()
	for id := first; id < first+rowsPerAppend; id++ {
		wl.rows = append(wl.rows, fmt.Sprintf("id=%d;s=row %d;", id, id))
	}
	return nil
}

// keepCompacting compacts repeatedly until ctx is done and both compactors have committed.
func (wl *workload) keepCompacting(ctx context.Context, compactor int) error {
	f := *wl.fixture
	f.env = map[string]string{}
	for k, v := range wl.env {
		f.env[k] = v
	}
	f.useNode(wl.mesh[compactor])

	deadline := time.Now().Add(5 * time.Minute)
	for ctx.Err() == nil || !wl.bothCompacted() {
		r := f.compact("--min-input-files", "2") //nolint:contextcheck // A run in progress must not be canceled.
		if r.code != 0 {
			return fmt.Errorf("compactor %d: exit %d: %s", compactor, r.code, r.stderr)
		}

		wl.mu.Lock()
		for _, round := range r.step(wl.t).Rounds {
			if round.Snapshot != nil {
				wl.compactions[compactor]++
			}
		}
		wl.mu.Unlock()

		if time.Now().After(deadline) && !wl.bothCompacted() {
			return fmt.Errorf("compactor %d: at least one compactor has not committed after %s", compactor, 5*time.Minute)
		}
		sleepContext(ctx, time.Second)
	}
	return nil
}

func (wl *workload) bothCompacted() bool {
	wl.mu.Lock()
	defer wl.mu.Unlock()
	return wl.compactions[0] > 0 && wl.compactions[1] > 0
}

// sleepContext waits for d or until ctx is done.
func sleepContext(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
