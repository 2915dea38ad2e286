package commit_test

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/commit"
	"compactor/internal/gc"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/step/distributed"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/internal/trash"
	"compactor/pkg/maintenance"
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
	staleLoad     fault = "the next load returns an older version"
	lostThenStale fault = "the response is lost and the next load returns an older version"
)

// faultInjector counts a step's calls and injects a fault at one of them.
type faultInjector struct {
	*steptest.Fixture

	kind    fault
	faultAt int // number of the call that gets the fault, starting at 1
	stop    context.CancelCauseFunc
	mu      sync.Mutex
	calls   int
	armed   bool

	older   string // metadata file that a stale load returns
	isStale bool   // the next load is stale
}

func newFaultInjector(t *testing.T, kind fault) *faultInjector {
	inj := &faultInjector{kind: kind}
	inj.Fixture = steptest.New(t, steptest.Options{Wrap: storetest.New(inj.storeCall).Wrap})
	inj.Commit.Catalog = faultyCatalog{inj.Catalog, inj}
	inj.Claim.OnVerify = func() { _, _ = inj.intercept(false) }
	return inj
}

// sweep yields ever later calls that get the fault, each with the context for its run. Every run starts from the
// present state of the table.
func (inj *faultInjector) sweep() iter.Seq2[int, context.Context] {
	return func(yield func(int, context.Context) bool) {
		restore := inj.Checkpoint()
		log := history.MetadataLog(inj.Load().Metadata())
		inj.older = log[len(log)-1]
		first, stride := testenv.Stride(inj.T, 29)
		for n := first + 1; ; n += stride {
			ctx, stop := context.WithCancelCause(inj.T.Context())
			inj.mu.Lock()
			inj.faultAt = n
			inj.calls = 0
			inj.isStale = false
			inj.stop = stop
			inj.mu.Unlock()

			if !yield(n, ctx) {
				return
			}
			restore()
		}
	}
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

	inj.calls++
	if inj.calls > inj.faultAt && (inj.kind == totalOutage || (inj.kind == catalogOutage && !toStore)) {
		return storetest.ErrInjected, nil
	}
	if inj.calls != inj.faultAt {
		return nil, nil
	}

	inj.isStale = inj.kind == staleLoad || inj.kind == lostThenStale
	switch inj.kind {
	case staleLoad:
	case callFails:
		return storetest.ErrInjected, nil
	case responseLost, totalOutage, catalogOutage, lostThenStale:
		return nil, storetest.ErrInjected
	case claimLost:
		inj.Claim.Revoke()
	case runStopped:
		inj.stop(errors.New("terminated"))
	}
	return nil, nil
}

// takeStaleLoad reports whether this load is the stale one.
func (inj *faultInjector) takeStaleLoad() bool {
	inj.mu.Lock()
	defer inj.mu.Unlock()
	isStale := inj.armed && inj.isStale
	inj.isStale = false
	return isStale
}

func (inj *faultInjector) storeCall(storetest.Call) storetest.Fault {
	before, after := inj.intercept(true)
	return storetest.Fault{Err: errors.Join(before, after), AfterOperation: after != nil}
}

// faultyCatalog is a Catalog that fails as directed by a faultInjector.
type faultyCatalog struct {
	commit.Catalog
	injector *faultInjector
}

