package history

import (
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// snapshots is metadata whose last snapshot is current. Unlike parsed metadata, it may be corrupt.
type snapshots struct {
	table.Metadata

	list       []table.Snapshot
	statistics []table.StatisticsFile
}

func (m snapshots) CurrentSnapshot() *table.Snapshot { return &m.list[len(m.list)-1] }

func (m snapshots) Statistics() iter.Seq[table.StatisticsFile] { return slices.Values(m.statistics) }

func (m snapshots) SnapshotByID(id int64) *table.Snapshot {
	if i := slices.IndexFunc(m.list, func(s table.Snapshot) bool { return s.SnapshotID == id }); i >= 0 {
		return &m.list[i]
	}
	return nil
}

// chain returns a linear history. The IDs and the timestamps count from 1.
func chain(summaries ...*table.Summary) (m snapshots) {
	for i, summary := range summaries {
		id := int64(i + 1)
		m.list = append(m.list, table.Snapshot{SnapshotID: id, ParentSnapshotID: new(id - 1), TimestampMs: id, SchemaID: new(0), Summary: summary})
	}
	return m
}

func summary(op table.Operation, records string) *table.Summary {
	return &table.Summary{Operation: op, Properties: iceberg.Properties{"total-records": records}}
}

func TestAncestry_EndsAtRootGapOrCycle(t *testing.T) {
	for name, c := range map[string]struct {
		parentOfSecond *int64
		want           []int64
	}{
		"expired parent": {new(int64(1)), []int64{3, 2, 1}},
		"root":           {nil, []int64{3, 2}},
		"cycle":          {new(int64(3)), []int64{3, 2}},
		"own parent":     {new(int64(2)), []int64{3, 2}},
	} {
		m := chain(nil, nil, nil)
		m.list[1].ParentSnapshotID = c.parentOfSecond
		require.Equal(t, c.want, IDs(Current(m)), name)
		require.Nil(t, NearestStatistics(snapshots{list: m.list, statistics: []table.StatisticsFile{{SnapshotID: 9}}}, new(int64(3))), name)
	}
	require.Empty(t, slices.Collect(Ancestry(chain(nil), nil)))
}

func TestSet_MissingComparesManifestLists(t *testing.T) {
	list := []table.Snapshot{{SnapshotID: 1, ManifestList: "a"}, {SnapshotID: 2, ManifestList: "b"}, {SnapshotID: 3}}
	set := NewSet([]table.Snapshot{list[0], {SnapshotID: 2, ManifestList: "other"}})

	require.Equal(t, []int64{2, 3}, IDs(set.Missing(list)))
	require.Equal(t, []int64{1, 3}, IDs(Without(list, []int64{2})))
	require.Equal(t, []int64{1, 2, 3}, IDs(list), "the input is unchanged")
}

func TestRowPreservingAncestry_StopsWhereRowsWereRemoved(t *testing.T) {
	m := chain(summary(table.OpAppend, "5"), summary(table.OpReplace, "4"), summary(table.OpAppend, "6"), summary(table.OpReplace, "6"))

	rowsAdded := map[int64]bool{}
	for s, added := range RowPreservingAncestry(m, m.CurrentSnapshot()) {
		rowsAdded[s.SnapshotID] = added
	}
	require.Equal(t, map[int64]bool{4: false, 3: false, 2: true}, rowsAdded)
}

func TestStatistics_AreCurrentForSameRowsAndSchema(t *testing.T) {
	m := chain(summary(table.OpAppend, "3"), summary(table.OpAppend, "6"), summary(table.OpReplace, "6"))
	m.statistics = []table.StatisticsFile{{SnapshotID: 1}, {SnapshotID: 2, StatisticsPath: "s3://b/2.stats"}}
	head, nearest := m.CurrentSnapshot(), m.statistics[1]

	require.Equal(t, &nearest, NearestStatistics(m, &head.SnapshotID))
	require.True(t, StatisticsAreCurrent(m, nearest, head))
	require.False(t, StatisticsAreCurrent(m, m.statistics[0], head), "rows were appended")
	require.False(t, StatisticsAreCurrent(m, nearest, &table.Snapshot{ParentSnapshotID: new(int64(2)), SchemaID: new(1), Summary: head.Summary}), "another schema")

	m.list[1].Summary.Properties[KeyStaleStatistics] = "2.stats"
	require.False(t, StatisticsAreCurrent(m, nearest, head), "the file was inherited")
}

func TestLastCompaction_IgnoresOtherStepsAndWriters(t *testing.T) {
	ours := func(round string) *table.Summary {
		return &table.Summary{Operation: table.OpReplace, Properties: iceberg.Properties{KeyRunID: "run", KeyRound: round}}
	}

	require.Equal(t, time.UnixMilli(2), LastCompaction(chain(ours("1"), ours("2"), ours("manifests"), summary(table.OpReplace, "1"), nil)))
	require.Zero(t, LastCompaction(chain(ours("repair"))))
}

func TestDescribe_NamesOperationAndWriter(t *testing.T) {
	s := &table.Snapshot{SnapshotID: 7, Summary: &table.Summary{Operation: table.OpAppend, Properties: iceberg.Properties{"engine-name": "trino"}}}

	require.Equal(t, "snapshot 7 (operation append, engine-name trino)", Describe(s))
	require.Equal(t, "no snapshot", Describe(nil))
}
