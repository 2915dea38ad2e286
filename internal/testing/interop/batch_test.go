//go:build interop && engines

package interop

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// sqlTable is a table that a SQL engine writes and reads. It has at least the columns id, region,
// name and day. In statements, {t} stands for the table.
type sqlTable struct {
	h      *harness
	name   string
	quoted string // The name in the engine's SQL.
	query  func(statement string) ([]string, error)

	insert  string   // Inserts the 20 rows whose IDs start at {first}.
	changes []string // Row-level changes to the rows whose IDs start at {first}. They delete 2 rows in total.
	filters []string // Each must match some rows.
}

// sql runs a statement and returns its rows, sorted.
func (s sqlTable) sql(statement string) []string {
	s.h.t.Helper()
	rows, err := s.query(strings.ReplaceAll(statement, "{t}", s.quoted))
	require.NoError(s.h.t, err, statement)
	slices.Sort(rows)
	return rows
}

func (s sqlTable) write(first int, statements ...string) {
	s.h.t.Helper()
	for _, statement := range statements {
		s.sql(strings.ReplaceAll(statement, "{first}", fmt.Sprint(first)))
	}
}

// fill leaves 58 rows in small data files and delete files.
func (s sqlTable) fill() {
	s.h.t.Helper()
	for first := 0; first < 60; first += 20 {
		s.write(first, s.insert)
	}
	s.write(0, s.changes...)
}

// read returns the rows that match each filter; the filter "true" has all rows.
func (s sqlTable) read() map[string][]string {
	s.h.t.Helper()
	results := make(map[string][]string)
	for _, filter := range append([]string{"true", "region = 'eu'", "id = 25", "id > 50", "day = DATE '2026-01-02'"}, s.filters...) {
		results[filter] = s.sql("SELECT * FROM {t} WHERE " + filter)
		require.NotEmpty(s.h.t, results[filter], filter)
	}
	return results
}

// save stores the table as a fixture, with rows in the format of tabletest.Rows.
func (s sqlTable) save(engine string) {
	s.h.t.Helper()
	rows := s.sql("SELECT 'id=' || CAST(id AS varchar) || ';region=' || region || ';name=' || name || ';' FROM {t}")
	for i := range rows {
		rows[i] = strings.Trim(rows[i], `[]()"',`)
	}
	s.h.saveFixture(engine, s.name, rows)
}

// checkMaintenance maintains a filled table twice. In between, the engine appends rows and changes
// rows in compactor's files.
func (s sqlTable) checkMaintenance() {
	t := s.h.t
	t.Helper()
	want := s.read()
	require.Len(t, want["true"], 58)
	s.h.maintainCompletely(s.name)
	require.Equal(t, want, s.read(), "after the first run")

	s.write(60, s.insert)
	s.write(80, s.insert)
	s.write(30, s.changes...)
	want = s.read()
	require.Len(t, want["true"], 96)

	// Now compactor's manifests describe the engine's own data files and delete files.
	s.h.mustRun(s.name, "manifests")
	require.Equal(t, want, s.read(), "after rewriting manifests")
	s.h.maintainCompletely(s.name)
	assert.Equal(t, want, s.read(), "after the second run")
}

// embeddedEngine is a SQL engine that runs inside Python and uses the reference catalog.
func embeddedEngine(script, home string) *engine {
	return &engine{script: "engines/" + script, home: home, env: func(tb testing.TB) []string {
		lake, err := json.Marshal(testenv.SharedLake(tb))
		require.NoError(tb, err)
		return []string{"INTEROP_LAKE=" + string(lake)}
	}}
}

// querier returns a function that runs SQL in an embedded engine.
func (e *engine) querier(t *testing.T) func(string) ([]string, error) {
	return func(statement string) (rows []string, err error) {
		err = e.eval(t, fmt.Sprintf("result = sql(%q)", statement), &rows)
		return rows, err
	}
}

func TestClickHouse_Tables(t *testing.T) {
	clickhouse := embeddedEngine("clickhouse.py", "engines-clickhouse")
	for name, partitioning := range map[string]string{
		"plain":       "",
		"partitioned": "PARTITION BY (region, day, icebergBucket(2, id))",
	} {
		t.Run(name, func(t *testing.T) {
			h := newReferenceHarness(t)
			s := sqlTable{
				h: h, name: name, quoted: "lake.`" + h.table(name) + "`", query: clickhouse.querier(t),
				insert: `INSERT INTO {t} SELECT number, ['eu', 'us'][number % 2 + 1], 'n' || toString(number), toDate('2026-01-01') + number % 2,
					toDateTime64('2026-01-01 00:00:00', 6) + number, if(number % 3 = 0, NULL, number / 4), range(number % 3), map('k', number), (number, 'x')
					FROM numbers({first}, 20)`,
				changes: []string{
					"ALTER TABLE {t} DELETE WHERE id IN ({first} + 3, {first} + 22)",
					"ALTER TABLE {t} UPDATE name = 'updated' WHERE id = {first} + 4",
				},
				filters: []string{"score IS NULL", "ts < '2026-01-01 00:00:10'", "point.x = 7"},
			}
			s.sql(fmt.Sprintf(`CREATE TABLE {t} (id Int64, region String, name String, day Date, ts DateTime64(6), score Nullable(Float64),
				tags Array(Int64), attributes Map(String, Int64), point Tuple(x Int64, label String))
				ENGINE = IcebergS3('%s/%s/%s/%s/', '%s', '%s') %s`,
				h.lake.S3Endpoint, h.bucket, h.lake.Namespace, name, h.lake.AccessKey, h.lake.SecretKey, partitioning))

			s.fill()
			s.save("clickhouse")
			s.checkMaintenance()
		})
	}
}

