package commit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/backoff"
	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/tableio"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// Catalog is what a Committer needs from a catalog: it loads tables and commits to them.
type Catalog interface {
	ownership.Catalog

	// CanCommit returns an error if no commit to the table can succeed. It sends no request.
	CanCommit(tbl *table.Table) error
	// CheckAtomicCommits returns an error if the server cannot guarantee a compare-and-swap.
	CheckAtomicCommits(ctx context.Context, ident table.Identifier) error
	// CommitTable sends exactly one commit request, and returns the new metadata and its location.
	CommitTable(ctx context.Context, ident table.Identifier, reqs []table.Requirement,
		updates []table.Update) (table.Metadata, string, error)
}

// Defaults of Config.
const (
	// DefaultRetryTimeout is how long a step retries without progress if Config.RetryTimeout is 0.
	DefaultRetryTimeout = time.Minute
	// DefaultResolveTimeout is how long a table is reloaded to learn a commit's outcome if Config.ResolveTimeout is 0.
	DefaultResolveTimeout = 20 * time.Second
	// defaultMaxAttempts is how many attempts in a row may end without progress if Config.MaxAttempts is 0.
	defaultMaxAttempts = 100
)

// Config has the dependencies and limits of a Committer. They are common to all steps on a table.
type Config struct {
	Catalog Catalog
	Claimer Claimer // may be nil for dry runs
	Version string  // of compactor, for snapshot summaries
	RunID   string  // identifies this run's commits; must be unique
	Log     zerolog.Logger
	// Memory is the budget in bytes for Committer.CheckMetadata, which checks the table before a step changes it. 0
	// means a default.
	Memory int64

	// Locations are the directories that the operator has permitted in addition to the table's own. Every table that the
	// committer loads gets them, and the table that is passed to Begin must have them; see tableio.WithLocations.
	Locations []string

	// Commands builds the commands that errors suggest.
	Commands textfmt.Commands

	// SummaryKeys declares which summary keys of other writers are bookmarks, and which are not. Every new snapshot
	// repeats the keys that may be bookmarks; see [bookmark.Inherited].
	SummaryKeys bookmark.Keys

	// StaleWriters is true if other writers read the table before they acquire the claim, and then commit without
	// validation, as ColdFront's writers do. While a round prepares its work, it then yields to a waiting writer
	// without waiting for MaxHold. Compactions also watch for deletes that such writers commit against the replaced
	// files; see Rewrite.
	StaleWriters bool
	// WaitsForPublish postpones the step while a commit to main would keep a write-audit-publish job from publishing its
	// branch or staged snapshot; see CheckPublished. Without it, the step commits regardless. Scheduled runs set it.
	WaitsForPublish bool
	// MayMoveBranch reports whether the operator lets a commit to main take a branch along, although the commit changes
	// rows. Nil permits no branch.
	MayMoveBranch func(name string) bool

	// MaxHold is how long a round holds the claim before it yields to a waiting writer. 0 means that the round keeps
	// the claim throughout.
	MaxHold time.Duration
	// MaxRounds limits the rounds that Committer.Run runs in one step. 0 means no limit.
	MaxRounds int
	// BeforeRound, if not nil, is called before each round of Committer.Run, and returns an error once the step's time
	// is up. That error ends the step. It is ignored before the first round, so that every step makes progress. See
	// also Committer.IsOvertime.
	BeforeRound func() error

	// MaxAttempts is how many attempts in a row may end without progress before the step gives up. 0 means 100.
	MaxAttempts int
	// RetryTimeout is how long a step keeps retrying without making progress before it gives up. It counts from the
	// first commit request or failure. 0 means DefaultRetryTimeout.
	RetryTimeout time.Duration
	// ResolveTimeout limits how long the table is reloaded to learn the outcome of a commit, or to wait for a catalog
	// that returns an outdated version. 0 means DefaultResolveTimeout.
	ResolveTimeout time.Duration

	// Ownership configures the checks for other users of the table's files. Begin sets its Catalog.
	Ownership ownership.Options
}

// WithLocations returns cfg and tbl with further directories that the operator has permitted for one step.
func (cfg Config) WithLocations(tbl *table.Table, dirs []string) (Config, *table.Table) {
	cfg.Locations = slices.Concat(cfg.Locations, dirs)
	return cfg, tableio.WithLocations(tbl, dirs)
}

