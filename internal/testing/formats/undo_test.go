package formats_test

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/testing/steptest"
)

// undo.json has the summaries of a drop, and of an undo that has restored three of its five files.
func TestSummaries_RememberRestoredFiles(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreateWithSnapshots(3)
	dropID := f.Load().Metadata().Snapshots()[1].SnapshotID
	summaries := decodeFixture[map[string]any](t, "0.9.0/undo.json", variables{"drop": strconv.FormatInt(dropID, 10)})
	f.EditMetadata(func(meta map[string]any) {
		snapshots := meta["snapshots"].([]any)
		snapshots[1].(map[string]any)["summary"] = summaries["drop"]
		snapshots[2].(map[string]any)["summary"] = summaries["undo"]
	})

	drops, err := history.Drops(f.Load().Metadata())
	require.NoError(t, err)
	require.Len(t, drops, 1)
	var restored []bool
	for position := range drops[0].Files {
		restored = append(restored, drops[0].IsRestored(position))
	}
	require.Equal(t, []bool{true, true, false, true, false}, restored)
}
