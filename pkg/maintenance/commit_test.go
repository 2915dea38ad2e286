package maintenance

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/testing/tabletest"
)

// Published results are rebased after each conflict.
func TestPublish_RebasesAfterConflict(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(4)
	rows, results := tabletest.Rows(t, tbl), f.runTasks(tbl)
	f.injectAppends(2)

	rep, err := f.maintainer.Publish(t.Context(), tbl, results)
	require.NoError(t, err, "%+v", rep)
	require.Equal(t, 3, f.cat.commits)
	require.ElementsMatch(t, append(rows, injectedRows(2)...), tabletest.Rows(t, f.load()))
}

// A proxy may resend a commit that succeeded and return the rejection of the duplicate. The commit
// must be recognized as successful, even if the catalog is briefly unavailable afterward.
func TestCommit_RejectionOfDuplicateRequest(t *testing.T) {
	for _, commitErr := range []*catalog.CommitError{
		{Outcome: catalog.Conflict, Status: http.StatusConflict, Sent: true, Err: errors.New("the table has changed")},
		{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: errors.New("sequence number 11 is not above the last")},
	} {
		for failingLoads := range 3 {
			f := newFixture(t, fixtureOptions{})
			rows := tabletest.Rows(t, f.createWithFiles(6))
			f.cat.replaceCommitErr = func(error) error {
				f.cat.failingLoads = failingLoads
				return commitErr
			}

			rep, err := f.compact(CompactOptions{})
			require.NoError(t, err, "%+v", rep)
			require.True(t, rep.Rounds[0].ConfirmedByReload)
			require.Equal(t, 1, f.cat.commits)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		}
	}
}

// A request that was rejected although main did not move could still be applied. Its files must be
// kept if no later attempt is sent.
func TestCommit_KeepsFilesOfPendingAttempt(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(6)
	before := len(f.files())
	f.cat.beforeCommit = func() {
		tx := f.load().NewTransaction()
		require.NoError(t, tx.SetProperties(iceberg.Properties{"owner": "somebody"}))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
		f.cat.nextCommitErr = &catalog.CommitError{Outcome: catalog.Conflict, Status: http.StatusConflict, Sent: true, Err: errors.New("the table has changed")}
		f.claim.verifyErr = outcome.ErrClaimLost
	}

	rep, err := f.compact(CompactOptions{})
	require.ErrorIs(t, err, outcome.ErrClaimLost)
	require.Equal(t, 1, f.cat.commits)
	require.NotEmpty(t, rep.KeptFiles)
	require.Len(t, f.files(), before+len(rep.KeptFiles))
}

// The time spent rewriting does not count toward the commit retry timeout.
func TestCommit_RetryTimeoutStartsAtFirstAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, fixtureOptions{beforeWrite: func(rows arrow.RecordBatch) arrow.RecordBatch {
			<-time.After(2 * DefaultCommitRetryTimeout)
			return rows
		}})
		f.createWithFiles(6)
		f.injectAppends(1)
		_, err := f.compact(CompactOptions{Plan: planner.Options{SortBy: "id"}})
		require.NoError(t, err)
		require.Equal(t, 2, f.cat.commits)
	})
}

// The commit is sent even if every verification of the claim is slow.
func TestCommit_SlowClaimVerification(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, fixtureOptions{})
		f.createWithFiles(6)
		verifications := 0
		f.claim.onVerify = func() {
			verifications++
			require.Less(t, verifications, 10)
			<-time.After(2 * maxVerificationAge)
		}

		_, err := f.compact(CompactOptions{})
		require.NoError(t, err)
	})
}
