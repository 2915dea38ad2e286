//go:build interop && spark

package interop

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	icebergtable "github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// takePartitionStatistics returns the columns and rows of the current snapshot's partition statistics.
// It removes all partition statistics from the metadata, so the next computation starts from scratch.
func (h *harness) takePartitionStatistics(name string) (columns, rows []string) {
	h.t.Helper()
	tbl := h.load(name)
	storage, err := tbl.FS(h.t.Context())
	require.NoError(h.t, err)

	var updates []icebergtable.Update
	for file := range tbl.Metadata().PartitionStatistics() {
		updates = append(updates, icebergtable.NewRemovePartitionStatisticsUpdate(file.SnapshotID))
		if file.SnapshotID != tbl.CurrentSnapshot().SnapshotID {
			continue
		}

		f, err := storage.Open(file.StatisticsPath)
		require.NoError(h.t, err)
		raw, err := io.ReadAll(f)
		require.NoError(h.t, err)
		require.NoError(h.t, f.Close())
		all, err := pqarrow.ReadTable(h.t.Context(), bytes.NewReader(raw), parquet.NewReaderProperties(memory.DefaultAllocator), pqarrow.ArrowReadProperties{}, memory.DefaultAllocator)
		require.NoError(h.t, err)
		columns = describeFields(all.Schema().Fields())
		for i := range int(all.NumRows()) {
			var cells []string
			for c := range int(all.NumCols()) {
				cells = append(cells, all.Column(c).Data().Chunk(0).ValueStr(i))
			}
			rows = append(rows, strings.Join(cells, " "))
		}
	}

	_, _, err = h.catalog().CommitTable(h.t.Context(), tbl.Identifier(), nil, updates)
	require.NoError(h.t, err)
	return columns, rows
}

// describeFields returns the field ID, name, type and nullability of each column.
func describeFields(fields []arrow.Field) (out []string) {
	for _, f := range fields {
		id, _ := f.Metadata.GetValue("PARQUET:field_id")
		if nested, ok := f.Type.(*arrow.StructType); ok {
			out = append(out, describeFields(nested.Fields())...)
			f.Type = arrow.Null
		}
		out = append(out, fmt.Sprintf("%s %s %s nullable %t", id, f.Name, f.Type, f.Nullable))
	}
	return out
}

// compactor's partition statistics equal Spark's for the same snapshot, and Spark can update them
// incrementally. The partitions cover every type and two specs. The incremental update is tested with
// a single spec, because after partition evolution Spark duplicates rows even in its own file.
func TestPartitionStatistics_MatchSpark(t *testing.T) {
	h := newHarness(t)
	for version := 1; version <= 3; version++ {
		t.Run(fmt.Sprintf("version %d", version), func(t *testing.T) {
			name := fmt.Sprintf("p%d", version)
			h := &harness{t: t, lake: h.lake, bucket: h.bucket, claim: h.claim}
			h.spark(name, fmt.Sprintf(`CREATE TABLE {t} (id BIGINT, j BIGINT, i INT, s STRING, b BOOLEAN, f FLOAT, d DOUBLE, n DECIMAL(9,2), m DECIMAL(30,2), x BINARY, day DATE, ts TIMESTAMP, nz TIMESTAMP_NTZ)
				USING iceberg PARTITIONED BY (s, b, f, d, n, m, x, day, nz, i, days(ts), hours(nz), bucket(4, i), truncate(10, j))
				TBLPROPERTIES ('format-version'='%d', 'write.metadata.path'='%s/m', 'write.data.path'='%[2]s/d', 'write.delete.mode'='%s')`, version, h.dataPath(name), map[bool]string{true: "copy-on-write", false: "merge-on-read"}[version == 1]))
			insert := func(first int) {
				h.spark(name, fmt.Sprintf(`INSERT INTO {t} SELECT id, 7 * k, k - 3, if(k = 0, null, concat('käse/', k)), k %% 2 = 0, k / 2, -k / 4, k - 1.25, (k - 1) * 1e20, unhex(hex(k)),
					date '1969-12-31' + int(k), timestamp '1969-12-31 23:59:59' + make_dt_interval(0, int(k)), if(k = 1, null, timestamp_ntz '2026-12-21 00:00:00.5')
					FROM (SELECT id, id %% 5 AS k FROM range(%d, %d))`, first, first+40))
			}
			ours := func() (columns, rows []string) {
				code, steps, log := h.compactor(name, "statistics")
				require.Zero(t, code, "%+v\n%s", steps, log)
				return h.takePartitionStatistics(name)
			}
			theirs := func() (columns, rows []string) {
				h.spark(name, "CALL lake.system.compute_partition_stats(table => '"+h.table(name)+"')")
				return h.takePartitionStatistics(name)
			}

			insert(0)
			code, _, log := h.compactor(name, "statistics")
			require.Zero(t, code, log)
			insert(20)
			_, want := theirs()
			_, rows := ours()
			require.Equal(t, want, rows, "after Spark updated compactor's statistics incrementally")

			h.spark(name, "ALTER TABLE {t} DROP PARTITION FIELD days(ts)", "ALTER TABLE {t} ADD PARTITION FIELD truncate(2, s)")
			insert(50)
			h.spark(name, "DELETE FROM {t} WHERE id IN (3, 55)")
			columns, rows := ours()
			wantColumns, want := theirs()
			require.NotEmpty(t, rows)
			require.Equal(t, wantColumns, columns)
			require.Equal(t, want, rows)
		})
	}
}
