package history

import (
	"iter"
	"slices"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
)

// loggedTable has a single branch. The ID of each snapshot is also its time.
type loggedTable struct {
	table.Metadata

	operations  []table.Operation // of the snapshots 10, 20 and so on
	snapshotLog []int64
	versions    []int64 // times, including that of the current version
}

func (l loggedTable) Snapshots() (all []table.Snapshot) {
	for i, op := range l.operations {
		id := int64(10 * (i + 1))
		all = append(all, table.Snapshot{SnapshotID: id, ParentSnapshotID: new(id - 10), TimestampMs: id, Summary: &table.Summary{Operation: op}})
	}
	return all
}

func (l loggedTable) SnapshotByID(id int64) *table.Snapshot {
	if id == 0 {
		return nil
	}
	return &l.Snapshots()[id/10-1]
}

func (l loggedTable) CurrentSnapshot() *table.Snapshot { return &l.Snapshots()[len(l.operations)-1] }
func (l loggedTable) LastUpdatedMillis() int64         { return slices.Max(l.versions) }

func (l loggedTable) PreviousFiles() iter.Seq[table.MetadataLogEntry] {
	var log []table.MetadataLogEntry
	for _, at := range l.versions[:len(l.versions)-1] {
		log = append(log, table.MetadataLogEntry{TimestampMs: at})
	}
	return slices.Values(log)
}

func (l loggedTable) SnapshotLogs() iter.Seq[table.SnapshotLogEntry] {
	var log []table.SnapshotLogEntry
	for _, id := range l.snapshotLog {
		log = append(log, table.SnapshotLogEntry{SnapshotID: id, TimestampMs: id})
	}
	return slices.Values(log)
}

func TestCommittedAncestry(t *testing.T) {
	type list = []int64
	overwrite := []table.Operation{table.OpAppend, table.OpDelete, table.OpAppend}
	appends := slices.Repeat([]table.Operation{table.OpAppend}, 3)
	for name, c := range map[string]struct {
		operations                  []table.Operation
		snapshotLog, versions, want list
	}{
		"overwrite by PyIceberg":       {overwrite, list{10, 20, 30}, list{1, 10, 30}, list{30, 10}},
		"transaction by PyIceberg":     {appends, list{10, 20, 30}, list{1, 10, 30}, list{30, 10}},
		"transaction on a server":      {appends, list{10, 30}, list{31}, list{30, 10}},
		"delete and then append":       {overwrite, list{10, 20, 30}, list{1, 10, 20, 30}, list{30, 20, 10}},
		"the same with later versions": {overwrite, list{10, 20, 30}, list{1, 11, 21, 31}, list{30, 20, 10}},
		"overwrite before the logs":    {overwrite, list{30}, list{40}, list{30, 10}},
		"appends before the logs":      {appends, list{30}, list{40}, list{30, 20, 10}},
	} {
		meta := loggedTable{operations: c.operations, snapshotLog: c.snapshotLog, versions: c.versions}
		var got list
		for s := range CommittedAncestry(meta, meta.CurrentSnapshot()) {
			got = append(got, s.SnapshotID)
		}
		assert.Equal(t, c.want, got, name)
	}
}

func TestCommits_CompleteIncludesUnknownBoundaries(t *testing.T) {
	meta := loggedTable{operations: []table.Operation{table.OpDelete, table.OpAppend, table.OpAppend, table.OpAppend}, versions: []int64{30, 40}}
	assert.Equal(t, IDSet([]int64{10, 20, 30}), NewCommits(meta).Complete(meta.Snapshots(), MayReplaceRows))
}
