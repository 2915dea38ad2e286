package maintenance

import (
	"fmt"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/tabletest"
)

func TestSortNotes_NameTruncatedColumn(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	direct := f.openCatalog(nil)
	tabletest.Create(direct.Context(t.Context()), t, direct.Client(), f.ident, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "url", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 2, Name: "email", Type: iceberg.PrimitiveTypes.String},
	))
	rows := make([]string, 8000)
	for i := range rows {
		rows[i] = fmt.Sprintf(`{"url":"https://example.com/%d","email":"%[1]d@example.com"}`, uint32(i)*2654435761)
	}
	size := tabletest.LargestFileSize(t, tabletest.Append(t, f.load(), "["+strings.Join(rows, ",")+"]"))

	notes := func(o planner.Options) string {
		o.RewriteAll, o.TargetFileSize = true, size/4
		opts := sortAllOptions(1 << 30)
		opts.Plan = o
		rep, err := f.compact(opts)
		require.NoError(t, err)
		return strings.Join(rep.SortNotes, "\n")
	}
	require.Contains(t, notes(planner.Options{SortBy: "url"}), "write.metadata.metrics.column.url")
	require.Contains(t, notes(planner.Options{ClusterBy: "email,url"}), "write.metadata.metrics.column.url")
	require.NotContains(t, notes(planner.Options{SortBy: "email,url"}), "truncate")
}
