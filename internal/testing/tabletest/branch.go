package tabletest

import (
	"context"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// AppendToBranch commits rows to a branch as one data file. It creates the branch from main if necessary.
func AppendToBranch(tb testing.TB, tbl *table.Table, branch, rows string) *table.Table {
	tb.Helper()
	ctx, tx := context.Background(), tbl.NewTransactionOnBranch(branch)
	require.NoError(tb, tx.NewRowDelta(nil).AddRows(WriteFile(tb, tbl, rows)).Commit(ctx))

	next, err := tx.Commit(ctx)
	require.NoError(tb, err)
	return next
}
