package steptest

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/gc"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/step/compact"
	"compactor/internal/step/distributed"
	"compactor/internal/step/expire"
	"compactor/internal/step/manifests"
	"compactor/internal/step/repair"
	"compactor/internal/step/statistics"
	"compactor/internal/testing/tabletest"
)

// BatchOptions returns options that plan the given number of files at a time.
func BatchOptions(files int) compact.Options {
	return compact.Options{Plan: planner.Options{MinInputFiles: 2, BatchFiles: files}}
}

// ConvertOptions returns options under which no data file is too small or has too many deletes.
func ConvertOptions() compact.Options {
	return compact.Options{RewriteDeletes: true, Plan: planner.Options{MinFileSize: 1, DeleteRatioThreshold: 2}}
}

// Expire loads the table through the hooked catalog and expires its snapshots.
func (f *Fixture) Expire(o expire.Options) (result.Step, error) {
	f.T.Helper()
	tbl, err := f.Catalog.LoadTable(context.Background(), f.Ident)
	if err != nil {
		return result.Step{}, err
	}
	return f.Steps.Expire(context.Background(), tbl, o)
}

// WorkOn runs one task and returns its result.
func (f *Fixture) WorkOn(tbl *table.Table, task distributed.Task) (result distributed.TaskResult) {
	f.T.Helper()
	require.NoError(f.T, f.Steps.Work(f.T.Context(), tbl, []distributed.Task{task}, func(r distributed.TaskResult) error {
		result = r
		return nil
	}))
	return result
}

// SmallPlanOptions returns options that compact as few as two files.
func SmallPlanOptions() planner.Options { return planner.Options{MinInputFiles: 2} }

// Compact loads the table through the hooked catalog and compacts it.
func (f *Fixture) Compact(o compact.Options) (result.Step, error) {
	f.T.Helper()
	tbl, err := f.Catalog.LoadTable(context.Background(), f.Ident)
	if err != nil {
		return result.Step{}, err
	}
	return f.Steps.Compact(context.Background(), tbl, o)
}

// RemoveOrphans loads the table through the hooked catalog and removes its orphans. The default age is three days.
func (f *Fixture) RemoveOrphans(o gc.OrphanOptions) (result.Step, error) {
	f.T.Helper()
	if o.OlderThan == 0 && !o.RiskInFlight {
		o.OlderThan = 72 * time.Hour
	}

	tbl, err := f.Catalog.LoadTable(context.Background(), f.Ident)
	require.NoError(f.T, err)
	return f.Steps.Orphans(context.Background(), tbl, o)
}

// RewriteManifests loads the table through the hooked catalog and merges its manifests.
func (f *Fixture) RewriteManifests(o manifests.Options) (result.Step, error) {
	f.T.Helper()
	tbl, err := f.Catalog.LoadTable(context.Background(), f.Ident)
	if err != nil {
		return result.Step{}, err
	}
	return f.Steps.RewriteManifests(context.Background(), tbl, o)
}

// Repair loads the table through the hooked catalog and repairs it.
func (f *Fixture) Repair(o repair.Options) (result.Step, error) {
	tbl, err := f.Catalog.LoadTable(f.T.Context(), f.Ident)
	require.NoError(f.T, err)
	return f.Steps.Repair(f.T.Context(), tbl, o)
}

// ComputeStatistics loads the table through the hooked catalog and computes its statistics.
func (f *Fixture) ComputeStatistics(o statistics.Options) (result.Step, error) {
	f.T.Helper()
	tbl, err := f.Catalog.LoadTable(context.Background(), f.Ident)
	if err != nil {
		return result.Step{}, err
	}
	return f.Steps.Statistics(context.Background(), tbl, o)
}

// RunTasks plans and runs all compaction tasks of tbl and returns their unpublished results.
func (f *Fixture) RunTasks(tbl *table.Table) (results []distributed.TaskResult) {
	f.T.Helper()
	tasks, err := f.Steps.Tasks(f.T.Context(), tbl, compact.Options{Plan: SmallPlanOptions()})
	require.NoError(f.T, err)
	require.NoError(f.T, f.Steps.Work(f.T.Context(), tbl, tasks, func(r distributed.TaskResult) error {
		results = append(results, r)
		return nil
	}))
	return results
}

// RewriteAll compacts every file and requires success.
func (f *Fixture) RewriteAll(o planner.Options) result.Step {
	f.T.Helper()
	o.RewriteAll = true
	rep, err := f.Compact(compact.Options{Plan: o})
	require.NoError(f.T, err)
	return rep
}

// Options of a repair that allow it to drop files.
var (
	DropMissing    = repair.Options{Drops: repair.Drops{DropMissingFiles: true}}
	DropDuplicates = repair.Options{Drops: repair.Drops{DropDuplicateFiles: true}}
	DropAll        = repair.Options{Drops: repair.Drops{DropMissingFiles: true, DropMissingDeleteFiles: true, DropDuplicateFiles: true}}
)

// RequireRepaired repairs the table, and requires a clean check and the given rows.
func (f *Fixture) RequireRepaired(o repair.Options, rows []string) *result.Repair {
	f.T.Helper()
	before := f.Files()
	rep, err := f.Repair(o)
	require.NoError(f.T, err)
	require.Subset(f.T, f.Files(), before)

	tbl := f.Load()
	checked, err := check.Table(f.T.Context(), tbl, check.Options{ReadData: 1, Reload: func(context.Context) (*table.Table, error) { return tbl, nil }})
	require.NoError(f.T, err)
	require.Empty(f.T, checked.Findings)
	require.Equal(f.T, rows, tabletest.Rows(f.T, f.Load()))
	return rep.Repair
}
