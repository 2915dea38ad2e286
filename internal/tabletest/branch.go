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
	ctx, tx := context.Background(), tbl.NewTransactionOnBranch(branch)
	require.NoError(tb, tx.AddDataFiles(ctx, []iceberg.DataFile{WriteFile(tb, tbl, rows)}, nil, table.WithoutAutoNameMapping()))

	next, err := tx.Commit(ctx)
	require.NoError(tb, err)
	return next
}
