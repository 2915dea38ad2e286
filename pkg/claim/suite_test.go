package claim_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/pkg/claim"
)

// harness adapts the conformance suite to a claim mode.
type harness struct {
	// Config returns the configuration of one participant. Participants simulate separate processes
	// and share only the database or lock directory.
	Config func(tb testing.TB, holder string) claim.Config
	// Revoke ends a claim externally, as a server crash would. It is nil if claims cannot be lost.
	Revoke func(tb testing.TB, c *claim.Claim)
	// QueueLength returns the number of participants that hold or wait for key. It is nil if the mode
	// cannot count them.
	QueueLength func(tb testing.TB, key claim.Key) int
	// VerifyValidity is the time from a call of Verify to the deadline that it returns.
	VerifyValidity time.Duration
	// OrdersFirstWaiterOnly is true if only the first waiter keeps its place in the queue.
	OrdersFirstWaiterOnly bool
	// NoExclusion is true if the mode provides no mutual exclusion.
	NoExclusion bool
}

// runConformance runs the tests that every claim mode must pass.
func runConformance(t *testing.T, h harness) {
	t.Helper()
	t.Run("a claim has a context, a key and a deadline", h.testBasics)
	t.Run("release is idempotent and cancels the context", h.testRelease)
	t.Run("close releases outstanding claims", h.testClose)
	t.Run("invalid keys are rejected", h.testInvalidKeys)
	if h.Revoke != nil {
		t.Run("a lost claim cancels its context with the cause", h.testLossCancelsContext)
	}

	t.Run("a claim without waiters is not contended", h.testUncontended)

	if h.NoExclusion {
		return
	}
	t.Run("a holder sees a waiter, and then queues behind it", h.testContended)
	t.Run("a waiter holds no lock", h.testWaiterHoldsNothing)
	t.Run("a writer with another realm keeps its turn", h.testOtherRealmKeepsItsTurn)
	t.Run("writers with different keys all get their turn", h.testMixedKeys)
	t.Run("at most one participant holds a key", h.testExclusion)
	t.Run("different keys are independent", h.testIndependentKeys)
	t.Run("only equal keys conflict", h.testKeyEquality)
	t.Run("waiters are served in order", h.testOrder)
	t.Run("the status names holder and waiters", h.testStatus)
	t.Run("a timeout names the holder", h.testTimeout)
	t.Run("a canceled wait leaves the queue", h.testCanceledWait)
	t.Run("a canceled parent keeps the claim until release", h.testCanceledParent)
	if h.Revoke != nil {
		t.Run("a lost claim frees the table", h.testLossUnblocksWaiter)
	}
}

// keyOf returns a key for the suite's tables.
func keyOf(table string) claim.Key {
	return claim.Key{Realm: "analytics", Namespace: []string{"sales"}, Table: table}
}

// open returns a claimer that is closed when the test ends.
func (h harness) open(tb testing.TB, holder string) claim.Claimer {
	tb.Helper()
	c, err := claim.Open(context.Background(), h.Config(tb, holder))
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, c.Close()) })
	return c
}

// acquireResult is the result of a background Acquire.
type acquireResult struct {
	claim *claim.Claim
	err   error
}

// enqueue starts an Acquire and returns once it is known to wait.
func enqueue(ctx context.Context, tb testing.TB, c claim.Claimer, key claim.Key) <-chan acquireResult {
	tb.Helper()
	waiting := make(chan struct{})
	var once sync.Once
	out := make(chan acquireResult, 1)
	go func() {
		got, err := c.Acquire(ctx, key, claim.AcquireOptions{OnWait: func(claim.Waiting) { once.Do(func() { close(waiting) }) }})
		out <- acquireResult{got, err}
	}()

	select {
	case <-waiting:
	case g := <-out:
		tb.Fatalf("did not wait: %+v", g)
	case <-time.After(waitTimeout):
		tb.Fatal("OnWait was not called")
	}
	return out
}

// waitForResult waits for the Acquire that enqueue started.
func waitForResult(tb testing.TB, out <-chan acquireResult) acquireResult {
	tb.Helper()
	select {
	case g := <-out:
		return g
	case <-time.After(waitTimeout):
		tb.Fatal("acquire did not return")
		return acquireResult{}
	}
}

// eventually polls cond until it is true.
func eventually(tb testing.TB, what string, cond func() bool) {
	tb.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(waitTimeout)
	for !cond() {
		select {
		case <-tick.C:
		case <-deadline:
			tb.Fatalf("timed out waiting until: %s", what)
		}
	}
}

func (h harness) testBasics(t *testing.T) {
	c := h.open(t, "basics")
	key := keyOf("basics")
	got := acquireKey(t, c, key)
	defer func() { require.NoError(t, got.Release(context.Background())) }()
	require.Equal(t, key, got.Key())
	require.Equal(t, c.Mode(), got.Mode())
	require.NotEmpty(t, got.Reference())
	require.NoError(t, got.Context().Err())
	require.WithinDuration(t, time.Now(), got.AcquiredAt(), waitTimeout)

	before := time.Now()
	deadline, err := got.Verify(context.Background())
	require.NoError(t, err)
	require.False(t, deadline.Before(before.Add(h.VerifyValidity)), "deadline %s is less than %s after the call", deadline, h.VerifyValidity)
	require.False(t, deadline.After(time.Now().Add(h.VerifyValidity)), "deadline %s is later than the term allows", deadline)

	canceled, cancel := context.WithCancel(context.Background())
	cancel()
	_, err = got.Verify(canceled)
	require.ErrorIs(t, err, context.Canceled)
	require.NotErrorIs(t, err, claim.ErrLost, "canceling Verify does not lose the claim")

	_, err = got.Verify(context.Background())
	require.NoError(t, err)
}

