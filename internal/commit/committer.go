package commit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/backoff"
	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/tablename"
)

// Catalog loads tables and commits to them. CommitTable sends exactly one request. CanCommit returns an
// error, without sending a request, if no commit to the table can succeed. CheckAtomicCommits returns
// an error if the server cannot guarantee a compare-and-swap.
type Catalog interface {
	ownership.Catalog

	CanCommit(tbl *table.Table) error
	CheckAtomicCommits(ctx context.Context, ident table.Identifier) error
	CommitTable(ctx context.Context, ident table.Identifier, reqs []table.Requirement,
		updates []table.Update) (table.Metadata, string, error)
}

// Defaults of Config.
const (
	DefaultRetryTimeout   = time.Minute
	DefaultResolveTimeout = 20 * time.Second
	defaultMaxAttempts    = 100
)

// Config is what all steps on a table have in common.
type Config struct {
	Catalog Catalog
	Claimer Claimer // may be nil for dry runs
	Version string  // of compactor, for snapshot summaries
	RunID   string  // identifies this run's commits; must be unique
	Log     zerolog.Logger
	Memory  int64 // bytes for Committer.CheckMetadata; 0 means a default

	// BookmarkKeys are summary keys that every snapshot repeats, in addition to those that [bookmark.Inherited] knows.
	BookmarkKeys []string

	// StaleWriters is true if writers read the table before they acquire the claim, and commit without
	// validation, as ColdFront's do. A round then yields to them at once, whatever MaxHold is. See also Rewrite.
	StaleWriters bool
	// AwaitsPublishing skips the step while a commit to main would keep a branch or a staged snapshot from being published.
	AwaitsPublishing bool

	MaxHold   time.Duration // after which a round yields the claim; 0 keeps it throughout
	MaxRounds int           // of Committer.Run; 0 means no limit
	// BeforeRound, if not nil, is called before each round of Committer.Run. An error ends the step, except before its
	// first round, so that every step makes progress. See also Committer.IsOvertime.
	BeforeRound func() error

	MaxAttempts    int           // without progress; 0 means 100
	RetryTimeout   time.Duration // for those attempts, from the first request or failure; 0 means DefaultRetryTimeout
	ResolveTimeout time.Duration // for determining an outcome, and for a stale catalog; 0 means DefaultResolveTimeout

	Ownership ownership.Options // its catalog and log are those above
}

// Committer is one step's access to one branch of a table. It is not safe for concurrent use.
type Committer struct {
	// Result collects the rounds. The step adds its own counts.
	Result    result.Step
	Ownership *ownership.Checker
	Log       zerolog.Logger // names the table

	cfg      Config
	tbl      *table.Table // the latest version that was loaded
	newest   version      // that was loaded or committed
	identity catalog.Identity
	started  time.Time

	retries        retryBudget
	countedRounds  int   // toward Config.MaxRounds
	isFollowing    bool  // see followWriters
	hasRun         bool  // Run has reached its first round
	allowsOvertime bool  // see AllowOvertime
	isOvertime     bool  // see IsOvertime
	skipStatistics bool  // see StopInheritingStatistics
	conclusion     error // see ConcludeWithError
}

// Begin starts the named step on the branch that tbl presents. The caller must call End.
func Begin(cfg Config, step string, tbl *table.Table) *Committer {
	cfg.ResolveTimeout = cmp.Or(cfg.ResolveTimeout, DefaultResolveTimeout)
	cfg.Ownership.Catalog = cfg.Catalog

	c := &Committer{
		Result: result.Step{Step: step, Branch: branchview.Label(tbl), SnapshotBefore: history.Head(tbl), SnapshotAfter: history.Head(tbl)},
		Log:    cfg.Log.With().Str("table", tablename.Of(tbl)).Logger(),
		cfg:    cfg, tbl: tbl, identity: catalog.IdentityOf(tbl), started: time.Now(),
		newest:  newVersion(tbl.Metadata(), tbl.MetadataLocation()),
		retries: retryBudget{maxAttempts: cmp.Or(cfg.MaxAttempts, defaultMaxAttempts), timeout: cmp.Or(cfg.RetryTimeout, DefaultRetryTimeout)},
	}
	c.Ownership = ownership.NewChecker(cfg.Ownership, c.Reload)
	return c
}

