package steptest

import (
	"context"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/internal/step/distributed"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// InBatches makes a compaction plan the given number of files at a time, and compact as few as two.
func InBatches(files int, o maintenance.CompactOptions) maintenance.Step {
	o.MinInputFiles = 2
	return Tuned(o, func(o *compact.Options) { o.Plan.BatchFiles = files })
}

// BatchOptions is InBatches without further options.
func BatchOptions(files int) maintenance.Step { return InBatches(files, maintenance.CompactOptions{}) }

// WithDeleteLimit returns a step for a Fixture that sets maintenance.Config.MaxDeletes.
func WithDeleteLimit(step maintenance.Step, limit int) maintenance.Step {
	return Tuned(step, func(r *runner.Runner) { r.Budget.MaxDeletes = limit })
}

// ConvertOptions returns options under which no data file is too small or has too many deletes.
func ConvertOptions() maintenance.Step {
	return Tuned(maintenance.CompactOptions{RewriteDeletes: new(true), MinFileSize: 1}, func(o *compact.Options) { o.Plan.DeleteRatioThreshold = 2 })
}

// WorkOn runs one task and returns its result.
func (f *Fixture) WorkOn(tbl *table.Table, task distributed.Task) (result distributed.TaskResult) {
	f.T.Helper()
	require.NoError(f.T, f.From(tbl).Work([]distributed.Task{task}, func(r distributed.TaskResult) error {
		result = r
		return nil
	}))
	return result
}

// RunTasks plans and runs all compaction tasks of tbl and returns their unpublished results.
func (f *Fixture) RunTasks(tbl *table.Table) (results []distributed.TaskResult) {
	f.T.Helper()
	tasks, err := f.From(tbl).Tasks(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(f.T, err)
	require.NoError(f.T, f.From(tbl).Work(tasks, func(r distributed.TaskResult) error {
		results = append(results, r)
		return nil
	}))
	return results
}

// Options of a repair that allow it to drop files.
var (
	DropMissing    = maintenance.RepairOptions{DropMissingFiles: true}
	DropDuplicates = maintenance.RepairOptions{DropDuplicateFiles: true}
	DropAll        = maintenance.RepairOptions{DropMissingFiles: true, DropMissingDeleteFiles: true, DropDuplicateFiles: true}
)

// RequireRepaired repairs the table, and requires a clean check and the given rows.
func (f *Fixture) RequireRepaired(o maintenance.RepairOptions, rows []string) *result.Repair {
	f.T.Helper()
	before := f.Files()
	rep, err := f.Apply(o)
	require.NoError(f.T, err)
	require.Subset(f.T, f.Files(), before)

	tbl := f.Load()
	checked, err := check.Table(f.T.Context(), tbl, check.Options{ReadData: 1, Reload: func(context.Context) (*table.Table, error) { return tbl, nil }})
	require.NoError(f.T, err)
	require.Empty(f.T, checked.Findings)
	require.Equal(f.T, rows, tabletest.Rows(f.T, f.Load()))
	return rep.Repair
}

// RewriteAll compacts every file and requires success.
func (f *Fixture) RewriteAll() result.Step {
	f.T.Helper()
	rep, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
	require.NoError(f.T, err)
	return rep
}

// OneGroupPerFile makes a compaction plan the smallest possible groups.
func OneGroupPerFile(step maintenance.Step) maintenance.Step {
	return Tuned(step, func(o *compact.Options) { o.Plan.MaxGroupBytes = 1 })
}
