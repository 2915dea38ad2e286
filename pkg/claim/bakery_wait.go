package claim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// wait blocks until the claim on l.key is granted. It queues for the advisory lock that orders this node's writers, and
// then draws tickets until the other nodes acknowledge one. ctx is the caller's context, and waitCtx is ctx with the
// timeout of Acquire. wait returns a *HeldError if that timeout expires.
//
// After a failure the caller must discard the session. That frees the advisory lock, and either the caller or the next
// writer deletes the claim row.
func (l *bakeryLock) wait(ctx, waitCtx context.Context) error {
	if err := l.lock(ctx); err != nil {
		return err
	}

	for {
		err := l.attempt(waitCtx)
		if errors.Is(err, errWithdrawn) {
			continue
		}
		return l.waitError(ctx, waitCtx, err)
	}
}

// waitAfter acquires l as the second of a claim's two locks (the table's name and its UUID), in the session that
// already holds first. It draws only one ticket and waits only briefly, because nothing renews the first lock during
// the wait. It returns errSecondLockBusy if another writer is still ahead after o.patience, if the ticket is withdrawn,
// or if the other nodes take half a window to acknowledge it.
func (l *bakeryLock) waitAfter(ctx context.Context, first *bakeryLock, o lockOrder) error {
	l.pid = first.pid
	l.peers = slices.Clone(first.peers)
	l.giveWayAt = l.server.cfg.Now().Add(o.patience)
	leaseCtx, cancel := context.WithTimeout(ctx, l.server.cfg.Window/2)
	defer cancel()

	if err := l.server.lockSecond(ctx, l.conn, bakeryOwnerKey, o); err != nil {
		return err
	}
	err := l.attempt(leaseCtx)
	if errors.Is(err, errWithdrawn) || leaseCtx.Err() != nil {
		err = errSecondLockBusy
	}
	return l.waitError(ctx, ctx, err)
}

// waitError turns err, the result of a wait, into the error for Acquire; nil stays nil. waitCtx is ctx with the timeout
// of Acquire. The error says why the wait was interrupted: the cancellation if ctx is done, a *HeldError if only
// waitCtx has timed out, and errPaused if a single statement timed out.
func (l *bakeryLock) waitError(ctx, waitCtx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("acquire claim %s: %w", l.key, context.Cause(ctx))
	case waitCtx.Err() != nil:
		return l.waitState().heldError(l.key, l.server.cfg.Now().Sub(l.opts.started))
	case errors.Is(err, context.DeadlineExceeded):
		// The statement itself timed out, so the state of the claim is unknown.
		return fmt.Errorf("acquire claim %s: %w: %w", l.key, errPaused, err)
	}
	return fmt.Errorf("acquire claim %s: %w", l.key, err)
}

// lock waits for the advisory lock that orders this node's writers of the table. A writer must hold that lock before it
// draws a ticket. During the wait, a second connection looks up the holder for progress reports.
func (l *bakeryLock) lock(ctx context.Context) error {
	w := &pgWait{server: l.server, key: l.key, conn: l.conn, opts: l.opts}
	w.block = func(ctx context.Context) error {
		_, err := l.conn.Exec(ctx, "SELECT bakery.lock($1::text)", l.key.String())
		return err //nolint:wrapcheck // pgWait names the key.
	}
	w.observe = func(ctx context.Context, sideConn *pgx.Conn) (waitState, error) {
		state, owner, err := l.server.observeLock(ctx, sideConn, bakeryOwnerKey, l.key.String(), l.pid)
		if err != nil {
			return state, err
		}
		state.missing = !state.queued && owner != l.pid

		var holder string
		var since *float64
		err = sideConn.QueryRow(ctx, "SELECT o.holder, extract(epoch FROM clock_timestamp() - o.since)::float8 FROM bakery.local_owner($1::text) o",
			l.key.String()).Scan(&holder, &since)
		if err == nil && since != nil {
			state.Holder = fmt.Sprintf("%s (server process %d)", holder, owner)
			state.HeldFor = time.Duration(*since * float64(time.Second))
		}
		return state, nil
	}

	return w.run(ctx)
}

// attempt draws one ticket and waits until the other nodes have acknowledged it. It returns nil once the claim is
// granted. errWithdrawn means that the ticket was given up, and that the caller may call attempt again.
// errSecondLockBusy means that l is the second of a claim's two locks (name and UUID), and that another writer is
// ahead.
func (l *bakeryLock) attempt(ctx context.Context) error {
	// Synchronize with a majority first, so that the ticket is higher than any ever granted.
	if err := l.syncFloor(ctx); err != nil {
		return err
	}
	if err := l.insertClaim(ctx); err != nil {
		return err
	}

	// If contact lapsed during the insert, the peers may have skipped this node, and the ticket may
	// be too low.
	if !l.hasLease() {
		return l.withdrawForRetry(ctx, "the claim took too long to insert")
	}

	// Wait for the acks, and try to enter whenever they may be complete. Give up the ticket if it cannot be granted and
	// would only block other writers.
	claimed := l.server.cfg.Now()
	for first := true; ; first = false {
		// After the first pass, wait for a new notification or the poll interval to avoid spinning.
		if err := l.waitForAcks(ctx, l.ticket, l.pollInterval(), first); err != nil {
			return err
		}
		entered, err := l.tryEnter(ctx)
		if err != nil || entered {
			return err
		}

		if l.mustGiveWay() {
			return errSecondLockBusy
		}
		l.reportProgress()
		if reason := l.withdrawalReason(l.server.cfg.Now().Sub(claimed)); reason != "" {
			return l.withdrawAndBackOff(ctx, reason)
		}
	}
}

