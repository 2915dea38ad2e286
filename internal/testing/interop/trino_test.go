//go:build interop && engines

package interop

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// Further columns of Trino's tables, as expressions of the row number n.
const (
	trinoPrimitives = `n % 2 = 0 AS flag, CAST(n AS integer) AS small, CAST(n AS real) AS ratio, if(n % 3 > 0, n / 4e0) AS score,
		CAST(n * 1.25 AS decimal(9, 2)) AS amount, CAST(-n AS decimal(38, 10)) AS wide, TIME '10:00:00.000001' AS clock,
		date_add('second', n, TIMESTAMP '2026-01-01 00:00:00.000001') AS ts, date_add('second', n, TIMESTAMP '2026-01-01 00:00:00.000001 UTC') AS tstz,
		CAST(md5(to_big_endian_64(n)) AS uuid) AS token, to_big_endian_64(n) AS payload`
	trinoNested = `if(n % 5 > 0, CAST(ROW(n, ROW('p')) AS ROW(x bigint, detail ROW(label varchar)))) AS point,
		if(n % 7 > 0, slice(ARRAY[n, NULL], 1, n % 3)) AS tags, MAP(ARRAY['k'], ARRAY[ARRAY[n]]) AS attributes,
		ARRAY[CAST(ROW(n, 1.5) AS ROW(sku bigint, price decimal(9, 2)))] AS items`
)

// newTrinoTable creates and fills a table.
func newTrinoTable(h *harness, trino *testenv.Trino, name, columns, properties string) sqlTable {
	h.t.Helper()
	rows := `SELECT n AS id, if(n % 2 = 0, 'eu', 'us') AS region, format('n%d', n) AS name, date_add('day', n % 2, DATE '2026-01-01') AS day, ` +
		columns + " FROM UNNEST(sequence({first}, {first} + 19)) AS r(n)"
	s := sqlTable{
		h: h, name: name, quoted: h.table(name), query: trino.Query, insert: "INSERT INTO {t} " + rows,
		changes: []string{
			"DELETE FROM {t} WHERE id IN ({first} + 3, {first} + 22)",
			"UPDATE {t} SET name = 'updated' WHERE id = {first} + 4",
			`MERGE INTO {t} AS t USING (VALUES {first} + 5, {first} + 6, {first} + 1000) AS s(id) ON t.id = s.id
				WHEN MATCHED AND s.id % 2 = 0 THEN DELETE
				WHEN MATCHED THEN UPDATE SET name = 'merged'
				WHEN NOT MATCHED THEN INSERT (id, region, name) VALUES (s.id, 'eu', 'inserted')`,
		},
	}
	s.write(0, fmt.Sprintf("CREATE TABLE {t} %s AS %s WITH NO DATA", properties, rows))
	s.fill()
	return s
}

// metadataTable returns the name of one of Trino's metadata tables, such as $files.
func (s sqlTable) metadataTable(kind string) string {
	return fmt.Sprintf(`%s."%s$%s"`, s.h.lake.Namespace, s.name, kind)
}

// distinctCounts returns the number of distinct values of each column for which Trino's planner has one.
func (s sqlTable) distinctCounts() map[any]any {
	s.h.t.Helper()
	counts := make(map[any]any)
	for _, line := range s.sql("SHOW STATS FOR {t}") {
		var row []any // column_name, data_size, distinct_values_count, ...
		require.NoError(s.h.t, json.Unmarshal([]byte(line), &row))
		if row[2] != nil {
			counts[row[0]] = row[2]
		}
	}
	return counts
}

