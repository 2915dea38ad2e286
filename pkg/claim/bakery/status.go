package bakery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// Claim is a claim as seen by the queried node.
type Claim struct {
	Table  string `json:"table"`
	Ticket int64  `json:"ticket"`
	Node   string `json:"node"`
	// Entered is true if the claim is held, and false if it is waiting.
	Entered bool   `json:"entered"`
	Holder  string `json:"holder"`
	Pid     int    `json:"pid"`
	// Age is the time since the claim was inserted, and HeldFor the time since it was granted. Both
	// use the queried node's clock, so they include clock skew for the claims of other nodes.
	Age     time.Duration `json:"age_ns"`
	HeldFor time.Duration `json:"held_for_ns"`
	// Orphan is true if no session owns the claim. It is set only for the queried node's claims.
	Orphan bool `json:"orphan"`
	// Missing lists the acks that have not reached the queried node.
	Missing []MissingAck `json:"missing_acks,omitempty"`
}

// MissingAck is an ack that a claim waits for.
type MissingAck struct {
	Node string `json:"node"`
	// BlockingTicket is the ticket of the node's earlier claim. If it is zero, no such claim is known, and
	// the node is slow or unreachable.
	BlockingTicket int64  `json:"behind,omitempty"`
	Holder         string `json:"holder,omitempty"`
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

// Status lists the claims on a table, or on all tables if table is empty. Held claims come first,
// then waiting claims in ticket order. It is read-only and requires the bakery_writer role.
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

// explainMissingAcks finds, for each named node, the earlier claim that blocks claims[i].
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

// ForceRelease deletes a claim of this node, even if it is in use, and reports whether it existed.
// A live holder detects the loss at its next check. A commit that it has already sent may conflict
// with another writer's. ForceRelease requires the bakery_owner role.
func ForceRelease(ctx context.Context, conn *pgx.Conn, ticket int64) (found bool, err error) {
	if err := conn.QueryRow(ctx, "SELECT bakery.release_force($1)", ticket).Scan(&found); err != nil {
		return false, fmt.Errorf("release ticket %d: %w", ticket, err)
	}
	return found, nil
}