// tryEnter checks once whether the waiting claim can be granted, and reports whether it now is. That requires every
// other node to have acknowledged it or to count as dead. tryEnter also sends the nodes a liveness request if one is
// due. It returns errWithdrawn if the ticket is gone: an operator has deleted it, or tryEnter gave it up because no
// majority is in contact.
func (l *bakeryLock) tryEnter(ctx context.Context) (entered bool, err error) {
	l.checkedAt = l.server.cfg.Now()
	pokeDue := l.checkedAt.Sub(l.lastPoke) >= l.server.cfg.Timing.Probe
	exists, err := l.refresh(ctx, l.ticket, pokeDue)
	switch {
	case err != nil:
		return false, err
	case pokeDue && !exists:
		return false, errWithdrawn // An operator deleted the claim.
	case !l.hasLease():
		return false, l.withdrawForRetry(ctx, "no contact with a majority")
	case !l.hasAllAcks():
		return false, nil
	}
	return l.enter(ctx)
}

// mustGiveWay reports whether l, as the second of a claim's two locks (name and UUID), should stop waiting so that the
// writer can release the first. That is the case once l.giveWayAt has passed and a claim on another node is still
// ahead. It is always false for a first lock.
func (l *bakeryLock) mustGiveWay() bool {
	isAhead := func(p peerView) bool { return !p.acked && !l.canSkip(p) && p.blockingTicket != nil }
	return !l.giveWayAt.IsZero() && l.server.cfg.Now().After(l.giveWayAt) && slices.ContainsFunc(l.peers, isAhead)
}

// pollInterval returns how long a waiting writer listens for acknowledgments before it queries the state of the other
// nodes again. That is the time until the next liveness request is due, but at least 1ms and at most 100ms.
func (l *bakeryLock) pollInterval() time.Duration {
	return max(time.Millisecond, min(100*time.Millisecond, l.server.cfg.Timing.Probe-l.server.cfg.Now().Sub(l.lastPoke)))
}

// hasAllAcks reports whether, as of the last query, every other node has acknowledged the ticket or counts as dead.
func (l *bakeryLock) hasAllAcks() bool {
	return !slices.ContainsFunc(l.peers, func(p peerView) bool { return !p.acked && !l.canSkip(p) })
}

// allAcksAnnounced reports whether every other node has acknowledged the ticket or counts as dead. It includes the
// acknowledgments that NOTIFY has announced but that no query has read yet.
func (l *bakeryLock) allAcksAnnounced() bool {
	return !slices.ContainsFunc(l.peers, func(p peerView) bool { return !p.acked && !l.acked[p.node] && !l.canSkip(p) })
}

// syncFloor ensures that the next ticket of this node is higher than every ticket that has been granted for the table.
// A node that was cut off may have missed claims, and too low a ticket would go ahead of the holder's.
//
// It asks every other node for its floor, the highest ticket that the node has seen for the table. Each response raises
// the local floor, which a new ticket must exceed. syncFloor waits until enough nodes have responded, normally a
// majority, or until ctx is done. No request is needed if a majority was in contact within a quarter of a window.
func (l *bakeryLock) syncFloor(ctx context.Context) error {
	if l.disabled&protectResync != 0 {
		for _, node := range l.nodes() {
			l.contacts.recordResponse(node, l.server.cfg.Now())
		}
	}

	// After such recent contact with a majority, no claim can have been granted without this node's
	// ack, so the local floor is current.
	if l.contacts.hasMajority(l.nodes(), l.server.cfg.Window/4) {
		return ctx.Err() //nolint:wrapcheck // waitError adds the cause.
	}

	// Send a hello, which requests the floors, and poll for the responses. Repeat it until enough peers respond.
	for {
		clear(l.sent)
		clear(l.acked)
		sent := l.server.cfg.Now()
		if err := l.queryValue(ctx, "contact peers", &l.hello, "SELECT bakery.hello($1::text)", l.key.String()); err != nil {
			return err
		}

		resendAt := sent.Add(max(l.server.cfg.Window/8, time.Second))
		for l.server.cfg.Now().Before(resendAt) {
			l.sent[0] = sent
			if _, err := l.refresh(ctx, l.hello, false); err != nil {
				return err
			}
			if l.isFloorSynced() {
				return nil
			}
			l.reportProgress()
			if err := l.waitForAcks(ctx, l.hello, 100*time.Millisecond, false); err != nil {
				return err
			}
		}
	}
}