// Committer is how one step acquires the claim, reloads its table and commits to one branch. It also collects the
// step's result. A step calls Begin, then Run or RunOnce, and finally End. It is not safe for concurrent use.
type Committer struct {
	// Result is the step's report. The committer adds the rounds to it, and the step adds its own counts.
	Result    result.Step
	Ownership *ownership.Checker // checks whether something else controls the table or uses its files
	Log       zerolog.Logger     // adds the table's name to each message

	cfg      Config
	tbl      *table.Table     // the latest version that was loaded
	newest   version          // the newest version that was loaded or committed; load rejects older versions
	identity catalog.Identity // detects that another table has taken the name
	started  time.Time

	retries       retryBudget
	countedRounds int // rounds that count toward Config.MaxRounds
	// isWatchingLateDeletes is true while watchLateDeletes runs after a rewrite has committed. It repairs the deletes
	// that other writers still commit against the replaced files.
	isWatchingLateDeletes bool
	// hasRun is true once Run has reached its first round, which starts even if the step's time is up.
	hasRun bool
	// allowsOvertime lets the next round start although the step's time is up, unless isOvertime is already set.
	allowsOvertime bool
	// isOvertime is true once the step has started the one extra round that it may get after its time is up.
	isOvertime bool
	// skipStatistics keeps new snapshots from inheriting the table's statistics. StopInheritingStatistics sets it.
	skipStatistics bool
	// addsOneSnapshot is true once the catalog has rejected a request that adds two snapshots.
	addsOneSnapshot bool
	// hasCheckedRejected is true once the step has looked for the files of earlier runs' rejected commits.
	hasCheckedRejected bool
	// conclusion is the error that was passed to ConcludeWithError, or nil. If the step ends with this error, End keeps
	// Result.Code instead of reporting the step as interrupted.
	conclusion error
}

// Begin returns the committer for the named step. The step works on main, unless tbl is a view of another branch (see
// package branchview). End returns the step's result.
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

// Command returns the line that runs one of compactor's commands, such as "check", on the table.
func (c *Committer) Command(command string) string { return c.cfg.Commands.On(command, c.Name()) }

// Started returns when the step began.
func (c *Committer) Started() time.Time { return c.started }

// Conclude sets the status and the code of the step's result. It always returns nil, so that a step can end with
// "return c.Conclude(...)".
func (c *Committer) Conclude(status outcome.Status, code result.Code) error {
	c.Result.Status = status
	c.Result.Code = code
	return nil
}

// ConcludeWithError sets the code of the step's result for a step that ends with err, and returns err. End then keeps
// that code instead of reporting the step as interrupted, and derives the status from err.
func (c *Committer) ConcludeWithError(code result.Code, err error) error {
	c.Result.Code = code
	c.conclusion = err
	return err
}

// IsConcluded reports whether Conclude was called.
func (c *Committer) IsConcluded() bool { return c.Result.Status != "" }

// End finishes a step that ended with err, which may be nil, and returns the step's result and error. It adds the
// duration to the result, and notes on what Committer.Ownership could not check. An error determines the status, and
// marks the step as interrupted unless the error came from ConcludeWithError.
//
// If ctx has ended, the returned error wraps ErrStopped, unless err is more severe: ErrIntegrity, ErrAmbiguous,
// ErrConflict or ErrClaimLost.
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

// Reload loads the table's current metadata from the catalog. The current snapshot of the returned table is the head of
// the step's branch. The error wraps ErrSkipped if the branch is gone or another table has taken the name.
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

// ReloadMain is like Reload, but returns the table on main, even if the step works on another branch.
func (c *Committer) ReloadMain(ctx context.Context) (*table.Table, error) {
	tbl, err := c.load(ctx)
	if err != nil {
		return nil, err
	}
	return branchview.Main(tbl), nil
}

// load loads the table's current metadata, as a view of the step's branch. Every reload of a step goes through it.
// Unlike Reload, it succeeds even if the branch is gone.
//
// A catalog may serve reads from a replica that lags. load rejects a version that is evidently older than one that the
// step has loaded or committed, so that callers do not mistake it for a later commit. It retries for up to
// Config.ResolveTimeout, and then returns errStaleLoad.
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
			c.tbl = branchview.Table(tableio.WithLocations(tbl, c.cfg.Locations), c.Result.Branch)
			return c.tbl, nil
		}
		if time.Now().After(deadline) || backoff.Wait(ctx, delay) != nil {
			return nil, fmt.Errorf("reload %s: %w", c.Name(), errStaleLoad)
		}
	}
}
