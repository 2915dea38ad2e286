//go:build interop

package interop

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	icebergtable "github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// checkpoint upserts rows in a single commit, as Flink does. Equality deletes remove their keys from
// older files. The first row counts as overwritten within the checkpoint, so it is deleted by
// position. The files are written once, even if the commit is retried.
func checkpoint(h *harness, name string, rows ...string) error {
	h.t.Helper()
	ctx, tbl := context.Background(), h.load(name)
	data := tabletest.WriteFile(h.t, tbl, "["+strings.Join(rows, ",")+"]")
	keys, err := icebergtable.SchemaToArrowSchema(iceberg.NewSchema(0, tbl.Schema().Field(0)), nil, true, false)
	require.NoError(h.t, err)
	deleted, _, err := array.RecordFromJSON(memory.DefaultAllocator, keys, strings.NewReader("["+strings.Join(rows[1:], ",")+"]"))
	require.NoError(h.t, err)
	files, err := tbl.NewTransaction().WriteEqualityDeletes(ctx, []int{1}, func(yield func(arrow.RecordBatch, error) bool) { yield(deleted, nil) })
	require.NoError(h.t, err)

	var added manifest.FileChanges
	for _, df := range append(files, data, deleteFirstRow(h, tbl, data)) {
		added.Add = append(added.Add, manifest.AddedFile{File: df})
	}
	for cat := h.catalog(); ; tbl = h.load(name) {
		added.SnapshotID = tbl.CurrentSnapshot().SnapshotID
		commit, err := new(manifest.Replacement).Stage(ctx, tbl, tableio.New(), added, iceberg.Properties{"flink.job-id": "upserts"})
		require.NoError(h.t, err)
		if _, _, err = cat.CommitTable(ctx, tbl.Identifier(), commit.Requirements, commit.Updates); catalog.Classify(err) != catalog.Conflict {
			return err
		}
	}
}

// deleteFirstRow writes a position delete file or deletion vector for the first row of a data file.
func deleteFirstRow(h *harness, tbl *icebergtable.Table, data iceberg.DataFile) iceberg.DataFile {
	h.t.Helper()
	storage, err := tbl.FS(context.Background())
	require.NoError(h.t, err)
	files, spec, path := storage.(iceio.WriteFileIO), tbl.Spec(), data.FilePath()
	if tbl.Metadata().Version() >= 3 {
		vectors := dv.NewDVWriter(files, func(int32) *iceberg.PartitionSpec { return &spec })
		require.NoError(h.t, vectors.Add(path, []int64{0}, 0, nil))
		written, err := vectors.Flush(context.Background(), path+".puffin")
		require.NoError(h.t, err)
		return written[0]

	}
	options, err := datafile.BaseOptions(nil)
	require.NoError(h.t, err)
	file, err := deletefile.EncodePositions(h.t.Context(), deletefile.Positions{path: {0}}, []string{path}, options)
	require.NoError(h.t, err)
	require.NoError(h.t, files.WriteFile(path+"-deletes.parquet", file.Content))
	df, err := file.Describe(path+"-deletes.parquet", spec, nil)
	require.NoError(h.t, err)
	return df
}

// A stream of Flink-style upserts never makes compaction fail, and every key keeps its latest row.
func TestCompact_ConcurrentUpserts(t *testing.T) {
	for _, version := range testenv.Sample(t, 2, []string{"2", "3"}) {
		t.Run("version "+version, func(t *testing.T) {
			h := newHarness(t)
			h.duck("t", fmt.Sprintf("CREATE TABLE {t} (id BIGINT, s VARCHAR) WITH ('format-version'='%s', 'write.data.path'='%s')", version, h.dataPath("t")),
				"INSERT INTO {t} SELECT k, 'old' FROM range(100) r(k)")

			h.compactDuringWrites("t", initialRows(), []change{{func(h *harness, table string, i int64) error {
				rowFormat := `{"id":%d,"s":"%s %d"}`
				return checkpoint(h, table, fmt.Sprintf(rowFormat, i%100, "overwritten", i), fmt.Sprintf(rowFormat, i%100, "round", i),
					fmt.Sprintf(rowFormat, i*7%100+100, "round", i), fmt.Sprintf(rowFormat, i+1000, "round", i))
			}, func(rows map[int64]string, i int64) {
				for _, id := range []int64{i % 100, i*7%100 + 100, i + 1000} {
					rows[id] = fmt.Sprintf("round %d", i)
				}
			}}}, writeDuration)
			code, steps, log := h.compactor("t", "compact", "--rewrite-all") // PyIceberg cannot read equality deletes.
			require.Zero(t, code, "%+v\n%s", steps, log)
			h.checkFilters("after upserts", "t")
		})
	}
}

// A compaction applies equality deletes on edge-case keys, including null. Each key keeps its
// latest row, and filters find that row.
func TestUpserts_EdgeCaseKeys(t *testing.T) {
	for kind, keys := range map[string][]string{
		"VARCHAR":      {`""`, `"größe 🙂"`, `"it's 100 %"`, `"` + strings.Repeat("long ", 1000) + `"`, `" "`, "null"},
		"DECIMAL(9,0)": {`"0"`, `"-999999999"`, `"999999999"`, `"-1"`, "null"},
		"DATE":         {`"1969-12-31"`, `"1970-01-01"`, `"9999-12-31"`, `"0001-01-01"`, "null"},
		"BOOLEAN":      {"false", "true", "null"},
	} {
		t.Run(kind, func(t *testing.T) {
			h := newHarness(t)
			h.duck("t", fmt.Sprintf("CREATE TABLE {t} (k %s, id BIGINT) WITH ('format-version'='2', 'write.data.path'='%s')", kind, h.dataPath("t")),
				"INSERT INTO {t} VALUES (NULL, -1)")
			var last []string
			for i := range 4 {
				rows := []string{fmt.Sprintf(`{"k":%s,"id":%d}`, keys[0], 100*i+99)} // overwritten before the commit
				last = nil
				for n, key := range keys {
					rows = append(rows, fmt.Sprintf(`{"k":%s,"id":%d}`, key, 100*i+n))
					last = append(last, fmt.Sprint(100*i+n))
				}
				require.NoError(t, checkpoint(h, "t", rows...))
			}

			ids := func() (found []string) {
				require.NoError(t, python.eval(t, fmt.Sprintf(`result = [str(i) for i, in duck.execute("SELECT id FROM lake.%s ORDER BY id").fetchall()]`, h.table("t")), &found))
				return found
			}
			require.Equal(t, last, ids(), "rows that DuckDB reads before compaction")

			code, steps, log := h.compactor("t", "compact", "--min-input-files", "2")
			require.Zero(t, code, "%+v\n%s", steps, log)
			require.Equal(t, last, ids())
			h.checkFilters("after compact", "t")
		})
	}
}
