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
func (s *bakeryLock) wait(ctx, waitCtx context.Context) error {
	if err := s.lock(ctx); err != nil {
		return err
	}

	for {
		err := s.attempt(waitCtx)
		if errors.Is(err, errWithdrawn) {
			continue
		}
		return s.waitError(ctx, waitCtx, err)
	}
}

// waitAfter takes the second lock of a claim with a single ticket. It returns errSecondLockBusy if another writer is
// ahead, or if the peers take so long that the lease of the first lock ends.
func (s *bakeryLock) waitAfter(ctx context.Context, first *bakeryLock, o lockOrder) error {
	s.pid = first.pid
	s.peers = slices.Clone(first.peers)
	s.giveWayAt = s.server.cfg.Now().Add(o.patience)
	leaseCtx, cancel := context.WithTimeout(ctx, s.server.cfg.Window/2)
	defer cancel()

	if err := s.server.lockSecond(ctx, s.conn, bakeryOwnerKey, o); err != nil {
		return err
	}
	err := s.attempt(leaseCtx)
	if errors.Is(err, errWithdrawn) || leaseCtx.Err() != nil {
		err = errSecondLockBusy
	}
	return s.waitError(ctx, ctx, err)
}

// waitError replaces the error of an interrupted statement with the reason for the interruption.
func (s *bakeryLock) waitError(ctx, waitCtx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("acquire claim %s: %w", s.key, context.Cause(ctx))
	case waitCtx.Err() != nil:
		return s.waitState().heldError(s.key, s.server.cfg.Now().Sub(s.opts.started))
	case errors.Is(err, context.DeadlineExceeded):
		// The statement itself timed out, so the state of the claim is unknown.
		return fmt.Errorf("acquire claim %s: %w: %w", s.key, errPaused, err)
	}
	return fmt.Errorf("acquire claim %s: %w", s.key, err)
}

// lock waits for the node-local lock while a second connection monitors its holder.
func (s *bakeryLock) lock(ctx context.Context) error {
	w := &pgWait{server: s.server, key: s.key, conn: s.conn, opts: s.opts}
	w.block = func(ctx context.Context) error {
		_, err := s.conn.Exec(ctx, "SELECT bakery.lock($1::text)", s.key.String())
		return err //nolint:wrapcheck // pgWait names the key.
	}
	w.observe = func(ctx context.Context, sideConn *pgx.Conn) (waitState, error) {
		state, owner, err := s.server.observeLock(ctx, sideConn, bakeryOwnerKey, s.key.String(), s.pid)
		if err != nil {
			return state, err
		}
		state.missing = !state.queued && owner != s.pid

		var holder string
		var since *float64
		err = sideConn.QueryRow(ctx, "SELECT o.holder, extract(epoch FROM clock_timestamp() - o.since)::float8 FROM bakery.local_owner($1::text) o",
			s.key.String()).Scan(&holder, &since)
		if err == nil && since != nil {
			state.Holder = fmt.Sprintf("%s (server process %d)", holder, owner)
			state.HeldFor = time.Duration(*since * float64(time.Second))
		}
		return state, nil
	}

	return w.run(ctx)
}

// attempt draws one ticket and waits for its acks. It returns errWithdrawn to request a retry.
func (s *bakeryLock) attempt(ctx context.Context) error {
	// Synchronize with a majority first, so that the ticket is higher than any ever granted.
	if err := s.syncFloor(ctx); err != nil {
		return err
	}
	if err := s.insertClaim(ctx); err != nil {
		return err
	}

	// If contact lapsed during the insert, the peers may have skipped this node, and the ticket may
	// be too low.
	if !s.hasLease() {
		return s.withdrawForRetry(ctx, "the claim took too long to insert")
	}

	claimed := s.server.cfg.Now()
	for first := true; ; first = false {
		// After the first pass, wait for a new notification or the poll interval to avoid spinning.
		if err := s.waitForAcks(ctx, s.ticket, s.pollInterval(), first); err != nil {
			return err
		}
		entered, err := s.tryEnter(ctx)
		if err != nil || entered {
			return err
		}

		if s.mustGiveWay() {
			return errSecondLockBusy
		}
		s.reportProgress()
		if reason := s.withdrawalReason(s.server.cfg.Now().Sub(claimed)); reason != "" {
			return s.yield(ctx, reason)
		}
	}
}

// tryEnter refreshes the peers, pokes them if a poke is due, and enters if no ack is outstanding.
func (s *bakeryLock) tryEnter(ctx context.Context) (entered bool, err error) {
	s.checkedAt = s.server.cfg.Now()
	pokeDue := s.checkedAt.Sub(s.lastPoke) >= s.server.cfg.Timing.Probe
	exists, err := s.refresh(ctx, s.ticket, pokeDue)
	switch {
	case err != nil:
		return false, err
	case pokeDue && !exists:
		return false, errWithdrawn // An operator deleted the claim.
	case !s.hasLease():
		return false, s.withdrawForRetry(ctx, "no contact with a majority")
	case !s.hasAllAcks():
		return false, nil
	}
	return s.enter(ctx)
}

// mustGiveWay reports whether a second lock has waited long enough behind a claim on another node.
func (s *bakeryLock) mustGiveWay() bool {
	isAhead := func(p peerView) bool { return !p.acked && !s.canSkip(p) && p.blockingTicket != nil }
	return !s.giveWayAt.IsZero() && s.server.cfg.Now().After(s.giveWayAt) && slices.ContainsFunc(s.peers, isAhead)
}

// pollInterval returns how long to listen before the next refresh.
func (s *bakeryLock) pollInterval() time.Duration {
	return max(time.Millisecond, min(100*time.Millisecond, s.server.cfg.Timing.Probe-s.server.cfg.Now().Sub(s.lastPoke)))
}

