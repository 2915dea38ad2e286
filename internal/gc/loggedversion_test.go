package gc

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/testing/tabletest"
)

func TestLoggedVersion_AllocationsDoNotGrowPerColumn(t *testing.T) {
	document, location := tabletest.WideMetadata(t), filepath.Join(t.TempDir(), "1.metadata.json")
	require.NoError(t, os.WriteFile(location, document, 0o600))
	meta, err := table.ParseMetadataBytes(document)
	require.NoError(t, err)
	s, err := backends.New(store.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	tbl := table.New(table.Identifier{"n", "t"}, meta, location, func(ctx context.Context) (icebergio.IO, error) { return s.FS(ctx, nil), nil }, nil)

	require.Less(t, testing.AllocsPerRun(1, func() {
		_, err := readLoggedVersion(t.Context(), tbl, location)
		require.NoError(t, err)
	}), float64(tabletest.WideSchemas*tabletest.WideColumns))
}

func TestLoggedVersion_RejectsCorruptFile(t *testing.T) {
	for _, document := range []string{
		``, `{}`, `{"format-version":1`, `{"format-version":2}`, `{"format-version":1,"table-uuid":"x"}`,
		`{"format-version":1,"refs":{"v1":{"snapshot-id":7,"type":"tag"}}}`, `{"table-uuid":"9c12d441-03fe-4693-9a96-a0705ddf69c1"}`,
	} {
		require.Error(t, new(loggedVersion).decode([]byte(document)), document)
	}
}

func TestLoggedVersion_ReadsFormatVersion1(t *testing.T) {
	var v loggedVersion
	require.NoError(t, v.decode([]byte(`{"format-version":1,"properties":null,"current-snapshot-id":9007199254740993,
		"snapshots":[{"snapshot-id":9007199254740993,"timestamp-ms":5,"manifests":["m.avro"]}]}`)))

	require.Equal(t, []table.Snapshot{{SnapshotID: 1<<53 + 1, TimestampMs: 5, ManifestLocations: []string{"m.avro"}}}, v.TableSnapshots())
	require.Equal(t, int64(1<<53+1), v.refState().refs[table.MainBranch].SnapshotID)
}

// Main has no maximum age, so its disappearance is a loss however old its snapshot is.
func TestLostRefs_MainNeverAgesOut(t *testing.T) {
	var v loggedVersion
	require.NoError(t, v.decode([]byte(`{"format-version":1,"properties":{"history.expire.max-ref-age-ms":"1"},"current-snapshot-id":7,
		"snapshots":[{"snapshot-id":7,"timestamp-ms":5}],"refs":{"old":{"snapshot-id":7,"type":"tag"}}}`)))

	lost := lostRefs(v.refState(), &refState{})
	require.Len(t, lost, 1)
	require.Equal(t, table.MainBranch, lost[0].Name)
}
