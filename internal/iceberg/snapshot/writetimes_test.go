package snapshot

import (
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

func TestAddedAt_ExtrapolatesExpiredCommits(t *testing.T) {
	b, err := table.MetadataBuilderFromBase(newTestTable(t, *iceberg.UnpartitionedSpec, nil).Metadata(), "")
	require.NoError(t, err)
	oldest := time.Now().Truncate(time.Second)
	for i := range int64(3) {
		require.NoError(t, b.AddSnapshot(&table.Snapshot{
			SnapshotID: 1000 + i, ParentSnapshotID: new(999 + i), SequenceNumber: 1000 + i,
			TimestampMs: oldest.Add(time.Duration(i) * 5 * time.Minute).UnixMilli(),
		}))
	}
	require.NoError(t, b.SetSnapshotRef(table.MainBranch, 1002, table.BranchRef))
	meta, err := b.Build()
	require.NoError(t, err)

	addedAt := AddedAt(table.New(table.Identifier{"db", "t"}, meta, "", nil, nil))
	for sequence, offset := range map[int64]time.Duration{1001: 5 * time.Minute, 1000: 0, 988: -time.Hour, 1: -48 * time.Hour} {
		require.Equal(t, offset, addedAt(&Entry{fileSequence: sequence}).Sub(oldest), "sequence number %d", sequence)
	}
}
