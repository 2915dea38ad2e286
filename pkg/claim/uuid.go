package claim

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
)

const (
	// otherKeyMessage is logged if writers disagree about a table's name or realm.
	otherKeyMessage = "another writer holds this table under a different key; give all writers the same claim.realm"

	// minUUIDTimeout leaves time to acquire a free UUID if the name was granted just before the timeout.
	minUUIDTimeout = 5 * time.Second
)

// uuidClaimer makes writers exclude each other however they name a table. After the claim on the
// name, which is all that writers in other languages take, it acquires a second claim on the table's
// UUID. Nobody waits for a name while holding its UUID, so the two cannot deadlock. If all writers
// agree on the name, the UUID is always free.
type uuidClaimer struct {
	Claimer
	log zerolog.Logger
}

func (u uuidClaimer) Acquire(ctx context.Context, key Key, opts AcquireOptions) (*Claim, error) {
	onName, err := u.Claimer.Acquire(ctx, key, opts)
	if err != nil || key.UUID == "" {
		return onName, err
	}

	// The second claim's context descends from the first, so it ends if either claim is lost.
	onUUID, err := u.acquireUUID(onName, opts)
	if err != nil {
		return nil, errors.Join(err, onName.Release(ctx))
	}

	both := *onName
	both.onUUID = onUUID
	both.ctx = onUUID.ctx
	both.waited = onName.waited + onUUID.waited
	both.acquiredAt = onUUID.acquiredAt
	both.untrack = func(*Claim) { onName.untrack(onName) }
	return &both, nil
}

// acquireUUID acquires the second claim. Progress and errors describe both waits as one.
func (u uuidClaimer) acquireUUID(onName *Claim, opts AcquireOptions) (*Claim, error) {
	var warning sync.Once
	warn := func(holder string) {
		if holder != "" {
			warning.Do(func() { u.log.Warn().Str("claim_key", onName.reference).Str("holder", holder).Msg(otherKeyMessage) })
		}
	}

	onUUID, err := u.Claimer.Acquire(onName.ctx, onName.key.byUUID(), AcquireOptions{
		Timeout: max(opts.Timeout-onName.waited, min(opts.Timeout, minUUIDTimeout)),
		OnWait: func(w Waiting) {
			warn(w.Holder)
			if w.Elapsed += onName.waited; opts.OnWait != nil {
				opts.OnWait(w)
			}
		},
	})
	if held, ok := errors.AsType[*HeldError](err); ok {
		warn(held.Holder)
		held.Key = onName.key
		held.Waited += onName.waited
	}
	return onUUID, err
}

func (u uuidClaimer) Status(ctx context.Context, key Key) (Status, error) {
	status, err := u.Claimer.Status(ctx, key)
	if err != nil || key.UUID == "" {
		return status, err
	}
	onUUID, err := u.Claimer.Status(ctx, key.byUUID())
	if err != nil {
		return Status{}, err
	}
	if onUUID.Holder == nil || status.Holder != nil && status.Holder.Name == onUUID.Holder.Name {
		return status, nil
	}

	// The holder of the name, if any, is waiting for the UUID.
	status.Holder = onUUID.Holder
	status.Waiters = slices.Concat(onUUID.Waiters, status.Waiters)
	status.Notes = append(status.Notes, otherKeyMessage)
	return status, nil
}
