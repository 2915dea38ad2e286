package claim

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// fakeTerm is both the term of a fakeSession's claim and the idle timeout of its server.
const fakeTerm = 30 * time.Second

// fakeSession is a lease that behaves like a PostgreSQL session. Its lock is freed by a release, a disconnect, a
// canceled query, or fakeTerm without a query. Use it in a synctest bubble.
type fakeSession struct {
	t    *testing.T
	busy sync.Mutex // locked during a check

	mu        sync.Mutex
	faults    sessionFaults
	lastQuery time.Time
	isFreed   bool
}

// sessionFaults is what goes wrong with a fakeSession.
type sessionFaults struct {
	latency    time.Duration // of a check
	checkErr   error
	idleErr    error // reported when the wait between two checks ends
	releaseErr error
	clockJump  time.Duration // how far the keeper's clock is ahead, as after a pause
}

func (s *fakeSession) inject(f sessionFaults) {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = f
}

func (s *fakeSession) injected() sessionFaults {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.faults
}

// blocksOthersAfter lets d pass, and reports whether the session still has its lock.
func (s *fakeSession) blocksOthersAfter(d time.Duration) bool {
	<-time.After(d)
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.isFreed && time.Since(s.lastQuery) < fakeTerm
}

func (s *fakeSession) check(ctx context.Context) error {
	if !assert.True(s.t, s.busy.TryLock(), "two queries use the connection at once") {
		return errors.New("connection busy")
	}
	defer s.busy.Unlock()

	f := s.injected()
	select {
	case <-ctx.Done():
		s.abandon()
		return ctx.Err()
	case <-time.After(f.latency):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastQuery = time.Now()
	return f.checkErr
}

func (s *fakeSession) idle(ctx context.Context) error {
	<-ctx.Done()
	return s.injected().idleErr
}

func (s *fakeSession) release(context.Context) error {
	s.abandon()
	return s.injected().releaseErr
}

func (s *fakeSession) abandon() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isFreed = true
}

// adopt returns a claim on the session, with the default timing apart from grace. renewedAt is as in grant.
func (s *fakeSession) adopt(grace time.Duration, renewedAt time.Time) (*Claim, error) {
	cfg := Config{Timing: Timing{Grace: grace}, Now: func() time.Time { return time.Now().Add(s.injected().clockJump) }}
	claims := &claimSet{}
	s.t.Cleanup(func() { _ = claims.Close() })
	return claims.adopt(s.t.Context(), cfg.withDefaults(), grant{lease: s, expires: true, term: fakeTerm - grace, renewedAt: renewedAt})
}

func holdFakeSession(t *testing.T, grace time.Duration) (*Claim, *fakeSession) {
	t.Helper()
	s := &fakeSession{t: t}
	held, err := s.adopt(grace, time.Time{})
	require.NoError(t, err)
	return held, s
}

// runInBubble runs a subtest on a fake clock.
func runInBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

// The claim is lost after Verify has allowed a commit. If the lock were freed now, a second writer would hold the table
// while that commit can still apply.
func TestKeeper_KeepsLockWhileCommitIsInFlight(t *testing.T) {
	t.Parallel()
	errSQL := errors.New("canceling statement due to user request")
	for name, faults := range map[string]sessionFaults{
		"the network drops all packets": {latency: time.Hour},
		"the majority is lost":          {checkErr: errOutOfContact},
		"every statement fails":         {checkErr: errSQL, releaseErr: errSQL},
		"reading between checks fails":  {idleErr: errSQL, releaseErr: errSQL},
	} {
		loseDuringCommit := func(t *testing.T) (*Claim, *fakeSession, time.Time) {
			t.Helper()
			held, s := holdFakeSession(t, 0)
			s.inject(sessionFaults{latency: 2 * time.Second}) // The server's own timeout then comes 2s after the deadline.
			deadline, err := held.Verify(t.Context())
			require.NoError(t, err)

			s.inject(faults)
			for range 2 { // The first call detects the loss, and the second must not free the lock either.
				_, err = held.Verify(t.Context())
				require.ErrorIs(t, err, ErrLost)
			}
			require.ErrorIs(t, context.Cause(held.Context()), ErrLost)
			require.True(t, s.blocksOthersAfter(0))
			return held, s, deadline
		}

		runInBubble(t, name+", until the deadline", func(t *testing.T) {
			held, s, deadline := loseDuringCommit(t)
			require.True(t, s.blocksOthersAfter(time.Until(deadline)-time.Millisecond))
			require.False(t, s.blocksOthersAfter(time.Millisecond))
			require.NoError(t, held.Release(t.Context()))
		})
		runInBubble(t, name+", until Release", func(t *testing.T) {
			held, s, _ := loseDuringCommit(t)
			require.NoError(t, held.Release(t.Context()))
			require.False(t, s.blocksOthersAfter(0))
		})
	}
}

