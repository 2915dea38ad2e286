package writer_test

import (
	"maps"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/writer"
)

// commit returns a summary with alternating keys and values.
func commit(op table.Operation, pairs ...string) *table.Summary {
	s := &table.Summary{Operation: op, Properties: iceberg.Properties{}}
	for i := 0; i < len(pairs); i += 2 {
		s.Properties[pairs[i]] = pairs[i+1]
	}
	return s
}

// own is like commit for a snapshot of compactor.
func own(op table.Operation, pairs ...string) *table.Summary {
	s := commit(op, pairs...)
	maps.Copy(s.Properties, iceberg.Properties{history.KeyRunID: "run", history.KeyRound: "1", "engine-name": "compactor"})
	return s
}

// layout describes a table. Its snapshots are listed oldest first, and are a millisecond apart.
type layout struct {
	firstFieldID  int
	sequentialIDs bool // each snapshot's ID is its sequence number
	branches      map[string][]*table.Summary
}

func onMain(summaries ...*table.Summary) map[string][]*table.Summary {
	return map[string][]*table.Summary{table.MainBranch: summaries}
}

func (l layout) build(t *testing.T) *table.Table {
	t.Helper()
	b, err := table.NewMetadataBuilder(2)
	require.NoError(t, err)
	require.NoError(t, b.AddSchema(iceberg.NewSchema(0, iceberg.NestedField{ID: l.firstFieldID, Name: "id", Type: iceberg.PrimitiveTypes.Int64})))
	require.NoError(t, b.SetCurrentSchemaID(-1))
	require.NoError(t, b.AddPartitionSpec(iceberg.UnpartitionedSpec, true))
	require.NoError(t, b.SetDefaultSpecID(-1))
	require.NoError(t, b.AddSortOrder(&table.UnsortedSortOrder))
	require.NoError(t, b.SetDefaultSortOrderID(-1))
	require.NoError(t, b.SetLoc("s3://b/t"))

	var sequence int64
	start := time.Now().UnixMilli()
	for branch, summaries := range l.branches {
		var parent *int64
		for _, summary := range summaries {
			sequence++
			id := sequence
			if !l.sequentialIDs {
				id += 1000
			}
			require.NoError(t, b.AddSnapshot(&table.Snapshot{
				SnapshotID: id, ParentSnapshotID: parent, SequenceNumber: sequence, TimestampMs: start + sequence, ManifestList: "s3://b/t/list.avro", Summary: summary,
			}))
			require.NoError(t, b.SetSnapshotRef(branch, id, table.BranchRef))
			parent = &id
		}
	}
	meta, err := b.Build()
	require.NoError(t, err)
	return table.New(table.Identifier{"ns", "t"}, meta, "", nil, nil)
}

