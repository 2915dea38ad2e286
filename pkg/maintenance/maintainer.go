package maintenance

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/textfile"
	"compactor/pkg/claim"
)

// Zero requests an actual 0 for an option. A literal 0 cannot do that, because it means "not set", so that the policy
// or the default applies. For example, OrphanOptions{GracePeriod: Zero} deletes orphans at once, whereas GracePeriod: 0
// keeps the policy's grace period. Zero is valid only for the options whose comments mention it.
const Zero = config.ExplicitZero

// Config holds the settings that all steps of a [Maintainer] share. The zero value has the command's defaults.
type Config struct {
	// DryRun makes every step only plan, without acquiring a claim or writing. The methods Tasks, Work and Publish have
	// no dry run, and return an error.
	DryRun bool
	// Log receives progress and warnings. The zero value discards them.
	Log zerolog.Logger
	// YAML holds policies, as in the defaults and tables sections of the command's configuration file:
	//
	//	defaults:
	//	  expire: {enabled: true, older_than: 7d}
	//	  orphans: {enabled: true}
	//	tables:
	//	  - {match: "staging.*", disabled: true}
	//
	// YAML may also set the spark section, and the keys that the tags of the fields below name, such as claim.timeout.
	// Leave out the settings of the catalog, the object store, the claimer and metrics: they are validated, but not
	// used.
	YAML string

	// Realm is the prefix of every claim's key, and must be the same for all writers of a table. It keeps tables of the
	// same name in different catalogs apart. The default is derived from CatalogConfig.Warehouse, or else
	// CatalogConfig.Name.
	Realm string `key:"claim.realm"`
	// ClaimTimeout is how long to wait for a claim. The default is 10 minutes, and [Zero] sets no limit. MaxDuration
	// can shorten the wait.
	ClaimTimeout time.Duration `key:"claim.timeout"`
	// MaxHold is how long a round may hold the claim before it yields to a waiting writer. That writer therefore waits
	// for about MaxHold at most, plus the time of one commit. The default is 15 seconds, and [Zero] keeps the claim
	// throughout a round. With ColdFront's claim, a round that is still working yields without waiting for MaxHold.
	MaxHold time.Duration `key:"claim.max_hold"`
	// MaxRounds limits the number of rounds of one compaction, manifest rewrite or orphan removal on one table. The
	// remaining work is left for the next call. The default is no limit.
	MaxRounds int `key:"claim.max_rounds"`

	// The remaining limits apply to each method call separately. Concurrent calls do not share them.

	// Memory is the memory budget of one call in bytes. It must be at least 256 MiB. The default is 75% of the
	// container's or machine's memory, at most 4 GiB. Also set the Go runtime's memory limit, or garbage can grow the
	// heap beyond the budget.
	//
	// A budget below 512 MiB also lowers the limit on concurrent object store requests. That affects all Maintainers of
	// the same Catalog.
	Memory int64
	// ParallelTables is the number of tables that are maintained concurrently, as far as Memory permits. By default, a
	// call that may compact works on one table at a time. Any other call works on many small tables at a time, and on
	// each large table alone.
	ParallelTables int
	// ParallelGroups is the number of a table's file groups that are rewritten concurrently, as far as Memory permits.
	// The default is GOMAXPROCS.
	ParallelGroups int
	// MaxDuration is the time after which a call starts no further table. A table that has already started still gets
	// one round of each remaining step, so the call can take longer than MaxDuration. The default is no limit.
	MaxDuration time.Duration
	// MaxDeletes limits how many files one call deletes, in all tables together. The remaining files are deferred to
	// the next call. The default is no limit.
	MaxDeletes int
	// TempDir is the directory for data that does not fit in memory. The default is os.TempDir().
	TempDir string
}

// Maintainer runs steps on the tables of one catalog. It keeps no state between calls, and is safe for concurrent use.
type Maintainer struct {
	settings *runner.Runner // each call makes its own run from them
}

