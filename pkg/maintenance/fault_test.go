package maintenance

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// fault is a failure injected at one of a step's calls to the object store, catalog or claim.
type fault string

const (
	callFails     fault = "the call fails"
	responseLost  fault = "the response is lost"
	claimLost     fault = "the claim is lost"
	runStopped    fault = "the run is stopped"
	totalOutage   fault = "the response is lost and all later calls fail"
	catalogOutage fault = "the response is lost and later catalog calls fail"
)

// faultInjector counts a step's calls and injects a fault at one of them.
type faultInjector struct {
	*fixture

	kind    fault
	faultAt int // number of the call that gets the fault, starting at 1
	stop    context.CancelCauseFunc
	mu      sync.Mutex
	calls   int
	armed   bool
}

// arm starts or stops counting and returns the number of calls so far. Calls may still be in
// flight, because a canceled step does not wait for the catalog.
func (inj *faultInjector) arm(armed bool) int {
	inj.mu.Lock()
	defer inj.mu.Unlock()
	inj.armed = armed
	return inj.calls
}

// intercept runs before every call. The caller returns before instead of making the call, or
// returns after once the call has taken effect.
func (inj *faultInjector) intercept(toStore bool) (before, after error) {
	inj.mu.Lock()
	defer inj.mu.Unlock()
	if !inj.armed {
		return nil, nil
	}

	if inj.calls++; inj.calls > inj.faultAt && (inj.kind == totalOutage || inj.kind == catalogOutage && !toStore) {
		return storetest.ErrInjected, nil
	}
	if inj.calls != inj.faultAt {
		return nil, nil
	}

	switch inj.kind {
	case callFails:
		return storetest.ErrInjected, nil
	case responseLost, totalOutage, catalogOutage:
		return nil, storetest.ErrInjected
	case claimLost:
		inj.claim.revoke()
	case runStopped:
		inj.stop(errors.New("terminated"))
	}
	return nil, nil
}

func (inj *faultInjector) storeCall(storetest.Call) storetest.Fault {
	before, after := inj.intercept(true)
	return storetest.Fault{Err: errors.Join(before, after), AfterOperation: after != nil}
}

// faultyCatalog is a Catalog that fails as directed by a faultInjector.
type faultyCatalog struct {
	Catalog
	injector *faultInjector
}

func (c faultyCatalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if before, after := c.injector.intercept(false); before != nil || after != nil {
		return nil, errors.Join(before, after)
	}
	return c.Catalog.LoadTable(ctx, ident)
}

func (c faultyCatalog) CommitTable(ctx context.Context, ident table.Identifier, reqs []table.Requirement, updates []table.Update) (table.Metadata, string, error) {
	before, after := c.injector.intercept(false)
	if before != nil {
		return nil, "", before
	}

	meta, location, err := c.Catalog.CommitTable(ctx, ident, reqs, updates)
	if after != nil {
		return nil, "", after
	}
	return meta, location, err
}

// faultTestSteps lists the steps under test. Each setup creates a table that needs the step.
var faultTestSteps = map[string]struct {
	setup func(f *fixture)
	run   func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error)
	// mayLeaveOrphans allows the step to leave unreferenced files that it does not report.
	mayLeaveOrphans bool
}{
	"compact":                   {setup: func(f *fixture) { f.createWithFiles(4) }, run: compactStep(CompactOptions{Plan: smallPlanOptions()})},
	"compact without the claim": {setup: func(f *fixture) { f.createWithFiles(4) }, run: compactStep(CompactOptions{Plan: smallPlanOptions(), Unclaimed: true})},
	"compact with the general engine": {setup: func(f *fixture) {
		f.createWithFiles(4)
		f.maintainer.Rewriter = engine.New(engine.Options{Engine: engine.EngineGeneral, Verify: true})
	}, run: compactStep(CompactOptions{Plan: smallPlanOptions()})},
	"compact and sort":     {setup: func(f *fixture) { f.createWithFiles(4) }, run: compactStep(CompactOptions{Plan: planner.Options{MinInputFiles: 2, SortBy: "id desc"}})},
	"compact with deletes": {setup: func(f *fixture) { f.createWithPositionDeletes() }, run: compactStep(CompactOptions{Plan: smallPlanOptions()})},
	"compact upserts": {setup: func(f *fixture) {
		tbl := f.createWithFiles(3)
		tabletest.CommitEqualityDelete(f.t, tbl, tabletest.WriteFile(f.t, tbl, tabletest.SequentialRows(2, 2)))
	}, run: compactStep(CompactOptions{Plan: smallPlanOptions()})},
	"convert to position deletes": {setup: func(f *fixture) { f.createWithEqualityDeletes("2") }, run: compactStep(convertOptions())},
	"convert to deletion vectors": {setup: func(f *fixture) { f.createWithEqualityDeletes("3") }, run: compactStep(convertOptions())},
	"merge position deletes":      {setup: func(f *fixture) { f.createWithPositionDeletes() }, run: compactStep(CompactOptions{RewriteDeletes: true})},
	"manifests": {setup: func(f *fixture) { f.createWithSnapshots(4) }, run: func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		return f.maintainer.RewriteManifests(ctx, tbl, ManifestsOptions{})
	}},
	"compact a branch":      {setup: (*fixture).createWithBranch, run: onAudit(compactStep(CompactOptions{Plan: smallPlanOptions()}))},
	"manifests of a branch": {setup: (*fixture).createWithBranch, run: onAudit(branchSteps["manifests"])},
	"repair": {setup: func(f *fixture) {
		f.createWithFiles(2)
		f.victim().Inject("wrong bounds")
	}, run: func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		return f.maintainer.Repair(ctx, tbl, RepairOptions{ReadData: true})
	}},
	"statistics": {setup: func(f *fixture) { f.createWithFiles(2) }, run: func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		return f.maintainer.Statistics(ctx, tbl, StatisticsOptions{})
	}},
	"expire": {setup: func(f *fixture) { f.createExpirable(4) }, run: func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		return f.maintainer.Expire(ctx, tbl, ExpireOptions{})
	}},
	"orphans": {setup: func(f *fixture) {
		tbl := f.createWithFiles(3)
		for _, name := range []string{"data/a.parquet", "data/b.parquet", "metadata/c.avro"} {
			f.writeOrphan(tbl.Location(), name, tenDays)
		}
	}, run: func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		return f.maintainer.Orphans(ctx, tbl, OrphanOptions{OlderThan: MinOrphanAge})
	}, mayLeaveOrphans: true},
	"tasks, work, publish": {setup: func(f *fixture) { f.createWithPositionDeletes() }, run: func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		tasks, err := f.maintainer.Tasks(ctx, tbl, CompactOptions{Plan: smallPlanOptions()})
		if err != nil {
			return result.Step{}, err
		}
		var results []TaskResult
		if err := f.maintainer.Work(ctx, tbl, tasks, 1, func(r TaskResult) error {
			results = append(results, r)
			return nil
		}); err != nil {
			return result.Step{}, err
		}
		return f.maintainer.Publish(ctx, tbl, results)
	}, mayLeaveOrphans: true},
}

