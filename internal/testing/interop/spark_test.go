//go:build interop && spark

package interop

import (
	"bytes"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/store/tableio"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

var sparkReader = reader{"Spark", spark, "spark_rows(%q, %q)"}

// allReaders returns the readers for tables that all three engines support.
func allReaders() []reader { return []reader{duckDBReader, pyIcebergReader, sparkReader} }

func TestSpark_PositionDeletes(t *testing.T) {
	for _, granularity := range []string{"file", "partition"} {
		t.Run(granularity, func(t *testing.T) {
			h := newHarness(t)
			h.spark("t", fmt.Sprintf(`CREATE TABLE {t} (id BIGINT, s STRING, p STRING) USING iceberg PARTITIONED BY (p) TBLPROPERTIES
				('format-version'='2', 'write.delete.mode'='merge-on-read', 'write.update.mode'='merge-on-read', 'write.delete.granularity'='%s')`, granularity))
			for i := range 3 {
				h.spark("t", fmt.Sprintf("INSERT INTO {t} SELECT id, concat('s', id), if(id %% 2 = 0, 'even/x', null) FROM range(%d, %d)", 10*i, 10*i+10))
			}
			h.spark("t", "DELETE FROM {t} WHERE id IN (2, 4, 12, 25)", "UPDATE {t} SET s = 'changed' WHERE id = 21")

			h.assertCheckFindsCorruptions("t")
			h.maintain("t", allReaders(), "id > 12", "s = 'changed'", "p IS NULL", "p = 'even/x'")
			assert.Empty(t, tabletest.DeleteFilePaths(t, h.load("t")))
		})
	}
}

// The table is never quiet and stays far below 30% of deleted rows, so only the age of its file leads to a rewrite.
func TestSpark_NightlyMergeIntoAnOldFile(t *testing.T) {
	for _, version := range []int{2, 3} {
		t.Run(fmt.Sprint("version ", version), func(t *testing.T) {
			h := newHarness(t)
			h.spark("t", fmt.Sprintf(`CREATE TABLE {t} USING iceberg TBLPROPERTIES ('format-version'='%d', 'write.merge.mode'='merge-on-read',
				'compactor.compact.min-file-size'='1') AS SELECT id, 0 AS night FROM range(0, 1000, 1, 1)`, version))
			first := tabletest.Files(t, h.load("t"))[0]

			// Only the store knows that the file is a year old, because its snapshot expires at once.
			store := testenv.NewProxy(t, h.lake.S3Endpoint)
			store.Handle(testenv.Rule{
				Match: testenv.MethodPath(http.MethodHead, strings.TrimPrefix(first, "s3:/")),
				Action: testenv.RewriteResponse(func(status int, header http.Header, body []byte) (int, []byte) {
					header.Set("Last-Modified", time.Now().AddDate(-1, 0, 0).UTC().Format(http.TimeFormat))
					return status, body
				}),
			})
			proxied := *h.lake
			proxied.S3Endpoint = store.URL
			h.lake = &proxied

			want := make([]int, 1000)
			for night := 1; night <= 5; night++ { // Each night updates 0.8% of the rows.
				h.spark("t", "REFRESH TABLE {t}", fmt.Sprintf(`MERGE INTO {t} AS t USING (SELECT id FROM range(%d, 1000, 125)) AS s ON t.id = s.id
					WHEN MATCHED THEN UPDATE SET night = %[1]d`, night))
				for id := night; id < len(want); id += 125 {
					want[id] = night
				}
				h.mustRun("t", "expire", "--older-than", "0s")
				h.mustRun("t", "run")
				require.Equal(t, night < 3, slices.Contains(tabletest.Files(t, h.load("t")), first), "night %d", night)
			}

			var got []int
			require.NoError(t, spark.eval(t, fmt.Sprintf(`sql("REFRESH TABLE lake.%[1]s")
result = [row[0] for row in sql("SELECT night FROM lake.%[1]s ORDER BY id")]`, h.table("t")), &got))
			require.Equal(t, want, got)
			h.requireIntact("t")
		})
	}
}

func TestSpark_DeletionVectorsAndRowLineage(t *testing.T) {
	h := newHarness(t)
	h.spark("t", fmt.Sprintf(`CREATE TABLE {t} (id BIGINT, s STRING) USING iceberg TBLPROPERTIES
		('format-version'='3', 'write.delete.mode'='merge-on-read', 'write.update.mode'='merge-on-read', 'write.data.path'='%s')`, h.dataPath("t")))
	for i := range 3 {
		h.spark("t", fmt.Sprintf("INSERT INTO {t} SELECT id, concat('s', id) FROM range(%d, %d)", 10*i, 10*i+10))
	}
	h.spark("t", "DELETE FROM {t} WHERE id IN (2, 4, 12)", "UPDATE {t} SET s = 'changed' WHERE id = 21")

	lineage := reader{"Spark with row ids", spark, "spark_rows(%q, %q, '*, _row_id, _last_updated_sequence_number')"}
	h.assertCheckFindsCorruptions("t")

	// The updated row stores its ID, so an overlapping first_row_id changes nothing and is no error.
	before := h.scan("t", []reader{lineage})
	victim := checktest.Open(t, h.load("t"))
	updated := victim.Files(checktest.StoresRowIDs)
	require.Len(t, updated, 1)
	victim.EditEntry(updated[0], func(r checktest.Record) { r["first_row_id"] = int64(0) })
	assert.Equal(t, before[0].rows, h.scan("t", []reader{lineage})[0].rows)
	h.requireIntact("t")
	victim.Restore()

	h.maintain("t", []reader{duckDBReader, sparkReader, lineage}, "id > 12", "s = 'changed'")
	assert.Empty(t, tabletest.DeleteFilePaths(t, h.load("t")))

	h.spark("t", "DELETE FROM {t} WHERE id = 5", "INSERT INTO {t} VALUES (100, 'after')")
	h.maintain("t", []reader{duckDBReader, sparkReader, lineage}, "id = 100", "id BETWEEN 4 AND 6")
}

// Spark 4.1 reads and writes its variant and geometry tables after maintenance.
func TestSpark_VariantsAndGeometries(t *testing.T) {
	if !testenv.IsLatestSpark() {
		t.Skip("needs INTEROP_SPARK=latest")
	}

	// The point has the coordinates 1 and 2.
	const point, value = "X'0101000000000000000000F03F0000000000000040'", `parse_json(concat('{"a":', id, if(id % 2 = 0, ',"b":"x"', ''), '}'))`
	for name, c := range map[string]struct{ typ, value, read, props string }{
		"variants in a list": {"ARRAY<VARIANT>", "array(" + value + ", null)", "transform(x, v -> to_json(v))", ""},
		"shredded variant":   {"VARIANT", value, "to_json(x)", ", 'write.parquet.shred-variants'='true'"},
		"geometry":           {"GEOMETRY(4326)", "st_setsrid(st_geomfromwkb(" + point + "), 4326)", "hex(st_asbinary(x))", ""},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			h.spark("t", "SET spark.sql.geospatial.enabled=true",
				fmt.Sprintf("CREATE TABLE {t} (id BIGINT, x %s) USING iceberg TBLPROPERTIES ('format-version'='3', 'write.delete.mode'='merge-on-read'%s)", c.typ, c.props))
			insert := func(from int) {
				h.spark("t", fmt.Sprintf("INSERT INTO {t} SELECT id, if(id = 3, null, %s) FROM range(%d, %d, 1, 1)", c.value, from, from+10))
			}
			insert(0)
			insert(1000)
			// Iceberg 1.12 fails on these tables unless a query reads x.
			h.spark("t", "DELETE FROM {t} WHERE id = 4 AND x IS NOT NULL")

			readers := []reader{{"Spark", spark, "spark_rows(%q, %q, 'id, " + c.read + "')"}}
			h.maintain("t", readers, "id > 5")
			insert(100_000)
			h.maintain("t", readers, "id > 5")

			if c.props != "" { // Spark now recognizes a shredded file only by its bounds.
				h.spark("t", "ALTER TABLE {t} UNSET TBLPROPERTIES ('write.parquet.shred-variants')")
				h.maintain("t", readers, "id > 5")
				assert.True(t, h.shredsVariants("t"))

				// Without a shredded input, compactor infers the layout.
				h.spark("t", `INSERT OVERWRITE {t} SELECT id, parse_json(concat('{"a":', id * 20, ',"b c":{"d":true,"e":"x"},"f":[1],',
					'"g":1.5,"h":1234567890.25,"i":12345678901234567890.5,"j":1e300,"k":5000000000}')) FROM range(0, 20, 1, 5)`,
					"ALTER TABLE {t} SET TBLPROPERTIES ('write.parquet.shred-variants'='true')")
				h.maintain("t", readers, "id > 5")
			}
		})
	}
}