// New returns a Maintainer for the tables of cat, which locks them with claimer. New sends no request. The caller
// remains responsible for closing cat and claimer.
//
// To change tables without a lock, and rely on the catalog's compare-and-swap alone, open a claimer with
// claim.ModeNone. A nil claimer permits only dry runs and the methods Inspect, Check, Tasks and Work.
//
// An error means that the arguments are invalid, and wraps [ErrInvalid].
func New(cat *Catalog, claimer claim.Claimer, c Config) (*Maintainer, error) {
	switch {
	case cat == nil || cat.inner == nil:
		return nil, outcome.Usagef("the catalog is missing; call OpenCatalog")
	case c.Memory != 0 && c.Memory < runner.MinMemory:
		return nil, outcome.Usagef("Config.Memory: %d bytes is less than 256 MiB", c.Memory)
	case min(c.ParallelTables, c.ParallelGroups, c.MaxDeletes) < 0 || c.MaxDuration < 0:
		return nil, outcome.Usagef("Config: ParallelTables, ParallelGroups, MaxDuration and MaxDeletes must not be negative")
	}

	// Load the configuration as the command does. The catalog's names and the claimer's mode take the place of flags,
	// and c.YAML takes the place of the configuration file.
	settings := maps.Clone(cat.names)
	if claimer != nil {
		settings["claim.mode"] = string(claimer.Mode())
	}
	src := config.Source{Flags: settings, CatalogOptional: true}
	if c.YAML != "" {
		src.Path = "Config.YAML"
		src.ReadFile = func(path string) ([]byte, error) {
			if path == src.Path {
				return []byte(c.YAML), nil
			}
			return textfile.Read(path)
		}
	}
	cfg, err := runner.LoadConfig(src)
	if err != nil {
		return nil, err
	}
	if cfg, err = cfg.WithOptions(c); err != nil {
		return nil, outcome.Mark(ErrInvalid, err)
	}
	if claimer != nil && cfg.LacksRealm() {
		return nil, outcome.Usagef("Config.Realm is required, because the catalog has no warehouse or name: choose a lock key prefix that all writers use")
	}

	budget := runner.Budget{
		Memory:         c.Memory,
		ParallelTables: c.ParallelTables,
		ParallelGroups: c.ParallelGroups,
		MaxDuration:    c.MaxDuration,
		MaxDeletes:     c.MaxDeletes,
		TempDir:        c.TempDir,
	}
	cat.inner.Store().LimitRequests(budget.MaxRequests())
	return NewFromRunner(&runner.Runner{Config: cfg, Catalog: cat.inner, Claimer: claimer, DryRun: c.DryRun, Log: c.Log, Budget: budget}), nil
}

// NewFromRunner is [New] for the compactor command, whose settings also come from flags, files and the environment.
// Other modules cannot construct its argument.
func NewFromRunner(settings *runner.Runner) *Maintainer { return &Maintainer{settings} }

// newRun returns a runner for one method call, with its own run ID and budget. options are structs such as
// CompactOptions. Their nonzero fields with a key tag override the configuration, as flags do.
func (m *Maintainer) newRun(options ...any) (*runner.Runner, error) {
	return m.settings.NewRun(options...)
}

// Tables selects the tables that a call works on: all tables that Names, Globs or All include, except those in Exclude.
// At least one table must remain. A glob is matched against namespace.table, and its * also matches dots.
type Tables struct {
	// Names selects tables by name. Each identifier has the levels of the namespace and then the table's name, such as
	// {"sales", "orders"}.
	Names []table.Identifier
	// Globs selects the tables whose namespace.table matches one of these patterns, such as "sales.*". A glob that
	// matches no table is an error.
	Globs []string
	// All selects every table in the catalog.
	All bool
	// Exclude lists names or globs of tables to leave out, even if another field selects them. To exclude a namespace,
	// write "sales.*".
	Exclude []string
}

// RunOptions configures [Maintainer.Run], like the flags of "compactor run". A zero field leaves the choice to the
// policy.
type RunOptions struct {
	// Expire enables snapshot expiration, which removes old snapshots and moves their files to the trash. Without it,
	// the step runs only for the tables whose policy enables it. Expire only changes the default, so a table's own
	// policy can still disable the step.
	Expire bool `key:"defaults.expire.enabled"`
	// Orphans enables orphan removal, which moves old files that no snapshot references to the trash. Without it, the
	// step runs only for the tables whose policy enables it. Orphans only changes the default, so a table's own policy
	// can still disable the step.
	Orphans bool `key:"defaults.orphans.enabled"`
	// Branch is the branch whose data files and manifests are rewritten. The default is main.
	Branch string `key:"defaults.branch"`
	// Verify extends the checks of compaction, as [CompactOptions.Verify] does.
	Verify bool
}

// Run applies the steps that each table's policy enables, in this order: ttl, compaction, the manifest rewrite,
// statistics, expiration and orphan removal. Only compaction and the manifest rewrite are enabled by default. If a slow
// writer has committed a file that orphan removal had moved to the trash, Run first restores the file, and reports that
// as a step.
//
// Run is meant to be called regularly. It may leave work that is not yet worth its cost for a later call, and it skips
// without an error a step that does not apply to a table. It continues after a table fails, and returns the most severe
// error of any table. The report is valid even with an error.
func (m *Maintainer) Run(ctx context.Context, tables Tables, o RunOptions) (Report, error) {
	r, err := m.newRun(o)
	if err != nil {
		return Report{}, err
	}
	return runJob(ctx, r, runner.Job{Tables: runner.Tables(tables), Steps: scheduled(o), Prepare: restoreLateOrphans})
}

