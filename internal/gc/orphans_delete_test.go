package gc_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/pkg/maintenance"
)

// newOrphansChecker returns the ownership checker for a test that calls gc without a step.
func newOrphansChecker(f *steptest.Fixture) *ownership.Checker {
	return ownership.NewChecker(ownership.Options{Catalog: f.Catalog}, func(context.Context) (*table.Table, error) { return loadWithFaults(f), nil })
}

// loadWithFaults loads the table with the storage that steps use.
func loadWithFaults(f *steptest.Fixture) *table.Table {
	tbl, err := f.Catalog.LoadTable(f.T.Context(), f.Ident)
	require.NoError(f.T, err)
	return tbl
}

// planOneOrphan creates a table with the orphan "data/a b.parquet", and returns the plan to remove it and its path.
func planOneOrphan(f *steptest.Fixture, gracePeriod time.Duration) (*gc.Orphans, string) {
	f.T.Helper()
	orphan := f.WriteOrphan(f.CreateWithFiles(1).Location(), "data/a b.parquet", steptest.TenDays)
	o := gc.OrphanOptions{OlderThan: gc.MinOrphanAge, DeleteOptions: gc.DeleteOptions{GracePeriod: gracePeriod}}
	plan := gc.NewOrphans(newOrphansChecker(f), o, zerolog.Nop())
	require.NoError(f.T, plan.Find(f.T.Context(), loadWithFaults(f)))
	require.Equal(f.T, 1, plan.Remaining())
	return plan, orphan
}

// A commit is read in only one round, but its files must be kept in all later rounds.
func TestOrphans_KeepsFileCommittedUnderAnotherSpelling(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	plan, file := planOneOrphan(f, 0)
	commitDataFileAt(f, "file://"+strings.ReplaceAll(file, " ", "%20"))
	for range 2 {
		require.NoError(t, plan.Recheck(t.Context(), f.Load()))
	}

	_, err := plan.DeleteBatch(t.Context(), time.Now().Add(time.Hour))
	require.NoError(t, err)
	require.Zero(t, plan.Remaining())
	require.FileExists(t, file)
}

// A second attempt would skip the manifest list that the first has begun to read, and miss its files.
func TestOrphans_FailedRecheckIsFinal(t *testing.T) {
	t.Parallel()
	var failure error
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if strings.HasSuffix(c.Path, ".avro") {
			return storetest.Fault{Err: failure}
		}
		return storetest.Fault{}
	}).Wrap})
	plan, file := planOneOrphan(f, 0)
	commitDataFileAt(f, "file://"+file)

	for _, failure = range []error{storetest.ErrInjected, nil} {
		require.ErrorIs(t, plan.Recheck(t.Context(), loadWithFaults(f)), storetest.ErrInjected)
	}
}

func TestOrphans_StopsIfTableChangesBeforeTheClaim(t *testing.T) {
	t.Parallel()
	for name, update := range map[string]func(location string) table.Update{
		// The old location may belong to another table by now.
		"moved": func(location string) table.Update { return table.NewSetLocationUpdate(location + "-moved") },
		"garbage collection disabled": func(string) table.Update {
			return table.NewSetPropertiesUpdate(iceberg.Properties{table.GCEnabledKey: "false"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			location := f.CreateTable(f.Ident).Location()
			f.Settings["defaults.expire.locations"] = location + "," + location + "-moved"
			orphan := f.WriteOrphan(location, "data/stray.parquet", steptest.TenDays)
			f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() { f.CommitUpdates(update(location)) }}

			_, err := f.Apply(maintenance.OrphanOptions{})
			require.ErrorIs(t, err, outcome.ErrSkipped)
			require.Equal(t, 1, f.Claim.Acquired())
			require.FileExists(t, orphan)
		})
	}
}

func TestOrphans_DeletesOnlyCopiedFilesBeforeTheDeadline(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	plan, file := planOneOrphan(f, time.Hour)
	require.NoError(t, plan.Recheck(t.Context(), f.Load()))

	_, err := plan.DeleteBatch(t.Context(), time.Now().Add(time.Hour))
	require.NoError(t, err)
	require.FileExists(t, file, "it has no copy in the trash")

	_, err = plan.CopyToTrash(t.Context())
	require.NoError(t, err)
	failures, err := plan.DeleteBatch(t.Context(), time.Now().Add(-time.Second))
	require.NoError(t, err)
	require.Len(t, failures, 1)
	require.FileExists(t, file, "the claim may have ended")
}

// The store may execute a canceled delete, and the trash then has the only copy.
func TestOrphans_KeepsCopyAfterCanceledDelete(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op != storetest.Delete || !strings.HasSuffix(c.Path, ".parquet") {
			return storetest.Fault{}
		}
		cancel()
		return storetest.Fault{Err: context.Canceled}
	}).Wrap})
	plan, file := planOneOrphan(f, time.Hour)
	_, err := plan.CopyToTrash(t.Context())
	require.NoError(t, err)
	require.NoError(t, plan.Recheck(t.Context(), loadWithFaults(f)))
	_, err = plan.DeleteBatch(ctx, time.Now().Add(time.Hour))
	require.ErrorIs(t, err, context.Canceled)

	commitDataFileAt(f, "file://"+file)
	require.ErrorIs(t, plan.Recheck(t.Context(), f.Load()), outcome.ErrIntegrity)
	plan.Close(t.Context())
	require.Len(t, f.TrashFiles(), 1)
}