// shredsVariants reports whether the only data file of a table has a shredded variant.
func (h *harness) shredsVariants(table string) bool {
	h.t.Helper()
	tbl := h.load(table)
	paths := tabletest.Files(h.t, tbl)
	require.Len(h.t, paths, 1)
	files, err := tableio.Open(h.t.Context(), tbl)
	require.NoError(h.t, err)
	content, err := files.ReadFile(paths[0])
	require.NoError(h.t, err)
	return bytes.Contains(content, []byte("typed_value"))
}

// A Spark session can shred variants in a table that does not ask for it.
func TestSpark_VariantsThatASessionShredded(t *testing.T) {
	if !testenv.IsLatestSpark() {
		t.Skip("needs INTEROP_SPARK=latest")
	}

	for name, props := range map[string]string{"with bounds": "", "without bounds": ", 'write.metadata.metrics.default'='counts'"} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			readers := []reader{{"Spark", spark, "spark_rows(%q, %q, 'id, to_json(x)')"}}
			const insert = `INSERT INTO {t} SELECT id, parse_json(concat('{"a":', id, ',"b":"x"}')) FROM range(0, 40, 1, 4)`
			h.spark("t", "CREATE TABLE {t} (id BIGINT, x VARIANT) USING iceberg TBLPROPERTIES ('format-version'='3'"+props+")",
				"SET `spark.sql.iceberg.shred-variants`=true", insert, "RESET `spark.sql.iceberg.shred-variants`")
			h.maintain("t", readers, "id > 5")
			assert.True(t, h.shredsVariants("t"))

			h.spark("t", insert)
			h.maintain("t", readers, "id > 5")
			assert.False(t, h.shredsVariants("t"))
		})
	}
}