// hasAllAcks reports whether every peer has acked or can be skipped.
func (s *bakeryLock) hasAllAcks() bool {
	return !slices.ContainsFunc(s.peers, func(p peerView) bool { return !p.acked && !s.canSkip(p) })
}

// allAcksAnnounced is like hasAllAcks, but also counts notifications since the last refresh.
func (s *bakeryLock) allAcksAnnounced() bool {
	return !slices.ContainsFunc(s.peers, func(p peerView) bool { return !p.acked && !s.acked[p.node] && !s.canSkip(p) })
}

// syncFloor requests every peer's ticket floor and waits for a majority to respond.
func (s *bakeryLock) syncFloor(ctx context.Context) error {
	if s.disabled&protectResync != 0 {
		for _, node := range s.nodes() {
			s.contacts.recordResponse(node, s.server.cfg.Now())
		}
	}

	// After such recent contact with a majority, no claim can have been granted without this node's
	// ack, so the local floor is current.
	if s.contacts.hasMajority(s.nodes(), s.server.cfg.Window/4) {
		return ctx.Err() //nolint:wrapcheck // waitError adds the cause.
	}

	for {
		clear(s.sent)
		clear(s.acked)
		sent := s.server.cfg.Now()
		if err := s.queryValue(ctx, "contact peers", &s.hello, "SELECT bakery.hello($1::text)", s.key.String()); err != nil {
			return err
		}

		resendAt := sent.Add(max(s.server.cfg.Window/8, time.Second))
		for s.server.cfg.Now().Before(resendAt) {
			s.sent[0] = sent
			if _, err := s.refresh(ctx, s.hello, false); err != nil {
				return err
			}
			if s.isFloorSynced() {
				return nil
			}
			s.reportProgress()
			if err := s.waitForAcks(ctx, s.hello, 100*time.Millisecond, false); err != nil {
				return err
			}
		}
	}
}

// isFloorSynced reports whether a majority has responded. Under DeadPeerEscape, every peer must
// instead have responded or been silent for a window.
func (s *bakeryLock) isFloorSynced() bool {
	if s.server.cfg.DeadPeer != DeadPeerEscape {
		return s.hasMajority(s.server.cfg.Window / 4)
	}
	for _, p := range s.peers {
		if p.poke == nil && !s.canSkip(p) {
			return false
		}
	}
	return true
}

// withdrawalReason returns why the current ticket should be withdrawn, or "" to keep waiting.
func (s *bakeryLock) withdrawalReason(waited time.Duration) string {
	window := s.server.cfg.Window
	if waited < window/2 {
		return ""
	}

	for _, p := range s.peers {
		if p.acked || s.canSkip(p) {
			continue
		}
		switch silence := s.contacts.silentFor(p.node); {
		case silence >= window:
			// Other nodes may still reach the peer. Keeping the ticket would block their writers too.
			return fmt.Sprintf("node %s is silent and may not be skipped", p.name)
		case silence < window/4 && len(s.contacts.inContact([]int{p.node}, window/2)) == 0:
			// A live peer that ignores pokes has missed the claim row. Only a new row will reach it.
			return fmt.Sprintf("node %s is alive but not responding", p.name)
		}
	}
	return ""
}

// withdrawForRetry withdraws the claim and returns errWithdrawn if that succeeds.
func (s *bakeryLock) withdrawForRetry(ctx context.Context, reason string) error {
	s.server.cfg.Logger.Debug().Str("table", s.key.String()).Int64("ticket", s.ticket).Str("reason", reason).Msg("claim withdrawn")
	if err := s.withdraw(ctx); err != nil {
		return err
	}
	return errWithdrawn
}

// yield withdraws the claim and backs off briefly so that other writers can proceed.
func (s *bakeryLock) yield(ctx context.Context, reason string) error {
	if err := s.withdrawForRetry(ctx, reason); !errors.Is(err, errWithdrawn) {
		return err
	}

	select {
	case <-time.After(s.server.cfg.Window / 8):
	case <-ctx.Done():
	}
	return errWithdrawn
}

// reportProgress calls OnWait, at most once per Timing.Monitor.
func (s *bakeryLock) reportProgress() {
	now := s.server.cfg.Now()
	if s.opts.OnWait == nil || now.Sub(s.lastReport) < s.server.cfg.Timing.Monitor {
		return
	}
	if s.lastReport.IsZero() && now.Sub(s.opts.started) < monitorDelay {
		return
	}

	s.lastReport = now
	state := s.waitState()
	state.Elapsed = now.Sub(s.opts.started)
	s.opts.OnWait(state.Waiting)
}

// waitState describes the peer that blocks the claim.
func (s *bakeryLock) waitState() waitState {
	state := waitState{queued: true}
	for _, p := range s.peers {
		if p.acked || s.canSkip(p) {
			continue
		}
		if p.blockingTicket != nil {
			return waitState{queued: true, Waiting: Waiting{Holder: *p.blockingHolder, HeldFor: p.blockingFor,
				Detail: fmt.Sprintf("waiting for %s: ticket %d, held by %s for %s", p.name, *p.blockingTicket, *p.blockingHolder, roundDuration(p.blockingFor))}}
		}

		detail := fmt.Sprintf("waiting for %s: no ack yet", p.name)
		if silence := s.contacts.silentFor(p.node); silence > s.server.cfg.Window/4 {
			detail = fmt.Sprintf("waiting for %s: no heartbeat for %s, claim.dead_peer is %s", p.name, roundDuration(silence), s.server.cfg.DeadPeer)
		}
		state.Detail = cmp.Or(state.Detail, detail)
	}
	return state
}
