package commit

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"
)

// stalledClaim is a Claim whose polls for waiting writers get no answer.
type stalledClaim struct {
	Claim

	isReleased atomic.Bool
}

func (*stalledClaim) Context() context.Context { return context.Background() }

func (*stalledClaim) Contended(ctx context.Context) (bool, error) {
	<-ctx.Done()
	return false, ctx.Err()
}

func (c *stalledClaim) Release(context.Context) error {
	c.isReleased.Store(true)
	return nil
}

// A signal is no yield, so it does not keep a request from being sent that has passed its last check. That request
// still needs the claim.
func TestHold_KeepsTheClaimAfterASignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		claim := new(stalledClaim)
		h := newHold(ctx, claim, zerolog.Nop(), func(error) {})
		h.yieldAfter(time.Second, nil)
		<-time.After(time.Minute) // On the fake clock.

		stop()
		synctest.Wait()
		require.False(t, claim.isReleased.Load())
		h.end()
		require.True(t, claim.isReleased.Load())
	})
}

// A rewrite goes on to commit if it finds no writer. It must not overlook the writer that already has the claim.
func TestHold_AwaitWriterAfterAYield(t *testing.T) {
	h := newHold(t.Context(), new(stalledClaim), zerolog.Nop(), func(error) {})
	defer h.end()
	h.cancel(ErrYielded)
	require.True(t, h.awaitWriter(time.Now()))
}