// Spark and DuckDB find the same rows and row IDs after a server-side copy. The test covers page
// indexes and Bloom filters at new offsets, columns that were renamed, dropped or added in first
// position, and a separate read task for each row group.
func TestSpark_CopiedRowGroups(t *testing.T) {
	t.Setenv("COMPACTOR_DEFAULTS_COMPACT_SERVER_SIDE_COPY", "always")
	h := newHarness(t)
	h.spark("t", `CREATE TABLE {t} (id BIGINT, s STRING, gone INT, st STRUCT<x: DECIMAL(9,2)>) USING iceberg TBLPROPERTIES
		('format-version'='3', 'read.split.target-size'='1', 'read.split.open-file-cost'='1', 'write.parquet.page-row-limit'='500',
		 'write.parquet.bloom-filter-enabled.column.text'='true', 'write.parquet.bloom-filter-enabled.column.s'='true')`)
	for i := range 3 {
		h.spark("t", fmt.Sprintf(`INSERT INTO {t} SELECT id, if(id %% 11 = 0, null, concat('s', id * 7919 %% 12000)), 7, if(id %% 3 = 0, null, named_struct('x', -id / 4))
			FROM range(%d, %d, 1, 1)`, 4000*i, 4000*i+4000))
	}
	h.spark("t", "ALTER TABLE {t} DROP COLUMN gone", "ALTER TABLE {t} ADD COLUMN gone STRING FIRST", "ALTER TABLE {t} RENAME COLUMN s TO text")

	lineage := reader{"Spark with row ids", spark, "spark_rows(%q, %q, '*, _row_id, _last_updated_sequence_number')"}
	steps := h.maintain("t", []reader{duckDBReader, sparkReader, lineage}, "id BETWEEN 3990 AND 4010", "text = 's77'", "text IS NULL AND id < 200", "text > 's9990'",
		"st.x = -2999.75", "gone IS NULL AND id > 11990")

	assert.Positive(t, steps[0].Pages.Copied)
	assert.Empty(t, steps[0].Pages.NotCopied)
}

