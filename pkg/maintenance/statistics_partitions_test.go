package maintenance

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/testing/tabletest"
)

// createPartitioned creates an empty table that is partitioned by column p.
func (f *fixture) createPartitioned(version int) {
	f.t.Helper()
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
	direct := f.openCatalog(nil)
	tabletest.Create(direct.Context(context.Background()), f.t, direct.Client(), f.ident, tabletest.PartitionedSchema(),
		icebergcatalog.WithPartitionSpec(&spec), icebergcatalog.WithProperties(iceberg.Properties{table.PropertyFormatVersion: fmt.Sprint(version)}))
}

// partitionRows returns the partition statistics of the current snapshot. Each string holds the
// partition, spec ID, record count, file count and deleted record count.
func (f *fixture) partitionRows() (out []string) {
	f.t.Helper()
	tbl := f.load()
	for file := range tbl.Metadata().PartitionStatistics() {
		if file.SnapshotID != tbl.CurrentSnapshot().SnapshotID {
			continue
		}

		raw, err := os.ReadFile(strings.TrimPrefix(file.StatisticsPath, "file://"))
		require.NoError(f.t, err)
		require.Len(f.t, raw, int(file.FileSizeInBytes))
		rows, err := pqarrow.ReadTable(context.Background(), bytes.NewReader(raw), parquet.NewReaderProperties(memory.DefaultAllocator), pqarrow.ArrowReadProperties{}, memory.DefaultAllocator)
		require.NoError(f.t, err)

		for i := range int(rows.NumRows()) {
			var cells []string
			for _, c := range []int{0, 1, 2, 3, 5} {
				cells = append(cells, rows.Column(c).Data().Chunk(0).ValueStr(i))
			}
			out = append(out, strings.Join(cells, " "))
		}
	}
	return out
}

// Partition statistics stay current in every format version, whether or not distinct counts are
// recomputed.
func TestPartitionStatistics_TrackTableChanges(t *testing.T) {
	for version := 1; version <= 3; version++ {
		t.Run(fmt.Sprintf("version %d", version), func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			f.createPartitioned(version)
			tabletest.Append(t, f.load(), `[{"id":1,"p":"b"},{"id":2,"p":"b"},{"id":3},{"id":4,"p":"a"}]`)
			tabletest.Append(t, f.load(), `[{"id":5,"p":"b"}]`)

			rep, err := f.computeStatistics(StatisticsOptions{DryRun: true})
			require.NoError(t, err)
			require.Equal(t, "would read 3 columns of 4 data files and count the files of each partition", rep.Reason)

			rep, err = f.computeStatistics(StatisticsOptions{})
			require.NoError(t, err)
			require.Equal(t, 1, f.cat.commits)
			require.Equal(t, 3, rep.Statistics.Partitions)
			require.Equal(t, []string{`{"p":null} 0 1 1 0`, `{"p":"a"} 0 1 1 0`, `{"p":"b"} 0 3 2 0`}, f.partitionRows())

			rep, err = f.computeStatistics(StatisticsOptions{})
			require.NoError(t, err)
			require.Equal(t, outcome.NothingToDo, rep.Status)

			if version > 1 {
				tabletest.DeleteWhere(t, f.load(), iceberg.EqualTo(iceberg.Reference("id"), int64(1)))
				rep, err = f.computeStatistics(StatisticsOptions{})
				require.NoError(t, err)
				require.Equal(t, outcome.Done, rep.Status)
				require.Equal(t, `{"p":"b"} 0 3 2 1`, f.partitionRows()[2])
			}

			_, err = f.compact(CompactOptions{Plan: planner.Options{RewriteAll: true}})
			require.NoError(t, err)

			rep, err = f.computeStatistics(StatisticsOptions{Columns: "id"})
			require.NoError(t, err)
			require.Equal(t, 3, rep.Statistics.Partitions)
			require.Equal(t, fmt.Sprintf(`{"p":"b"} 0 %d 1 0`, 3-min(1, version-1)), f.partitionRows()[2])

			_, err = f.maintainer.Expire(t.Context(), f.load(), ExpireOptions{})
			require.NoError(t, err)
			var left []string
			for _, p := range f.files() {
				if strings.Contains(p, "partition-stats") {
					left = append(left, p)
				}
			}
			require.Len(t, left, 1, "statistics files of expired snapshots are deleted")
		})
	}
}

// Column statistics are still committed if the catalog does not support partition statistics.
func TestPartitionStatistics_RejectedByCatalog(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createPartitioned(2)
	tabletest.Append(t, f.load(), `[{"id":1,"p":"b"}]`)
	rejection := &catalog.CommitError{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: fmt.Errorf("unknown action")}
	f.cat.nextCommitErr = rejection

	rep, err := f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Contains(t, rep.Reason, "the catalog does not accept partition statistics")
	require.NotEmpty(t, f.distinctCounts(rep.SnapshotAfter))
	require.Empty(t, f.partitionRows())
	for _, p := range f.files() {
		require.NotContains(t, p, "partition-stats")
	}

	f.cat.nextCommitErr = rejection
	rep, err = f.computeStatistics(StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)

	rep, err = f.computeStatistics(StatisticsOptions{NoPartitions: true})
	require.NoError(t, err)
	require.Contains(t, rep.Reason, "already has statistics for")
}
