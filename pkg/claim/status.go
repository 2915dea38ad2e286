package claim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	schema "compactor/pkg/claim/bakery"
)

// Status describes a table's claim at one point in time. It is for display only, because it may be
// stale as soon as it is returned.
type Status struct {
	Key  Key
	Mode Mode
	// Reference is the string that is locked for the table: Key.String, or in coldfront mode ColdFront's name for the
	// table, such as "ice"."sales"."orders".
	Reference string
	// Holder is the current holder, or nil if the table is not claimed.
	Holder *Contender
	// Waiters lists the waiting writers in queue order.
	Waiters []Contender
	// Notes are human-readable remarks, such as which information was unavailable.
	Notes []string
}

// Contender is a writer that holds or waits for a claim.
type Contender struct {
	// Name is the writer's self-reported name, or empty if unknown.
	Name string `json:"name,omitempty"`
	// Role is the writer's PostgreSQL role, if any.
	Role string `json:"role,omitempty"`
	// PID is the writer's backend PID on its own node, or 0 if it is unknown, as for a ColdFront writer on another
	// node.
	PID int64 `json:"server_process,omitempty"`
	// Node is the writer's mesh node, if any.
	Node string `json:"node,omitempty"`
	// Ticket is the writer's ticket, if the mode uses tickets.
	Ticket string `json:"ticket,omitempty"`
	// Duration is how long the writer has held the claim or waited, or 0 if unknown.
	Duration time.Duration `json:"-"`
	// IsLowerBound is true if Duration is only a lower bound.
	IsLowerBound bool `json:"at_least,omitempty"`
	// Detail is a human-readable note, such as which acks are missing.
	Detail string `json:"detail,omitempty"`
	// MissingAcks lists the nodes that have not acknowledged the claim, in bakery mode only. For a holder, these are
	// normally the nodes that were silent, so that the claim was granted without them.
	MissingAcks []MissingAck `json:"missing_acks,omitempty"`
}

// MissingAck names a node of the bakery whose acknowledgment of a claim has not arrived, and says why.
type MissingAck struct {
	Node string `json:"node"`
	// Reason explains, for people to read, why the node has not acknowledged the claim.
	Reason string `json:"reason"`
}

// contendersSQL returns a query for the holder and then the waiters of an advisory lock, in queue
// order. Values hidden from the role are left empty.
//
// An idle session cannot take a lock. Its idle time is therefore a lower bound on the hold time of
// a holder that does not publish its grant time.
func contendersSQL(key lockKey) string {
	return `SELECT l.pid::bigint, l.granted, coalesce(a.application_name, ''), coalesce(a.usename::text, ''),
       extract(epoch FROM clock_timestamp())::bigint,
       coalesce(extract(epoch FROM clock_timestamp() - CASE WHEN a.state LIKE 'idle%' THEN a.state_change END), 0)::float8,
       coalesce(extract(epoch FROM clock_timestamp() - l.waitstart), 0)::float8
  FROM ` + key.locks() + `
  LEFT JOIN pg_stat_activity a ON a.pid = l.pid
 ORDER BY l.granted DESC, l.waitstart NULLS LAST, l.pid`
}

// readContenders reads the holder and the waiters of the advisory lock on the table status.Reference, and adds them to
// status.
func (s *pgServer) readContenders(ctx context.Context, conn *pgx.Conn, key lockKey, status *Status) error {
	rows, _ := conn.Query(ctx, contendersSQL(key), status.Reference) // rows.Err returns the error.
	defer rows.Close()

	for rows.Next() {
		var p Contender
		var app string
		var now int64
		var granted bool
		var idleSeconds, waitSeconds float64
		if err := rows.Scan(&p.PID, &granted, &app, &p.Role, &now, &idleSeconds, &waitSeconds); err != nil {
			return fmt.Errorf("read holder and waiters of claim %s: %w", status.Reference, err)
		}

		p.Name, p.Duration = parseApplicationName(app, now)
		if !granted {
			p.Duration = seconds(waitSeconds)
			status.Waiters = append(status.Waiters, p)
			continue
		}
		if p.Duration == 0 && idleSeconds > 0 {
			p.Duration = seconds(idleSeconds)
			p.IsLowerBound = true
		}
		status.Holder = &p
	}
	if err := rows.Err(); err != nil {
		return fmt.Errorf("list holder and waiters of claim %s at PostgreSQL %s: %w", status.Reference, s.address, err)
	}
	return nil
}

func (a *advisoryClaimer) Status(ctx context.Context, key Key) (Status, error) {
	s := Status{Key: key, Mode: ModeAdvisory, Reference: key.String()}
	err := a.server.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return a.server.readContenders(ctx, conn, advisoryKey, &s)
	})
	return s, err
}

