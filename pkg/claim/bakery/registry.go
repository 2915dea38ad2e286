package bakery

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// Registration records which PostgreSQL table or view exposes an Iceberg table. The registrations of all nodes form the
// registry, which is replicated so that all nodes agree on that relation. Claims work without a registration.
type Registration struct {
	Table        string    `json:"key"`      // The Iceberg table, as claim.Key.String formats it.
	Relation     string    `json:"relation"` // The PostgreSQL relation, such as public.orders.
	Node         int       `json:"-"`        // The number of the node that owns the registration.
	NodeName     string    `json:"node"`
	RegisteredAt time.Time `json:"registered_at"`
}

// Registry returns the records of which PostgreSQL table or view exposes which Iceberg table, ordered by Iceberg table.
// They include the records of other nodes that have replicated to the node of conn. It is read-only.
func Registry(ctx context.Context, conn *pgx.Conn) ([]Registration, error) {
	rows, _ := conn.Query(ctx, "SELECT r.table_name, r.relation, r.node, r.node_name, r.registered_at FROM bakery.registered() r") // CollectRows returns the error.
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Registration])
	if err != nil {
		return nil, fmt.Errorf("read registry: %w", err)
	}
	return found, nil
}

// Register records that the PostgreSQL relation exposes an Iceberg table. ticket identifies that table: it must be the
// ticket of a claim on the table that is currently held on the node of conn. The claim keeps two nodes from registering
// different relations.
//
// created is false if the table is already registered with this relation. If it is registered with another relation,
// Register returns an error. conn need not be the session that holds the claim. Register is safe to retry.
func Register(ctx context.Context, conn *pgx.Conn, ticket int64, relation string) (created bool, err error) {
	if err := conn.QueryRow(ctx, "SELECT bakery.register($1, $2)", ticket, relation).Scan(&created); err != nil {
		return false, fmt.Errorf("register %s under ticket %d: %w", relation, ticket, err)
	}
	return created, nil
}
