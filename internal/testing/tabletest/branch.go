package tabletest

import (
	"context"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// AppendToBranch commits rows to a branch as one data file. It creates the branch from main if necessary.
func AppendToBranch(tb testing.TB, tbl *table.Table, branch, rows string) *table.Table {
	tb.Helper()
	return AppendWithSummary(tb, tbl, branch, rows, nil)
}

// AppendWithSummary is like AppendToBranch, and adds properties to the snapshot's summary.
func AppendWithSummary(tb testing.TB, tbl *table.Table, branch, rows string, summary iceberg.Properties) *table.Table {
	tb.Helper()
	ctx, tx := context.Background(), tbl.NewTransactionOnBranch(branch)
	require.NoError(tb, tx.NewRowDelta(summary).AddRows(WriteFile(tb, tbl, rows)).Commit(ctx))

	next, err := tx.Commit(ctx)
	require.NoError(tb, err)
	return next
}
