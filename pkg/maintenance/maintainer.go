package maintenance

import (
	"context"
	"maps"
	"os"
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
	"compactor/pkg/claim"
)

// Zero sets an option whose comment permits it to 0. The value 0 itself leaves the choice to the policy.
const Zero = config.ExplicitZero

// Config holds the settings that all steps of a [Maintainer] share. The zero value has the command's defaults.
type Config struct {
	// DryRun makes every step only plan, without acquiring a claim or writing. Tasks, Work and Publish then fail.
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
	// YAML may also set the keys of Spark and of the fields below. Leave out those of the catalog, the object store,
	// the claimer and metrics: they are validated, but not used.
	YAML string

	// Realm is the prefix of every claim's key, and must be the same for all writers of a table. The default is
	// derived from CatalogConfig.Warehouse, or else CatalogConfig.Name.
	Realm string `key:"claim.realm"`
	// ClaimTimeout is how long to wait for a claim. The default is 10 minutes, and [Zero] waits forever.
	ClaimTimeout time.Duration `key:"claim.timeout"`
	// MaxHold bounds how long another writer waits for the claim, apart from one commit. The default is
	// 15 seconds, and [Zero] keeps the claim throughout a step.
	MaxHold time.Duration `key:"claim.max_hold"`
	// MaxRounds limits the rounds of a step. The default is no limit.
	MaxRounds int `key:"claim.max_rounds"`

	// The remaining limits apply to each call.

	// Memory is the budget in bytes, at least 256 MiB. The default is 75% of the container's or machine's memory,
	// at most 4 GiB. Also set the Go runtime's memory limit, or garbage can grow the heap beyond it. Below 512 MiB, it
	// also lowers the limit on concurrent object store requests, for all Maintainers of the Catalog.
	Memory int64
	// ParallelTables is the number of tables that are maintained concurrently. The default is 1.
	ParallelTables int
	// ParallelGroups is the number of a table's file groups that are rewritten concurrently. The default is GOMAXPROCS.
	ParallelGroups int
	// MaxDuration is the time after which no new table starts. Each remaining step of a started table
	// still gets one round. The default is no limit.
	MaxDuration time.Duration
	// MaxDeletes limits the deleted files of all tables. The next call continues. The default is no limit.
	MaxDeletes int
	// TempDir is the directory for data that does not fit in memory. The default is os.TempDir().
	TempDir string
}

// Maintainer runs steps on the tables of one catalog. It keeps no state between calls, and is safe for concurrent use.
type Maintainer runner.Template

// New returns a Maintainer that locks tables with claimer. It sends no request, and the caller still owns cat and
// claimer. To rely on the catalog's compare-and-swap alone, open a claimer with claim.ModeNone. A nil claimer permits
// only dry runs, Inspect, Check, Tasks and Work. The error wraps ErrInvalid.
func New(cat *Catalog, claimer claim.Claimer, c Config) (*Maintainer, error) {
	switch {
	case cat == nil || cat.inner == nil:
		return nil, outcome.Usagef("the catalog is missing; call OpenCatalog")
	case c.Memory != 0 && c.Memory < runner.MinMemory:
		return nil, outcome.Usagef("Config.Memory: %d bytes is less than 256 MiB", c.Memory)
	case min(c.ParallelTables, c.ParallelGroups, c.MaxDeletes) < 0 || c.MaxDuration < 0:
		return nil, outcome.Usagef("Config: ParallelTables, ParallelGroups, MaxDuration and MaxDeletes must not be negative")
	}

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
			return os.ReadFile(path)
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
	return (*Maintainer)(runner.NewTemplate(&runner.Runner{Config: cfg, Catalog: cat.inner, Claimer: claimer, DryRun: c.DryRun, Log: c.Log, Budget: budget})), nil
}

func (m *Maintainer) newRun(options ...any) (*runner.Runner, error) {
	return (*runner.Template)(m).NewRun(options...)
}

// Tables selects tables. A glob matches namespace.table, and its * also matches dots.
type Tables struct {
	Names   []table.Identifier // the levels of the namespace and then the name, such as {"sales", "orders"}
	Globs   []string           // such as "sales.*"; each must match a table
	All     bool               // every table in the catalog
	Exclude []string           // names or globs of tables; for a namespace, write "sales.*"
}

