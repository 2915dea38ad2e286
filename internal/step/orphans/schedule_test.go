package orphans_test

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestOrphans_ScheduledSearchesAreSpaced(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithSnapshots(50)
	location := strings.TrimPrefix(f.Load().Location(), "file://")
	record := filepath.Join(location, "_compactor", "last-orphan-search")
	run := func(o maintenance.Step, want result.Code) {
		t.Helper()
		f.WriteOrphan(location, "data/orphan.parquet", steptest.TenDays)
		rep, err := f.Apply(o)
		require.NoError(t, err)
		require.Equal(t, want, rep.Code, rep.Reason)
	}
	scheduled := steptest.Tuned(maintenance.OrphanOptions{}, func(o *gc.OrphanOptions) { o.Scheduled = true })

	run(scheduled, result.OrphansDeleted)
	require.NoFileExists(t, record, "a short history is searched in every run")

	tabletest.AppendFiles(t, f.Load(), 1, 1)
	run(steptest.DryRun(steptest.Tuned(maintenance.OrphanOptions{}, func(o *gc.OrphanOptions) { o.Scheduled = true }), true), result.OrphansPlanned)
	run(steptest.DryRun(steptest.Tuned(maintenance.OrphanOptions{}, func(o *gc.OrphanOptions) {
		o.Scheduled = true
		o.MetadataOnly = true
	}), true), result.SearchDue)
	require.NoFileExists(t, record)

	// A search that leaves work is repeated.
	f.WriteOrphan(location, "data/another.parquet", steptest.TenDays)
	run(steptest.Tuned(maintenance.OrphanOptions{}, func(o *gc.OrphanOptions) {
		o.Scheduled = true
		o.Budget = gc.NewBudget(1)
	}), result.OrphansDeleted)
	run(scheduled, result.OrphansDeleted)
	run(scheduled, result.SearchNotDue)
	run(maintenance.OrphanOptions{}, result.OrphansDeleted)

	for age, want := range map[time.Duration]result.Code{
		19 * time.Hour: result.SearchNotDue, 23 * time.Hour: result.OrphansDeleted, steptest.TenDays: result.OrphansDeleted, -steptest.TenDays: result.OrphansDeleted,
	} {
		f.SetAge(record, age)
		run(scheduled, want)
	}
}
