package maintenance

import (
	"context"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/rs/zerolog"

	"compactor/internal/engine"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
	"compactor/internal/tableio"
	"compactor/internal/version"
)

// Claim is a held lock on a table, which excludes every other writer that uses the same lock.
type Claim interface {
	// Context returns a context that is canceled, with a cause, as soon as the claim is lost.
	Context() context.Context
	// Verify checks with the lock's backend that the claim is still held, and returns the deadline for
	// a commit request. Its error wraps ErrClaimLost if the claim was lost.
	Verify(ctx context.Context) (deadline time.Time, err error)
	// Release releases the claim. It must be idempotent, finish in bounded time, and work after the
	// claim was lost or ctx was canceled.
	Release(ctx context.Context) error
	// Waited returns how long it took to acquire the claim.
	Waited() time.Duration
}

// Claimer acquires claims. ident is the identifier returned by the catalog, so different spellings of
// a table name map to the same claim. The package example implements Claimer with package claim.
type Claimer interface {
	Acquire(ctx context.Context, ident table.Identifier) (Claim, error)
}

// Catalog loads tables and commits to them. CommitTable sends exactly one request. CanCommit returns an
// error, without sending a request, if no commit to the table can succeed. CheckAtomicCommits returns
// an error if the server cannot guarantee a compare-and-swap.
//
// Use [OpenCatalog] to get a Catalog. Other implementations must wrap that one, because steps depend on
// the FileIO of its tables and on its classification of commit errors.
type Catalog interface {
	LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error)
	CanCommit(tbl *table.Table) error
	CheckAtomicCommits(ctx context.Context, ident table.Identifier) error
	CommitTable(ctx context.Context, ident table.Identifier, reqs []table.Requirement,
		updates []table.Update) (table.Metadata, string, error)
}

// Rewriter merges groups of data files into larger files and checks their row counts. It does not
// commit. [rewrite.Rewriter] implements it.
type Rewriter interface {
	Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]engine.Result, error)
	RewritePart(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group, total int) ([]engine.Result, error)
	Check(ctx context.Context, tbl *table.Table, plan *planner.Plan, results []engine.Result) (engine.CheckResult, error)
	Rebase(ctx context.Context, tbl *table.Table, files *tableio.Files, head *planner.Plan, checked engine.CheckResult, results []engine.Result) (engine.CheckResult, error)
	ConvertDeletes(ctx context.Context, tbl *table.Table, files *tableio.Files, inputs []snapshot.File) (*engine.Conversion, error)
}

// Maintainer runs maintenance steps on tables. It is safe for concurrent use on different tables. Its
// fields must not be modified after the first step starts.
type Maintainer struct {
	Catalog  Catalog
	Claimer  Claimer // may be nil for dry runs
	Rewriter Rewriter
	Version  string // compactor version, recorded in snapshot summaries and tasks
	RunID    string // identifies this run's commits; must be unique
	Log      zerolog.Logger
	TempDir  string // holds the file list of a table that is planned in batches; empty means os.TempDir
	// BeforeRound, if not nil, is called before each round of Compact and Orphans. An error ends the step.
	BeforeRound func() error
	// DeleteProgress, if not nil, receives the progress of bulk file deletions. It must not block.
	DeleteProgress func(done, total int)

	// CommitRetryTimeout limits how long a round retries a conflicting or throttled commit, measured from
	// the first attempt. Zero means DefaultCommitRetryTimeout. A round makes at most 100 attempts.
	CommitRetryTimeout time.Duration

	// ResolveTimeout limits how long the table is reloaded to determine the outcome of a commit after an
	// inconclusive response. The step then fails with ErrAmbiguous. Zero means DefaultResolveTimeout.
	ResolveTimeout time.Duration

	// CatalogIndex caches the search for tables that share files, which Expire and Orphans perform if
	// Catalog can list tables. Nil means that every step searches again.
	CatalogIndex *CatalogIndex

	// AllowExternallyManaged maintains a table although its location holds a Delta Lake, Hudi or Paimon
	// table, or a version hint. If that system is still in use, it can lose data.
	AllowExternallyManaged bool

	maxAttempts int           // overrides maxCommitAttempts in tests
	commitWait  time.Duration // overrides inFlightCommitWait in tests
}

// New returns a Maintainer with a random run ID, no logging, and a Rewriter that rewrites one group at a
// time without a memory limit. Set its fields to change these defaults.
//
// Create a new Maintainer each time a table is maintained. The run ID is used to recognize a commit
// whose response was lost.
func New(cat Catalog, claimer Claimer) *Maintainer {
	return &Maintainer{
		Catalog:  cat,
		Claimer:  claimer,
		Rewriter: engine.New(engine.Options{}),
		Version:  version.Get().Version,
		RunID:    uuid.NewString(),
		Log:      zerolog.Nop(),
	}
}

// DefaultResolveTimeout is the default for Maintainer.ResolveTimeout.
const DefaultResolveTimeout = 20 * time.Second

// Keys in the summary of every snapshot that compactor commits.
const (
	SummaryRunID = "compactor.run-id"
	SummaryRound = "compactor.round"
)

func (m *Maintainer) reportDeleteProgress(done, total int) {
	if m.DeleteProgress != nil {
		m.DeleteProgress(done, total)
	}
}

// cleanupTimeout limits cleanup that continues after cancellation.
const cleanupTimeout = 30 * time.Second

// cleanupContext returns a context that ignores the cancellation of ctx and ends after cleanupTimeout.
func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}

func (m *Maintainer) snapshotSummary(round string) iceberg.Properties {
	return iceberg.Properties{SummaryRunID: m.RunID, SummaryRound: round, "engine-name": "compactor", "engine-version": m.Version}
}
