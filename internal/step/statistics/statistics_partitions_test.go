package statistics_test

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
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// partitionRows returns the partition statistics of the current snapshot. Each string holds the
// partition, spec ID, record count, file count and deleted record count.
func partitionRows(f *steptest.Fixture) (out []string) {
	f.T.Helper()
	tbl := f.Load()
	for file := range tbl.Metadata().PartitionStatistics() {
		if file.SnapshotID != tbl.CurrentSnapshot().SnapshotID {
			continue
		}

		raw, err := os.ReadFile(strings.TrimPrefix(file.StatisticsPath, "file://"))
		require.NoError(f.T, err)
		require.Len(f.T, raw, int(file.FileSizeInBytes))
		rows, err := pqarrow.ReadTable(context.Background(), bytes.NewReader(raw), parquet.NewReaderProperties(memory.DefaultAllocator), pqarrow.ArrowReadProperties{}, memory.DefaultAllocator)
		require.NoError(f.T, err)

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
			f := steptest.New(t, steptest.Options{})
			f.CreatePartitioned(version)
			tabletest.Append(t, f.Load(), `[{"id":1,"p":"b"},{"id":2,"p":"b"},{"id":3},{"id":4,"p":"a"}]`)
			tabletest.Append(t, f.Load(), `[{"id":5,"p":"b"}]`)

			rep, err := f.Apply(steptest.DryRun(maintenance.StatisticsOptions{}, true))
			require.NoError(t, err)
			require.Equal(t, "would read 3 columns of 4 data files and count the files of each partition", rep.Reason)

			rep, err = f.Apply(maintenance.StatisticsOptions{})
			require.NoError(t, err)
			require.Equal(t, 1, f.Catalog.Commits)
			require.Equal(t, 3, rep.Statistics.Partitions)
			require.Equal(t, []string{`{"p":null} 0 1 1 0`, `{"p":"a"} 0 1 1 0`, `{"p":"b"} 0 3 2 0`}, partitionRows(f))

			rep, err = f.Apply(maintenance.StatisticsOptions{})
			require.NoError(t, err)
			require.Equal(t, outcome.NothingToDo, rep.Status)

			if version > 1 {
				tabletest.DeleteWhere(t, f.Load(), iceberg.EqualTo(iceberg.Reference("id"), int64(1)))
				rep, err = f.Apply(maintenance.StatisticsOptions{})
				require.NoError(t, err)
				require.Equal(t, outcome.Done, rep.Status)
				require.Equal(t, `{"p":"b"} 0 3 2 1`, partitionRows(f)[2])
			}

			_, err = f.Apply(maintenance.CompactOptions{RewriteAll: true})
			require.NoError(t, err)

			rep, err = f.Apply(maintenance.StatisticsOptions{Columns: "id"})
			require.NoError(t, err)
			require.Equal(t, 3, rep.Statistics.Partitions)
			require.Equal(t, fmt.Sprintf(`{"p":"b"} 0 %d 1 0`, 3-min(1, version-1)), partitionRows(f)[2])

			_, err = f.Apply(maintenance.ExpireOptions{})
			require.NoError(t, err)
			var left []string
			for _, p := range f.Files() {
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
	f := steptest.New(t, steptest.Options{})
	f.CreatePartitioned(2)
	tabletest.Append(t, f.Load(), `[{"id":1,"p":"b"}]`)
	rejection := &catalog.CommitError{Outcome: catalog.Rejected, Status: http.StatusBadRequest, Sent: true, Err: fmt.Errorf("unknown action")}
	f.Catalog.NextCommitErr = rejection

	rep, err := f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Contains(t, rep.Reason, "the catalog does not accept partition statistics")
	require.NotEmpty(t, f.DistinctCounts(rep.SnapshotAfter))
	require.Empty(t, partitionRows(f))
	require.Contains(t, fmt.Sprint(rep.KeptFiles), "partition-stats")

	f.Catalog.NextCommitErr = rejection
	rep, err = f.Apply(maintenance.StatisticsOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)

	rep, err = f.Apply(maintenance.StatisticsOptions{NoPartitions: true})
	require.NoError(t, err)
	require.Contains(t, rep.Reason, "already has statistics for")
}
