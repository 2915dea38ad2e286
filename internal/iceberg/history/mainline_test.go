package history

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
)

// countedLookups counts the snapshots that are looked up.
type countedLookups struct {
	snapshots

	count *int
}

func (c countedLookups) SnapshotByID(id int64) *table.Snapshot {
	*c.count++
	return c.snapshots.SnapshotByID(id)
}

func TestMainline_CostsOnlyTheCommitsOfBranches(t *testing.T) {
	const length = 100
	var lookups int
	meta := countedLookups{chain(make([]*table.Summary, length)...), &lookups}
	main := NewMainline(meta)

	for id := int64(1); id <= length; id++ {
		head := &table.Snapshot{SnapshotID: -id, ParentSnapshotID: new(id)}
		own, shared := main.Split(head)
		assert.Equal(t, []*table.Snapshot{head}, own)
		assert.Len(t, shared, int(id))

		ahead, containsMain := main.Ahead(head)
		assert.Equal(t, id == length, containsMain)
		assert.Equal(t, id == length, len(ahead) == 1)
	}
	assert.LessOrEqual(t, lookups, 3*length)

	_, containsMain := main.Ahead(nil)
	assert.False(t, containsMain)
}
