package distributed_test

import (
	"context"
	"testing"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/step/compact"
	"compactor/internal/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// slowRewriter simulates a rewrite that outlasts the storage credentials. It calls after when
// RewritePart returns.
type slowRewriter struct {
	compact.Rewriter

	after func()
}

func (r slowRewriter) RewritePart(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group, total int) ([]engine.Result, error) {
	defer r.after()
	return r.Rewriter.RewritePart(ctx, tbl, files, groups, total)
}

func TestCompactShard_OutlastsCredentials(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(4))
	tbl := f.Load()
	token, expireToken := context.WithCancel(t.Context())
	wrapped := table.New(f.Ident, tbl.Metadata(), tbl.MetadataLocation(), func(ctx context.Context) (icebergio.IO, error) {
		files, err := tableio.Open(ctx, tbl)
		if err == nil && token.Err() == nil {
			files = files.WithContext(token)
		}
		return files, err
	}, nil)
	f.WrapRewriter = func(r compact.Rewriter) compact.Rewriter { return slowRewriter{r, expireToken} }

	rep, err := f.From(wrapped).Apply(maintenance.CompactOptions{MinInputFiles: 2, Shard: &maintenance.Shard{Run: "r", Count: 1}})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}