func TestKeeper_FreesLockThatProtectsNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sinceVerify time.Duration
		checkErr    error
	}{
		"the claim is revoked":             {0, errNotHeld},
		"the commit's deadline has passed": {fakeTerm, errors.New("out of memory")},
	} {
		runInBubble(t, name, func(t *testing.T) {
			held, s := holdFakeSession(t, 0)
			_, err := held.Verify(t.Context())
			require.NoError(t, err)
			require.True(t, s.blocksOthersAfter(c.sinceVerify))

			s.inject(sessionFaults{checkErr: c.checkErr})
			_, err = held.Verify(t.Context())
			require.ErrorIs(t, err, ErrLost)
			require.False(t, s.blocksOthersAfter(0))
		})
	}
}

// The holder of a lost claim may write until Timing.Grace has passed, so no other writer may be admitted before.
func TestKeeper_KeepsLockDuringGracePeriod(t *testing.T) {
	t.Parallel()
	const grace = 10 * time.Second
	for name, faults := range map[string]sessionFaults{
		"the network drops all packets": {latency: time.Hour},
		"a check fails":                 {checkErr: errors.New("out of memory")},
	} {
		runInBubble(t, name, func(t *testing.T) {
			held, s := holdFakeSession(t, grace)
			s.inject(faults)
			<-held.Context().Done()
			require.True(t, s.blocksOthersAfter(grace-time.Millisecond))
			require.False(t, s.blocksOthersAfter(time.Millisecond))
		})
	}

	runInBubble(t, "the process was paused almost until the server's timeout", func(t *testing.T) {
		const pause = fakeTerm - time.Second
		held, s := holdFakeSession(t, grace)
		s.inject(sessionFaults{clockJump: pause})
		s.lastQuery = s.lastQuery.Add(-pause)
		_, err := held.Verify(t.Context())
		require.ErrorContains(t, err, "was paused")
		require.True(t, s.blocksOthersAfter(grace-time.Millisecond))
	})
}

// The server frees the lock one term after it has responded. Both the work and a commit must have ended by then.
func TestKeeper_StopsHolderBeforeServerTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		held, s := holdFakeSession(t, 0)
		s.inject(sessionFaults{latency: 4 * time.Second})
		sent := time.Now()
		deadline, err := held.Verify(t.Context())
		require.NoError(t, err)
		require.Equal(t, fakeTerm, deadline.Sub(sent), "the response may have been delayed on its way back")

		s.inject(sessionFaults{latency: time.Hour})
		<-held.Context().Done()
		require.ErrorContains(t, context.Cause(held.Context()), "no response")
		require.Less(t, time.Since(sent), fakeTerm)
	})
}

// A claim can be lost between its grant and the end of Acquire. The caller must not start to work under it.
func TestKeeper_RejectsUnconfirmedGrant(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		age            time.Duration
		checkErr, want error
	}{
		"the grant is confirmed":  {age: fakeTerm / 2},
		"the claim is revoked":    {checkErr: errNotHeld, want: errNotHeld},
		"the grant is a term old": {age: fakeTerm, want: errPaused},
	} {
		runInBubble(t, name, func(t *testing.T) {
			s := &fakeSession{t: t, faults: sessionFaults{checkErr: c.checkErr}, lastQuery: time.Now()}
			_, err := s.adopt(0, time.Now().Add(-c.age))
			require.ErrorIs(t, err, c.want)
			require.Equal(t, c.want == nil, s.blocksOthersAfter(0))
		})
	}
}
