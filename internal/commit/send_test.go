package commit_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/commit"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// Published results are rebased after each conflict.
func TestPublish_RebasesAfterConflict(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(4)
	rows, results := tabletest.Rows(t, tbl), f.RunTasks(tbl)
	injectAppends(f, 2)

	rep, err := f.From(tbl).Apply(maintenance.PublishOptions{Results: results})
	require.NoError(t, err, "%+v", rep)
	require.Equal(t, 3, f.Catalog.Commits)
	require.ElementsMatch(t, append(rows, injectedRows(2)...), tabletest.Rows(t, f.Load()))
}

// A proxy may resend a commit that succeeded and return the rejection of the duplicate. The commit
// must be recognized as successful, even if the catalog is briefly unavailable afterward.
func TestCommit_RejectionOfDuplicateRequest(t *testing.T) {
	for _, commitErr := range []*catalog.CommitError{
		{Outcome: catalog.Conflict, Status: http.StatusConflict, Sent: true, Err: errors.New("the table has changed")},
		{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: errors.New("sequence number 11 is not above the last")},
	} {
		for failingLoads := range 3 {
			f := steptest.New(t, steptest.Options{})
			rows := tabletest.Rows(t, f.CreateWithFiles(6))
			f.Catalog.ReplaceCommitErr = func(error) error {
				f.Catalog.FailingLoads = failingLoads
				return commitErr
			}

			rep, err := f.Apply(maintenance.CompactOptions{})
			require.NoError(t, err, "%+v", rep)
			require.True(t, rep.Rounds[0].ConfirmedByReload)
			require.Equal(t, 1, f.Catalog.Commits)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		}
	}
}

// A request that was rejected although main did not move could still be applied. Its files must be
// kept if no later attempt is sent.
func TestCommit_KeepsFilesOfPendingAttempt(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	var sent []string
	f.Catalog.BeforeCommit = func() {
		sent = f.Files()
		tx := f.Load().NewTransaction()
		require.NoError(t, tx.SetProperties(iceberg.Properties{"owner": "somebody"}))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
		f.Catalog.NextCommitErr = &catalog.CommitError{Outcome: catalog.Conflict, Status: http.StatusConflict, Sent: true, Err: errors.New("the table has changed")}
		f.Claim.VerifyErr = outcome.ErrClaimLost
	}

	rep, err := f.Apply(maintenance.CompactOptions{})
	require.ErrorIs(t, err, outcome.ErrClaimLost)
	require.Equal(t, 1, f.Catalog.Commits)
	require.NotEmpty(t, rep.KeptFiles)
	require.Subset(t, f.Files(), sent)
}

// The time spent rewriting does not count toward the commit retry timeout.
func TestCommit_RetryTimeoutStartsAtFirstAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := steptest.New(t, steptest.Options{Faults: steptest.WhileRewriting(func() {
			<-time.After(2 * commit.DefaultRetryTimeout)
		})})
		f.CreateWithFiles(6)
		injectAppends(f, 1)
		_, err := f.Apply(maintenance.CompactOptions{SortBy: "id"})
		require.NoError(t, err)
		require.Equal(t, 2, f.Catalog.Commits)
	})
}

// The commit is sent even if every verification of the claim is slow.
func TestCommit_SlowClaimVerification(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithFiles(6)
		verifications := 0
		f.Claim.OnVerify = func() {
			verifications++
			require.Less(t, verifications, 10)
			<-time.After(2 * time.Second) // A verification is valid for one second.
		}

		_, err := f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
	})
}

// A signal must not cancel the request, because that would leave its outcome unknown.
func TestCommit_OutlivesCancellation(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	f.Catalog.BeforeCommit = cancel

	rep, err := f.WithContext(ctx).Apply(maintenance.CompactOptions{})
	require.NoError(t, err, "%+v", rep)
	require.False(t, rep.Rounds[0].ConfirmedByReload)
	require.Len(t, tabletest.Files(t, f.Load()), 1)
}
