package claim

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// pgLease is a held claim that lasts as long as one PostgreSQL session or transaction. It implements the lease
// interface: it checks and releases the claim with SQL statements that the mode supplies.
type pgLease struct {
	server *pgServer
	conn   *pgx.Conn
	// inTransaction is true if the claim ends with the open transaction.
	inTransaction bool
	// heldSQL returns one boolean: whether this session holds the claim.
	heldSQL  string
	heldArgs []any
	// releaseSQL releases the claim.
	releaseSQL string
}

// check returns nil if the session still holds the claim, errNotHeld if it does not, and another error if the query
// fails. The query runs on the claim's own connection, so it also renews the claim by resetting the server's idle
// timeout.
func (l *pgLease) check(ctx context.Context) error {
	var held bool
	if err := l.conn.QueryRow(ctx, l.heldSQL, l.heldArgs...).Scan(&held); err != nil {
		return fmt.Errorf("query PostgreSQL %s: %w", l.server.address, err)
	}

	transactionEnded := l.inTransaction && l.conn.PgConn().TxStatus() != 'T'
	if !held || transactionEnded {
		return errNotHeld
	}
	return nil
}

// idle reads from the connection between checks, to detect a terminated session or a broken
// connection immediately.
func (l *pgLease) idle(ctx context.Context) error {
	for ctx.Err() == nil {
		_, err := l.conn.WaitForNotification(ctx)
		interrupted := ctx.Err() != nil && !l.conn.IsClosed()
		if err != nil && !interrupted {
			return fmt.Errorf("connection to PostgreSQL %s ended: %w", l.server.address, err)
		}
	}
	return nil
}

// release releases the claim and closes the connection. If the statement fails, closing the
// connection frees the claim.
func (l *pgLease) release(ctx context.Context) error {
	defer l.server.close(ctx, l.conn)
	if _, err := l.conn.Exec(ctx, l.releaseSQL); err != nil {
		return fmt.Errorf("release claim at PostgreSQL %s: %w", l.server.address, err)
	}
	return nil
}

// abandon drops the connection of a lost claim. It closes the socket without a Terminate message, because the server
// may be unresponsive. The server frees the lock when it notices the disconnect, or when the session has been idle for
// Timing.Lease.
func (l *pgLease) abandon() {
	err := l.conn.PgConn().Conn().Close()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	// Both errors mean that the connection is closed already.
	_ = errors.Join(err, l.conn.Close(ctx))
}