// Config returns the configuration.
func (c *Committer) Config() Config { return c.cfg }

// Name returns the table's name as on the command line.
func (c *Committer) Name() string { return tablename.Of(c.tbl) }

// Started returns when the step began.
func (c *Committer) Started() time.Time { return c.started }

// Conclude records how the step ends. It always returns nil, for use in return statements.
func (c *Committer) Conclude(status outcome.Status, code result.Code) error {
	c.Result.Status = status
	c.Result.Code = code
	return nil
}

// ConcludeWithError records that code explains err, which determines the status. It returns err.
func (c *Committer) ConcludeWithError(code result.Code, err error) error {
	c.Result.Code = code
	c.conclusion = err
	return err
}

// IsConcluded reports whether Conclude was called.
func (c *Committer) IsConcluded() bool { return c.Result.Status != "" }

// End completes and returns the result. If ctx has ended, it classifies err as ErrStopped.
func (c *Committer) End(ctx context.Context, err error) (result.Step, error) {
	if err != nil && !errors.Is(err, c.conclusion) {
		c.Result.Code = result.Interrupted
	}
	if err != nil && ctx.Err() != nil && !outcome.IsTerminal(err) {
		err = outcome.WithClass(outcome.ErrStopped, context.Cause(ctx), err)
	}
	if err != nil {
		c.Result.Status = outcome.Of(err).Status
	}

	c.Result.Notes = append(c.Result.Notes, c.Ownership.Notes()...)
	c.Result.Duration = result.Seconds(time.Since(c.started))
	return c.Result, err
}

// Reload loads the table's current metadata, as a view of the step's branch. The error wraps ErrSkipped
// if the branch is gone or another table has taken the name.
func (c *Committer) Reload(ctx context.Context) (*table.Table, error) {
	tbl, err := c.load(ctx)
	if err != nil {
		return nil, err
	}
	if err := branchview.Check(tbl); err != nil {
		return nil, err
	}
	return tbl, nil
}

// ReloadMain is like Reload for main, whatever the step's branch is.
func (c *Committer) ReloadMain(ctx context.Context) (*table.Table, error) {
	tbl, err := c.load(ctx)
	if err != nil {
		return nil, err
	}
	return branchview.Main(tbl), nil
}

// load is the only way in which a step reloads its table. The view's branch may be gone.
//
// A catalog may serve reads from a replica that lags. load never returns a version that is older than one that the
// step has loaded or committed, so a difference between two loads is always a later commit.
func (c *Committer) load(ctx context.Context) (*table.Table, error) {
	deadline := time.Now().Add(c.cfg.ResolveTimeout)
	for delay := minReloadBackoff; ; delay = min(2*delay, maxReloadBackoff) {
		tbl, err := c.cfg.Catalog.LoadTable(ctx, c.tbl.Identifier())
		if err != nil {
			return nil, fmt.Errorf("reload %s: %w", c.Name(), err)
		}
		if err := c.identity.Verify(tbl); err != nil {
			return nil, fmt.Errorf("%s was dropped or renamed during the run: %w: %w", c.Name(), err, outcome.ErrSkipped)
		}

		if loaded := newVersion(tbl.Metadata(), tbl.MetadataLocation()); !loaded.precedes(c.newest) {
			c.newest = loaded
			c.tbl = branchview.Table(tbl, c.Result.Branch)
			return c.tbl, nil
		}
		if time.Now().After(deadline) || backoff.Wait(ctx, delay) != nil {
			return nil, fmt.Errorf("reload %s: %w", c.Name(), errStaleLoad)
		}
	}
}
