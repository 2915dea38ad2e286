package streams_test

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
	"compactor/internal/step/compact"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestCompact_SkipsStagingBranch(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, "3")), 2, 1)
	tabletest.AppendToBranch(t, tbl, "staging", tabletest.SequentialRows(2, 1))
	staging := func() *table.Table {
		view, err := branchview.Select(f.Load(), "staging")
		require.NoError(t, err)
		return view
	}
	position, results := staging().CurrentSnapshot().SnapshotID, f.RunTasks(staging())

	tx := f.Load().NewTransaction()
	replay := tx.NewRowDelta(iceberg.Properties{"equality-convert-staging-snapshot": fmt.Sprint(position)})
	require.NoError(t, replay.AddRows(tabletest.WriteFile(t, tbl, tabletest.SequentialRows(2, 1))).Commit(t.Context()))
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)

	_, err = f.From(staging()).Apply(steptest.DryRun(maintenance.CompactOptions{MinInputFiles: 2}, true))
	require.Equal(t, outcome.LimitationStagingBranch, catalog.LimitationOf(err))
	_, err = f.From(staging()).Apply(maintenance.PublishOptions{Results: results})
	require.ErrorContains(t, err, "staging branch")
	require.Equal(t, position, staging().CurrentSnapshot().SnapshotID)

	require.Equal(t, outcome.Done, f.RewriteAll().Status, "the target branch")
	rep, err := f.From(staging()).Apply(steptest.Tuned(maintenance.CompactOptions{RewriteAll: true}, func(o *compact.Options) { o.Plan.StreamMaxAge = -1 }))
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
}
