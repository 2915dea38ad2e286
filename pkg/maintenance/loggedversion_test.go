package maintenance

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

func TestLoggedVersion_RejectsCorruptFile(t *testing.T) {
	for _, document := range []string{
		``, `{}`, `{"format-version":1`, `{"format-version":2}`, `{"format-version":1,"table-uuid":"x"}`,
		`{"format-version":1,"refs":{"v1":{"snapshot-id":7,"type":"tag"}}}`,
	} {
		require.Error(t, new(loggedVersion).decode([]byte(document)), document)
	}
}

func TestLoggedVersion_ReadsFormatVersion1(t *testing.T) {
	var v loggedVersion
	require.NoError(t, v.decode([]byte(`{"format-version":1,"properties":null,"current-snapshot-id":9007199254740993,
		"snapshots":[{"snapshot-id":9007199254740993,"timestamp-ms":5,"manifests":["m.avro"]}]}`)))

	require.Equal(t, []table.Snapshot{{SnapshotID: 1<<53 + 1, TimestampMs: 5, ManifestLocations: []string{"m.avro"}}}, v.tableSnapshots())
	require.Equal(t, int64(1<<53+1), v.refState().refs[table.MainBranch].SnapshotID)
}
