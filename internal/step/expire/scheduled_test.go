package expire_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/step/expire"
	"compactor/internal/testing/steptest"
	"compactor/pkg/maintenance"
)

func TestExpire_ScheduledRunWaitsForBatch(t *testing.T) {
	f, opened := steptest.NewOpenCountingFixture(t, ".avro")
	f.CreateWithSnapshots(60)
	clear(opened)

	rep, err := f.Apply(steptest.Tuned(maintenance.ExpireOptions{RetainLast: 55, CleanExpiredMetadata: true}, func(o *expire.Options) { o.Scheduled = true }))
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Contains(t, rep.Reason, "5 of 60 snapshots will expire in a larger batch")
	require.Empty(t, opened)

	rep, err = f.Apply(steptest.WithDeleteLimit(maintenance.ExpireOptions{RetainLast: 58}, 1))
	require.NoError(t, err)
	require.Len(t, rep.Expire.Snapshots, 2)

	// A run that only finishes those deletes has skipped the checks before a commit, so it must not commit.
	rep, err = f.Apply(steptest.Tuned(maintenance.ExpireOptions{RetainLast: 55}, func(o *expire.Options) { o.Scheduled = true }))
	require.NoError(t, err)
	require.Equal(t, 2, rep.Expire.Resumed)
	require.Len(t, f.Load().Metadata().Snapshots(), 58)

	rep, err = f.Apply(steptest.Tuned(maintenance.ExpireOptions{RetainLast: 45}, func(o *expire.Options) { o.Scheduled = true }))
	require.NoError(t, err)
	require.Len(t, rep.Expire.Snapshots, 13)
}