// The view keeps its cursor in the snapshot summary, and reads it only from the current snapshot.
func TestClickHouse_IncrementalView(t *testing.T) {
	h := newReferenceHarness(t)
	s := sqlTable{h: h, name: "target", quoted: "lake.`" + h.table("target") + "`", query: embeddedEngine("clickhouse.py", "engines-clickhouse").querier(t)}
	s.write(0,
		fmt.Sprintf("CREATE TABLE {t} (id Int64) ENGINE = IcebergS3('%s/%s/%s/target/', '%s', '%s')",
			h.lake.S3Endpoint, h.bucket, h.lake.Namespace, h.lake.AccessKey, h.lake.SecretKey),
		`CREATE TABLE source (id Int64) ENGINE = MergeTree ORDER BY id SETTINGS enable_block_number_column = 1, enable_block_offset_column = 1,
			add_minmax_index_for_block_number_column = 1, add_minmax_index_for_block_offset_column = 1, part_minmax_index_columns = 'with_block_number_offset'`,
		"CREATE MATERIALIZED VIEW copy REFRESH EVERY 10 YEAR APPEND INCREMENTAL TO {t} EMPTY AS SELECT id FROM source")

	for batch := 1; batch <= 13; batch++ {
		s.write(100*batch, "INSERT INTO source SELECT number FROM numbers({first}, 100)", "SYSTEM REFRESH VIEW copy", "SYSTEM WAIT VIEW copy")
		require.Equal(t, s.sql("SELECT id FROM source"), s.sql("SELECT id FROM {t}"), "after batch %d", batch)

		if batch%6 == 0 {
			code, steps, log := h.compactor("target", "run")
			require.Zero(t, code, log)
			require.Equal(t, "done", steps[0].Status, steps[0].Reason)
			h.mustRun("target", "expire", "--older-than", "0s")
			assert.Len(t, h.load("target").Metadata().Snapshots(), 1, "the cursor needs no history")
		}
	}
}

func TestDuckDB_OlderReleases(t *testing.T) {
	for _, c := range []struct{ release, table, partitioning string }{
		{"duckdb-1.4", "plain", ""}, // This release cannot write partitioned tables.
		{"duckdb-1.5", "partitioned", "PARTITIONED BY (region, day(ts))"},
	} {
		t.Run(c.release, func(t *testing.T) {
			h := newReferenceHarness(t)
			s := sqlTable{
				h: h, name: c.table, quoted: "lake." + h.table(c.table), query: embeddedEngine("older_duckdb.py", "engines-"+c.release).querier(t),
				insert: `INSERT INTO {t} SELECT n, ['eu', 'us'][n % 2 + 1], 'n' || n, DATE '2026-01-01' + (n % 2)::int,
					TIMESTAMP '2026-01-01' + to_seconds(n), if(n % 3 = 0, NULL, n / 4), range(n % 3) FROM range({first}, {first} + 20) AS r(n)`,
				changes: []string{
					"DELETE FROM {t} WHERE id IN ({first} + 3, {first} + 22)",
					"UPDATE {t} SET name = 'updated' WHERE id = {first} + 4",
				},
				// No IS NULL: with that filter, DuckDB 1.4.4 ignores its own delete files.
				filters: []string{"amount > 10", "ts < '2026-01-01 00:00:10'"},
			}
			s.sql("CREATE TABLE {t} (id bigint, region varchar, name varchar, day date, ts timestamp, amount decimal(12, 2), tags bigint[]) " + c.partitioning)

			s.fill()
			s.save(c.release)
			s.checkMaintenance()
		})
	}
}

// DuckDB 1.5, which ColdFront embeds, names a delete file's data file only in bounds that readers ignore.
func TestDuckDB_OlderDeletesCountAgainstTheirOwnFile(t *testing.T) {
	testDeletesOfOneFile(t, "DELETE FROM %s WHERE id BETWEEN 600 AND 659", embeddedEngine("older_duckdb.py", "engines-duckdb-1.5").querier(t))
}
