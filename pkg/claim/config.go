package claim

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/rs/zerolog"
)

// Mode selects the locking mechanism. All writers of a table must use the same mode.
type Mode string

// Values of Config.Mode. The package documentation has the details.
const (
	// ModeColdFront shares the table lock of ColdFront, a PostgreSQL extension that writes Iceberg tables.
	ModeColdFront Mode = "coldfront"
	// ModeBakery orders the writers by ticket across a mesh of PostgreSQL nodes that have the bakery schema.
	ModeBakery Mode = "bakery"
	// ModeAdvisory takes a session-level advisory lock on one PostgreSQL server.
	ModeAdvisory Mode = "advisory"
	// ModeFile locks a local file with flock(2), and so excludes only the writers on the same machine.
	ModeFile Mode = "file"
	// ModeNone takes no lock. Only the catalog's compare-and-swap protects the table.
	ModeNone Mode = "none"
	// ModeAuto makes Open select ModeColdFront or ModeBakery, whichever is installed in the database, and ModeAdvisory
	// on plain PostgreSQL.
	ModeAuto Mode = "auto"
)

// Values of Config.Pooler.
const (
	// PoolerReject makes the advisory and bakery modes reject connections through a pooler such as PgBouncer. Their
	// locks belong to one server session, which a pooler may switch between transactions.
	PoolerReject = "reject"
	// PoolerSession allows connections through a pooler. It declares that the pooler keeps one server session per
	// client session.
	PoolerSession = "session"
)

// Config configures a Claimer. Fields are optional unless stated otherwise.
type Config struct {
	// Mode selects the locking mechanism, which must be the same for all writers of a table. It is required: an empty
	// Mode is an error, and does not mean ModeNone.
	Mode Mode
	// DSN is a PostgreSQL connection string, as a URL or key=value pairs, including any TLS options.
	// It is required in the coldfront, bakery, advisory and auto modes.
	DSN string
	// Dir is the directory for lock files, on a local file system. It is required in file mode.
	Dir string
	// Pooler specifies whether the DSN may lead to a connection pooler. It is PoolerReject (the default) or
	// PoolerSession. In coldfront mode, a pooler is accepted with either value.
	Pooler string
	// Holder is the name shown to waiting writers. The default is "compactor@HOST PID". PostgreSQL
	// modes truncate it to 51 bytes, to fit application_name together with the grant time.
	Holder string
	// Logger receives warnings and state changes. The zero value logs nothing.
	Logger zerolog.Logger
	// DeadPeer decides whether a writer in bakery mode waits for a node that does not respond, or continues without it.
	// The default, DeadPeerQuorum, continues after a window if a majority of the nodes cannot reach that node.
	DeadPeer DeadPeer
	// Window is the window that the mesh is expected to have in bakery mode; Open fails if the mesh stores a different
	// value. Zero accepts any value. The window is how long a node must be silent before the other nodes may continue
	// without it. Claim.Verify allows half of the window for a commit.
	Window time.Duration
	// Timing overrides timeouts and intervals. Zero fields use their defaults.
	Timing Timing
	// Now is the clock that measures how long a claim stays valid; default time.Now. It must be monotonic and keep
	// running while the process is paused.
	Now func() time.Time
}