// isFloorSynced reports whether enough nodes have reported the highest ticket that they have seen for the table, so
// that a higher ticket may be drawn. A majority must have responded within a quarter of a window. Under DeadPeerEscape,
// every other node must instead have responded or been silent for a window.
func (l *bakeryLock) isFloorSynced() bool {
	if l.server.cfg.DeadPeer != DeadPeerEscape {
		return l.hasMajority(l.server.cfg.Window / 4)
	}
	for _, p := range l.peers {
		if p.poke == nil && !l.canSkip(p) {
			return false
		}
	}
	return true
}

// withdrawalReason decides whether a waiting writer should give up its ticket and draw a new one. waited is the age of
// the ticket. It returns the reason for the log, or "" to keep waiting. After half a window, a ticket is given up if a
// node that has not acknowledged it is in one of two states. Either the node has been silent for a window, but the
// DeadPeer policy does not allow continuing without it. Or the node is alive, but seems to have missed the claim row.
func (l *bakeryLock) withdrawalReason(waited time.Duration) string {
	window := l.server.cfg.Window
	if waited < window/2 {
		return ""
	}

	for _, p := range l.peers {
		if p.acked || l.canSkip(p) {
			continue
		}
		switch silence := l.contacts.silentFor(p.node); {
		case silence >= window:
			// Other nodes may still reach the peer. Keeping the ticket would block their writers too.
			return fmt.Sprintf("node %s is silent and may not be skipped", p.name)
		case silence < window/4 && len(l.contacts.inContact([]int{p.node}, window/2)) == 0:
			// A live peer that ignores pokes has missed the claim row. Only a new row will reach it.
			return fmt.Sprintf("node %s is alive but not responding", p.name)
		}
	}
	return ""
}

// withdrawForRetry gives up the current ticket and logs the reason. It never returns nil: the result is errWithdrawn,
// which tells the caller to draw a new ticket, or the error of the statement.
func (l *bakeryLock) withdrawForRetry(ctx context.Context, reason string) error {
	l.server.cfg.Logger.Debug().Str("table", l.key.String()).Int64("ticket", l.ticket).Str("reason", reason).Msg("claim withdrawn")
	if err := l.withdraw(ctx); err != nil {
		return err
	}
	return errWithdrawn
}

// withdrawAndBackOff gives up the current ticket and sleeps for an eighth of a window, so that writers on other nodes
// can proceed. It returns errWithdrawn, which tells the caller to draw a new ticket, or the error of the statement.
func (l *bakeryLock) withdrawAndBackOff(ctx context.Context, reason string) error {
	if err := l.withdrawForRetry(ctx, reason); !errors.Is(err, errWithdrawn) {
		return err
	}

	select {
	case <-time.After(l.server.cfg.Window / 8):
	case <-ctx.Done():
	}
	return errWithdrawn
}

// reportProgress tells AcquireOptions.OnWait which node the writer is waiting for. It does so at most once per
// Timing.Monitor, and not during the first monitorDelay of the wait.
func (l *bakeryLock) reportProgress() {
	now := l.server.cfg.Now()
	if l.opts.OnWait == nil || now.Sub(l.lastReport) < l.server.cfg.Timing.Monitor {
		return
	}
	if l.lastReport.IsZero() && now.Sub(l.opts.started) < monitorDelay {
		return
	}

	l.lastReport = now
	state := l.waitState()
	state.Elapsed = now.Sub(l.opts.started)
	l.opts.OnWait(state.Waiting)
}

// waitState describes why the claim has not been granted yet, for progress reports and timeout errors. It names a
// writer on another node that is ahead, or else the first node whose acknowledgment is missing.
func (l *bakeryLock) waitState() waitState {
	state := waitState{queued: true}
	for _, p := range l.peers {
		if p.acked || l.canSkip(p) {
			continue
		}
		if p.blockingTicket != nil {
			return waitState{queued: true, Waiting: Waiting{Holder: *p.blockingHolder, HeldFor: p.blockingFor,
				Detail: fmt.Sprintf("waiting for %s: ticket %d, held by %s for %s", p.name, *p.blockingTicket, *p.blockingHolder, roundDuration(p.blockingFor))}}
		}

		detail := fmt.Sprintf("waiting for %s: no ack yet", p.name)
		if silence := l.contacts.silentFor(p.node); silence > l.server.cfg.Window/4 {
			detail = fmt.Sprintf("waiting for %s: no heartbeat for %s, claim.dead_peer is %s", p.name, roundDuration(silence), l.server.cfg.DeadPeer)
		}
		state.Detail = cmp.Or(state.Detail, detail)
	}
	return state
}
