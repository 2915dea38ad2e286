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

// wait takes the node-local lock and then draws tickets until one is granted. After a failure,
// closing the session frees the lock, and either discard or the next writer deletes the claim row.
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

// waitAfter takes the second lock of a claim with a single ticket. It returns errSecondLockBusy if another writer is
// ahead, or if the peers take so long that the lease of the first lock ends.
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

// waitError replaces the error of an interrupted statement with the reason for the interruption.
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

// lock waits for the node-local lock while a second connection monitors its holder.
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

// attempt draws one ticket and waits for its acks. It returns errWithdrawn to request a retry.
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
			return l.yield(ctx, reason)
		}
	}
}

// tryEnter refreshes the peers, pokes them if a poke is due, and enters if no ack is outstanding.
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

// mustGiveWay reports whether a second lock has waited long enough behind a claim on another node.
func (l *bakeryLock) mustGiveWay() bool {
	isAhead := func(p peerView) bool { return !p.acked && !l.canSkip(p) && p.blockingTicket != nil }
	return !l.giveWayAt.IsZero() && l.server.cfg.Now().After(l.giveWayAt) && slices.ContainsFunc(l.peers, isAhead)
}

// pollInterval returns how long to listen before the next refresh.
func (l *bakeryLock) pollInterval() time.Duration {
	return max(time.Millisecond, min(100*time.Millisecond, l.server.cfg.Timing.Probe-l.server.cfg.Now().Sub(l.lastPoke)))
}

// hasAllAcks reports whether every peer has acked or can be skipped.
func (l *bakeryLock) hasAllAcks() bool {
	return !slices.ContainsFunc(l.peers, func(p peerView) bool { return !p.acked && !l.canSkip(p) })
}

// allAcksAnnounced is like hasAllAcks, but also counts notifications since the last refresh.
func (l *bakeryLock) allAcksAnnounced() bool {
	return !slices.ContainsFunc(l.peers, func(p peerView) bool { return !p.acked && !l.acked[p.node] && !l.canSkip(p) })
}

// syncFloor requests every peer's ticket floor and waits for a majority to respond.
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

// isFloorSynced reports whether a majority has responded. Under DeadPeerEscape, every peer must
// instead have responded or been silent for a window.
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

// withdrawalReason returns why the current ticket should be withdrawn, or "" to keep waiting.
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

// withdrawForRetry withdraws the claim and returns errWithdrawn if that succeeds.
func (l *bakeryLock) withdrawForRetry(ctx context.Context, reason string) error {
	l.server.cfg.Logger.Debug().Str("table", l.key.String()).Int64("ticket", l.ticket).Str("reason", reason).Msg("claim withdrawn")
	if err := l.withdraw(ctx); err != nil {
		return err
	}
	return errWithdrawn
}

// yield withdraws the claim and backs off briefly so that other writers can proceed.
func (l *bakeryLock) yield(ctx context.Context, reason string) error {
	if err := l.withdrawForRetry(ctx, reason); !errors.Is(err, errWithdrawn) {
		return err
	}

	select {
	case <-time.After(l.server.cfg.Window / 8):
	case <-ctx.Done():
	}
	return errWithdrawn
}

// reportProgress calls OnWait, at most once per Timing.Monitor.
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

// waitState describes the peer that blocks the claim.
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
