package backoff

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWait_AnnouncesBeforeSleeping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		started := time.Now()
		var announced []time.Duration
		ctx := WithObserver(t.Context(), func() { announced = append(announced, time.Since(started)) })

		require.NoError(t, Wait(ctx, time.Minute))
		Announce(ctx)
		require.Equal(t, []time.Duration{0, time.Minute}, announced)
	})
}

func TestWait_ReturnsCauseOfCancellation(t *testing.T) {
	cause := errors.New("terminated")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)

	require.Equal(t, cause, Wait(ctx, time.Hour))
}
