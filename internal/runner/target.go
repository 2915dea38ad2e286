package runner

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/config"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/property"
	"compactor/internal/outcome"
	"compactor/internal/report/progress"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/tablename"
)

// Target is the table that a step works on, with the settings that apply to it.
type Target struct {
	Table *table.Table // loaded without a claim
	// Name is the table's name, quoted as on the command line.
	Name   string
	Policy config.Policy

	Runner *Runner
	Memory int64 // budget in bytes
	DryRun bool
	// ManifestsOnly asks a dry run to plan without reading data files.
	ManifestsOnly bool
	// IgnoreDeadline keeps the run's deadline from shortening the wait for the claim. A step sets it if it does its
	// work before it acquires the claim, because giving up would waste that work.
	IgnoreDeadline bool
	// Earlier has the results of the table's previous steps in this run.
	Earlier []result.Step
	Log     zerolog.Logger
	Task    *progress.Task // may be nil

	loadedAt time.Time // when Table was loaded
	// explicit is true if the caller has asked for this step in particular, as "compactor expire" does. It is false in
	// a scheduled run.
	explicit bool
	named    bool  // the command names the table, rather than a glob or --all
	hint     *hint // shared by the table's steps; nil outside of Runner.Run

	othersWait bool          // another table is queued, and cannot start until a running table ends
	reserve    time.Duration // how much of the run's time the step must leave to later steps and tables
}

// Loader loads a table's metadata. It is a named type so that Runner.TestHook can recognize and replace it.
type Loader func(context.Context, table.Identifier) (*table.Table, error)

// Load loads a table and resolves its policy. The error wraps store.ErrReadLimit if the memory budget is too small for
// the table's metadata.
func (r *Runner) Load(ctx context.Context, ident table.Identifier) (Target, error) {
	return r.LoadVersion(ctx, ident, "")
}

// LoadVersion is like Load, but reads the metadata file at location instead of the version that the catalog points to.
// With an empty location, it is the same as Load.
func (r *Runner) LoadVersion(ctx context.Context, ident table.Identifier, location string) (Target, error) {
	return r.load(ctx, ident, location, r.Budget.TableMemory())
}

// LoadWithin is like Load, but with a budget of only memory bytes, so that many tables can be examined at once; see
// Sharing.
func (r *Runner) LoadWithin(ctx context.Context, ident table.Identifier, memory int64) (Target, error) {
	return r.load(ctx, ident, "", memory)
}

// load loads a table, from the metadata file at location unless that is empty, and resolves its policy. It fails
// with store.ErrReadLimit if working with the metadata would need more than memory bytes.
func (r *Runner) load(ctx context.Context, ident table.Identifier, location string, memory int64) (t Target, err error) {
	ctx = store.WithReadLimit(ctx, memory/store.MetadataExpansion)
	t = Target{Name: tablename.String(ident), Runner: r, Memory: r.Budget.TableMemory(), DryRun: r.DryRun, Log: r.Log, loadedAt: r.Budget.Now()}
	if location != "" {
		t.Table, err = r.Catalog.LoadVersion(ctx, ident, location)
	} else {
		t.Table, err = Hooked(r, Loader(r.Catalog.LoadTable))(ctx, ident)
	}
	if err != nil {
		return t, err
	}
	t.Table = tableio.WithLocations(t.Table, r.Locations(ident))
	r.Index.Add(t.Table)
	t.Policy = r.Config.PolicyFor(policyName(ident), t.Table.Properties())
	return t, nil
}

// TargetOf returns the target for a table that another program has loaded. It belongs to no run, and serves only to apply
// the table's policy.
func TargetOf(cfg *config.Config, tbl *table.Table) Target {
	return Target{Table: tbl, Name: tablename.Of(tbl), Policy: cfg.PolicyFor(policyName(tbl.Identifier()), tbl.Properties()), Runner: &Runner{Config: cfg}}
}

// TableContext returns the context for all work on a table. It carries a limit on the size of metadata that is read into
// memory. That limit is higher than the limit of Load, so that the metadata can grow during a step.
func (r *Runner) TableContext(ctx context.Context) context.Context {
	return store.WithReadLimit(ctx, r.Budget.TableMemory()/4)
}

// Locations returns the configured expire.locations of a table, which extend the directories in which its files may be
// deleted. No table property can set them. The table of a Target already has them.
func (r *Runner) Locations(ident table.Identifier) []string {
	return r.Config.PolicyFor(policyName(ident), nil).Expire.LocationList()
}

// policyName returns a table's name in the form that globs and policies are matched against: namespace.table, without
// quotes.
func policyName(ident table.Identifier) string { return strings.Join(ident, ".") }

// forStep returns a copy of the target for one step of a job, with the step's own configuration if the job has one.
// Outside of a scheduled run (Job.Explicit), it enables the step in the copy's policy. With --all, the step stays
// disabled for a table that has opted out of it.
func (t Target) forStep(op Operation, j Job) Target {
	if cfg := j.Configs[op.Traits().Name]; cfg != nil {
		r := *t.Runner
		r.Config = new(*cfg)
		r.Config.IgnoreCase = t.Runner.Config.IgnoreCase
		t.Runner = &r
		t.Policy = r.Config.PolicyFor(policyName(t.Table.Identifier()), t.Table.Properties())
	}

	t.explicit = j.Explicit
	t.named = j.selection.IsNamed(t.Table.Identifier())
	overridesOptOut := t.named && !j.Tables.All
	if enabled := t.Policy.Switch(op.Traits().Name); t.explicit && enabled != nil && (overridesOptOut || t.optOut(op) == "") {
		*enabled = true
	}
	return t
}

