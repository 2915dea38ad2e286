package commit_test

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
)

// With this key, Polaris discards a compaction in favor of a conflicting commit. Only its author may ask for that.
func TestSummary_NeverRepeatsPolarisKeys(t *testing.T) {
	const key = "polaris.internal.conflict-resolution.by-operation-type.replace"
	f := steptest.New(t, steptest.Options{})
	f.CreateWithSnapshots(2)
	tabletest.AppendWithSummary(t, f.Load(), table.MainBranch, tabletest.SequentialRows(100, 1), iceberg.Properties{key: "rollback", "cursor": "7"})

	f.RewriteAll()
	summary := f.Load().CurrentSnapshot().Summary.Properties
	require.NotContains(t, summary, key)
	require.Equal(t, "7", summary["cursor"])
}
