package commit

import (
	"encoding/json"
	"maps"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

// tableWith returns a table without files. Main is at the snapshot with the ID head. fields are added to the metadata.
func tableWith(t *testing.T, location string, head int64, snapshots []table.Snapshot, fields map[string]any) *table.Table {
	t.Helper()
	meta := map[string]any{
		"format-version": 2, "table-uuid": uuid.UUID{1}, "location": "file:///t", "last-updated-ms": time.Now().UnixMilli(),
		"last-sequence-number": 0, "last-column-id": 0, "last-partition-id": 999,
		"current-schema-id": 0, "schemas": []*iceberg.Schema{iceberg.NewSchema(0)},
		"default-spec-id": 0, "partition-specs": []*iceberg.PartitionSpec{iceberg.UnpartitionedSpec},
		"default-sort-order-id": 0, "sort-orders": []table.SortOrder{table.UnsortedSortOrder},
		"current-snapshot-id": head, "snapshots": snapshots,
	}
	maps.Copy(meta, fields)
	raw, err := json.Marshal(meta)
	require.NoError(t, err)
	parsed, err := table.ParseMetadataBytes(raw)
	require.NoError(t, err)
	return table.New(table.Identifier{"ns", "t"}, parsed, location, nil, nil)
}

// overwrite returns a snapshot that was just written.
func overwrite(id, parent int64, summary iceberg.Properties) table.Snapshot {
	return table.Snapshot{
		SnapshotID: id, ParentSnapshotID: &parent, TimestampMs: time.Now().UnixMilli(), ManifestList: "list.avro",
		Summary: &table.Summary{Operation: table.OpOverwrite, Properties: summary},
	}
}

// A stale load that passes for a later version can make an applied commit look failed. Each kind of evidence suffices.
func TestVersion_Precedes(t *testing.T) {
	older := version{location: "v1.metadata.json", sequence: 1, updatedMs: 1000}
	for name, newer := range map[string]version{
		"sequence number":    {sequence: 2, updatedMs: 1000},
		"metadata log":       {sequence: 1, updatedMs: 1000, log: []string{older.location}},
		"time and file name": {sequence: 1, location: "v2.metadata.json", updatedMs: 2000},
	} {
		require.True(t, older.precedes(newer), name)
		require.False(t, newer.precedes(older), name)
		require.False(t, newer.precedes(newer), name)
	}
}

// Work is committed without a rebase on what counts as the same version.
func TestIsSameVersion_RequiresEvidence(t *testing.T) {
	at := func(location string, head int64) *table.Table {
		return tableWith(t, location, head, []table.Snapshot{overwrite(1, 0, nil), overwrite(2, 1, nil)}, nil)
	}
	require.True(t, isSameVersion(at("v1", 1), at("v1", 1)))
	require.False(t, isSameVersion(at("v1", 1), at("v2", 1)), "the schema may have changed")
	require.False(t, isSameVersion(at("v1", 1), at("v1", 2)), "the catalog keeps the head outside the metadata file")
	require.False(t, isSameVersion(at("", 1), at("", 1)), "the catalog names no metadata file")
}
