package expire_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/step/expire"
	"compactor/internal/testing/steptest"
)

func TestExpire_ScheduledRunWaitsForBatch(t *testing.T) {
	f, opened := steptest.NewOpenCountingFixture(t, ".avro")
	f.CreateWithSnapshots(60)
	clear(opened)

	rep, err := f.Expire(expire.Options{Scheduled: true, RetainLast: 55, OlderThan: time.Nanosecond, CleanExpiredMetadata: true})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Contains(t, rep.Reason, "5 of 60 snapshots will expire in a larger batch")
	require.Empty(t, opened)

	rep, err = f.Expire(expire.Options{RetainLast: 59, OlderThan: time.Nanosecond})
	require.NoError(t, err)
	require.Len(t, rep.Expire.Snapshots, 1)

	rep, err = f.Expire(expire.Options{Scheduled: true, RetainLast: 45, OlderThan: time.Nanosecond})
	require.NoError(t, err)
	require.Len(t, rep.Expire.Snapshots, 14)
}
