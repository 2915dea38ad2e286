package maintenance

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/testing/tabletest"
)

func TestCompact_SkipsStagingBranch(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := tabletest.AppendFiles(t, f.createTable(f.ident, withProps(table.PropertyFormatVersion, "3")), 2, 1)
	tabletest.AppendToBranch(t, tbl, "staging", tabletest.SequentialRows(2, 1))
	staging := func() *table.Table {
		view, err := OnBranch(f.load(), "staging")
		require.NoError(t, err)
		return view
	}
	position, results := staging().CurrentSnapshot().SnapshotID, f.runTasks(staging())

	tx := f.load().NewTransaction()
	replay := tx.NewRowDelta(iceberg.Properties{converterKey: fmt.Sprint(position)})
	require.NoError(t, replay.AddRows(tabletest.WriteFile(t, tbl, tabletest.SequentialRows(2, 1))).Commit(t.Context()))
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)

	_, err = f.maintainer.Compact(t.Context(), staging(), CompactOptions{Plan: smallPlanOptions(), DryRun: true})
	require.Equal(t, outcome.LimitationStagingBranch, LimitationOf(err))
	_, err = f.maintainer.Publish(t.Context(), staging(), results)
	require.ErrorContains(t, err, "staging branch")
	require.Equal(t, position, staging().CurrentSnapshot().SnapshotID)

	require.Equal(t, outcome.Done, f.rewriteAll(planner.Options{}).Status, "the target branch")
	rep, err := f.maintainer.Compact(t.Context(), staging(), CompactOptions{Plan: planner.Options{RewriteAll: true, StreamMaxAge: -1}})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
}
