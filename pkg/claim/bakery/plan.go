package bakery

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
)

// Node gives the name and the connection strings of one node of a mesh. A node is a PostgreSQL database.
type Node struct {
	// Name is the node's display name. It must be unique in the mesh.
	Name string
	// DSN is the connection string used to install and administer the node.
	DSN string
	// PeerDSN is the connection string with which the other nodes subscribe to this node. The default is DSN. Its role
	// needs LOGIN and REPLICATION, and Install grants it access to the published tables. The peers store the string,
	// including any password, in pg_subscription, where only superusers can read it.
	PeerDSN string
	// SessionPooling declares that DSN leads to a connection pooler that runs in session mode. By default, any pooler
	// is rejected, because claims need a dedicated session.
	SessionPooling bool
}

// Plan describes a whole mesh, for [Install] or [Remove]. Install adds the nodes that are not yet members in the given
// order.
type Plan struct {
	// Mesh is the name of the mesh; default "main". A node that belongs to a mesh with another name cannot join.
	Mesh string
	// Nodes lists all nodes of the mesh: the current members and those to add. For Remove, it may omit a leaving node
	// that is down.
	Nodes []Node
	// Window is how long a node must be silent before the other nodes may grant claims without it. A writer loses its
	// claim after half that time without contact with a majority. The minimum is 1s. Zero keeps the mesh's window, or
	// selects 20s for a new mesh.
	Window time.Duration
	// Timeout limits each wait, such as for a node's replication to start or for another membership change to end. The
	// default is one minute.
	Timeout time.Duration
	// Logger receives an entry when a schema is migrated, the mesh is created, or a node is added or removed. The zero
	// value logs nothing.
	Logger zerolog.Logger
	// Migrations are the schema changes that create or upgrade the bakery schema on each node. Nil selects those that
	// are embedded in this package, which the function [Migrations] returns.
	Migrations []Migration
}

// ErrInvalidPlan means that a plan is invalid or does not match its nodes. Nothing was changed.
var ErrInvalidPlan = errors.New("invalid mesh plan")

// defaultTimeout is the default for Plan.Timeout.
const defaultTimeout = time.Minute

var (
	meshName = regexp.MustCompile(`^[a-z][a-z0-9_]{0,19}$`)
	nodeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,39}$`)
)

// withDefaults returns a copy of the plan with its defaults filled in, and an ErrInvalidPlan if the plan is invalid. A
// zero Window stays zero, because its default depends on the mesh.
func (p Plan) withDefaults() (Plan, error) {
	p.Mesh = cmp.Or(p.Mesh, "main")
	p.Timeout = cmp.Or(p.Timeout, defaultTimeout)
	if p.Migrations == nil {
		steps, err := Migrations()
		if err != nil {
			return p, err
		}
		p.Migrations = steps
	}
	p.Window = p.Window.Truncate(time.Microsecond) // The precision of an interval.
	p.Nodes = slices.Clone(p.Nodes)
	for i := range p.Nodes {
		p.Nodes[i].PeerDSN = cmp.Or(p.Nodes[i].PeerDSN, p.Nodes[i].DSN)
	}
	return p, p.validate()
}

// validate checks the plan's names, window and connection strings without contacting a node. It returns one
// ErrInvalidPlan that lists all violations.
func (p Plan) validate() error {
	var problems []error
	add := func(format string, args ...any) { problems = append(problems, fmt.Errorf(format, args...)) }
	if !meshName.MatchString(p.Mesh) {
		add("mesh name %q is not 1 to 20 lower-case letters, digits and underscores", p.Mesh)
	}
	if p.Window != 0 && p.Window < time.Second {
		add("window %s is shorter than 1s", p.Window)
	}
	if len(p.Nodes) == 0 {
		add("a mesh needs at least one node")
	}

	seen := map[string]bool{}
	for _, n := range p.Nodes {
		if !nodeName.MatchString(n.Name) {
			add("node name %q is not 1 to 40 letters, digits, dots, dashes and underscores", n.Name)
		}
		if seen[n.Name] {
			add("node %s is listed twice", n.Name)
		}
		seen[n.Name] = true
		for _, dsn := range []string{n.DSN, n.PeerDSN} {
			if _, err := pgx.ParseConfig(dsn); err != nil {
				// Omit the parser's error, which may contain a password.
				add("node %s has a connection string that cannot be read; write postgres://USER@HOST/DATABASE or key=value pairs", n.Name)
				break
			}
		}
	}

	if len(problems) > 0 {
		return fmt.Errorf("%w: %w", ErrInvalidPlan, errors.Join(problems...))
	}
	return nil
}
