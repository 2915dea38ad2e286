package maintenance

import (
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/rs/zerolog"

	"compactor/internal/commit"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/ownership"
	"compactor/internal/report"
	"compactor/internal/tablename"
	"compactor/internal/version"
)

// Maintainer runs maintenance steps on tables. It is safe for concurrent use on different tables. Its
// fields must not be modified after the first step starts.
type Maintainer struct {
	Catalog Catalog
	Claimer Claimer // may be nil for dry runs
	RunID   string  // identifies this run's commits; must be unique
	Log     zerolog.Logger

	// MaxHold bounds how long another writer waits for the claim, apart from one commit. Rounds are sized
	// to fit it, and a round that overruns yields. Zero keeps the claim throughout a single round.
	MaxHold time.Duration
	// MaxRounds limits the rounds of Compact, RewriteManifests and Orphans. Zero means no limit.
	MaxRounds int
	// BeforeRound, if not nil, is called before those rounds. An error ends the step.
	BeforeRound func() error
	// CommitRetryTimeout limits how long a round retries a conflicting or throttled commit, measured from
	// the first attempt. Zero means one minute. A round makes at most 100 attempts.
	CommitRetryTimeout time.Duration

	// Memory is the budget of one step in bytes. Zero means no limit for Compact and Orphans, and 1 GiB
	// for the other steps. Also set the Go runtime's memory limit, or garbage can grow the heap beyond it.
	Memory int64
	// TempDir is the directory for temporary files. Empty means os.TempDir().
	TempDir string

	// CatalogIndex caches the search for tables that share files, which Expire and Orphans perform. Nil
	// means that every step searches again.
	CatalogIndex *CatalogIndex
	// AllowExternallyManaged maintains a table although its location holds a Delta Lake, Hudi or Paimon
	// table, or a version hint. If that system is still in use, it can lose data.
	AllowExternallyManaged bool
}

// New returns a Maintainer with a random run ID and no logging. Set its fields to change the defaults.
//
// Create a new Maintainer each time a table is maintained. The run ID is used to recognize a commit
// whose response was lost.
func New(cat Catalog, claimer Claimer) *Maintainer {
	return &Maintainer{Catalog: cat, Claimer: claimer, RunID: uuid.NewString(), Log: zerolog.Nop()}
}

// CatalogIndex caches the UUIDs and locations of a catalog's tables, so that a run over many tables
// loads each of them once. It never refreshes, so use one per run. The zero value is ready to use,
// and it is safe for concurrent use.
type CatalogIndex = ownership.Index

func (m *Maintainer) commitConfig() commit.Config {
	return commit.Config{
		Catalog: m.Catalog, Claimer: claimAdapter{m.Claimer}, Version: version.Get().Version, RunID: m.RunID, Log: m.Log, Memory: m.Memory,
		MaxHold: m.MaxHold, MaxRounds: m.MaxRounds, BeforeRound: m.BeforeRound, RetryTimeout: m.CommitRetryTimeout,
		Ownership: ownership.Options{Index: m.CatalogIndex, AllowExternallyManaged: m.AllowExternallyManaged},
	}
}

// explain completes the result and the error of a step on tbl with their reason.
func explain(tbl *table.Table, rep Result, err error) (Result, error) {
	err = report.Explain(&rep, tablename.Of(tbl), err)
	return rep, err
}

// OnBranch returns a view of tbl whose current snapshot is the head of the named branch. An empty name
// means main. Given the view, compaction and manifest rewrites read that branch and commit to it, under
// the claim of the whole table. Statistics, Expire and Orphans treat the view like tbl.
//
// If name is a tag or is unknown, the error lists the branches and wraps ErrSkipped. A step returns the
// same error if its branch is dropped concurrently. The view does not support iceberg-go's transactions.
func OnBranch(tbl *table.Table, name string) (*table.Table, error) {
	return branchview.Select(tbl, name)
}