// Timing holds a claim's timeouts and intervals. The defaults suit production use.
type Timing struct {
	// Lease is how long PostgreSQL keeps the claim of a holder that sends no query, such as a paused process. The
	// server then ends the session, which frees the table. The default is 30s. Lease must be at least twice Probe.
	// Bakery mode raises it to at least half of the window.
	Lease time.Duration
	// Probe is the interval between the checks that renew a held claim; default 5s. Bakery mode ignores it, and uses a
	// twentieth of the window, at most 500ms.
	Probe time.Duration
	// ConnectionCheck is how often PostgreSQL checks that a waiting writer is still connected, so that a killed writer
	// leaves the queue; default 5s.
	ConnectionCheck time.Duration
	// Connect bounds an attempt to connect to one address, including TLS and login; default 10s.
	Connect time.Duration
	// Verify is how long Claim.Verify waits for the confirmation that the claim is still held. After that time, the
	// claim counts as lost. The default is 10s. Bakery mode raises it to at least half a window.
	Verify time.Duration
	// Release is how long Claim.Release waits for PostgreSQL to confirm the release, before it closes the connection
	// and returns an error. It also limits the cleanup after a canceled wait for a claim. The default is 10s.
	Release time.Duration
	// Grace is how long the holder has to stop its work after the claim is lost and its context is canceled; default 0.
	// Other writers stay blocked during that time, unless the server has already ended the claim, for example because
	// the session was terminated. The maximum is half of Lease, or half of the window in bakery mode.
	Grace time.Duration
	// Monitor is how often a writer that waits for a claim looks up the current holder, and reports it to
	// AcquireOptions.OnWait; default 1s.
	Monitor time.Duration
	// AckAge limits how old a claim on a ColdFront mesh may be for a commit, as Claim.IsRecent reports it. Other modes
	// ignore it. The default is 5s. The limit applies twice:
	//
	//   - The claim is recent for AckAge after it is granted.
	//   - The claim is never recent if Acquire waited longer than AckAge for the grant. This node may have stalled
	//     during that wait, and the other nodes may have granted the table to another writer since.
	//
	// AcquireOptions.KeepRecent allows longer waits and holds. AckAge should be at most half of
	// coldfront.peer_alive_window_ms, the silence after which ColdFront continues without a node. That leaves the other
	// half for a commit.
	AckAge time.Duration
	// FileCAS sets the deadline that Claim.Verify returns in the file and none modes: the time of the call plus
	// FileCAS. The caller should finish or abandon its commit (a compare-and-swap) by then. This package does not
	// enforce the deadline, and the claims of these modes stay held after it. The default is 60s.
	FileCAS time.Duration
}

func (t Timing) withDefaults() Timing {
	return Timing{
		Lease:           cmp.Or(t.Lease, 30*time.Second),
		Probe:           cmp.Or(t.Probe, 5*time.Second),
		ConnectionCheck: cmp.Or(t.ConnectionCheck, 5*time.Second),
		Connect:         cmp.Or(t.Connect, 10*time.Second),
		Verify:          cmp.Or(t.Verify, 10*time.Second),
		Release:         cmp.Or(t.Release, 10*time.Second),
		Grace:           t.Grace,
		Monitor:         cmp.Or(t.Monitor, time.Second),
		AckAge:          cmp.Or(t.AckAge, 5*time.Second),
		FileCAS:         cmp.Or(t.FileCAS, time.Minute),
	}
}

func (c Config) withDefaults() Config {
	c.Timing = c.Timing.withDefaults()
	c.Pooler = cmp.Or(c.Pooler, PoolerReject)
	c.DeadPeer = cmp.Or(c.DeadPeer, DeadPeerQuorum)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Holder == "" {
		host, err := os.Hostname()
		if err != nil {
			host = "unknown-host"
		}
		c.Holder = fmt.Sprintf("compactor@%s %d", host, os.Getpid())
	}
	return c
}

// validate returns a *SetupError that lists every invalid setting, or nil. It does no I/O, and expects that the
// defaults have been applied.
func (c Config) validate() error {
	var problems []error
	add := func(format string, args ...any) { problems = append(problems, fmt.Errorf(format, args...)) }

	switch c.Mode {
	case ModeColdFront, ModeAdvisory, ModeBakery:
		if c.DSN == "" {
			add("claim mode %s needs a PostgreSQL DSN", c.Mode)
		}
	case ModeAuto:
		if c.DSN == "" {
			add("claim mode auto needs a PostgreSQL DSN; without PostgreSQL set the mode to file or none")
		}
	case ModeFile:
		if c.Dir == "" {
			add("claim mode file needs a directory for its lock files")
		}
	case ModeNone:
	default:
		add("claim mode %q is not one of coldfront, bakery, advisory, file, none, auto", string(c.Mode))
	}

	if c.Pooler != PoolerReject && c.Pooler != PoolerSession {
		add("claim pooler %q is neither reject nor session", c.Pooler)
	}
	if c.DeadPeer != DeadPeerQuorum && c.DeadPeer != DeadPeerWait && c.DeadPeer != DeadPeerEscape {
		add("claim dead_peer %q is not one of quorum, wait, escape", string(c.DeadPeer))
	}
	if t := c.Timing; t.Probe <= 0 || t.Lease < 2*t.Probe {
		add("claim lease %s is shorter than two probes of %s", t.Lease, t.Probe)
	}

	if len(problems) == 0 {
		return nil
	}
	return &SetupError{What: "invalid claim configuration", Advice: "correct the claim settings", Err: errors.Join(problems...)}
}
