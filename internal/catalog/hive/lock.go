package hive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	hms "github.com/beltran/gohive/hive_metastore"
	"github.com/google/uuid"

	"compactor/internal/catalog"
)

const (
	// lockPoll is short because the metastore grants a queued lock only when its owner checks it.
	// Writers further back in the queue wait for that check, too.
	lockPoll = 100 * time.Millisecond

	// cleanupTimeout bounds the requests that must be sent even after a cancellation.
	cleanupTimeout = 10 * time.Second
)

// tableLock is the exclusive table lock under which Iceberg Java, PyIceberg and Trino commit. It
// belongs to no connection, so release must be called even if acquire fails.
type tableLock struct {
	backend *backend
	name    tableName
	agent   string // unique, so that the lock can be found without its ID

	requested bool  // whether the request may have reached the metastore
	failed    bool  // whether the metastore responded to the request with an error
	id        int64 // 0 until it is known
}

func (b *backend) newLock(name tableName) *tableLock {
	return &tableLock{backend: b, name: name, agent: "compactor-" + uuid.NewString()}
}

// acquire waits for the lock, at most for the catalog's timeout.
func (l *tableLock) acquire(ctx context.Context) error {
	response, err := l.request(ctx)
	if err != nil {
		return fmt.Errorf("request metastore lock: %w", err)
	}

	ctx, cancel := context.WithTimeout(ctx, l.backend.dialer.timeout)
	defer cancel()
	for err == nil && response.State == hms.LockState_WAITING {
		if err = waitForPoll(ctx); err == nil {
			response, err = l.backend.api().CheckLock(ctx, &hms.CheckLockRequest{Lockid: l.id}) // Also a heartbeat.
		}
	}

	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return catalog.WithAdvice(
			fmt.Errorf("wait for metastore lock: %w", err),
			"another writer holds the table's lock: find it with SHOW LOCKS, or in the HIVE_LOCKS table of the metastore's database",
		)
	case err != nil:
		return fmt.Errorf("wait for metastore lock: %w", err)
	case response.State != hms.LockState_ACQUIRED:
		return fmt.Errorf("the metastore did not grant lock %d: its state is %s", l.id, response.State)
	}
	return nil
}

func (l *tableLock) request(ctx context.Context) (*hms.LockResponse, error) {
	conn, err := l.backend.dialer.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.close()

	component := hms.NewLockComponent()
	component.Type = hms.LockType_EXCLUSIVE
	component.Level = hms.LockLevel_TABLE
	component.Dbname = l.name.database
	component.Tablename = &l.name.table
	user, _, _ := strings.Cut(l.backend.dialer.ugi, ":")
	host, _ := os.Hostname() // It only labels the lock.

	l.requested = true
	response, err := hms.NewThriftHiveMetastoreClient(conn).Lock(ctx, &hms.LockRequest{
		Component: []*hms.LockComponent{component}, User: cmp.Or(user, "compactor"), Hostname: cmp.Or(host, "unknown"), AgentInfo: l.agent,
	})
	if isThriftException(err) {
		l.failed = true
		return nil, catalog.WithAdvice(err, "if no writer uses metastore locks, set the table property "+lockKey+"=false")
	}
	if err != nil {
		return nil, err //nolint:wrapcheck // acquire wraps the error.
	}
	l.id = response.Lockid
	return response, nil
}

// heartbeat verifies that the lock still exists, and extends it by the metastore's hive.txn.timeout.
func (l *tableLock) heartbeat(ctx context.Context) error {
	if err := l.backend.api().Heartbeat(ctx, &hms.HeartbeatRequest{Lockid: &l.id}); err != nil {
		return fmt.Errorf("renew metastore lock %d: %w", l.id, err)
	}
	return nil
}

// release removes the lock, whether held or queued, even if ctx is done. A failure is logged, because
// it does not affect the outcome of the commit.
func (l *tableLock) release(ctx context.Context) {
	if !l.requested {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()

	for err := l.unlock(ctx); err != nil; err = l.unlock(ctx) {
		if waitForPoll(ctx) != nil {
			l.backend.log.Warn().Err(err).Str("table", l.name.database+"."+l.name.table).Str("agent_info", l.agent).
				Msg("metastore lock may not have been released; writers wait until it expires")
			return
		}
	}
}

// unlock makes one attempt to remove the lock. It is safe to retry.
func (l *tableLock) unlock(ctx context.Context) error {
	if l.id == 0 {
		if err := l.findID(ctx); err != nil {
			if l.failed {
				return nil // The request is over, so no lock can appear later.
			}
			return err
		}
	}

	err := l.backend.api().Unlock(ctx, &hms.UnlockRequest{Lockid: l.id})
	if _, gone := errors.AsType[*hms.NoSuchLockException](err); err != nil && !gone {
		return fmt.Errorf("release metastore lock %d: %w", l.id, err)
	}
	return nil
}

// findID looks up a lock whose request returned no ID.
func (l *tableLock) findID(ctx context.Context) error {
	response, err := l.backend.api().ShowLocks(ctx, &hms.ShowLocksRequest{Dbname: &l.name.database, Tablename: &l.name.table})
	if err != nil {
		return fmt.Errorf("list metastore locks: %w", err)
	}
	for _, lock := range response.Locks {
		if lock.GetAgentInfo() == l.agent {
			l.id = lock.Lockid
			return nil
		}
	}
	return errors.New("the lock request got no response and may still be in progress")
}

func waitForPoll(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(lockPoll):
		return nil
	}
}
