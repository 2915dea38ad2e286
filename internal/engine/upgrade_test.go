package engine

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
)

// The first commit after an upgrade to format version 3 assigns row IDs to all rows. Groups planned
// before that commit must preserve the IDs.
func TestRefresh_RowLineageAfterUpgrade(t *testing.T) {
	e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: iceberg.PrimitiveTypes.Int64}), *iceberg.UnpartitionedSpec, nil)
	for i := range 4 {
		e.appendJSON(`{"x":` + string(rune('0'+i)) + `}`)
	}
	e.commit(func(tx *table.Transaction) { require.NoError(t, tx.UpgradeFormatVersion(3)) })

	p := e.plan(planner.Options{RewriteAll: true, MaxGroupBytes: 1})
	require.Len(t, p.Groups, 4)
	require.False(t, p.Groups[0].Lineage)

	e.appendJSON(`{"x":9}`)
	refreshed, err := tableplan.Refresh(t.Context(), e.load(), p)
	require.NoError(t, err)

	require.Len(t, refreshed.Groups, 4)
	for _, g := range refreshed.Groups {
		require.True(t, g.Lineage)
		require.NotNil(t, g.Files[0].FirstRowID)
	}
}
