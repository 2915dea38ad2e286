package claim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// otherKeyMessage is logged if writers disagree about a table's name or realm.
const otherKeyMessage = "another writer holds this table under a different key; give all writers the same claim.realm"

// uuidPatience is how long a writer that holds the lock on a table's name waits for the lock on its UUID, before it
// releases the name. It exceeds the bakery's poll interval of at most 100ms. So if a writer on another node holds only
// the UUID and needs the name, that writer notices the conflict first and releases the UUID.
const uuidPatience = 250 * time.Millisecond

// errSecondLockBusy means that a writer got one of a table's two locks (name and UUID), but not the other in time. The
// attempt releases the first lock, and the writer tries again in the opposite order.
var errSecondLockBusy = errors.New("the second lock of the claim is held")

// lockOrder specifies in which order one attempt to acquire a claim takes the table's two locks, on its name and on its
// UUID. The writer queues for the first lock. It then takes the second in the same session, but gives up if that takes
// longer than patience.
type lockOrder struct {
	waitOptions

	// table is the table's key as it was passed to Acquire.
	table Key
	// first is the lock that the writer queues for: the key of either the table's name or its UUID.
	first Key
	// second is the other of the table's two locks, which the writer takes once it has the first. It is nil if the
	// table has no UUID.
	second *Key
	// patience is how long the writer waits for the second lock. Zero takes that lock only if it is free.
	patience time.Duration
}

// acquireLocks acquires a claim that consists of two locks, on the table's name and on its UUID. It calls attempt, the
// mode's way to take locks in a given order, until the result is not errSecondLockBusy. Writers in other languages lock
// only the name. The UUID makes writers exclude each other however they name the table. A key without a UUID locks only
// the name.
//
// If all writers agree on the name, they queue there and find the UUID free. Otherwise a writer releases the name, so
// that it delays nobody, and queues for the UUID. The holder of the UUID never waits for the name, so waits cannot form
// a cycle. It takes the name if that is free, and otherwise releases the UUID and starts again.
func acquireLocks(cfg Config, key Key, opts AcquireOptions, attempt func(lockOrder) (*Claim, error)) (*Claim, error) {
	nameFirst := lockOrder{waitOptions: waitOptions{AcquireOptions: opts, started: cfg.Now()}, table: key, first: key, patience: uuidPatience}
	if key.UUID == "" {
		return attempt(nameFirst)
	}
	nameFirst.second = new(key.byUUID())

	var warning sync.Once
	warn := func(holder string) {
		if holder != "" {
			warning.Do(func() { cfg.Logger.Warn().Stringer("claim_key", key).Str("holder", holder).Msg(otherKeyMessage) })
		}
	}
	uuidFirst := lockOrder{waitOptions: nameFirst.waitOptions, table: key, first: key.byUUID(), second: &key}
	uuidFirst.OnWait = func(w Waiting) {
		warn(w.Holder)
		if opts.OnWait != nil {
			opts.OnWait(w)
		}
	}

	for {
		held, err := attempt(nameFirst)
		if !errors.Is(err, errSecondLockBusy) {
			return held, err
		}

		held, err = attempt(uuidFirst)
		if timeout, ok := errors.AsType[*HeldError](err); ok {
			warn(timeout.Holder)
			timeout.Key = key
		}
		if !errors.Is(err, errSecondLockBusy) {
			return held, err
		}
	}
}

// lockSecond takes the second of a claim's two advisory locks (on the table's name and UUID), o.second, in the session
// that already holds the first. It returns errSecondLockBusy if the lock is not free within o.patience. The server
// measures that time, so that network latency does not count. After an error the caller must discard the session.
func (s *pgServer) lockSecond(ctx context.Context, conn *pgx.Conn, lock lockKey, o lockOrder) error {
	const lockNotAvailable = "55P03"
	sql := fmt.Sprintf("SELECT WHERE pg_try_advisory_lock(%s)", lock)
	if o.patience > 0 {
		sql = fmt.Sprintf("SET LOCAL lock_timeout = %d; SELECT pg_advisory_lock(%s)", o.patience.Milliseconds(), lock)
	}

	// Cancellation would close the connection, and leave the first lock held until the server noticed.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), o.patience+s.cfg.Timing.Verify)
	defer cancel()
	granted, err := conn.Exec(ctx, sql, o.second.String())
	switch pgErr, ok := errors.AsType[*pgconn.PgError](err); {
	case ok && pgErr.Code == lockNotAvailable, err == nil && granted.RowsAffected() == 0:
		return errSecondLockBusy
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("acquire claim %s: %w: %w", o.table, errNoResponse, err)
	case err != nil:
		return fmt.Errorf("acquire claim %s: %w", o.table, err)
	}
	return nil
}

// uuidClaimer wraps the Claimer of a mode that locks both a table's name and its UUID, so that Status reports the two
// locks as one claim.
type uuidClaimer struct{ Claimer }

// Status merges the holders and the waiters of the locks on the table's name and UUID. If different writers hold the
// two locks, or only the UUID is held, it reports the holder of the UUID, with a note that the writers' keys differ.
func (u uuidClaimer) Status(ctx context.Context, key Key) (Status, error) {
	status, err := u.Claimer.Status(ctx, key)
	if err != nil || key.UUID == "" {
		return status, err
	}
	onUUID, err := u.Claimer.Status(ctx, key.byUUID())
	if err != nil {
		return Status{}, err
	}

	status.Waiters = slices.Insert(status.Waiters, 0, onUUID.Waiters...)
	if onUUID.Holder != nil && (status.Holder == nil || status.Holder.Name != onUUID.Holder.Name) {
		status.Holder = onUUID.Holder
		status.Notes = append(status.Notes, otherKeyMessage)
	}
	return status, nil
}
