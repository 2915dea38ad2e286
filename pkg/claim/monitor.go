package claim

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// monitorDelay is how long a writer waits for a claim before it first looks up the holder. Most waits are shorter, and
// so need no second connection.
const monitorDelay = 200 * time.Millisecond

// finalPollTimeout bounds the query that names the holder in a timeout error, if the wait ended before the holder had
// been looked up.
const finalPollTimeout = 2 * time.Second

// monitor watches one wait for a claim. The waiting connection is blocked, so the monitor periodically looks up the
// table's holder over a separate connection, and passes it to AcquireOptions.OnWait. In the advisory and bakery modes,
// it also aborts the wait if the server no longer knows the waiting session.
type monitor struct {
	wait   *pgWait
	cancel context.CancelFunc
	ended  chan struct{} // closed when the monitor's goroutine has exited
	// abortWait interrupts the statement that waits for the lock.
	abortWait context.CancelCauseFunc
	// missingSince is when the waiting session was first found neither in the lock's queue nor holding the lock. It is
	// zero if the last poll found the session.
	missingSince time.Time

	mu        sync.Mutex
	state     waitState            // the last state that was reported
	firstSeen map[string]time.Time // when each holder, by name, was first observed
}

// startMonitor starts watching the wait w in the background. Canceling ctx does not end the monitor; the caller must
// call stop.
func startMonitor(ctx context.Context, w *pgWait, abortWait context.CancelCauseFunc) *monitor {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	m := &monitor{wait: w, cancel: cancel, abortWait: abortWait, ended: make(chan struct{}), firstSeen: make(map[string]time.Time)}
	go m.loop(ctx)
	return m
}

// stop stops the monitor and waits for it to exit. OnWait is not called afterward.
func (m *monitor) stop() {
	m.cancel()
	<-m.ended
}

// latest returns who holds the claim, for the error of a wait that has timed out. It returns the result of the last
// poll, and queries the server if there is none yet. If that query fails, it returns the zero state.
func (m *monitor) latest(ctx context.Context) waitState {
	m.mu.Lock()
	state := m.state
	m.mu.Unlock()
	if state.queued {
		return state
	}

	ctx, cancel := context.WithTimeout(ctx, finalPollTimeout)
	defer cancel()
	err := m.wait.server.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		state, err = m.wait.observe(ctx, conn)
		return err
	})
	if err != nil {
		return waitState{}
	}
	return m.withObservedAge(state)
}

// loop looks up the holder after monitorDelay, and then once per Timing.Monitor, until ctx is done.
func (m *monitor) loop(ctx context.Context) {
	defer close(m.ended)
	interval := m.wait.server.cfg.Timing.Monitor
	for delay := min(monitorDelay, interval); ; delay = interval {
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
			m.poll(ctx)
		}
	}
}

// poll looks up the holder once and passes the result to OnWait. It opens a new connection each time. If waiters kept
// that connection, they would use up twice as many of the sessions that a pooler or a connection limit allows.
func (m *monitor) poll(ctx context.Context) {
	var state waitState
	err := m.wait.server.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		state, err = m.wait.observe(ctx, conn)
		m.abortIfMissing(ctx, conn, state)
		return err
	})
	if err != nil {
		state = waitState{queued: true, Waiting: Waiting{Detail: "holder cannot be read: " + err.Error()}}
	}
	m.report(ctx, state)
}

// abortIfMissing aborts the wait with errSessionMissing once the server has shown no trace of the waiting session for
// sessionMissingTimeout. That happens after a failover, for example, and the blocked statement would never be granted
// the lock. state is the result of the latest poll, which ran on conn. The wait continues unless conn reaches a
// primary, because a standby does not see the session.
func (m *monitor) abortIfMissing(ctx context.Context, conn *pgx.Conn, state waitState) {
	if !state.missing {
		m.missingSince = time.Time{}
		return
	}

	now := m.wait.server.cfg.Now()
	if m.missingSince.IsZero() {
		m.missingSince = now
	}
	if now.Sub(m.missingSince) < sessionMissingTimeout {
		return
	}

	// The DSN may also resolve to a standby, which never sees the wait. Trust only a primary.
	info, err := m.wait.server.inspect(ctx, conn)
	isPrimary := err == nil && !info.standby
	if isPrimary {
		m.wait.server.cfg.Logger.Warn().Str("table", m.wait.key.String()).Msg("waiting session no longer exists in PostgreSQL; queuing for the claim again")
		m.abortWait(errSessionMissing)
	}
}

// report passes the state of the wait to OnWait, and stores it for a later timeout error. It does nothing if the
// waiting session is not in the queue, or if ctx is done.
func (m *monitor) report(ctx context.Context, state waitState) {
	if !state.queued || ctx.Err() != nil {
		return
	}

	state = m.withObservedAge(state)
	m.mu.Lock()
	m.state = state
	m.mu.Unlock()

	if m.wait.opts.OnWait != nil {
		state.Elapsed = m.wait.server.cfg.Now().Sub(m.wait.opts.started)
		m.wait.opts.OnWait(state.Waiting)
	}
}

// withObservedAge returns state with HeldFor raised to at least the time since the monitor first saw this holder. That
// gives a lower bound for a holder that does not publish its grant time.
func (m *monitor) withObservedAge(state waitState) waitState {
	if state.Holder == "" {
		return state
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.wait.server.cfg.Now()
	since, seen := m.firstSeen[state.Holder]
	if !seen {
		m.firstSeen[state.Holder] = now
		return state
	}
	state.HeldFor = max(state.HeldFor, now.Sub(since))
	return state
}

// grantTimeSuffix matches the grant time, in Unix seconds, that a holder appends to its application_name, as in
// "my-writer +1700000000".
var grantTimeSuffix = regexp.MustCompile(` \+(\d{10})$`)

// parseApplicationName splits a session's application_name, such as "my-writer +1700000000", into the writer's name and
// how long it has held the claim. The duration is zero if app has no grant time. now is the server's current time in
// Unix seconds.
func parseApplicationName(app string, now int64) (name string, since time.Duration) {
	m := grantTimeSuffix.FindStringSubmatch(app)
	if m == nil {
		return app, 0
	}
	if at, err := strconv.ParseInt(m[1], 10, 64); err == nil && at <= now {
		since = time.Duration(now-at) * time.Second
	}
	return strings.TrimSuffix(app, m[0]), since
}

// observeLock looks up the advisory lock on the table ref, for which backend pid is waiting. state tells whether pid is
// in the queue, and describes the holder and the other waiters for display. holder is the PID of the backend that holds
// the lock, or 0 if it is free.
func (s *pgServer) observeLock(ctx context.Context, conn *pgx.Conn, lock lockKey, ref string, pid int64) (state waitState, holder int64, err error) {
	found := Status{Reference: ref}
	if err := s.readContenders(ctx, conn, lock, &found); err != nil {
		return state, 0, err
	}

	others := len(found.Waiters)
	state.queued = slices.ContainsFunc(found.Waiters, func(p Contender) bool { return p.PID == pid })
	if state.queued {
		others--
	}
	if others == 1 {
		state.Detail = "1 other session is waiting"
	} else if others > 1 {
		state.Detail = strconv.Itoa(others) + " other sessions are waiting"
	}

	if h := found.Holder; h != nil {
		holderName := "server process " + strconv.FormatInt(h.PID, 10)
		if h.Role != "" {
			holderName = "role " + h.Role + ", " + holderName
		}
		state.Holder = strings.TrimSpace(h.Name + " (" + holderName + ")")
		state.HeldFor = h.Duration
		holder = h.PID
	}
	return state, holder, nil
}
