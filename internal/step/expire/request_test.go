package expire

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

func TestCheckUpdates_ExpirationChange(t *testing.T) {
	t.Parallel()
	ok := []table.Update{
		table.NewRemoveSnapshotsUpdate([]int64{1}, false), table.NewRemoveSnapshotRefUpdate("v1"), table.NewRemoveStatisticsUpdate(1),
		table.NewRemovePartitionStatisticsUpdate(1), table.NewRemoveSchemasUpdate([]int{1}), table.NewRemoveSpecUpdate([]int{1}),
	}
	for _, u := range ok {
		require.True(t, expirationChange{}.Allows(u.Action()), u.Action())
	}

	for _, u := range []table.Update{
		table.NewSetPropertiesUpdate(iceberg.Properties{"a": "b"}), table.NewSetSnapshotRefUpdate("main", 1, table.BranchRef, 0, 0, 0),
		table.NewSetLocationUpdate("x"), table.NewRemovePropertiesUpdate([]string{"a"}),
	} {
		require.False(t, expirationChange{}.Allows(u.Action()), u.Action())
	}
}

// Catalogs built on Iceberg Java before 1.9 reject an update that removes multiple snapshots.
func TestExpirationCommit_OneSnapshotPerUpdate(t *testing.T) {
	meta := timeline{summaries: make([]iceberg.Properties, 4), branches: map[string]int{"main": 4}}.metadata(t, time.Now())
	tbl := table.New(table.Identifier{"n", "t"}, meta, "", nil, nil)

	plan, err := planExpiration(tbl.Metadata(), Options{RetainLast: 1}, time.Now().Add(time.Hour))
	require.NoError(t, err)
	require.Len(t, plan.snapshots, 3)

	var removed []int64
	for _, u := range newRequest(tbl, plan).Updates {
		var body struct {
			IDs []int64 `json:"snapshot-ids"`
		}
		encoded, err := json.Marshal(u)
		require.NoError(t, err)
		require.NoError(t, json.Unmarshal(encoded, &body))
		require.Len(t, body.IDs, 1)
		removed = append(removed, body.IDs...)
	}
	require.Equal(t, plan.ids(), removed)

	after, err := simulateExpiration(tbl, plan)
	require.NoError(t, err)
	require.Equal(t, []table.Snapshot{*tbl.CurrentSnapshot()}, after.Metadata().Snapshots())
}