// RunOptions configures [Maintainer.Run], like the flags of "compactor run". A zero field leaves the choice to the policy.
type RunOptions struct {
	// Expire also expires old snapshots and moves their files to the trash. A table can opt out.
	Expire bool `key:"defaults.expire.enabled"`
	// Orphans also moves old files that no snapshot references to the trash. A table can opt out.
	Orphans bool `key:"defaults.orphans.enabled"`
	// Branch is the branch whose data files and manifests are rewritten. The default is main.
	Branch string `key:"defaults.branch"`
	// Verify is as in CompactOptions.
	Verify bool
}

// Run applies the steps that each table's policy enables, in this order: compaction, the manifest rewrite, statistics,
// expiration and orphan removal. Only the first two are enabled by default.
//
// Run is meant to be called regularly. It may leave work that is not yet worth its cost for a later call, and it skips
// without an error a step that does not apply to a table. It continues after a table fails, and returns the most severe
// error of any table. The report is valid even with an error.
func (m *Maintainer) Run(ctx context.Context, tables Tables, o RunOptions) (Report, error) {
	r, err := m.newRun(o)
	if err != nil {
		return Report{}, err
	}
	return runJob(ctx, r, runner.Job{Tables: runner.Tables(tables), Steps: scheduled(o)})
}

// Apply is like Run, but applies the given steps in order, even if the policy does not enable them. A step that does not
// apply to a table is an error. Each kind of step may occur once. Repairing and restoring
// require the name of exactly one table. With Tables.All, a step skips the tables whose properties or tables
// entries disable it.
func (m *Maintainer) Apply(ctx context.Context, tables Tables, steps ...Step) (Report, error) {
	isNil := func(step Step) bool { return !reflect.Indirect(reflect.ValueOf(step)).IsValid() }
	if len(steps) == 0 || slices.ContainsFunc(steps, isNil) {
		return Report{}, outcome.Usagef("a step is missing; use Run to apply the steps of the policy")
	}

	r, err := m.newRun()
	if err != nil {
		return Report{}, err
	}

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

func runJob(ctx context.Context, r *runner.Runner, job runner.Job) (_ Report, err error) {
	defer markStopped(ctx, &err)
	if r.Claimer == nil && !r.DryRun {
		return Report{}, outcome.Usagef("the claimer is nil; to change tables without a lock, open one with claim.ModeNone")
	}
	rep, err := r.Run(ctx, job)
	r.Deliver(rep)
	return newReport(rep), err
}

// applyOne applies one step to one table. If the step does not start, its result has the reason.
func (m *Maintainer) applyOne(ctx context.Context, ident table.Identifier, step Step) (result.Step, error) {
	rep, err := m.Apply(ctx, Tables{Names: []table.Identifier{ident}}, step)
	if rep.raw == nil || rep.raw.Tables[0].Error != "" {
		return result.Step{Status: outcome.Of(err).Status, Reason: err.Error()}, err
	}

	t := rep.raw.Tables[0]
	if len(t.Steps) == 0 {
		return result.Step{Status: t.Status, Reason: t.Reason}, err
	}
	last := t.Steps[len(t.Steps)-1]
	if len(t.Steps) > 1 { // A repair has restored the metadata file first.
		last.Status = t.Status
		last.Notes = append(last.Notes, t.Steps[0].Reason)
	}
	return last, err
}

// markStopped adds ErrStopped to an error that the end of ctx has caused outside of a step.
func markStopped(ctx context.Context, err *error) {
	if *err = outcome.WithCancelCause(ctx, *err); ctx.Err() != nil && outcome.IsUnclassified(*err) {
		*err = outcome.Mark(ErrStopped, *err)
	}
}

// atMostOne returns an error if several of the named options are set.
func atMostOne(names string, isSet ...bool) error {
	if first := slices.Index(isSet, true); slices.Contains(isSet[first+1:], true) {
		return outcome.Usagef("%s cannot be combined", names)
	}
	return nil
}

// parseLocations validates an option that lists directories.
func parseLocations(name string, locations []string) ([]string, error) {
	parsed, err := config.ParseLocations(strings.Join(locations, ","))
	if err != nil {
		return nil, outcome.Usagef("%s: %w", name, err)
	}
	return parsed, nil
}
