package main

import (
	"fmt"
	"maps"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// createStoppedFlinkTable creates a table with three Flink commits and two other commits. It returns the snapshot IDs in order.
func (f *fixture) createStoppedFlinkTable(properties iceberg.Properties) []int64 {
	f.t.Helper()
	all := iceberg.Properties{"compactor.expire.enabled": "true", "compactor.expire.older-than": "0s"}
	maps.Copy(all, properties)
	tbl := f.create(icebergcatalog.WithProperties(all))

	var ids []int64
	for i := range 5 {
		var summary iceberg.Properties
		if i < 3 {
			summary = iceberg.Properties{"flink.job-id": "job-a", "flink.operator-id": "sink", "flink.max-committed-checkpoint-id": fmt.Sprint(i + 1)}
		}
		tx := tbl.NewTransaction()
		require.NoError(f.t, tx.AddDataFiles(f.t.Context(), []iceberg.DataFile{tabletest.WriteFile(f.t, tbl, tabletest.SequentialRows(i, 1))}, summary))
		_, err := tx.Commit(f.t.Context())
		require.NoError(f.t, err)
		tbl = f.load()
		ids = append(ids, tbl.CurrentSnapshot().SnapshotID)
	}
	return ids
}

func TestExpire_RetainsStoppedStream(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for name, expire := range map[string]func(*fixture) execution{
		"expire": func(f *fixture) execution { return f.runOnTable("expire") },
		"keep files": func(f *fixture) execution {
			return f.compactor("expire", "--config", f.config, "--keep-files", f.name())
		},
		"run": func(f *fixture) execution { return f.runOnTable("run") },
		"ColdFront": func(f *fixture) execution {
			return f.compactor("--config", f.config, "--table", f.name(), "--expire-snapshots", "--expire-older-than", "0s")
		},
	} {
		t.Run(name, func(t *testing.T) {
			open := newFixture
			if name == "ColdFront" {
				open = newColdFrontFixture
			}
			f := open(t)
			ids := f.createStoppedFlinkTable(nil)

			r := expire(f)
			require.Zero(t, r.code, r.stderr)
			require.Subset(t, snapshotIDs(f.load()), ids[2:])
			require.NotContains(t, snapshotIDs(f.load()), ids[1])
			require.Regexp(t, "Flink writer job-a.*--stream-max-age", r.stdout+r.stderr)
		})
	}
}

func TestExpire_StreamOverride(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ids := f.createStoppedFlinkTable(nil)

	for _, id := range ids[2:4] {
		r := f.runOnTable("expire", "--snapshot-id", fmt.Sprint(id))
		require.Equal(t, 3, r.code, r.stderr)
		require.Contains(t, r.step(t).Reason, "--stream-max-age")
	}
	require.Zero(t, f.runOnTable("expire", "--snapshot-id", fmt.Sprint(ids[1])).code)
	require.Regexp(t, "would expire 1 of 4.*retained 2 snapshots", f.runOnTable("expire", "--dry-run").step(t).Reason)

	require.Zero(t, f.runOnTable("expire", "--stream-max-age", "0s").code)
	require.Equal(t, ids[4:], snapshotIDs(f.load()))
}

func TestExpire_SkipsFlinkV3Upserts(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ids := f.createStoppedFlinkTable(iceberg.Properties{"write.upsert.enabled": "true"})
	require.Equal(t, 3, f.commitUpdates(table.NewUpgradeFormatVersionUpdate(3)).Metadata().Version())

	for _, flags := range [][]string{nil, {"--dry-run"}, {"--stream-max-age", "0s"}} {
		r := f.runOnTable("expire", flags...)
		require.Zero(t, r.code, r.stderr)
		require.Regexp(t, "Cannot determine history.*--allow-flink-v3-upsert", r.step(t).Reason)
	}
	require.Equal(t, 3, f.runOnTable("expire", "--snapshot-id", fmt.Sprint(ids[0])).code)
	require.Zero(t, f.commitCount())

	require.Zero(t, f.runOnTable("expire", "--allow-flink-v3-upsert").code)
	require.ElementsMatch(t, ids[2:], snapshotIDs(f.load()))
}
