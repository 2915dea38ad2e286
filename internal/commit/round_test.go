package commit_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/commit"
	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/step/compact"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestCompact_ClaimLostBeforeCommit(t *testing.T) {
	for name, loseClaim := range map[string]func(*steptest.Fixture){
		"context canceled": func(f *steptest.Fixture) { f.Claim.Revoke() },
		"verification fails": func(f *steptest.Fixture) {
			f.Claim.VerifyErr = outcome.ErrClaimLost
		},
	} {
		t.Run(name, func(t *testing.T) {
			var f *steptest.Fixture
			f = steptest.New(t, steptest.Options{Faults: steptest.WhileRewriting(func() {
				loseClaim(f)
			})})
			before, files := f.CreateWithFiles(6), []string(nil)
			files = f.Files()

			rep, err := f.Apply(maintenance.CompactOptions{})
			require.ErrorIs(t, err, outcome.ErrClaimLost)
			require.Equal(t, outcome.Lost, rep.Status)
			require.Zero(t, f.Catalog.Commits)
			f.RequireUnchanged(before, files)
		})
	}
}

// No further group is rewritten after the claim is lost.
func TestCompact_StopsWhenClaimIsLost(t *testing.T) {
	var f *steptest.Fixture
	batches := 0
	f = steptest.New(t, steptest.Options{Faults: steptest.WhileRewriting(func() {
		batches++
		f.Claim.Revoke()
	})})
	f.CreateWithFiles(6)
	_, err := f.Apply(steptest.OneGroupPerFile(maintenance.CompactOptions{RewriteAll: true}))
	require.ErrorIs(t, err, outcome.ErrClaimLost)
	require.Equal(t, 1, batches)
}

// A process that was paused sees a request time out before it learns that it lost the claim.
func TestCompact_TimeoutAfterClaimLoss(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	f.Commit.Catalog = timeoutCatalog{f.Commit.Catalog, f.Claim}

	for _, verify := range []error{nil, outcome.ErrClaimLost} {
		f.Claim.VerifyErr = verify
		_, err := f.Apply(maintenance.CompactOptions{})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, verify != nil, errors.Is(err, outcome.ErrClaimLost))
	}
}

// timeoutCatalog is a Catalog whose LoadTable times out while the claim is held.
type timeoutCatalog struct {
	commit.Catalog
	claim *steptest.Claimer
}

func (c timeoutCatalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if c.claim.IsHeld() {
		return nil, context.DeadlineExceeded
	}
	return c.Catalog.LoadTable(ctx, ident)
}

func TestCompact_PanicReleasesClaim(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	f.Catalog.BeforeCommit = func() { panic("injected panic") }

	_, err := f.Apply(maintenance.CompactOptions{})
	require.ErrorContains(t, err, "injected panic")
	require.False(t, f.Claim.IsHeld())
}

func TestCompact_ConflictAfterRetryTimeout(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.Commit.RetryTimeout = time.Nanosecond
	tbl := f.CreateWithFiles(6)
	direct := f.Load()
	tx := direct.NewTransaction()
	require.NoError(t, tx.SetProperties(iceberg.Properties{"commit.retry.num-retries": "5"}))
	_, err := tx.Commit(context.Background())
	require.NoError(t, err)

	f.Catalog.BeforeCommit = func() { tabletest.Append(t, f.Load(), `[{"id":999,"s":"foreign"}]`) }
	rep, err := f.Apply(maintenance.CompactOptions{})
	require.ErrorIs(t, err, outcome.ErrConflict)
	require.Equal(t, outcome.Conflict, rep.Status)
	require.Contains(t, rep.Reason, "operation append", "the reason identifies the concurrent snapshot")
	require.Equal(t, 1, f.Catalog.Commits, "commit.retry.* properties are ignored")
	require.Len(t, tabletest.Files(t, f.Load()), 7)
	require.Len(t, tabletest.Rows(t, tbl), 18)
}

func TestCompact_ReportsHeldClaim(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	f.Claim.Busy = true

	rep, err := f.Apply(maintenance.CompactOptions{})
	require.ErrorIs(t, err, outcome.ErrClaimHeld)
	require.Equal(t, outcome.Held, rep.Status)
}

// If the machine is suspended for a day, its output files may have been deleted as orphans, so they
// must not be committed.
func TestCompact_DiscardsOutputsOlderThanOrphanAge(t *testing.T) {
	for _, unclaimed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{Faults: steptest.WhileRewriting(func() {
				<-time.After(gc.MinOrphanAge + time.Second)
			})})
			f.CreateWithFiles(6)

			rep, err := f.Apply(steptest.Tuned(maintenance.CompactOptions{SortBy: "id"}, func(o *compact.Options) { o.ClaimOnlyCommits = unclaimed }))
			require.ErrorIs(t, err, outcome.ErrSkipped, "%+v", rep)
			require.Len(t, tabletest.Files(t, f.Load()), 6)
			require.Subset(t, f.ReachableFiles(), f.Files(), "no orphan files remain")
		})
	}
}
