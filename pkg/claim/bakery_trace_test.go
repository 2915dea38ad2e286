package claim_test

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// traceEvent is one line of a node's trace.
type traceEvent struct {
	Step   int64
	At     time.Time
	Node   int
	Event  string
	Ticket int64
	Peer   int
}

// readTrace returns a node's trace for table.
func readTrace(t *testing.T, dsn, table string) []traceEvent {
	t.Helper()
	conn, err := pgx.Connect(context.Background(), dsn)
	require.NoError(t, err)
	defer conn.Close(context.Background()) //nolint:errcheck // The session is not used again.
	rows, err := conn.Query(context.Background(),
		"SELECT step, at, node, event, coalesce(ticket, 0), coalesce(peer, 0) FROM bakery.trace WHERE table_name = $1 ORDER BY step", table)
	require.NoError(t, err)
	steps, err := pgx.CollectRows(rows, pgx.RowToStructByPos[traceEvent])
	require.NoError(t, err)
	return steps
}

// endEvents are the trace events that end a claim.
var endEvents = []string{"release", "withdraw", "reap", "force"}

// requireJustifiedAcks replays a node's trace and returns the number of acks. It checks that the node
// never acked while one of its own claims had entered or had a smaller ticket.
func requireJustifiedAcks(t *testing.T, steps []traceEvent) (acked int) {
	t.Helper()
	open := map[int64]bool{} // The node's own claims, and whether they have entered.
	for _, s := range steps {
		switch {
		case s.Event == "claim":
			open[s.Ticket] = false
		case s.Event == "enter":
			open[s.Ticket] = true
		case slices.Contains(endEvents, s.Event):
			delete(open, s.Ticket)
		case s.Event == "ack":
			acked++

			for own, entered := range open {
				// A release or withdrawal sends its deferred acks before it is traced.
				if !nextEventEndsClaim(steps, s.Step, own) {
					require.False(t, entered || own < s.Ticket, "%+v while %d (entered %t) was open", s, own, entered)
				}
			}
		}
	}
	return acked
}

// nextEventEndsClaim reports whether the next event after the given step, ignoring acks, ends the claim.
func nextEventEndsClaim(steps []traceEvent, after, ticket int64) bool {
	for _, s := range steps {
		if s.Step > after && s.Event != "ack" {
			return s.Ticket == ticket && slices.Contains(endEvents, s.Event)
		}
	}
	return false
}

// holdInterval is the time from when a claim entered until it ended.
type holdInterval struct {
	ticket   int64
	from, to time.Time
	end      string
}

// holdIntervals returns the intervals of all claims, sorted by start. Test nodes share one clock.
func holdIntervals(histories [][]traceEvent) []holdInterval {
	var all []holdInterval
	for _, steps := range histories {
		entered := map[int64]time.Time{}
		for _, s := range steps {
			if s.Event == "enter" {
				entered[s.Ticket] = s.At
			}

			if from, ok := entered[s.Ticket]; ok && slices.Contains(endEvents, s.Event) {
				all = append(all, holdInterval{s.Ticket, from, s.At, s.Event})
				delete(entered, s.Ticket)
			}
		}
	}

	slices.SortFunc(all, func(a, b holdInterval) int { return a.from.Compare(b.from) })
	return all
}

// requireCommitsUnderClaim checks that every commit arrived under its own claim and before the next writer
// entered. This is the form of mutual exclusion that holds under faults, because the claim row of
// a disconnected writer outlives its lease.
func requireCommitsUnderClaim(t *testing.T, commits []*commit, all []holdInterval) (covered int) {
	t.Helper()
	for _, c := range commits {
		if c.interrupted {
			continue
		}

		own := slices.IndexFunc(all, func(x holdInterval) bool { return x.ticket == c.Ticket })
		require.GreaterOrEqual(t, own, 0, "%+v was committed under a claim that never entered or never ended", c)
		require.False(t, c.arrivedAt.Before(all[own].from) || c.arrivedAt.After(all[own].to), "commit %+v arrived outside its claim %+v", c, all[own])

		if own+1 < len(all) {
			require.False(t, all[own+1].from.Before(c.arrivedAt), "claim %+v was granted before commit %+v arrived", all[own+1], c)
		}
		covered++
	}
	return covered
}