func (c faultyCatalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if before, after := c.injector.intercept(false); before != nil || after != nil {
		return nil, errors.Join(before, after)
	}
	if c.injector.takeStaleLoad() {
		return c.injector.Catalog.LoadVersion(ctx, ident, c.injector.older)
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
	setup func(f *steptest.Fixture)
	run   func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error)
	// mayLeaveOrphans allows the step to leave unreferenced files that it does not report.
	mayLeaveOrphans bool
}{
	"compact":                   {setup: func(f *steptest.Fixture) { f.CreateWithFiles(4) }, run: compactStep(maintenance.CompactOptions{MinInputFiles: 2})},
	"compact without the claim": {setup: func(f *steptest.Fixture) { f.CreateWithFiles(4) }, run: compactStep(maintenance.CompactOptions{MinInputFiles: 2, ClaimScope: "commit"})},
	"compact and verify": {setup: func(f *steptest.Fixture) {
		f.CreateWithFiles(4)
		f.Verify = true
	}, run: compactStep(maintenance.CompactOptions{MinInputFiles: 2})},
	"compact and sort":     {setup: func(f *steptest.Fixture) { f.CreateWithFiles(4) }, run: compactStep(maintenance.CompactOptions{MinInputFiles: 2, SortBy: "id desc"})},
	"compact with deletes": {setup: func(f *steptest.Fixture) { f.CreateWithPositionDeletes() }, run: compactStep(maintenance.CompactOptions{MinInputFiles: 2})},
	"compact upserts": {setup: func(f *steptest.Fixture) {
		tbl := f.CreateWithFiles(3)
		tabletest.CommitEqualityDelete(f.T, tbl, tabletest.WriteFile(f.T, tbl, tabletest.SequentialRows(2, 2)))
	}, run: compactStep(maintenance.CompactOptions{MinInputFiles: 2})},
	"convert to position deletes": {setup: func(f *steptest.Fixture) { f.CreateWithEqualityDeletes("2") }, run: compactStep(steptest.ConvertOptions())},
	"convert to deletion vectors": {setup: func(f *steptest.Fixture) { f.CreateWithEqualityDeletes("3") }, run: compactStep(steptest.ConvertOptions())},
	"merge position deletes":      {setup: func(f *steptest.Fixture) { f.CreateWithPositionDeletes() }, run: compactStep(maintenance.CompactOptions{RewriteDeletes: new(true)})},
	"manifests": {setup: func(f *steptest.Fixture) { f.CreateWithSnapshots(4) }, run: func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		return f.WithContext(ctx).From(tbl).Apply(maintenance.ManifestsOptions{})
	}},
	"compact a branch":      {setup: createWithBranch, run: onAudit(compactStep(maintenance.CompactOptions{MinInputFiles: 2}))},
	"manifests of a branch": {setup: createWithBranch, run: onAudit(branchSteps["manifests"])},
	"repair": {setup: func(f *steptest.Fixture) {
		f.CreateWithFiles(2)
		f.Victim().Inject("wrong bounds")
	}, run: func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		return f.WithContext(ctx).From(tbl).Apply(maintenance.RepairOptions{ReadData: true})
	}},
	"statistics": {setup: func(f *steptest.Fixture) { f.CreateWithFiles(2) }, run: func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		return f.WithContext(ctx).From(tbl).Apply(maintenance.StatisticsOptions{})
	}},
	"expire": {setup: func(f *steptest.Fixture) { f.CreateExpirable(4) }, run: func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		return f.WithContext(ctx).From(tbl).Apply(maintenance.ExpireOptions{})
	}},
	"orphans": {setup: func(f *steptest.Fixture) {
		tbl := f.CreateWithFiles(3)
		for _, name := range []string{"data/a.parquet", "data/b.parquet", "metadata/c.avro"} {
			f.WriteOrphan(tbl.Location(), name, steptest.TenDays)
		}
	}, run: func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		return f.WithContext(ctx).From(tbl).Apply(maintenance.OrphanOptions{OlderThan: gc.MinOrphanAge})
	}, mayLeaveOrphans: true},
	"tasks, work, publish": {setup: func(f *steptest.Fixture) { f.CreateWithPositionDeletes() }, run: func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		tasks, err := f.WithContext(ctx).From(tbl).Tasks(maintenance.CompactOptions{MinInputFiles: 2})
		if err != nil {
			return result.Step{}, err
		}
		var results []distributed.TaskResult
		if err := f.WithContext(ctx).From(tbl).Work(tasks, func(r distributed.TaskResult) error {
			results = append(results, r)
			return nil
		}); err != nil {
			return result.Step{}, err
		}
		return f.WithContext(ctx).From(tbl).Apply(maintenance.PublishOptions{Results: results})
	}, mayLeaveOrphans: true},
}

func compactStep(o maintenance.Step) func(context.Context, *steptest.Fixture, *table.Table) (result.Step, error) {
	return func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		return f.WithContext(ctx).From(tbl).Apply(o)
	}
}

