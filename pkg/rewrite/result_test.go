package rewrite_test

import (
	"os"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/writer"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/rewrite"
)

func newTable(t *testing.T) (catalog.Catalog, *table.Table) {
	t.Helper()
	cat, tbl, cleanup := newExampleTable(t.Context())
	t.Cleanup(cleanup)
	return cat, tbl
}

func rewriteTable(t *testing.T, tbl *table.Table, o rewrite.Options) *rewrite.Result {
	t.Helper()
	plan, err := rewrite.NewPlan(t.Context(), tbl, o)
	require.NoError(t, err)
	result, err := plan.Rewrite(t.Context())
	require.NoError(t, err)
	t.Cleanup(result.Close)
	return result
}

func TestStage_RequiresCheck(t *testing.T) {
	_, tbl := newTable(t)
	result := rewriteTable(t, tbl, rewrite.Options{})

	_, err := result.Stage(t.Context(), nil)
	require.ErrorContains(t, err, "has not passed Check")
	require.ErrorContains(t, result.Rebase(t.Context(), tbl), "has not passed Check")
}

func TestStage_RepeatsBookmarks(t *testing.T) {
	cat, tbl := newTable(t)
	keys := iceberg.Properties{"compactor.bookmark-keys": "batch", "compactor.expire.harmless-summary-keys": "label"}
	_, _, err := cat.CommitTable(t.Context(), tbl.Identifier(), nil, []table.Update{table.NewSetPropertiesUpdate(keys)})
	require.NoError(t, err)
	require.NoError(t, tbl.Refresh(t.Context()))
	tbl = tabletest.AppendWithSummary(t, tbl, table.MainBranch, `[{"id": 100}]`,
		iceberg.Properties{"clickhouse.refresh-cursor": "7", "watermark": "8", "batch": "9", "flink.job-id": "a", "label": "b"})

	result := rewriteTable(t, tbl, rewrite.Options{})
	require.NoError(t, result.Check(t.Context()))
	commit, err := result.Stage(t.Context(), iceberg.Properties{"batch": "10"})
	require.NoError(t, err)
	meta, _, err := cat.CommitTable(t.Context(), tbl.Identifier(), commit.Requirements, commit.Updates)
	require.NoError(t, err)

	summary := meta.CurrentSnapshot().Summary.Properties
	require.Subset(t, summary, iceberg.Properties{"clickhouse.refresh-cursor": "7", "watermark": "8", "batch": "10"})
	require.NotContains(t, summary, "flink.job-id")
	require.NotContains(t, summary, "label")
	require.True(t, writer.CopiesOf(meta.CurrentSnapshot())("watermark"))
	require.False(t, writer.CopiesOf(meta.CurrentSnapshot())("batch"))
}

func TestCheck_EmptyPlan(t *testing.T) {
	_, tbl := newTable(t)
	require.ErrorIs(t, rewriteTable(t, tbl, rewrite.Options{MinInputFiles: 6}).Check(t.Context()), rewrite.ErrNothingToCommit)
}

func TestRebase_DropsGroupThatWasCompactedConcurrently(t *testing.T) {
	cat, tbl := newTable(t)
	first, second := rewriteTable(t, tbl, rewrite.Options{}), rewriteTable(t, tbl, rewrite.Options{})
	require.NoError(t, first.Check(t.Context()))
	require.NoError(t, second.Check(t.Context()))
	commit, err := first.Stage(t.Context(), nil)
	require.NoError(t, err)
	_, _, err = cat.CommitTable(t.Context(), tbl.Identifier(), commit.Requirements, commit.Updates)
	require.NoError(t, err)

	tbl, err = cat.LoadTable(t.Context(), tbl.Identifier())
	require.NoError(t, err)
	require.NoError(t, second.Rebase(t.Context(), tbl))
	require.ErrorIs(t, second.Groups()[0].Err, rewrite.ErrChanged)
	_, err = second.Stage(t.Context(), nil)
	require.ErrorIs(t, err, rewrite.ErrNothingToCommit)
}

func TestDiscard_DeletesOnlyNewFiles(t *testing.T) {
	_, tbl := newTable(t)
	list := func() (names []string) {
		for _, dir := range []string{"/data", "/metadata"} {
			entries, err := os.ReadDir(strings.TrimPrefix(tbl.Location(), "file://") + dir)
			require.NoError(t, err)
			for _, e := range entries {
				names = append(names, e.Name())
			}
		}
		return names
	}
	before := list()

	result := rewriteTable(t, tbl, rewrite.Options{SortBy: "id"})
	require.NoError(t, result.Check(t.Context()))
	_, err := result.Stage(t.Context(), nil)
	require.NoError(t, err)
	require.NoError(t, result.Discard(t.Context()))

	require.Equal(t, before, list())
	_, err = result.Stage(t.Context(), nil)
	require.ErrorIs(t, err, rewrite.ErrNothingToCommit)
}