// Status implements [Claimer.Status] from this node's lock queue. On a mesh it adds the other nodes' claims, if they
// have replicated to this node and the role may read them. If ColdFront has several names for the table, it describes
// the first that is claimed.
func (c *coldFrontClaimer) Status(ctx context.Context, key Key) (s Status, err error) {
	err = c.server.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		m, err := c.server.inspectMesh(ctx, conn)
		if err != nil {
			return err
		}
		refs, err := c.server.coldFrontReferences(ctx, conn, key)
		if err != nil {
			return err
		}

		for _, ref := range refs {
			s = Status{Key: key, Mode: ModeColdFront, Reference: ref}
			if len(refs) > 1 {
				s.Notes = append(s.Notes, "ColdFront has several references for this table: "+strings.Join(refs, ", "))
			}
			if err := c.readStatus(ctx, conn, m, &s); err != nil || s.Holder != nil {
				return err
			}
		}
		return nil
	})
	return s, err
}

// readStatus adds the holder and the waiters of the table s.Reference to s. On a mesh, it merges this node's lock queue
// with the tickets of all nodes.
func (c *coldFrontClaimer) readStatus(ctx context.Context, conn *pgx.Conn, m coldFrontMesh, s *Status) error {
	if err := c.server.readContenders(ctx, conn, coldFrontLockKey, s); err != nil || !m.enabled {
		return err
	}
	if !m.canReadClaims {
		s.Notes = append(s.Notes, "only this node's queue is shown: the role may not read coldfront.claims")
		return nil
	}

	rows, _ := conn.Query(ctx, coldFrontClaimsSQL, s.Reference) // CollectRows returns the error.
	type row struct {
		Ticket int64
		Node   int
		Ours   bool
	}
	claims, err := pgx.CollectRows(rows, pgx.RowToStructByPos[row])
	if err != nil {
		return fmt.Errorf("list claims on %s at PostgreSQL %s: %w", s.Reference, c.server.address, err)
	}

	// Put the holder of the node-local lock among the claims of the other nodes. The oldest ticket holds the table,
	// unless the local one is known to have every ack: the release of an older claim may still be in transit.
	local := s.Holder
	var queue []Contender
	for _, r := range claims {
		p := Contender{}
		position := len(queue)
		switch {
		case r.Ours && local == nil:
			s.Notes = append(s.Notes, fmt.Sprintf("ticket %d of this node no longer has a session; ColdFront removes it when the table is next claimed", r.Ticket))
			continue
		case r.Ours:
			p = *local
			local = nil
			detail, hasEveryAck, err := describeAcks(ctx, conn, r.Ticket)
			if err != nil {
				return fmt.Errorf("PostgreSQL %s: %w", c.server.address, err)
			}
			p.Detail = detail
			if hasEveryAck {
				position = 0
			}
		}
		p.Node = fmt.Sprint(r.Node)
		p.Ticket = fmt.Sprint(r.Ticket)
		queue = slices.Insert(queue, position, p)
	}
	if local != nil { // It has not drawn its ticket yet.
		queue = append(queue, *local)
	}

	s.Holder = nil
	if len(queue) > 0 {
		s.Holder = &queue[0]
		s.Waiters = slices.Concat(queue[1:], s.Waiters)
	}
	return nil
}

// coldFrontClaimsSQL lists a table's claims in ticket order, with the node of each claim and whether
// that node is local.
const coldFrontClaimsSQL = `SELECT c.ticket, snowflake.get_node(c.ticket)::int,
       snowflake.get_node(c.ticket) = current_setting('snowflake.node')::int
  FROM coldfront.claims c WHERE c.iceberg_table = $1::text ORDER BY c.ticket`

// seconds converts seconds to a duration. It clamps negative values, caused by clock skew, to zero.
func seconds(s float64) time.Duration { return max(0, time.Duration(s*float64(time.Second))) }

// Status implements [Claimer.Status]. It finds out whether the lock file is held by briefly taking a shared lock,
// because the name in the file may have been left by a killed process. A writer that collides with that test simply
// retries. At most one waiter is reported, without a name.
func (f *fileClaimer) Status(ctx context.Context, key Key) (Status, error) {
	if ctx.Err() != nil {
		return Status{}, fmt.Errorf("read status of claim %s: %w", key, context.Cause(ctx))
	}

	s := Status{Key: key, Mode: ModeFile, Reference: key.String()}
	lock, queue := f.paths(key)
	held, err := isLocked(lock)
	if err != nil {
		return Status{}, fmt.Errorf("read status of claim %s: %w", key, err)
	}
	queued, err := isLocked(queue)
	if err != nil {
		return Status{}, fmt.Errorf("read queue of claim %s: %w", key, err)
	}

	s.Notes = append(s.Notes, "lock file "+lock)
	if held {
		// Tools such as flock(1) record no holder.
		record := readHolder(lock)
		s.Holder = &Contender{Name: record.Holder, Duration: record.age(f.cfg.Now())}
	}
	if queued {
		s.Waiters = []Contender{{}}
		s.Notes = append(s.Notes, "at least one writer is waiting; file mode does not record their names or number")
	}
	return s, nil
}

