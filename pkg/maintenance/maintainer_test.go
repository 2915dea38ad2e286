package maintenance_test

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/pkg/claim"
	"compactor/pkg/maintenance"
)

func TestMaintainer_RunsEveryStep(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	cat, err := maintenance.OpenCatalog(ctx, maintenance.CatalogConfig{
		Type: "sql", URI: filepath.Join(dir, "catalog.db"), Warehouse: "file://" + dir, Create: true,
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cat.Close()) })
	locks, err := claim.Open(ctx, claim.Config{Mode: claim.ModeFile, Dir: dir})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, locks.Close()) })

	created := createOrders(ctx, cat, 6)
	rows, all := tabletest.Rows(t, created), maintenance.CompactOptions{RewriteAll: true}

	var m *maintenance.Maintainer
	var tbl *table.Table
	requireStatus := func(want maintenance.Status, step func() (maintenance.Result, error)) {
		t.Helper()
		m = maintenance.New(cat, tableClaimer{locks: locks, realm: "test"})
		tbl, err = cat.LoadTable(ctx, created.Identifier())
		require.NoError(t, err)
		tbl, err = maintenance.OnBranch(tbl, table.MainBranch)
		require.NoError(t, err)
		got, err := tabletest.RowsErr(ctx, tbl)
		require.NoError(t, err)
		require.Equal(t, rows, got)

		rep, err := step()
		require.NoError(t, err)
		require.Equal(t, want, rep.Status, rep.Reason)
		require.NotEmpty(t, rep.Reason)
	}
	work := func(ctx context.Context, tasks []maintenance.Task) (results []maintenance.TaskResult, err error) {
		err = m.Work(ctx, tbl, tasks, all, func(r maintenance.TaskResult) error {
			results = append(results, r)
			return nil
		})
		return results, err
	}

	for _, step := range []func() (maintenance.Result, error){
		func() (maintenance.Result, error) {
			return m.RewriteManifests(ctx, tbl, maintenance.ManifestsOptions{})
		},
		func() (maintenance.Result, error) { return m.Compact(ctx, tbl, maintenance.CompactOptions{}) },
		func() (maintenance.Result, error) { return m.CompactRemote(ctx, tbl, all, work) },
		func() (maintenance.Result, error) {
			return m.CompactShard(ctx, tbl, all, maintenance.Shard{Run: "run", Count: 1})
		},
		func() (maintenance.Result, error) {
			tasks, err := m.Tasks(ctx, tbl, all)
			require.NoError(t, err)
			results, err := work(ctx, tasks)
			require.NoError(t, err)
			return m.Publish(ctx, tbl, results, all)
		},
		func() (maintenance.Result, error) { return m.Statistics(ctx, tbl, maintenance.StatisticsOptions{}) },
		func() (maintenance.Result, error) {
			return m.Expire(ctx, tbl, maintenance.ExpireOptions{Deletes: maintenance.DeleteOptions{Budget: maintenance.NewDeleteBudget(1000)}})
		},
	} {
		requireStatus(maintenance.StatusDone, step)
	}

	requireStatus(maintenance.StatusNothingToDo, func() (maintenance.Result, error) {
		return m.Orphans(ctx, tbl, maintenance.OrphanOptions{OlderThan: 72 * time.Hour})
	})
	requireStatus(maintenance.StatusNothingToDo, func() (maintenance.Result, error) { return m.Repair(ctx, tbl, maintenance.RepairOptions{}) })
}
