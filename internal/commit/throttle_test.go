package commit_test

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/commit"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func tooManyRequests(retryAfter time.Duration) error {
	return &catalog.CommitError{Status: http.StatusTooManyRequests, Sent: true, RetryAfter: retryAfter, Err: errors.New("slow down")}
}

func TestThrottle_WaitsForRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		rows := tabletest.Rows(t, f.CreateWithFiles(6))
		var sent []time.Time
		f.Catalog.BeforeCommit = func() { sent = append(sent, time.Now()) }
		f.Catalog.NextCommitErr = tooManyRequests(20 * time.Second)

		_, err := f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Len(t, sent, 2)
		require.GreaterOrEqual(t, sent[1].Sub(sent[0]), 20*time.Second)
		require.Equal(t, 1, f.Claim.Acquired())
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	})
}

func TestThrottle_RebasesWhenMainMoved(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(6))
	injectAppends(f, 1)
	f.Catalog.NextCommitErr = tooManyRequests(0)

	_, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, 2, f.Catalog.Commits)
	require.ElementsMatch(t, append(rows, injectedRows(1)...), tabletest.Rows(t, f.Load()))
}

func TestThrottle_KeepsFilesWhenGivingUp(t *testing.T) {
	for name, test := range map[string]struct {
		onCommit func(*steptest.Fixture)
		want     outcome.Status
		commits  int
	}{
		"always throttled": {func(f *steptest.Fixture) { f.Catalog.NextCommitErr = tooManyRequests(0) }, outcome.Failed, 3},
		"long Retry-After": {func(f *steptest.Fixture) { f.Catalog.NextCommitErr = tooManyRequests(time.Hour) }, outcome.Failed, 1},
		"claim lost": {func(f *steptest.Fixture) {
			f.Catalog.NextCommitErr, f.Claim.VerifyErr = tooManyRequests(0), outcome.ErrClaimLost
		}, outcome.Lost, 1},
		"table unreadable": {func(f *steptest.Fixture) { f.Catalog.NextCommitErr, f.Catalog.FailingLoads = tooManyRequests(0), 1000 }, outcome.Ambiguous, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := steptest.New(t, steptest.Options{})
				f.CreateWithFiles(6)
				before, start := len(f.Files()), time.Now()
				f.Commit.MaxAttempts = 3
				f.Catalog.BeforeCommit = func() { test.onCommit(f) }

				rep, err := f.Apply(maintenance.CompactOptions{})
				require.Equal(t, test.want, rep.Status, "%v", err)
				require.Equal(t, test.commits, f.Catalog.Commits)
				require.Less(t, time.Since(start), 2*commit.DefaultRetryTimeout)
				require.False(t, f.Claim.IsHeld())
				require.NotEmpty(t, rep.KeptFiles)
				require.Len(t, f.Files(), before+len(rep.KeptFiles))
			})
		})
	}
}