// Each step runs repeatedly, with the fault at a later call each time, until it finishes before the
// fault. After every run the rows are unchanged, all referenced files exist, and the claim is
// released. Uncommitted files are deleted or reported, and the next run completes the work.
func TestSteps_FaultAtEveryCall(t *testing.T) {
	testenv.Integration(t)
	for name, step := range faultTestSteps {
		for _, kind := range []fault{callFails, responseLost, claimLost, runStopped, totalOutage, catalogOutage, staleLoad, lostThenStale} {
			t.Run(name+": "+string(kind), func(t *testing.T) {
				t.Parallel()
				inj := newFaultInjector(t, kind)
				step.setup(inj.Fixture)
				rows, before := inj.RowsOfRefs(), inj.Files()

				for n, ctx := range inj.sweep() {
					run := func() (rep result.Step, err error) {
						tbl, err := inj.Commit.Catalog.LoadTable(ctx, inj.Ident)
						if err == nil {
							rep, err = step.run(ctx, inj.Fixture, tbl)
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
						t.Logf("%d calls", calls)
						return
					}

					record := strings.TrimPrefix(inj.Load().Location(), "file://") + "/_compactor/cleanup.json"
					if !step.mayLeaveOrphans && rep.Status != outcome.Ambiguous {
						known := slices.Concat(before, inj.ReachableFiles(), []string{record})
						left := slices.DeleteFunc(inj.Files(), func(p string) bool { return slices.Contains(known, p) || slices.Contains(rep.KeptFiles, "file://"+p) })
						require.Empty(t, left, "call %d: %s left unreported files (%v)", n, rep.Status, err)
					}

					ctx = t.Context()
					rep, err = run()
					require.NoError(t, err, "call %d: the next run", n)
					require.Contains(t, []outcome.Status{outcome.Done, outcome.NothingToDo}, rep.Status, "call %d: the next run", n)
					require.NoFileExists(t, record, "call %d: the next run", n)
					inj.requireConsistent(n, rows)
				}
			})
		}
	}
}

// requireConsistent checks the invariants that must hold after a fault at call n.
func (inj *faultInjector) requireConsistent(n int, rows []string) {
	inj.T.Helper()
	require.False(inj.T, inj.Claim.IsHeld(), "call %d: the claim was released", n)
	require.Equal(inj.T, rows, inj.RowsOfRefs(), "call %d", n)
	require.Subset(inj.T, inj.Files(), inj.ReachableFiles(), "call %d: a referenced file is missing", n)
}

// TestSteps_FaultAtEveryCall covers only repairs of a table that is readable and has all of its files.
func TestRepair_FaultAtEveryCall(t *testing.T) {
	testenv.Integration(t)
	for _, kind := range []fault{callFails, responseLost, claimLost, runStopped, totalOutage, catalogOutage, staleLoad, lostThenStale} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			inj := newFaultInjector(t, kind)
			rows := inj.CreateForRepair("3")
			lost := tabletest.WriteFile(t, inj.Load(), tabletest.SequentialRows(100, 3))
			inj.CommitUnchecked(nil, lost)
			inj.Victim().Remove(lost.FilePath())
			inj.Victim().Inject("second deletion vector")
			before := inj.Files()

			for n, ctx := range inj.sweep() {
				tbl, err := inj.Catalog.LoadTable(t.Context(), inj.Ident)
				require.NoError(t, err)

				inj.arm(true)
				_, err = inj.WithContext(ctx).From(tbl).Apply(steptest.DropAll)
				calls := inj.arm(false)
				require.False(t, inj.Claim.IsHeld(), "call %d", n)
				require.Subset(t, inj.Files(), before, "call %d", n)

				if next := inj.RequireRepaired(steptest.DropAll, rows); err == nil {
					require.Empty(t, next.Fixes, "call %d: the run claimed success", n)
				}
				if calls < n {
					require.NoError(t, err)
					return
				}
			}
		})
	}
}

// One run purges an old file, moves two orphans to the trash and restores them. Whichever call fails, each orphan is
// still in place or can be restored.
func TestTrash_FaultAtEveryCall(t *testing.T) {
	testenv.Integration(t)
	for _, kind := range []fault{callFails, responseLost, claimLost, runStopped, totalOutage, staleLoad} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			inj := newFaultInjector(t, kind)
			location := inj.CreateWithFiles(2).Location()
			inj.WriteOrphan(location, "data/a.parquet", steptest.TenDays)
			inj.WriteOrphan(location, "metadata/b.avro", steptest.TenDays)
			rows, before := inj.RowsOfRefs(), inj.Files()
			due := inj.WriteOrphan(location, "_compactor/trash/20200101T000000Z-old/table/data/c.parquet.trashed", steptest.TenDays)

			for n, ctx := range inj.sweep() {
				tbl, err := inj.Catalog.LoadTable(t.Context(), inj.Ident)
				require.NoError(t, err)

				inj.arm(true)
				rep, removeErr := inj.WithContext(ctx).From(tbl).Apply(steptest.WithGracePeriod(trash.DefaultGracePeriod))
				_, restoreErr := inj.WithContext(ctx).From(tbl).Apply(maintenance.RestoreOptions{AllRuns: true})
				calls := inj.arm(false)
				inj.requireConsistent(n, rows)

				_, err = inj.Apply(maintenance.RestoreOptions{AllRuns: true})
				require.NoError(t, err, "call %d", n)
				require.Subset(t, inj.Files(), before, "call %d", n)
				if calls < n {
					require.NoError(t, errors.Join(removeErr, restoreErr))
					require.Equal(t, 2, rep.Orphans.Deleted)
					require.NoFileExists(t, due)
					return
				}
			}
		})
	}
}

// Whichever call fails, the next run finishes the cleanup, and every expired file can be restored.
func TestExpireToTrash_FaultAtEveryCall(t *testing.T) {
	testenv.Integration(t)
	for _, kind := range []fault{callFails, responseLost, runStopped} {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			inj := newFaultInjector(t, kind)
			inj.UseTrash()
			inj.CreateExpirable(3)
			rows, before := inj.RowsOfRefs(), inj.Files()

			for n, ctx := range inj.sweep() {
				inj.arm(true)
				_, firstErr := inj.WithContext(ctx).Apply(maintenance.ExpireOptions{})
				calls := inj.arm(false)
				inj.requireConsistent(n, rows)

				for _, step := range []maintenance.Step{maintenance.ExpireOptions{}, maintenance.RestoreOptions{AllRuns: true}} {
					_, err := inj.Apply(step)
					require.NoError(t, err, "call %d", n)
				}
				require.NotEmpty(t, inj.TrashFiles(), "call %d", n)
				require.Subset(t, inj.Files(), before, "call %d", n)
				if calls < n {
					require.NoError(t, firstErr)
					return
				}
			}
		})
	}
}
