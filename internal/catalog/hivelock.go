package catalog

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
)

const (
	// hiveLockPoll is short because the metastore grants a queued lock only when its owner checks it.
	// Writers further back in the queue wait for that check, too.
	hiveLockPoll = 100 * time.Millisecond

	// hiveCleanupTimeout bounds the requests that must be sent even after a cancellation.
	hiveCleanupTimeout = 10 * time.Second
)

// hiveLock is the exclusive table lock under which Iceberg Java, PyIceberg and Trino commit. It
// belongs to no connection, so release must be called even if acquire fails.
type hiveLock struct {
	metastore *hiveMetastore
	name      hiveName
	agent     string // unique, so that the lock can be found without its ID

	requested bool  // whether the request may have reached the metastore
	failed    bool  // whether the metastore responded to the request with an error
	id        int64 // 0 until it is known
}

func (m *hiveMetastore) newLock(name hiveName) *hiveLock {
	return &hiveLock{metastore: m, name: name, agent: "compactor-" + uuid.NewString()}
}

// acquire waits for the lock, at most for the catalog's timeout.
func (l *hiveLock) acquire(ctx context.Context) error {
	response, err := l.request(ctx)
	if err != nil {
		return fmt.Errorf("request metastore lock: %w", err)
	}

	ctx, cancel := context.WithTimeout(ctx, l.metastore.dialer.timeout)
	defer cancel()
	for err == nil && response.State == hms.LockState_WAITING {
		if err = waitForPoll(ctx); err == nil {
			response, err = l.metastore.api().CheckLock(ctx, &hms.CheckLockRequest{Lockid: l.id}) // Also a heartbeat.
		}
	}

	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return &hintError{
			err:  fmt.Errorf("wait for metastore lock: %w", err),
			hint: "another writer holds the table's lock: find it with SHOW LOCKS, or in the HIVE_LOCKS table of the metastore's database",
		}
	case err != nil:
		return fmt.Errorf("wait for metastore lock: %w", err)
	case response.State != hms.LockState_ACQUIRED:
		return fmt.Errorf("the metastore did not grant lock %d: its state is %s", l.id, response.State)
	}
	return nil
}

func (l *hiveLock) request(ctx context.Context) (*hms.LockResponse, error) {
	conn, err := l.metastore.dialer.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.close()

	component := hms.NewLockComponent()
	component.Type, component.Level = hms.LockType_EXCLUSIVE, hms.LockLevel_TABLE
	component.Dbname, component.Tablename = l.name.database, &l.name.table
	user, _, _ := strings.Cut(l.metastore.dialer.ugi, ":")
	host, _ := os.Hostname() // It only labels the lock.

	l.requested = true
	response, err := hms.NewThriftHiveMetastoreClient(conn).Lock(ctx, &hms.LockRequest{
		Component: []*hms.LockComponent{component}, User: cmp.Or(user, "compactor"), Hostname: cmp.Or(host, "unknown"), AgentInfo: l.agent,
	})
	if isThriftException(err) {
		l.failed = true
		return nil, &hintError{err: err, hint: "if no writer uses metastore locks, set the table property " + hiveLockKey + "=false"}
	}
	if err != nil {
		return nil, err //nolint:wrapcheck // acquire wraps the error.
	}
	l.id = response.Lockid
	return response, nil
}

// heartbeat verifies that the lock still exists, and extends it by the metastore's hive.txn.timeout.
func (l *hiveLock) heartbeat(ctx context.Context) error {
	if err := l.metastore.api().Heartbeat(ctx, &hms.HeartbeatRequest{Lockid: &l.id}); err != nil {
		return fmt.Errorf("renew metastore lock %d: %w", l.id, err)
	}
	return nil
}

// release removes the lock, whether held or queued, even if ctx is done. A failure is logged, because
// it does not affect the outcome of the commit.
func (l *hiveLock) release(ctx context.Context) {
	if !l.requested {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), hiveCleanupTimeout)
	defer cancel()

	for err := l.unlock(ctx); err != nil; err = l.unlock(ctx) {
		if waitForPoll(ctx) != nil {
			l.metastore.log.Warn().Err(err).Str("table", l.name.database+"."+l.name.table).Str("agent_info", l.agent).
				Msg("metastore lock may not have been released; writers wait until it expires")
			return
		}
	}
}

// unlock makes one attempt to remove the lock. It is safe to retry.
func (l *hiveLock) unlock(ctx context.Context) error {
	if l.id == 0 {
		if err := l.findID(ctx); err != nil {
			if l.failed {
				return nil // The request is over, so no lock can appear later.
			}
			return err
		}
	}

	err := l.metastore.api().Unlock(ctx, &hms.UnlockRequest{Lockid: l.id})
	if _, gone := errors.AsType[*hms.NoSuchLockException](err); err != nil && !gone {
		return fmt.Errorf("release metastore lock %d: %w", l.id, err)
	}
	return nil
}

// findID looks up a lock whose request returned no ID.
func (l *hiveLock) findID(ctx context.Context) error {
	response, err := l.metastore.api().ShowLocks(ctx, &hms.ShowLocksRequest{Dbname: &l.name.database, Tablename: &l.name.table})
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
	case <-time.After(hiveLockPoll):
		return nil
	}
}
