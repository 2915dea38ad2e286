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

// Node specifies one member of a mesh.
type Node struct {
	// Name is the node's display name. It must be unique in the mesh.
	Name string
	// DSN is the connection string used to install and administer the node.
	DSN string
	// PeerDSN is the connection string that the other nodes use; default DSN. Its role needs LOGIN
	// and REPLICATION, and Install grants it access to the published tables. The peers store the
	// string, including any password, in pg_subscription, where only superusers can read it.
	PeerDSN string
	// SessionPooling declares that a pooler at DSN runs in session mode. By default a pooler is rejected.
	SessionPooling bool
}

// Plan describes a whole mesh. Nodes that are not yet members are added in the given order.
type Plan struct {
	// Mesh names the mesh; default "main". Nodes of different meshes never join.
	Mesh string
	// Nodes lists all nodes of the mesh, including the current members.
	Nodes []Node
	// Window is how long a node must be silent before writers may skip it. Their leases last half as
	// long. The minimum is 1s. Zero keeps the mesh's window, or selects 20s for a new mesh.
	Window time.Duration
	// Timeout bounds each wait for a node or for the membership claim; default 1m.
	Timeout time.Duration
	// Logger receives one entry per change. The zero value logs nothing.
	Logger zerolog.Logger
	// Migrations are the migrations to apply. The default is the result of Migrations.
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

// validate reports all violations at once, without any I/O.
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