func (h harness) testRelease(t *testing.T) {
	got := acquire(t, h.open(t, "release"), "release")
	canceled, cancel := context.WithCancel(context.Background())
	cancel()
	var wg sync.WaitGroup
	errs := make([]error, 4)
	for i := range errs {
		wg.Go(func() { errs[i] = got.Release(canceled) })
	}

	wg.Wait()
	require.NoError(t, errors.Join(errs...), "Release completes despite a canceled context")
	require.NoError(t, got.Release(context.Background()))
	require.Error(t, waitForCause(t, got))
	require.NotErrorIs(t, context.Cause(got.Context()), claim.ErrLost)

	_, err := got.Verify(context.Background())
	require.ErrorIs(t, err, claim.ErrLost, "a released claim permits no commit")
}

func (h harness) testClose(t *testing.T) {
	first := h.open(t, "first")
	unreleased := acquire(t, first, "unreleased")
	require.NoError(t, first.Close())
	require.Error(t, waitForCause(t, unreleased))
	next := acquire(t, h.open(t, "next"), "unreleased")
	require.NoError(t, next.Release(context.Background()))
	require.NoError(t, first.Close())
}

func (h harness) testInvalidKeys(t *testing.T) {
	c := h.open(t, "keys")
	for _, key := range []claim.Key{
		{Realm: `an"alytics`, Namespace: []string{"sales"}, Table: "orders"},
		{Namespace: nil, Table: "orders"},
		{Namespace: []string{""}, Table: "orders"},
		{Namespace: []string{"sales"}},
		{Namespace: []string{"sales"}, Table: "a\x00b"},
		{Namespace: []string{"sales"}, Table: "\xff"},
	} {
		_, err := c.Acquire(context.Background(), key, claim.AcquireOptions{Timeout: waitTimeout})
		require.Error(t, err, "key %q", key)
		require.NotErrorIs(t, err, claim.ErrHeld)
	}
}

func (h harness) testLossCancelsContext(t *testing.T) {
	got := acquire(t, h.open(t, "victim"), "lost")
	h.Revoke(t, got)
	cause := waitForCause(t, got)
	require.ErrorIs(t, cause, claim.ErrLost)
	require.NotErrorIs(t, cause, context.DeadlineExceeded, "a loss must not look retryable")
	_, err := got.Verify(context.Background())
	require.ErrorIs(t, err, claim.ErrLost)
	var lost *claim.LostError
	require.ErrorAs(t, err, &lost)
	require.Equal(t, keyOf("lost"), lost.Key)
	require.NotEmpty(t, lost.Reason)
	require.NoError(t, got.Release(context.Background()), "releasing a lost claim succeeds")
}

func (h harness) testLossUnblocksWaiter(t *testing.T) {
	got := acquire(t, h.open(t, "victim"), "revoked")
	out := enqueue(context.Background(), t, h.open(t, "successor"), keyOf("revoked"))
	h.Revoke(t, got)
	require.ErrorIs(t, waitForCause(t, got), claim.ErrLost)
	successor := waitForResult(t, out)
	require.NoError(t, successor.err)
	require.NoError(t, successor.claim.Release(context.Background()))
}

// testStatus checks that a third party sees the holder and the waiters, and none after the release.
func (h harness) testStatus(t *testing.T) {
	key := keyOf("status")
	holder, waiter, reader := h.open(t, "holder"), h.open(t, "waiter"), h.open(t, "reader")
	status := func() claim.Status {
		s, err := reader.Status(context.Background(), key)
		require.NoError(t, err)
		require.Equal(t, reader.Mode(), s.Mode)
		require.Equal(t, key, s.Key)
		return s
	}
	require.Nil(t, status().Holder)
	require.Empty(t, status().Waiters)

	held := acquireKey(t, holder, key)
	got := enqueue(context.Background(), t, waiter, key)
	s := status()
	require.Equal(t, held.Reference(), s.Reference)
	require.NotNil(t, s.Holder)
	require.Equal(t, "holder", s.Holder.Name)
	require.Len(t, s.Waiters, 1)

	if !h.OrdersFirstWaiterOnly {
		require.Equal(t, "waiter", s.Waiters[0].Name)
		require.Positive(t, s.Waiters[0].Duration)
	}
	require.NoError(t, held.Release(context.Background()))

	next := <-got
	require.NoError(t, next.err)
	eventually(t, "the waiter is seen as the holder", func() bool {
		s := status()
		return s.Holder != nil && s.Holder.Name == "waiter" && len(s.Waiters) == 0
	})
	require.NoError(t, next.claim.Release(context.Background()))
	eventually(t, "the status is empty", func() bool { s := status(); return s.Holder == nil && len(s.Waiters) == 0 })

	_, err := reader.Status(context.Background(), claim.Key{Realm: `a"b`})
	require.ErrorContains(t, err, "double quote")
}
