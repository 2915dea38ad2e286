package maintenance

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

func tooManyRequests(retryAfter time.Duration) error {
	return &catalog.CommitError{Status: http.StatusTooManyRequests, Sent: true, RetryAfter: retryAfter, Err: errors.New("slow down")}
}

func TestThrottle_WaitsForRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, fixtureOptions{})
		rows := tabletest.Rows(t, f.createWithFiles(6))
		var sent []time.Time
		f.cat.beforeCommit = func() { sent = append(sent, time.Now()) }
		f.cat.nextCommitErr = tooManyRequests(20 * time.Second)

		_, err := f.compact(CompactOptions{})
		require.NoError(t, err)
		require.Len(t, sent, 2)
		require.GreaterOrEqual(t, sent[1].Sub(sent[0]), 20*time.Second)
		require.Equal(t, 1, f.claim.acquired)
		require.Equal(t, rows, tabletest.Rows(t, f.load()))
	})
}

func TestThrottle_RebasesWhenMainMoved(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	rows := tabletest.Rows(t, f.createWithFiles(6))
	f.injectAppends(1)
	f.cat.nextCommitErr = tooManyRequests(0)

	_, err := f.compact(CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, 2, f.cat.commits)
	require.ElementsMatch(t, append(rows, injectedRows(1)...), tabletest.Rows(t, f.load()))
}

func TestThrottle_KeepsFilesWhenGivingUp(t *testing.T) {
	for name, test := range map[string]struct {
		onCommit func(*fixture)
		want     outcome.Status
		commits  int
	}{
		"always throttled": {func(f *fixture) { f.cat.nextCommitErr = tooManyRequests(0) }, outcome.Failed, 3},
		"long Retry-After": {func(f *fixture) { f.cat.nextCommitErr = tooManyRequests(time.Hour) }, outcome.Failed, 1},
		"claim lost":       {func(f *fixture) { f.cat.nextCommitErr, f.claim.verifyErr = tooManyRequests(0), outcome.ErrClaimLost }, outcome.Lost, 1},
		"table unreadable": {func(f *fixture) { f.cat.nextCommitErr, f.cat.failingLoads = tooManyRequests(0), 1000 }, outcome.Ambiguous, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, fixtureOptions{})
				f.createWithFiles(6)
				before, start := len(f.files()), time.Now()
				f.maintainer.maxAttempts = 3
				f.cat.beforeCommit = func() { test.onCommit(f) }

				rep, err := f.compact(CompactOptions{})
				require.Equal(t, test.want, rep.Status, "%v", err)
				require.Equal(t, test.commits, f.cat.commits)
				require.Less(t, time.Since(start), 2*DefaultCommitRetryTimeout)
				require.False(t, f.claim.held)
				require.NotEmpty(t, rep.KeptFiles)
				require.Len(t, f.files(), before+len(rep.KeptFiles))
			})
		})
	}
}