func TestOf_NamesWriterAndTraits(t *testing.T) {
	validates := writer.Traits{ValidatesDeletes: true}
	flink := writer.Traits{ValidatesDeletes: true, MayReplay: true, UpsertsByPrimaryKey: true}
	const op = table.OpOverwrite
	for name, c := range map[string]struct {
		summary *table.Summary
		want    string
		traits  writer.Traits
	}{
		"no summary":          {},
		"an unknown key":      {summary: commit(op, "cursor", "7", "commit-user", "u", "polaris.internal.x", "y")},
		"an engine name":      {commit(op, "engine-name", "Spark", "engine-version", "4.1", "app-id", "a"), "Spark 4.1", validates},
		"an unknown engine":   {summary: commit(op, "engine-name", "duckdb", "spark.app.id", "a"), want: "duckdb"},
		"an application":      {summary: commit(op, "app-name", "spark", "app-id", "a"), want: "spark"},
		"Spark":               {commit(op, "spark.app.id", "local-1", "app-name", "nightly"), "spark", validates},
		"Trino":               {commit(op, "trino_query_id", "q"), "trino", validates},
		"Flink":               {commit(op, "flink.job-id", "j"), "flink", flink},
		"Flink by name":       {commit(op, "engine-name", "flink"), "flink", flink},
		"an embedded sink":    {commit(op, "engine-name", "other", "flink.job-id", "j"), "other", writer.Traits{MayReplay: true, UpsertsByPrimaryKey: true}},
		"Kafka Connect":       {commit(op, "kafka.connect.commit-id", "c"), "kafka-connect", writer.Traits{MayReplay: true}},
		"Connect's offsets":   {commit(op, "kafka.connect.offsets.control.group", "{}"), "kafka-connect", writer.Traits{MayReplay: true}},
		"Connect by name":     {commit(op, "engine-name", "kafka-connect"), "kafka-connect", writer.Traits{MayReplay: true}},
		"RisingWave":          {summary: commit(op, "risingwave.commit.epoch", "7"), want: "risingwave"},
		"Paimon":              {summary: commit(op, "paimon-commit-identity", "u"), want: "paimon"},
		"a copy by compactor": {own(op, "flink.job-id", "j"), "compactor", validates},
		"a copy by a Go tool": {summary: &table.Summary{Properties: writer.WithCopies(nil, iceberg.Properties{"flink.job-id": "j"})}},
	} {
		w := writer.Of(&table.Snapshot{Summary: c.summary})
		assert.Equal(t, c.want, w.String(), name)
		assert.Equal(t, c.traits, w.Traits, name)
	}
}

func TestRoleOf_ClassifiesKeys(t *testing.T) {
	for want, keys := range map[writer.Role][]string{
		writer.Unknown: {"cursor", "added-cursor", "spark.custom", "polaris.cursor", "risingwave.commit.epoch", writer.FlinkConverterKey},
		writer.Label: {
			"added-records", "partitions.day=1", "compactor.round", "engine-name", "spark.app.id", "spark.merge-into.num-rows", "trino_user",
			"presto_query_id", "dremio-job-id", "paimon-commit-identity", "polaris.internal.conflict-resolution.by-operation-type.replace",
		},
		writer.SinkBookmark:      {writer.FlinkCheckpointKey, "flink.future", writer.ConnectOffsetsKey + "t.g", writer.SparkEpochKey},
		writer.SinkLabel:         {writer.FlinkJobKey, writer.FlinkOperatorKey, "kafka.connect.vtts", writer.SparkQueryKey},
		writer.NewestBookmark:    {"clickhouse.refresh-cursor", "automq.commit.id"},
		writer.AnyBranchBookmark: {"mz-frontier", "mz-sink-id", "mz-sink-version"},
		writer.Signature:         {"commit-user", "fluss-offsets"},
	} {
		for _, key := range keys {
			assert.Equal(t, want, writer.RoleOf(key), key)
		}
	}
}

func TestOtherOptimizer_NamesRecentCompactions(t *testing.T) {
	theirs, ours := commit(table.OpReplace, "deleted-data-files", "9", "engine-name", "spark"), own(table.OpReplace, "deleted-data-files", "9")
	m := layout{branches: onMain(theirs, ours, commit(table.OpAppend))}.build(t).Metadata()
	now := m.CurrentSnapshot().TimestampMs

	require.Contains(t, writer.OtherOptimizer(m, time.Time{}, time.UnixMilli(now)), "spark also compacted this table")
	require.Empty(t, writer.OtherOptimizer(m, time.UnixMilli(now-1), time.UnixMilli(now)), "before our compaction")
	require.Empty(t, writer.OtherOptimizer(m, time.Time{}, time.UnixMilli(now).AddDate(0, 0, 8)), "long ago")

	m = layout{branches: onMain(ours, commit(table.OpReplace, "engine-name", "spark"))}.build(t).Metadata()
	require.Empty(t, writer.OtherOptimizer(m, time.Time{}, time.Now()), "only manifests were rewritten")
}
