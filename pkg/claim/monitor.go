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

// monitorDelay is how long a wait lasts before monitoring starts, so that most waits finish without a second connection.
const monitorDelay = 200 * time.Millisecond

// finalPollTimeout bounds the holder lookup for a wait that timed out before monitorDelay.
const finalPollTimeout = 2 * time.Second

// monitor polls the table's holder over a separate connection while the claim's connection blocks.
type monitor struct {
	wait   *pgWait
	cancel context.CancelFunc
	ended  chan struct{}
	// abortWait interrupts the blocked statement.
	abortWait context.CancelCauseFunc
	// missingSince is when our session was first found missing, or zero.
	missingSince time.Time

	mu        sync.Mutex
	state     waitState
	firstSeen map[string]time.Time
}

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

// latest returns the most recent state, polling once if there is none yet.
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

// poll reads and reports the state. It keeps no connection, because waiters would then use up twice as many of the
// sessions that a pooler or a connection limit allows.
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

// abortIfMissing aborts the wait once our session has been missing for sessionMissingTimeout.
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

// report stores the state and calls OnWait, unless our session is not queued or ctx is done.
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

// withObservedAge raises HeldFor to at least the time since the monitor first saw this holder.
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

// grantTimeSuffix is the time of the grant at the end of a holder's application_name.
var grantTimeSuffix = regexp.MustCompile(` \+(\d{10})$`)

// parseApplicationName returns the holder's name and the age of its grant, or a zero age if app has
// no grant time. The current time, now, is in Unix seconds.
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

// observeLock returns the wait state of backend pid for a lock, and the PID of the lock's holder.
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
