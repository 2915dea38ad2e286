package formats_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/config"
	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/writer"
	"compactor/internal/inspect"
	"compactor/internal/outcome"
	"compactor/internal/step/statistics/stats"
	"compactor/internal/testing/steptest"
	"compactor/pkg/maintenance"
)

func decodeFixture[T any](t *testing.T, name string, v variables) (value T) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(readFixture(t, name, v)), &value))
	return value
}

// summaries.json has the operation and compactor's own keys of one snapshot of each kind.
func TestSummaries_KeepTheirMeaning(t *testing.T) {
	t.Parallel()
	summaries := decodeFixture[map[string]*table.Summary](t, "0.6.0/summaries.json", nil)
	snapshot := func(name string) *table.Snapshot { return &table.Snapshot{Summary: summaries[name]} }

	steps := map[string]string{}
	for name, summary := range summaries {
		steps[name] = history.StepOf(snapshot(name))
		require.True(t, history.PreservesRows(summary), name)
	}
	require.Equal(t, map[string]string{
		"compaction": "compact", "conversion": "compact", "manifests": "manifests", "files put back": "repair", "lost deletes accepted": "repair",
	}, steps)
	require.Equal(t, []int64{471894919291196784}, history.ResolvedDeletes(snapshot("lost deletes accepted")))
	require.Equal(t, "4", summaries["files put back"].Properties[check.KeyFilesPutBack])

	statistics := decodeFixture[table.StatisticsFile](t, "0.6.0/statistics.json", variables{"location": "s3://bucket/table"})
	require.True(t, history.HasStaleStatistics(snapshot("compaction"), statistics))
	require.False(t, history.HasStaleStatistics(snapshot("conversion"), statistics))
	require.Equal(t, []string{"long", "string"}, []string{stats.TypeOf(statistics, 1), stats.TypeOf(statistics, 2)})
}

// createWithSummary creates a table whose only snapshot has the named summary of a release.
func createWithSummary(t *testing.T, release, name string) *steptest.Fixture {
	t.Helper()
	summaries := decodeFixture[map[string]any](t, release+"/summaries.json", nil)
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(1)
	f.EditMetadata(func(meta map[string]any) {
		meta["snapshots"].([]any)[0].(map[string]any)["summary"] = summaries[name]
	})
	return f
}

func TestSummaries_RememberAnExpiredUpsert(t *testing.T) {
	t.Parallel()
	f := createWithSummary(t, "0.6.0", "conversion")

	reader, err := manifest.NewReader(t.Context(), f.Load())
	require.NoError(t, err)
	upserts, err := reader.RecentUpserts(t.Context(), 0, 1)
	require.NoError(t, err)
	require.Equal(t, []manifest.Upsert{{TimestampMs: 1799180700850, Specs: []int{0}}}, upserts)
}

func TestSummaries_CarrierKeepsIdleTimeAndBranches(t *testing.T) {
	t.Parallel()
	f := createWithSummary(t, "0.7.0", "carrier")
	carrier := f.Load().CurrentSnapshot()
	for _, branch := range []string{"audit", "backup"} {
		f.CommitUpdates(table.NewSetSnapshotRefUpdate(branch, carrier.SnapshotID, table.BranchRef, -1, -1, -1))
	}

	require.Equal(t, []string{"audit"}, history.Followers(f.Load().Metadata()))
	lastCommit := bookmark.LastCommit(carrier, "flink.max-committed-checkpoint-id")
	require.Equal(t, int64(3024000121), carrier.TimestampMs-lastCommit.UnixMilli())
}

func TestSummaries_GuardIsNoCommitOfItsOwn(t *testing.T) {
	t.Parallel()
	tbl := createWithSummary(t, "0.7.0", "guard").Load()
	require.True(t, history.PreservesRows(tbl.CurrentSnapshot().Summary))

	h, err := inspect.NewHistory(t.Context(), tbl, time.Time{})
	require.NoError(t, err)
	require.Equal(t, 1, h.Snapshots)
	require.Empty(t, h.Commits)
}

func TestSummaries_RepeatedKeysAreCopies(t *testing.T) {
	t.Parallel()
	isCopy := writer.CopiesOf(createWithSummary(t, "0.7.0", "library").Load().CurrentSnapshot())
	require.True(t, isCopy("watermark"))
	require.False(t, isCopy("batch"))
}

func TestSummaries_RememberAnExpiredMark(t *testing.T) {
	t.Parallel()
	_, err := createWithSummary(t, "0.8.0", "marked").Apply(maintenance.CompactOptions{RewriteAll: true})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.ErrorContains(t, err, "written by Paimon")
}

func TestSummaries_ShowDroppedPartitions(t *testing.T) {
	t.Parallel()
	tbl := createWithSummary(t, "0.8.0", "ttl").Load()
	require.False(t, history.PreservesRows(tbl.CurrentSnapshot().Summary))

	h, err := inspect.NewHistory(t.Context(), tbl, time.Time{})
	require.NoError(t, err)
	require.Len(t, h.Commits, 1)
	require.Equal(t, "ttl", h.Commits[0].Step)
	require.EqualValues(t, 3, h.Commits[0].RecordsDropped)
}

// properties.json has every table property of the release, with a value other than its default.
func TestProperties_StillApply(t *testing.T) {
	t.Parallel()
	cfg, err := config.Load(config.Source{CatalogOptional: true})
	require.NoError(t, err)

	for name, value := range decodeFixture[map[string]string](t, "0.6.0/properties.json", nil) {
		props := map[string]string{"compactor.compact.min-partition-idle": "1h"} // Another property requires it.
		props[name] = value
		require.NoError(t, cfg.CheckTable("ns.events", props, ""), name)

		key := strings.ReplaceAll(strings.TrimPrefix(name, "compactor."), "-", "_")
		origin := config.Origin{Kind: config.FromTableProperty, Name: name}
		require.Contains(t, cfg.PolicyEntries("ns.events", props), config.Entry{Key: key, Value: value, Origin: origin})
	}
}
