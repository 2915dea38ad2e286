package branchview_test

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/tabletest"
)

func TestTable_PresentsBranchAsCurrent(t *testing.T) {
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	tbl := tabletest.AppendToBranch(t, e.AppendSeries(0, 1), "audit", `[{"id": 1, "s": "a"}]`)
	head := tbl.Metadata().SnapshotByName("audit").SnapshotID

	branch := branchview.Table(tbl, "audit")
	assert.Equal(t, head, branch.CurrentSnapshot().SnapshotID)
	assert.Equal(t, head, branch.Metadata().Ref().SnapshotID)
	assert.Equal(t, []string{"audit", "audit"}, []string{branchview.Name(branch), branchview.Label(branch)})

	main := branchview.Main(branch)
	assert.Equal(t, tbl.CurrentSnapshot().SnapshotID, main.CurrentSnapshot().SnapshotID)
	assert.NotEqual(t, head, main.CurrentSnapshot().SnapshotID)
	assert.Equal(t, []string{"main", ""}, []string{branchview.Name(main), branchview.Label(main)})

	assert.Same(t, tbl, branchview.Table(tbl, ""))
	assert.Nil(t, branchview.Table(branch, "missing").CurrentSnapshot())
}
