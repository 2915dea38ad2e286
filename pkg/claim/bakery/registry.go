package bakery

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// Registration is one row of the registry.
type Registration struct {
	Table        string    `json:"key"`
	Relation     string    `json:"relation"`
	Node         int       `json:"-"`
	NodeName     string    `json:"node"`
	RegisteredAt time.Time `json:"registered_at"`
}

// Registry returns the registrations, ordered by table. It is read-only.
func Registry(ctx context.Context, conn *pgx.Conn) ([]Registration, error) {
	rows, _ := conn.Query(ctx, "SELECT r.table_name, r.relation, r.node, r.node_name, r.registered_at FROM bakery.registered() r") // CollectRows returns the error.
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Registration])
	if err != nil {
		return nil, fmt.Errorf("read registry: %w", err)
	}
	return found, nil
}

// Register associates a relation with the table that this node holds under ticket. It returns false
// if the relation is already registered, and an error if a different relation is. It can run in any
// session and is safe to retry.
func Register(ctx context.Context, conn *pgx.Conn, ticket int64, relation string) (created bool, err error) {
	if err := conn.QueryRow(ctx, "SELECT bakery.register($1, $2)", ticket, relation).Scan(&created); err != nil {
		return false, fmt.Errorf("register %s under ticket %d: %w", relation, ticket, err)
	}
	return created, nil
}