// isLocked reports whether the file is locked exclusively. A missing file is not locked.
func isLocked(path string) (taken bool, err error) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err //nolint:wrapcheck // An *os.PathError names the file.
	}
	defer f.Close() //nolint:errcheck // Closing releases the shared lock; nothing was written.

	switch err := flock(f, syscall.LOCK_SH); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return true, nil
	case err != nil:
		return false, fmt.Errorf("test lock of %s: %w", path, err)
	}
	return false, nil
}

func (n *noopClaimer) Status(_ context.Context, key Key) (Status, error) {
	return Status{Key: key, Mode: ModeNone, Reference: key.String(), Notes: []string{"locking is disabled in claim mode none, so there are no holders or waiters"}}, nil
}

func (b *bakeryClaimer) Status(ctx context.Context, key Key) (Status, error) {
	s := Status{Key: key, Mode: ModeBakery, Reference: key.String()}
	err := b.server.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		all, err := b.server.bakeryClaims(ctx, conn, s.Reference)
		if err != nil {
			return err
		}
		if len(all) > 0 {
			all[0].Key = key
			s = all[0]
			return nil
		}
		return b.server.addLocalWaiters(ctx, conn, &s)
	})
	return s, err
}

// bakeryClaims returns a Status for each table that has a bakery claim, as this node sees it. If table, a Key.String,
// is not empty, it returns at most that table. Status.Key is left empty.
func (s *pgServer) bakeryClaims(ctx context.Context, conn *pgx.Conn, table string) ([]Status, error) {
	if err := s.checkPrivileges(ctx, conn, writerRole, statusFunctions()); err != nil {
		return nil, err
	}
	claims, err := schema.Status(ctx, conn, table)
	if err != nil {
		return nil, s.classifyBakery(fmt.Errorf("PostgreSQL %s: %w", s.address, err))
	}

	var all []Status
	for _, c := range claims { // Claims are sorted by table.
		if len(all) == 0 || all[len(all)-1].Reference != c.Table {
			all = append(all, Status{Mode: ModeBakery, Reference: c.Table})
		}
		all[len(all)-1].add(c)
	}

	for i := range all {
		if err := s.addLocalWaiters(ctx, conn, &all[i]); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// add records one bakery claim in s, as the holder or as a waiter. A claim whose session has ended becomes only a note.
// Granted claims must be added first.
func (s *Status) add(c schema.Claim) {
	p := Contender{Name: c.Holder, PID: int64(c.Pid), Node: c.Node, Ticket: fmt.Sprint(c.Ticket), Duration: c.Age}
	var missing []string
	for _, m := range c.Missing {
		p.MissingAcks = append(p.MissingAcks, MissingAck{Node: m.Node, Reason: m.Reason()})
		missing = append(missing, m.Node+" ("+m.Reason()+")")
	}

	switch {
	case c.Orphan:
		s.Notes = append(s.Notes, fmt.Sprintf("ticket %d of this node (%s, %s old) no longer has a session; the next claim of this node removes it",
			c.Ticket, c.Holder, c.Age.Round(time.Second)))
	case c.Entered && s.Holder == nil:
		p.Duration = c.HeldFor
		if len(missing) > 0 {
			p.Detail = "skipped " + strings.Join(missing, ", ")
		}
		s.Holder = &p
	default:
		if len(missing) > 0 {
			p.Detail = "no ack yet from " + strings.Join(missing, ", ")
		}
		s.Waiters = append(s.Waiters, p)
	}
}

// addLocalWaiters appends to status.Waiters the bakery writers that are queued behind another writer of this node. They
// have no ticket yet, so the bakery's tables do not show them.
func (s *pgServer) addLocalWaiters(ctx context.Context, conn *pgx.Conn, status *Status) error {
	local := Status{Reference: status.Reference}
	if err := s.readContenders(ctx, conn, bakeryOwnerKey, &local); err != nil {
		return err
	}
	status.Waiters = append(status.Waiters, local.Waiters...)
	return nil
}
