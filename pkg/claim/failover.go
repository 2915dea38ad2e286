package claim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// promotionAgeSQL returns the seconds since the server was promoted, or NULL if that is not known yet. It returns no
// row if the server has not been promoted since it started. For a role without pg_read_all_stats, it also returns no
// row once a later checkpoint has replaced the evidence of the promotion.
//
// The WAL writer starts when recovery ends, but only pg_read_all_stats can see its start time. Other
// roles use the checkpoint that follows a promotion. That checkpoint starts close to the end of the
// replayed WAL, and its time, rounded down to a second, is visible once it has finished.
const promotionAgeSQL = `
SELECT extract(epoch FROM clock_timestamp() -
         coalesce(w.started, CASE WHEN c.timeline_id = t.timeline THEN c.checkpoint_time + interval '1 s' END))::float8
  FROM pg_control_checkpoint() c,
       (SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int) AS t (timeline),
       (SELECT max(backend_start) FROM pg_stat_activity WHERE backend_type = 'walwriter') AS w (started)
 WHERE t.timeline > 1 AND pg_last_wal_replay_lsn() IS NOT NULL
   AND (w.started IS NOT NULL OR c.timeline_id < t.timeline OR c.redo_lsn - pg_last_wal_replay_lsn() < 65536)`

// awaitFormerHolders delays Acquire after a failover, until the server has been the primary for Timing.Lease (one
// window in bakery mode). Locks do not survive a failover, so the new primary would grant the claim at once. But a
// holder on an unresponsive former primary can keep working for that long.
//
// Without a recent failover, it returns after one query. It returns a *HeldError if the timeout expires first. conn
// must not be in a transaction.
func (s *pgServer) awaitFormerHolders(ctx context.Context, conn *pgx.Conn, key Key, opts waitOptions) error {
	const detail = "PostgreSQL was promoted recently; waiting for the claims on the former primary to expire"
	for {
		remaining, err := s.formerLeaseRemaining(ctx, conn)
		if err != nil || remaining <= 0 {
			return err
		}

		waited := s.cfg.Now().Sub(opts.started)
		pause := min(remaining, s.cfg.Timing.Monitor, s.cfg.Timing.Probe) // Each query keeps the session alive.
		if opts.Timeout > 0 {
			if waited >= opts.Timeout {
				return &HeldError{Key: key, Waited: waited, Detail: detail}
			}
			pause = min(pause, opts.Timeout-waited)
		}
		if opts.OnWait != nil {
			opts.OnWait(Waiting{Elapsed: waited, Holder: "any writer on the former primary", Detail: detail})
		}

		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// formerLeaseRemaining returns an upper bound on how much longer a writer may use a claim that the former primary
// granted before a failover. With a Timing.Lease of 30s, that is 18s on a server that was promoted 12s ago. The result
// is zero or negative if there was no recent failover, or if the server rejects the query that would tell.
func (s *pgServer) formerLeaseRemaining(ctx context.Context, conn *pgx.Conn) (time.Duration, error) {
	lease := s.cfg.Timing.Lease
	if s.cfg.Mode == ModeBakery {
		lease = s.cfg.Window // Half for the lease, and half for a commit in flight.
	}

	var age *float64
	err := s.withTransaction(ctx, conn, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, promotionAgeSQL).Scan(&age)
	})
	_, rejected := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		s.promotionSeen.Store(nil)
		return 0, nil
	case rejected && !conn.IsClosed(): // Some managed services do not provide these functions.
		s.cfg.Logger.Debug().Err(err).Msg("cannot tell whether PostgreSQL was promoted recently")
		return 0, nil
	case err != nil:
		return 0, fmt.Errorf("look for a failover at PostgreSQL %s: %w", s.address, err)
	case age != nil:
		s.promotionSeen.Store(nil)
		return lease - time.Duration(*age*float64(time.Second)), nil
	}

	// The server was promoted, but does not show when. That happened no later than this process first noticed it.
	now := s.cfg.Now()
	s.promotionSeen.CompareAndSwap(nil, &now)
	if seen := s.promotionSeen.Load(); seen != nil {
		lease -= now.Sub(*seen)
	}
	return lease, nil
}