// optOut describes the table property, or the entry in the configuration's tables section, that disables a step for
// this table in particular. It returns "" if there is none.
func (t Target) optOut(op Operation) string {
	return t.Runner.Config.OptOut(policyName(t.Table.Identifier()), t.Table.Properties(), op.Traits().Name)
}

// IsScheduled reports whether the step is part of a scheduled run (compactor run), rather than named by its own
// command. A scheduled step may leave work for a later run.
func (t Target) IsScheduled() bool { return !t.explicit }

// ValidateProperties returns an error that wraps ErrUsage if a table property is invalid that a section of the policy,
// such as "expire", depends on, or if an ignored setting could govern that section. An empty section checks all
// properties, and nothing else. See [config.Config.CheckTable] and [config.Config.CheckIgnored].
func (t Target) ValidateProperties(section string) error {
	cfg, name, props := t.Runner.Config, policyName(t.Table.Identifier()), t.Table.Properties()
	if err := cmp.Or(cfg.CheckTable(name, props, section), cfg.CheckIgnored(name, props, section, t.missedEntries())); err != nil {
		return outcome.Mark(outcome.ErrUsage, err)
	}
	return nil
}

// IsSet reports whether a key of the policy, such as "expire.use_trash", was set explicitly rather than left at its
// default. See [config.Config.IsSet].
func (t Target) IsSet(key string) bool {
	return t.Runner.Config.IsSet(policyName(t.Table.Identifier()), t.Table.Properties(), key)
}

// OriginOf returns the source of a key of the policy.
func (t Target) OriginOf(key string) config.Origin {
	return t.Runner.Config.OriginFor(policyName(t.Table.Identifier()), t.Table.Properties(), key)
}

// RetentionNotes returns a note for the report about each setting of the named step, such as expire.older_than, with
// which t.Policy retains less than the table's properties ask for, or that comes from a property of another tool.
func (t Target) RetentionNotes(step string) []string {
	cfg, name, props := t.Runner.Config, policyName(t.Table.Identifier()), t.Table.Properties()
	return append(cfg.ShortenedRetention(name, props, step, t.Policy), cfg.ForeignRetention(name, props, step, t.Policy)...)
}

// warnAboutProperties logs the table properties that are invalid or not fully honored. A run calls it at most once per
// table.
func (t Target) warnAboutProperties() {
	log := t.Runner.Log.With().Str("table", t.Name).Logger()
	if err := t.ValidateProperties(""); err != nil {
		log.Warn().Err(err).Msg("invalid table properties; the steps that depend on them will fail")
	}
	if _, disabled := t.Runner.tableDisabled(t.Table.Identifier(), t.Table.Properties()); disabled {
		return
	}

	// Even a run that deletes nothing names the settings that stop deletions, because one of them may enable the step.
	if t.Runner.QuietWarnings {
		err := cmp.Or(t.ValidateProperties(result.StepExpire), t.ValidateProperties(result.StepOrphans))
		if err != nil && !t.Runner.wasWarned(err.Error()) {
			t.Runner.Alert().Str("table", t.Name).Err(err).Msg("a setting is ignored; the deletions that it could govern will fail")
		}
	}

	for _, warning := range property.Warnings(t.Table.Properties()) {
		log.Warn().Str("property", warning.Key).Str("value", warning.Value).Str("effect", warning.Effect).Msg("table property is not fully supported")
	}
}

// policyView returns the table with the head of the policy's branch as its current snapshot. That branch may not exist.
func (t Target) policyView() *table.Table { return branchview.Table(t.Table, t.Policy.Branch) }

// OnBranch returns a copy of the target whose table has the head of the named branch as its current snapshot. If the
// name is not a branch, the error wraps ErrUsage. LacksBranch tells a missing branch from a tag.
func (t Target) OnBranch(name string) (Target, error) {
	view, err := branchview.Select(t.Table, name)
	if err != nil {
		return t, &branchError{message: outcome.Message(err), limitation: outcome.LimitationOf(err)}
	}
	t.Table = view
	return t, nil
}

// branchError is the error of OnBranch for a name that is not a branch of the table. It wraps ErrUsage.
type branchError struct {
	message string
	// limitation is outcome.LimitationNoBranch if the branch does not exist. It is empty if the name belongs to a tag.
	limitation outcome.Limitation
}

func (e *branchError) Error() string { return e.message }
func (e *branchError) Unwrap() error { return outcome.ErrUsage }

// LacksBranch reports whether err is an error of OnBranch for a branch that does not exist. It returns false if the
// name belongs to a tag.
func LacksBranch(err error) bool {
	missing, ok := errors.AsType[*branchError](err)
	return ok && missing.limitation == outcome.LimitationNoBranch
}