// requireValidTrace checks every node's trace for the workload's table.
func (s *workload) requireValidTrace(t *testing.T) {
	t.Helper()
	var histories [][]traceEvent
	for _, dsn := range s.dsns() {
		steps := readTrace(t, dsn, s.key.String())
		require.Positive(t, requireJustifiedAcks(t, steps))
		histories = append(histories, steps)
	}
	s.catalog.mu.Lock()
	defer s.catalog.mu.Unlock()

	// A node that resumes in the middle of bakery.enter completes it. The lease has expired by then, so no
	// writer receives that claim.
	received := slices.DeleteFunc(holdIntervals(histories), func(h holdInterval) bool {
		return !slices.ContainsFunc(s.catalog.grants, func(g grant) bool { return g.Ticket == strconv.FormatInt(h.ticket, 10) })
	})
	require.Positive(t, requireCommitsUnderClaim(t, s.catalog.commits, received))
}

// Writers run while some of their sessions are terminated. The traces must show one holder at a
// time, in ticket order, only justified acks, and no commit under a withdrawn claim. The fault
// tests check the subset of these properties that holds for disconnected writers.
func TestBakery_TraceFollowsProtocol(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	dbs := bakeryMesh(t, 3, 18)
	var dsns []string
	for _, db := range dbs {
		db.Exec(t, "UPDATE bakery.self SET tracing = true")
		dsns = append(dsns, db.DSN)
	}

	key := faultKey("traced")
	writers, h := newWriters(t, dsns, 2, 20*time.Second)
	for _, w := range writers {
		w.key, w.retryOnError = key, true
	}

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan struct{})
	go func() {
		defer close(ended)

		for i := 0; sleepContext(ctx, 200*time.Millisecond); i++ {
			//nolint:contextcheck // Exec has its own timeout.
			dbs[i%3].Exec(t, "SELECT pg_terminate_backend(c.pid) FROM bakery.claims c JOIN bakery.self s ON s.node = c.node LIMIT 1")
		}
	}()
	require.NoError(t, runWriters(ctx, 20, writers))

	stop()
	<-ended
	// A session terminated after its commit leaves a claim behind, which is reaped before the next grant.
	held, err := writers[1].claimer.Acquire(t.Context(), key, claim.AcquireOptions{})
	require.NoError(t, err)
	require.NoError(t, writers[1].readAndCommit(t.Context(), held))

	dbs[0].Exec(t, "SELECT pg_terminate_backend(pid) FROM bakery.claims")
	require.NoError(t, runWriters(t.Context(), writers[0].done+1, writers[:1]))
	h.requireSerialized(t)
	var histories [][]traceEvent
	for _, dsn := range dsns {
		steps := readTrace(t, dsn, key.String())
		histories = append(histories, steps)
		require.Positive(t, requireJustifiedAcks(t, steps))
	}

	all := holdIntervals(histories)
	require.GreaterOrEqual(t, requireCommitsUnderClaim(t, h.commits, all), 120)
	requireMutualExclusion(t, h.commits, all)
}

// requireMutualExclusion checks that claims never overlapped, that they entered in ticket order, and
// that no commit used a withdrawn claim.
func requireMutualExclusion(t *testing.T, commits []*commit, all []holdInterval) {
	t.Helper()
	ended := map[int64]string{}
	for i, x := range all {
		ended[x.ticket] = x.end
		if i > 0 {
			before := all[i-1]
			require.Less(t, before.ticket, x.ticket, "%+v after %+v", x, before)
			require.False(t, x.from.Before(before.to), "%+v entered before %+v ended", x, before)
		}
	}

	for _, c := range commits {
		if !c.interrupted {
			// A session that is ended after the commit and before the release leaves its claim to be reaped.
			require.Contains(t, []string{"release", "reap"}, ended[c.Ticket], "%+v", c)
		}
	}
}
