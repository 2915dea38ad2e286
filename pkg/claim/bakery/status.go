package bakery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// Claim describes a writer that holds or waits for the claim on a table, as [Status] reports it. The claims of other
// nodes appear as far as they have replicated to the queried node.
type Claim struct {
	// Table names the table as claim.Key.String formats it. Ticket is the claim's place in the order: the lowest ticket
	// goes first. Node is the name of the node to which the writer is connected.
	Table  string `json:"table"`
	Ticket int64  `json:"ticket"`
	Node   string `json:"node"`
	// Entered is true if the claim is held, and false if it is waiting.
	Entered bool `json:"entered"`
	// Holder is the name that the writer gave itself, and Pid the process ID of its PostgreSQL session.
	Holder string `json:"holder"`
	Pid    int    `json:"pid"`
	// Age is the time since the claim was inserted, and HeldFor the time since it was granted. Both
	// use the queried node's clock, so they include clock skew for the claims of other nodes.
	Age     time.Duration `json:"age_ns"`
	HeldFor time.Duration `json:"held_for_ns"`
	// Orphan is true if the claim is left over from a session that no longer owns it, as after a writer was killed. It
	// is set only for the queried node's own claims.
	Orphan bool `json:"orphan"`
	// Missing has an entry for each node whose ack (consent) to the claim has not reached the queried node.
	Missing []MissingAck `json:"missing_acks,omitempty"`
}

// MissingAck describes a peer that has not yet consented to a claim, and the reason as far as it is known.
type MissingAck struct {
	Node string `json:"node"`
	// BlockingTicket is the ticket of an earlier claim on that peer, because of which the peer withholds its ack. If it
	// is zero, no such claim is known, and the peer is slow or unreachable.
	BlockingTicket int64 `json:"behind,omitempty"`
	// Holder is the name of the writer that has BlockingTicket.
	Holder string `json:"holder,omitempty"`
	// Disconnected is true if the node is not replicating from the claim's node. It is set only for the
	// queried node's claims.
	Disconnected bool `json:"away,omitempty"`
}

// Reason returns a human-readable reason for the missing ack.
func (a MissingAck) Reason() string {
	switch {
	case a.BlockingTicket != 0 && a.Holder != "":
		return fmt.Sprintf("ticket %d of %s is ahead", a.BlockingTicket, a.Holder)
	case a.BlockingTicket != 0:
		return fmt.Sprintf("ticket %d is ahead", a.BlockingTicket)
	case a.Disconnected:
		return "not replicating: the node or its subscription is down"
	default:
		return "no response"
	}
}

// Status lists the claims that the node of conn knows for one table, or for all tables if table is empty. table has the
// format of claim.Key.String. Within each table, held claims come first, then waiting claims in ticket order. It is
// read-only and requires the bakery_writer role.
func Status(ctx context.Context, conn *pgx.Conn, table string) ([]Claim, error) {
	rows, _ := conn.Query(ctx, `SELECT s.table_name, s.ticket, s.node_name, s.state = 'entered', s.holder, s.pid,
       extract(epoch FROM clock_timestamp() - s.claimed_at)::float8,
       coalesce(extract(epoch FROM clock_timestamp() - s.entered_at), 0)::float8, s.orphan, s.missing, s.away
  FROM bakery.status(nullif($1::text, '')) s`, table) // ForEachRow returns the error.

	var claims []Claim
	var missing, disconnected [][]string
	var c Claim
	var age, held float64
	var rowMissing, rowDisconnected []string
	dest := []any{&c.Table, &c.Ticket, &c.Node, &c.Entered, &c.Holder, &c.Pid, &age, &held, &c.Orphan, &rowMissing, &rowDisconnected}
	_, err := pgx.ForEachRow(rows, dest, func() error {
		c.Age = seconds(age)
		c.HeldFor = seconds(held)
		claims = append(claims, c)
		missing = append(missing, rowMissing)
		disconnected = append(disconnected, rowDisconnected)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list claims: %w", err)
	}

	for i := range claims {
		claims[i].Missing = explainMissingAcks(claims, i, missing[i], disconnected[i])
	}
	return claims, nil
}

// explainMissingAcks returns a MissingAck for each node in names, which are the nodes that have not acked claims[i]. If
// such a node has a claim on the same table that is held or has a lower ticket, that claim is given as the reason.
// disconnected names the nodes that are not replicating from the queried node.
func explainMissingAcks(claims []Claim, i int, names, disconnected []string) []MissingAck {
	var acks []MissingAck
	for _, name := range names {
		ack := MissingAck{Node: name, Disconnected: slices.Contains(disconnected, name)}
		for _, c := range claims {
			if c.Table == claims[i].Table && c.Node == name && (c.Entered || c.Ticket < claims[i].Ticket) {
				ack.BlockingTicket = c.Ticket
				ack.Holder = c.Holder
				break
			}
		}
		acks = append(acks, ack)
	}
	return acks
}

// seconds converts seconds to a duration. It clamps negative values, caused by clock skew, to zero.
func seconds(s float64) time.Duration { return max(0, time.Duration(s*float64(time.Second))) }

// ForceRelease deletes the claim with the given ticket, even if it is in use, and reports whether it existed. It finds
// only claims that were made on the node of conn, and requires the bakery_owner role.
//
// A live holder detects the loss at its next check. A commit that the holder has already sent may conflict with another
// writer's.
func ForceRelease(ctx context.Context, conn *pgx.Conn, ticket int64) (found bool, err error) {
	if err := conn.QueryRow(ctx, "SELECT bakery.release_force($1)", ticket).Scan(&found); err != nil {
		return false, fmt.Errorf("release ticket %d: %w", ticket, err)
	}
	return found, nil
}