// The subtests share one server, because it is slow to start.
func TestTrino_Tables(t *testing.T) {
	trino := testenv.NewTrino(t, testenv.TrinoRelease, testenv.SharedLake(t))
	primitiveFilters := []string{
		"score IS NULL", "amount = 12.50 AND wide = -10", "tstz < TIMESTAMP '2026-01-01 00:00:10 UTC'", "token = CAST(md5(to_big_endian_64(9)) AS uuid)",
	}

	for _, c := range []struct {
		name, columns, properties string
		filters                   []string
	}{
		{"plain", trinoPrimitives, "", primitiveFilters},
		{
			"partitioned", trinoPrimitives,
			"WITH (partitioning = ARRAY['region', 'day(tstz)', 'bucket(id, 2)'], sorted_by = ARRAY['name DESC'], parquet_bloom_filter_columns = ARRAY['id', 'token'])",
			primitiveFilters,
		},
		{"nested", trinoNested, "", []string{"point.x = 7", "point IS NULL", "point.detail.label = 'p'", "cardinality(tags) = 0"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newTrinoTable(newReferenceHarness(t), trino, c.name, c.columns, c.properties)
			s.filters = c.filters
			s.save("trino")
			s.checkMaintenance()

			for _, kind := range strings.Fields("entries all_entries files partitions manifests snapshots history refs") {
				assert.NotEmpty(t, s.sql("SELECT * FROM "+s.metadataTable(kind)), kind)
			}
			assert.Equal(t, []string{"[96]"}, s.sql("SELECT sum(record_count) FROM "+s.metadataTable("files")))
			assert.EqualValues(t, 2, s.distinctCounts()["region"])

			// Trino's own maintenance works on compactor's files.
			s.write(100, s.insert)
			want := s.sql("SELECT * FROM {t}")
			s.write(0, "ALTER TABLE {t} EXECUTE optimize_manifests", "ALTER TABLE {t} EXECUTE optimize", "ANALYZE {t}")
			assert.Equal(t, want, s.sql("SELECT * FROM {t}"))
		})
	}

	t.Run("evolved", func(t *testing.T) {
		s := newTrinoTable(newReferenceHarness(t), trino, "evolved", "CAST(n % 2 AS integer) AS shard, "+trinoNested,
			"WITH (partitioning = ARRAY['shard'], object_store_layout_enabled = true)")
		s.filters = []string{"part = 1", "point.x = 7"}
		s.write(0, "ALTER TABLE {t} ALTER COLUMN shard SET DATA TYPE bigint", "ALTER TABLE {t} RENAME COLUMN shard TO part",
			"ALTER TABLE {t} SET PROPERTIES partitioning = ARRAY['month(day)', 'truncate(region, 1)']")
		s.checkMaintenance()
	})

	t.Run("repaired", func(t *testing.T) {
		s := newTrinoTable(newReferenceHarness(t), trino, "repaired", trinoPrimitives, "WITH (partitioning = ARRAY['region'])")
		s.h.requireEngineUsesRepairs(s.name,
			func() []string { return s.sql("SELECT * FROM {t} WHERE region IN ('eu', 'us')") },
			func() { s.sql("INSERT INTO {t} (id, region) VALUES (500, 'eu')") })
	})

	t.Run("planner statistics", func(t *testing.T) {
		h := newReferenceHarness(t)
		s := newTrinoTable(h, trino, "analyzed", trinoNested, "")
		want := s.distinctCounts()
		require.EqualValues(t, 60, want["id"])

		h.mustRun(s.name, "manifests")
		h.mustRun(s.name, "compact", "--rewrite-all")
		h.mustRun(s.name, "expire", "--older-than", "0s")
		h.mustRun(s.name, "orphans", "--older-than", "0s", "--risk-deleting-files-in-flight")
		require.Len(t, h.load(s.name).Metadata().Snapshots(), 1)
		require.Len(t, tabletest.Files(t, h.load(s.name)), 1)

		want["id"], want["name"] = 58.0, 58.0 // Trino caps its estimates at the row count, which no longer includes deleted rows.
		assert.Equal(t, want, s.distinctCounts())
		x, _ := h.load(s.name).Schema().FindFieldByName("point.x")
		assert.Equal(t, []string{`["1","59"]`}, s.sql(fmt.Sprintf("SELECT lower_bounds[%d], upper_bounds[%[1]d] FROM %s", x.ID, s.metadataTable("files"))))

		// Trino merges the values that it inserts into the sketches that compactor carried over.
		s.write(60, s.insert)
		assert.EqualValues(t, 78, s.distinctCounts()["id"])
	})
}