// Spark and DuckDB find the same rows using the page indexes, Bloom filters, bounds and NaN counts
// of sorted files.
func TestSpark_SortedTable(t *testing.T) {
	h := newHarness(t)
	h.spark("t", `CREATE TABLE {t} (id BIGINT, s STRING, d DOUBLE, st STRUCT<x: FLOAT, tags: ARRAY<STRING>>) USING iceberg TBLPROPERTIES
		('write.parquet.page-size-bytes'='4096', 'write.parquet.row-group-limit'='3000', 'write.parquet.page-row-limit'='100',
		 'write.parquet.bloom-filter-enabled.column.s'='true', 'write.parquet.bloom-filter-enabled.column.st.tags.element'='true')`,
		"ALTER TABLE {t} WRITE LOCALLY ORDERED BY s DESC NULLS LAST, bucket(4, id), d")
	for i := range 3 {
		h.spark("t", fmt.Sprintf(`INSERT INTO {t} SELECT id, if(id %% 11 = 0, null, concat('s', id * 7919 %% 5000)),
			if(id %% 5 = 0, double('NaN'), id / 4), if(id %% 3 = 0, null, named_struct('x', if(id %% 7 = 0, float('NaN'), float(id)), 'tags', array('a', concat('t', id))))
			FROM range(%d, %d)`, 4000*i, 4000*i+4000))
	}

	steps := h.maintain("t", []reader{duckDBReader, sparkReader}, "id BETWEEN 3990 AND 4010", "s = 's77'", "s IS NULL AND id < 200", "s > 's4990'",
		"isnan(d) AND id < 100", "d < 3", "isnan(st.x) AND id > 11000", "NOT isnan(d) AND s = 's1234'")

	assert.Equal(t, 1, steps[0].Rewritten.FilesOut)
	tasks, err := h.load("t").Scan().PlanFiles(t.Context())
	require.NoError(t, err)
	require.Len(t, tasks, 1)
	require.NotNil(t, tasks[0].File.SortOrderID())
	assert.Equal(t, 1, *tasks[0].File.SortOrderID())
	assert.Equal(t, map[int]int64{3: 2400, 5: 1143}, tasks[0].File.NaNValueCounts())
}

// Iceberg Java's expiration deletes a Puffin file as soon as one of its vectors is marked as deleted.
func TestSpark_ExpirationKeepsLiveVectors(t *testing.T) {
	h := newHarness(t)
	h.spark("t", "CREATE TABLE {t} (id BIGINT, s STRING) USING iceberg TBLPROPERTIES ('format-version'='3', 'write.delete.mode'='merge-on-read')")
	for i := range 4 {
		h.spark("t", fmt.Sprintf("INSERT INTO {t} SELECT id, 's' FROM range(%d, %d, 1, 1)", 10*i, 10*i+10))
	}
	compact := func(args ...string) {
		code, _, log := h.compactor("t", "compact", args...)
		require.Zero(t, code, log)
	}
	convert := func(firstKey, keys int) {
		tbl := h.load("t")
		tabletest.CommitEqualityDelete(t, tbl, tabletest.WriteFile(t, tbl, tabletest.SequentialRows(firstKey, keys)))
		compact("--rewrite-deletes", "--min-file-size", "1")
	}
	expireAfterInsert := func() {
		h.spark("t", "REFRESH TABLE {t}", "INSERT INTO {t} VALUES (100, 'new')")
		h.run(spark, fmt.Sprintf(expireInJava, h.table("t")))
	}

	// compactor replaces one of two vectors in Spark's Puffin file, and Spark one of two that compactor wrote together.
	h.spark("t", "DELETE FROM {t} WHERE id IN (9, 10)")
	require.Len(t, slices.Compact(tabletest.DeleteFilePaths(t, h.load("t"))), 1)
	convert(0, 1)
	convert(29, 2)
	h.spark("t", "REFRESH TABLE {t}", "DELETE FROM {t} WHERE id = 20")
	puffinFiles := tabletest.DeleteFilePaths(t, h.load("t"))
	expireAfterInsert()
	h.requireIntact("t")
	rows, err := sparkReader.rows(t, h.table("t"), "")
	require.NoError(t, err)
	require.Len(t, rows, 40-6+1)

	// Java still finds the files once their last vectors are gone.
	compact("--rewrite-all")
	expireAfterInsert()
	storage, err := h.load("t").FS(t.Context())
	require.NoError(t, err)
	require.Len(t, puffinFiles, 4)
	for _, path := range puffinFiles {
		_, err := storage.Open(path)
		require.ErrorIs(t, err, fs.ErrNotExist)
	}
}
