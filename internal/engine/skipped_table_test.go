package engine

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

func TestPlan_SkipsUnsupportedTables(t *testing.T) {
	for name, c := range map[string]struct {
		props  iceberg.Properties
		reason string
	}{
		"ColdFront sort key": {iceberg.Properties{"coldfront.sort-key": "nope"}, `no column "nope"`},
		"encryption":         {iceberg.Properties{"encryption.key-id": "k"}, "encrypted table"},
		"ORC":                {iceberg.Properties{"write.format.default": "orc"}, "write format is orc"},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, idStringSchema, *iceberg.UnpartitionedSpec, nil)
			for i := range 6 {
				e.appendSeries(i, 1)
			}
			e.commit(func(tx *table.Transaction) { require.NoError(t, tx.SetProperties(c.props)) })

			p := e.plan(planner.Options{})
			assert.Empty(t, p.Groups)
			require.Len(t, p.Skipped, 1)
			assert.Contains(t, p.Skipped[0].Reason, c.reason)
			assert.Equal(t, 6, p.Skipped[0].Files)
			assert.Equal(t, p.Skipped[0].Reason, p.Reason)
		})
	}
}

func TestPlan_EmptyPlanReasons(t *testing.T) {
	e := newFixture(t, idStringSchema, *iceberg.UnpartitionedSpec, nil)
	p := e.plan(planner.Options{})
	assert.Equal(t, "the table has no snapshot", p.Reason)

	tbl := e.appendSeries(0, 3)
	p = e.plan(planner.Options{})
	assert.Empty(t, p.Groups)
	assert.Contains(t, p.Reason, "no partition has 5 or more small files")
	assert.Equal(t, tbl.CurrentSnapshot().SnapshotID, p.SnapshotID)
	assert.Equal(t, snapshot.Totals{Files: 1, SmallFiles: 1, Bytes: p.Live.Bytes, SmallBytes: p.Live.Bytes, Rows: 3}, p.Live)

	e.commit(func(tx *table.Transaction) { require.NoError(t, tx.Delete(t.Context(), iceberg.AlwaysTrue{}, nil)) })
	assert.Equal(t, "the table has no data files", e.plan(planner.Options{}).Reason)
}