// Apply runs the given steps now, in the given order, on each selected table. Each kind of step may occur once. The
// report and the error are as for [Maintainer.Run].
//
// Unlike Run, Apply runs a step even if the policy does not enable it, and returns an error for a step that does not
// apply to a table. With Tables.All or Tables.Globs, however, a step still skips the tables that disable it in their
// properties or in the tables section of Config.YAML. A table that is disabled altogether is changed only by a repair
// or a restore.
//
// Repairing, restoring and a sharded compaction require tables to be the name of exactly one table. The ttl step
// requires names.
func (m *Maintainer) Apply(ctx context.Context, tables Tables, steps ...Step) (Report, error) {
	// A nil pointer, such as (*CompactOptions)(nil), counts too.
	isNil := func(step Step) bool { return !reflect.Indirect(reflect.ValueOf(step)).IsValid() }
	if len(steps) == 0 || slices.ContainsFunc(steps, isNil) {
		return Report{}, outcome.Usagef("a step is missing; use Run to apply the steps of the policy")
	}

	r, err := m.newRun()
	if err != nil {
		return Report{}, err
	}

	// Validate all steps before any table is touched. Each step gets its own configuration, because the options of two
	// steps can set the same key, such as the branch.
	job := runner.Job{Tables: runner.Tables(tables), Explicit: true, Configs: map[string]*config.Config{}}
	isOneTable := len(tables.Names) == 1 && len(tables.Globs) == 0 && !tables.All
	for _, step := range steps {
		op, err := step.build()
		if err != nil {
			return Report{}, err
		}
		name := op.Traits().Name
		compaction, _ := op.(compactOp)
		isSharded := compaction.Shard != nil
		switch {
		case op.Traits().Recovers && !isOneTable:
			return Report{}, outcome.Usagef("%s requires the name of exactly one table", name)
		case op.Traits().IsOptIn && (tables.All || len(tables.Globs) > 0):
			return Report{}, outcome.Usagef("%s removes rows, and so requires the names of its tables; it takes no glob", name)
		case isSharded && !isOneTable:
			return Report{}, outcome.Usagef("a shard requires the name of exactly one table")
		case job.Configs[name] != nil:
			return Report{}, outcome.Usagef("step %s is given twice", name)
		}
		if job.Configs[name], err = r.Config.WithOptions(step); err != nil {
			return Report{}, outcome.Mark(ErrInvalid, err)
		}
		job.Steps = append(job.Steps, op)
	}
	return runJob(ctx, r, job)
}

// runJob runs the job's steps on its tables, and converts the runner's report to the public type. It returns the most
// severe error of any table. Without a claimer, it rejects everything but a dry run.
func runJob(ctx context.Context, r *runner.Runner, job runner.Job) (_ Report, err error) {
	defer markStopped(ctx, &err)
	if r.Claimer == nil && !r.DryRun {
		return Report{}, outcome.Usagef("the claimer is nil; to change tables without a lock, open one with claim.ModeNone")
	}
	rep, err := r.Run(ctx, job)
	return newReport(rep), err
}

// applyOne applies one step to one table, for methods such as Compact and Expire, and returns the result of that step.
func (m *Maintainer) applyOne(ctx context.Context, ident table.Identifier, step Step) (result.Step, error) {
	rep, err := m.Apply(ctx, Tables{Names: []table.Identifier{ident}}, step)
	return onlyStep(rep.raw, err)
}

// onlyStep takes the report and the error of a job with one step and one table, and returns the result of that step. If
// the step did not start, for example because the table failed to load, the result has only a status and a reason.
func onlyStep(rep *runner.Report, err error) (result.Step, error) {
	if rep == nil || rep.Tables[0].Error != "" {
		return result.Step{Status: outcome.Of(err).Status, Reason: err.Error()}, err
	}

	t := rep.Tables[0]
	if len(t.Steps) == 0 {
		return result.Step{Status: t.Status, Reason: t.Reason}, err
	}
	last := t.Steps[len(t.Steps)-1]
	// Only a repair has two results. The first is from restoring the table's metadata file, and becomes a note.
	if len(t.Steps) > 1 {
		last.Status = t.Status
		last.Notes = append(last.Notes, t.Steps[0].Reason)
	}
	return last, err
}

// markStopped makes *err wrap ErrStopped if ctx has ended, unless *err already wraps one of this package's errors, such
// as ErrInvalid or ErrConflict. The public methods defer it, so that callers also get ErrStopped for a cancellation
// outside of a step, such as while tables are listed. A nil *err stays nil.
func markStopped(ctx context.Context, err *error) {
	*err = outcome.WithCancelCause(ctx, *err)
	if ctx.Err() != nil && outcome.IsUnclassified(*err) {
		*err = outcome.Mark(ErrStopped, *err)
	}
}

// atMostOne checks options that exclude each other. isSet has one element per option. If more than one is true,
// atMostOne returns an ErrInvalid that says that names "cannot be combined".
func atMostOne(names string, isSet ...bool) error {
	count := 0
	for _, set := range isSet {
		if set {
			count++
		}
	}
	if count > 1 {
		return outcome.Usagef("%s cannot be combined", names)
	}
	return nil
}

// parseLocations checks that each of locations is a URI or an absolute path, and returns them without surrounding
// spaces and empty elements. name is the option that lists them, for the error message.
func parseLocations(name string, locations []string) ([]string, error) {
	parsed, err := config.ParseLocations(strings.Join(locations, ","))
	if err != nil {
		return nil, outcome.Usagef("%s: %w", name, err)
	}
	return parsed, nil
}
