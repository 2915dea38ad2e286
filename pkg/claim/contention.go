package claim

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// contentionTimeout bounds Claim.Contended, including the time to connect.
	contentionTimeout = 3 * time.Second
	// observerMaxIdle is how long the connection that Claim.Contended uses is kept for the next call. An unused
	// connection is closed after one to two times this duration.
	observerMaxIdle = 5 * time.Second
)

// contentionCheck reports whether another writer may be waiting for one lock of a held claim; see Claim.Contended. It
// is safe for concurrent use. It never uses the connection that holds the claim, because a canceled or failed query
// would end the claim's session or transaction.
type contentionCheck func(ctx context.Context) (bool, error)

// checkOnObserver returns a function that looks for waiting writers by running query on an observer: a pooled
// connection that holds no claim, so that a failure cannot affect the claim. After any error, the function reports
// true.
func (s *pgServer) checkOnObserver(query func(context.Context, *pgx.Conn) (bool, error)) contentionCheck {
	return func(ctx context.Context) (contended bool, err error) {
		conn := s.observers.get()
		if conn == nil {
			if conn, err = s.connect(ctx); err != nil {
				return true, err
			}
		}
		defer s.observers.put(ctx, conn)
		err = s.withTransaction(ctx, conn, func(ctx context.Context, conn *pgx.Conn) error {
			contended, err = query(ctx, conn)
			return err
		})
		return contended || err != nil, err
	}
}

// isLockContended reports whether a session waits for the advisory lock on the table name ref, which backend pid holds.
// It also returns true after an error, and if conn does not see that holder, because the DSN may have led to another
// server.
func (s *pgServer) isLockContended(ctx context.Context, conn *pgx.Conn, key lockKey, ref string, pid int64) (bool, error) {
	found := Status{Reference: ref}
	if err := s.readContenders(ctx, conn, key, &found); err != nil {
		return true, err
	}
	return found.Holder == nil || found.Holder.PID != pid || len(found.Waiters) > 0, nil
}

// hasOtherTicket reports whether a writer on another node of the mesh has asked for a table that this process holds.
// sql is the mode's query for such a claim, and must return one boolean. After an error the result is true.
func (s *pgServer) hasOtherTicket(ctx context.Context, conn *pgx.Conn, sql string, args ...any) (found bool, err error) {
	if err := conn.QueryRow(ctx, sql, args...).Scan(&found); err != nil {
		return true, fmt.Errorf("list claims of other nodes at PostgreSQL %s: %w", s.address, err)
	}
	return found, nil
}
