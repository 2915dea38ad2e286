package expire

import (
	"iter"
	"maps"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
)

// regularHistory returns metadata whose snapshots were committed at a fixed interval, the last one at now.
func regularHistory(t *testing.T, snapshots int, interval time.Duration, now time.Time) table.Metadata {
	t.Helper()
	empty, err := table.NewMetadata(iceberg.NewSchema(0), iceberg.UnpartitionedSpec, table.UnsortedSortOrder, "file:///nowhere", nil)
	require.NoError(t, err)

	meta := fixedHistory{Metadata: empty}
	for id := range int64(snapshots) {
		at := now.Add(-time.Duration(int64(snapshots)-1-id) * interval)
		meta.snapshots = append(meta.snapshots, table.Snapshot{SnapshotID: id, ParentSnapshotID: new(id - 1), TimestampMs: at.UnixMilli()})
	}
	return meta
}

func TestIsBatchDue(t *testing.T) {
	const day = 24 * time.Hour
	limited := gc.CleanupOptions{DeleteOptions: gc.DeleteOptions{Budget: gc.NewBudget(10)}}
	for name, c := range map[string]struct {
		snapshots int
		interval  time.Duration
		options   Options
		due       bool
	}{
		"a short history":                {50, time.Hour, Options{OlderThan: 47 * time.Hour}, true},
		"hours overdue":                  {130, time.Hour, Options{OlderThan: 5 * day}, false},
		"a delete limit":                 {130, time.Hour, Options{OlderThan: 5 * day, Cleanup: limited}, false},
		"a sixth of the history":         {120, time.Minute, Options{OlderThan: 95 * time.Minute}, true},
		"a day overdue":                  {750, time.Hour, Options{OlderThan: 30 * day}, true},
		"hours beyond the retained ones": {510, time.Hour, Options{OlderThan: day, RetainLast: 500}, false},
		"a day beyond the retained ones": {530, time.Hour, Options{OlderThan: day, RetainLast: 500}, true},
	} {
		now := time.Now()
		meta := regularHistory(t, c.snapshots, c.interval, now)
		plan, err := planExpiration(meta, c.options, now)
		require.NoError(t, err)
		require.NotEmpty(t, plan.snapshots, name)
		require.Equal(t, c.due, isBatchDue(meta, plan, c.options, now), name)
	}
}

// fixedHistory is metadata with the given snapshots on main. Their IDs are their indexes.
type fixedHistory struct {
	table.Metadata

	snapshots []table.Snapshot
}

func (h fixedHistory) Snapshots() []table.Snapshot      { return h.snapshots }
func (h fixedHistory) CurrentSnapshot() *table.Snapshot { return &h.snapshots[len(h.snapshots)-1] }

func (h fixedHistory) SnapshotByID(id int64) *table.Snapshot {
	if id < 0 {
		return nil
	}
	return &h.snapshots[id]
}

func (h fixedHistory) Refs() iter.Seq2[string, table.SnapshotRef] {
	return maps.All(map[string]table.SnapshotRef{table.MainBranch: {SnapshotID: h.CurrentSnapshot().SnapshotID, SnapshotRefType: table.BranchRef}})
}
