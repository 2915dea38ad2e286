package claim

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"

	schema "compactor/pkg/claim/bakery"
)

// Mesh administers bakery mode on one node: it lists claims, force-releases claims, and records which PostgreSQL
// relation exposes an Iceberg table. It is safe for concurrent use, and each call opens its own connection. Methods
// return a *SetupError if an operator must act; any other error means that the query failed.
type Mesh struct{ server *pgServer }

// ErrNoMesh means that OpenMesh failed because the mode or the database does not use the bakery. Test for it with
// errors.Is.
var ErrNoMesh = errors.New("the bakery is not in use")

// OpenMesh returns the Mesh of the configured database. cfg.Mode must be ModeBakery, or ModeAuto if
// ColdFront is not installed. Unlike Open, it does not require an active node. It leaves no
// connection open and is safe to retry.
func OpenMesh(ctx context.Context, cfg Config) (*Mesh, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if cfg.Mode != ModeBakery && cfg.Mode != ModeAuto {
		return nil, &SetupError{What: "claim mode " + string(cfg.Mode) + " has no mesh", Advice: "set claim.mode to bakery", Err: ErrNoMesh}
	}

	server, info, err := probeServer(ctx, cfg)
	if err != nil {
		return nil, err
	}
	switch {
	case !info.hasBakery && info.hasColdFront:
		return nil, &SetupError{What: "this database uses ColdFront instead of the bakery", Where: server.address,
			Advice: "run compactor claim status TABLE to see a table's claim", Err: ErrNoMesh}
	case !info.hasBakery:
		return nil, server.bakeryMissingError(ErrNoMesh)
	case info.hasColdFront && cfg.Mode == ModeAuto:
		return nil, &SetupError{What: "both ColdFront and the bakery schema are installed", Where: server.address,
			Advice: "set claim.mode to bakery to select the bakery", Err: ErrNoMesh}
	}
	return &Mesh{server: server}, nil
}

// List returns the holder and the waiters of every claimed table, as this node sees them, ordered by Status.Reference.
// A table that is also claimed by its UUID has a second entry for that lock. Status.Key is left empty. List is
// read-only and requires the bakery_writer role.
func (m *Mesh) List(ctx context.Context) (all []Status, err error) {
	err = m.server.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		all, err = m.server.bakeryClaims(ctx, conn, "")
		return err
	})
	return all, err
}

// Registry returns the mesh's records of which PostgreSQL table or view exposes which Iceberg table, ordered by Iceberg
// table; see [Mesh.Register]. It is read-only and requires the bakery_writer role.
func (m *Mesh) Registry(ctx context.Context) ([]schema.Registration, error) {
	return callSchema(ctx, m, writerRole, registryFunctions(), schema.Registry)
}

// Register records on all nodes that a PostgreSQL relation belongs to the Iceberg table of held, which must be a bakery
// claim held on this node. The claim keeps two nodes from registering different relations for one table: a node
// receives the registration before it receives this node's acknowledgment of the next claim.
//
// Register returns false if the relation is already registered for the table, and a *SetupError if a different relation
// is. It requires the bakery_writer role and is safe to retry.
func (m *Mesh) Register(ctx context.Context, held *Claim, relation string) (created bool, err error) {
	ticket, err := strconv.ParseInt(held.Ticket(), 10, 64)
	if err != nil || held.Mode() != ModeBakery {
		return false, fmt.Errorf("register %s: the claim on %s has no bakery ticket", relation, held.Key())
	}
	return callSchema(ctx, m, writerRole, registerFunctions(), func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		return schema.Register(ctx, conn, ticket, relation)
	})
}

// Find returns the claim with the given ticket, or nil if this node does not know it, and reports
// whether it belongs to this node. It is read-only but requires the privileges of ForceRelease.
func (m *Mesh) Find(ctx context.Context, ticket int64) (found *schema.Claim, isLocal bool, err error) {
	found, err = callSchema(ctx, m, ownerRole, forceReleaseFunctions(), func(ctx context.Context, conn *pgx.Conn) (*schema.Claim, error) {
		claims, err := schema.Status(ctx, conn, "")
		if err != nil {
			return nil, err
		}
		var localNode string
		if err := conn.QueryRow(ctx, "SELECT n.name FROM bakery.node() n").Scan(&localNode); err != nil {
			return nil, fmt.Errorf("read node: %w", err)
		}

		for _, c := range claims {
			if c.Ticket == ticket {
				isLocal = c.Node == localNode
				return &c, nil
			}
		}
		return nil, nil
	})
	return found, isLocal, err
}

// ForceRelease deletes this node's claim with the given ticket, even if it is in use, and reports whether it existed. A
// live holder detects the loss at its next check, and a commit that it has already sent may still succeed. ForceRelease
// requires the bakery_owner role and is safe to retry.
func (m *Mesh) ForceRelease(ctx context.Context, ticket int64) (found bool, err error) {
	return callSchema(ctx, m, ownerRole, forceReleaseFunctions(), func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		return schema.ForceRelease(ctx, conn, ticket)
	})
}

// callSchema runs fn, which calls the bakery's SQL functions, in a transaction on a new connection, and commits if fn
// succeeds. It first checks that the session may execute the listed functions; role is the role that normally provides
// that privilege. Errors that an operator must fix become a *SetupError.
func callSchema[T any](ctx context.Context, m *Mesh, role string, functions []string, fn func(context.Context, *pgx.Conn) (T, error)) (result T, err error) {
	err = m.server.withConn(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, "SET TRANSACTION READ WRITE"); err != nil { // The role's default may be read-only.
			return fmt.Errorf("prepare session at PostgreSQL %s: %w", m.server.address, err)
		}
		if err := m.server.checkPrivileges(ctx, conn, role, functions); err != nil {
			return err
		}

		var err error
		if result, err = fn(ctx, conn); err == nil {
			_, err = conn.Exec(ctx, "COMMIT")
		}
		if err != nil {
			return m.server.classifyBakery(fmt.Errorf("PostgreSQL %s: %w", m.server.address, err))
		}
		return nil
	})
	return result, err
}