func compactStep(o CompactOptions) func(context.Context, *fixture, *table.Table) (result.Step, error) {
	return func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		return f.maintainer.Compact(ctx, tbl, o)
	}
}

// Each step runs repeatedly, with the fault at a later call each time, until it finishes before the
// fault. After every run the rows are unchanged, all referenced files exist, and the claim is
// released. Uncommitted files are deleted or reported, and the next run completes the work.
func TestSteps_FaultAtEveryCall(t *testing.T) {
	testenv.Integration(t)
	for name, step := range faultTestSteps {
		for i, kind := range []fault{callFails, responseLost, claimLost, runStopped, totalOutage, catalogOutage} {
			t.Run(name+": "+string(kind), func(t *testing.T) {
				t.Parallel()
				for n := 1 + 3*i%faultStride; ; n += faultStride {
					inj := &faultInjector{kind: kind, faultAt: n}
					inj.fixture = newFixture(t, fixtureOptions{wrap: storetest.New(inj.storeCall).Wrap})
					step.setup(inj.fixture)
					rows, before := inj.rowsOfRefs(), inj.files()

					inj.maintainer.Catalog = faultyCatalog{inj.cat, inj}
					inj.claim.onVerify = func() { _, _ = inj.intercept(false) }
					ctx, stop := context.WithCancelCause(t.Context())
					inj.stop = stop
					run := func() (rep result.Step, err error) {
						tbl, err := inj.maintainer.Catalog.LoadTable(ctx, inj.ident)
						if err == nil {
							rep, err = step.run(ctx, inj.fixture, tbl)
						}
						return rep, err
					}

					inj.arm(true)
					rep, err := run()
					calls := inj.arm(false)
					inj.requireConsistent(n, rows)
					if calls < n {
						require.NoError(t, err)
						require.Equal(t, outcome.Done, rep.Status, rep.Reason)
						require.Greater(t, calls, 10, "the test covered too few calls")
						t.Logf("%d calls, %d runs with a fault", calls, (n-1)/faultStride)
						return
					}

					if !step.mayLeaveOrphans && rep.Status != outcome.Ambiguous {
						known := slices.Concat(before, inj.reachableFiles())
						left := slices.DeleteFunc(inj.files(), func(p string) bool { return slices.Contains(known, p) || slices.Contains(rep.KeptFiles, "file://"+p) })
						require.Empty(t, left, "call %d: %s left unreported files (%v)", n, rep.Status, err)
					}

					ctx = t.Context()
					rep, err = run()
					require.NoError(t, err, "call %d: the next run", n)
					require.Contains(t, []outcome.Status{outcome.Done, outcome.NothingToDo}, rep.Status, "call %d: the next run", n)
					inj.requireConsistent(n, rows)
				}
			})
		}
	}
}

// requireConsistent checks the invariants that must hold after a fault at call n.
func (inj *faultInjector) requireConsistent(n int, rows []string) {
	inj.t.Helper()
	require.False(inj.t, inj.claim.held, "call %d: the claim was released", n)
	require.Equal(inj.t, rows, inj.rowsOfRefs(), "call %d", n)
	require.Subset(inj.t, inj.files(), inj.reachableFiles(), "call %d: a referenced file is missing", n)
}
