package steptest

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"slices"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/commit"
	"compactor/internal/config"
	"compactor/internal/engine"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/pkg/claim"
	"compactor/pkg/maintenance"
)

// Apply runs a step through the public API, and returns all details of its result.
func (f *Fixture) Apply(step maintenance.Step) (result.Step, error) {
	f.T.Helper()
	m, options := f.maintainer(step)
	public, err := m.Apply(f.context(), maintenance.Tables{Names: []table.Identifier{f.ident()}}, options)
	rep := public.Details()
	if rep == nil || len(rep.Tables[0].Steps) == 0 {
		return result.Step{}, err
	}
	return rep.Tables[0].Steps[0], err
}

// Run does a scheduled run through the public API, and returns the result of each step by name.
func (f *Fixture) Run(compaction maintenance.Step) (map[string]result.Step, error) {
	m, options := f.maintainer(compaction)
	require.Equal(f.T, maintenance.CompactOptions{Verify: f.Verify}, options, "a run is tuned by Settings")
	public, err := m.Run(f.context(), maintenance.Tables{Names: []table.Identifier{f.ident()}}, maintenance.RunOptions{Verify: f.Verify})
	rep := public.Details()
	require.NotNil(f.T, rep, "%v", err)

	steps := make(map[string]result.Step)
	for _, s := range rep.Tables[0].Steps {
		steps[s.Step] = s
	}
	return steps, err
}

// Maintainer returns the public API with the fixture's settings.
func (f *Fixture) Maintainer() *maintenance.Maintainer {
	m, _ := f.maintainer(nil)
	return m
}

// Tasks plans a compaction through the public API.
func (f *Fixture) Tasks(compaction maintenance.Step) ([]maintenance.Task, error) {
	m, options := f.maintainer(compaction)
	o, ok := options.(maintenance.CompactOptions)
	require.True(f.T, ok)
	return m.Tasks(f.context(), f.ident(), o)
}

// Work runs tasks through the public API.
func (f *Fixture) Work(tasks []maintenance.Task, done func(maintenance.TaskResult) error) error {
	m, _ := f.maintainer(nil)
	return m.Work(f.context(), tasks, done)
}

// WithContext returns a copy of f whose steps run with ctx.
func (f *Fixture) WithContext(ctx context.Context) *Fixture {
	out := *f
	out.ctx = ctx
	return &out
}

// From returns a copy of f whose steps start from tbl, which may be out of date or the view of a branch.
func (f *Fixture) From(tbl *table.Table) *Fixture {
	out := *f
	out.loaded = tbl
	return &out
}

// OtherProcess returns a fixture for the same table that has its own claim and none of the hooks of f.
func (f *Fixture) OtherProcess() *Fixture {
	other := &Fixture{T: f.T, Dir: f.Dir, Ident: f.Ident, warehouse: f.warehouse, s3: f.s3}
	other.connect(nil)
	return other
}

func (f *Fixture) context() context.Context { return cmp.Or(f.ctx, context.Background()) }

func (f *Fixture) ident() table.Identifier {
	if f.loaded != nil {
		return f.loaded.Identifier()
	}
	return f.Ident
}

// Tuned returns a step for a Fixture that changes a value for which the API has no option; see runner.Runner.TestHook.
func Tuned[T any](step maintenance.Step, change func(*T)) maintenance.Step {
	return tunedStep{step, func(pointer any) {
		if value, ok := pointer.(*T); ok {
			change(value)
		}
	}}
}

// DryRun returns a step for a Fixture that sets maintenance.Config.DryRun.
func DryRun(step maintenance.Step, dryRun bool) maintenance.Step {
	return Tuned(step, func(r *runner.Runner) { r.DryRun = dryRun })
}

type tunedStep struct {
	maintenance.Step

	hook func(any)
}

// maintainer returns the API with the fixture's settings and the step's hooks, and the step's options.
func (f *Fixture) maintainer(step maintenance.Step) (*maintenance.Maintainer, maintenance.Step) {
	var hooks []func(any)
	for tuned, ok := step.(tunedStep); ok; tuned, ok = step.(tunedStep) {
		hooks = slices.Insert(hooks, 0, tuned.hook)
		step = tuned.Step
	}
	switch o := step.(type) {
	case maintenance.CompactOptions:
		o.Verify = o.Verify || f.Verify
		step = o
	case maintenance.PublishOptions:
		o.Verify = o.Verify || f.Verify
		step = o
	}

	settings := maps.Clone(f.Settings)
	if f.loaded != nil {
		settings["defaults.branch"] = branchview.Name(f.loaded)
	}
	src := config.Source{Flags: settings, CatalogOptional: true}
	if f.YAML != "" {
		src.Path = "compactor.yaml"
		src.ReadFile = func(string) ([]byte, error) { return []byte(f.YAML), nil }
	}
	cfg, err := runner.LoadConfig(src)
	require.NoError(f.T, err)

	r := &runner.Runner{
		Config:  cfg,
		Catalog: f.Catalog.Catalog,
		Claimer: unusedClaimer{},
		Budget:  runner.Budget{Memory: 1 << 30, ParallelTables: 1, ParallelGroups: 1}, // All tables share one Claimer.
		TestHook: func(pointer any) {
			f.inject(pointer)
			for _, hook := range hooks {
				hook(pointer)
			}
		},
	}
	r.TestHook(r)
	return maintenance.NewFromRunner(r), step
}

// inject replaces a dependency of a step with the fixture's.
func (f *Fixture) inject(pointer any) {
	switch p := pointer.(type) {
	case *runner.Loader:
		*p = f.Commit.Catalog.LoadTable
		if f.loaded != nil {
			*p = func(context.Context, table.Identifier) (*table.Table, error) { return branchview.Main(f.loaded), nil }
		}
	case *commit.Config:
		p.Ownership.CommitWait = f.CommitWait
		for field, value := range reflect.ValueOf(f.Commit).Fields() {
			if !value.IsZero() {
				reflect.ValueOf(p).Elem().FieldByIndex(field.Index).Set(value)
			}
		}
	case *engine.Faults:
		*p = f.faults
	case *compact.Rewriter:
		if f.WrapRewriter != nil {
			*p = f.WrapRewriter(*p)
		}
	}
}

// unusedClaimer only has a mode, because steps acquire their claims from Fixture.Commit.
type unusedClaimer struct{ claim.Claimer }

func (unusedClaimer) Mode() claim.Mode { return claim.ModeFile }