// In format version 3, Trino writes deletion vectors, row lineage, and variants without their Parquet annotation.
func TestTrino_FormatVersion3(t *testing.T) {
	trino := testenv.NewTrino(t, testenv.TrinoV3Release, testenv.SharedLake(t))
	const variants = `if(n % 5 > 0, CAST(json_parse(format('{"n": %d, "list": [1.5, null, "x"]}', n)) AS variant)) AS document,
		CAST(ROW(CAST(n AS variant)) AS ROW(content variant)) AS wrapper, CAST(JSON 'null' AS variant) AS nothing`

	for _, c := range []struct {
		name, columns    string
		filters, changes []string
	}{
		{
			"variants", variants, []string{"document IS NULL", "CAST(document['n'] AS bigint) = 7", "nothing IS NOT NULL"},
			// After a null struct, Trino 483 assigns the variants in that struct to the wrong rows.
			[]string{"UPDATE {t} SET wrapper = ROW(CAST(id AS variant)) WHERE name = 'inserted'"},
		},
		{"nanoseconds", "date_add('second', n, TIMESTAMP '2026-01-01 00:00:00.000000001') AS ts", []string{"ts < TIMESTAMP '2026-01-01 00:00:10'"}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newTrinoTable(newReferenceHarness(t), trino, c.name, c.columns, "WITH (format_version = 3, partitioning = ARRAY['region'])")
			s.filters, s.changes = c.filters, append(s.changes, c.changes...)
			s.write(0, c.changes...)
			s.save("trino")
			const lineage = `SELECT id, "$row_id", "$last_updated_sequence_number" FROM {t} WHERE id < 30`
			want := s.sql(lineage)

			s.checkMaintenance()

			assert.Equal(t, want, s.sql(lineage))
			assert.NotEmpty(t, s.sql("SELECT * FROM "+s.metadataTable("files")))
		})
	}
}

// Trino changes rows after an upgrade to format version 3, in data files that have compactor's position delete files.
func TestTrino_UpgradeAfterMergedDeletes(t *testing.T) {
	trino := testenv.NewTrino(t, testenv.TrinoV3Release, testenv.SharedLake(t))

	for name, hasReference := range map[string]bool{"as compactor writes them": false, "with referenced_data_file": true} {
		t.Run(name, func(t *testing.T) {
			s := newTrinoTable(newReferenceHarness(t), trino, "upgraded", "n AS other", "WITH (format_version = 2)")
			s.h.mustRun(s.name, "compact", "--rewrite-all")
			s.write(0, "DELETE FROM {t} WHERE id = 10", "DELETE FROM {t} WHERE id = 11")
			s.h.mustRun(s.name, "compact", "--rewrite-deletes")

			merged := checktest.Open(t, s.h.load(s.name))
			deletes := merged.Files(func(df iceberg.DataFile) bool { return !checktest.IsData(df) })
			require.Len(t, deletes, 1)
			if hasReference {
				merged.EditEntry(deletes[0], func(r checktest.Record) { r["referenced_data_file"] = deletefile.Target(deletes[0]) })
			}
			s.sql("ALTER TABLE {t} SET PROPERTIES format_version = 3")

			// Trino fails on such an entry until a deletion vector has replaced it.
			if hasReference {
				_, err := s.query("DELETE FROM " + s.quoted + " WHERE id = 12")
				require.ErrorContains(t, err, "cannot be cast")
				s.h.mustRun(s.name, "compact", "--rewrite-deletes")
			}

			s.write(0, "DELETE FROM {t} WHERE id = 12", "UPDATE {t} SET name = 'changed' WHERE id = 13")
			const query = "SELECT id, name FROM {t} WHERE id BETWEEN 10 AND 14"
			want := []string{`[13,"changed"]`, `[14,"n14"]`}
			require.Equal(t, want, s.sql(query))
			s.h.maintainCompletely(s.name)
			require.Equal(t, want, s.sql(query))
		})
	}
}
