//go:build interop && spark

package interop

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// With locks, Spark alters the table unconditionally. Without them, it uses the conditional alter.
func TestCompact_ConcurrentSparkOnHive(t *testing.T) {
	for name, property := range map[string]string{"locks": "", "no locks": ", 'engine.hive.lock-enabled'='false'"} {
		t.Run(name, func(t *testing.T) {
			hive := testenv.SharedHiveMetastore(t)
			h := newSparkCatalog(t, map[string]string{"type": "hive", "uri": hive.URI}, property)
			h.compactDuringSparkWrites("--catalog-type", "hive", "--catalog-uri", hive.URI)

			var locks int
			require.NoError(t, hive.Database.Conn(t).QueryRow(t.Context(), `SELECT count(*) FROM "HIVE_LOCKS" WHERE "HL_DB" = $1`, h.lake.Namespace).Scan(&locks))
			require.Zero(t, locks)
		})
	}
}

func TestCompact_ConcurrentSparkOnJDBC(t *testing.T) {
	for version, wantColumns := range map[string]int{"V0": 5, "V1": 6} {
		t.Run(version, func(t *testing.T) {
			db := testenv.Postgres(t)
			dsn, err := url.Parse(db.DSN)
			require.NoError(t, err)
			password, _ := dsn.User.Password()
			uri := fmt.Sprintf("jdbc:postgresql://%s/%s?user=%s&password=%s", dsn.Host, db.Name, dsn.User.Username(), password)

			h := newSparkCatalog(t, map[string]string{"type": "jdbc", "uri": uri, "jdbc.schema-version": version}, "")
			t.Setenv("COMPACTOR_CATALOG_URI", uri)
			h.compactDuringSparkWrites("--catalog-type", "sql")

			var columns int
			require.NoError(t, db.Conn(t).QueryRow(t.Context(), "SELECT count(*) FROM information_schema.columns WHERE table_name = 'iceberg_tables'").Scan(&columns))
			require.Equal(t, wantColumns, columns, "the schema version must not change")
		})
	}
}

// newSparkCatalog starts the Spark session "other", whose catalog "lake" has the given settings and a
// local warehouse, and creates the table "t" with initialRows.
func newSparkCatalog(t *testing.T, settings map[string]string, extraProperties string) *harness {
	t.Helper()
	h := &harness{t: t, lake: testenv.SharedLake(t)}
	settings["warehouse"], settings["io-impl"] = "file://"+t.TempDir(), "org.apache.iceberg.hadoop.HadoopFileIO"
	encoded, err := json.Marshal(settings)
	require.NoError(t, err)

	h.run(spark, fmt.Sprintf(`other = spark.newSession()
for key, value in %s.items():
    other.conf.set("spark.sql.catalog.lake." + key, value)
other.sql("CREATE NAMESPACE lake.%[2]s")
other.sql("""CREATE TABLE lake.%[2]s.t (id BIGINT, s STRING) USING iceberg
    TBLPROPERTIES ('write.delete.mode'='merge-on-read', 'write.update.mode'='merge-on-read'%[3]s)""")
other.sql("INSERT INTO lake.%[2]s.t SELECT id, 'old' FROM range(100)")`, encoded, h.lake.Namespace, extraProperties))
	return h
}

// compactDuringSparkWrites compacts the table of newSparkCatalog in a loop while Spark commits to it.
// Afterward, the table's history must contain every commit of both writers.
func (h *harness) compactDuringSparkWrites(catalogFlags ...string) {
	const minWrites, maxWrites = 30, 600
	t, table := h.t, h.table("t")
	bin := testenv.CompactorBinary(t)

	var stop, overlapped atomic.Bool
	var compactions int
	var running sync.WaitGroup
	running.Go(func() {
		args := slices.Concat([]string{"compact", "--claim-mode", "none", "--min-input-files", "2", "--verify", "--output", "json"}, catalogFlags, []string{table})
		for !stop.Load() {
			code, steps, log := h.runJSON(exec.Command(bin, args...))
			if !assert.Zero(t, code, "%+v\n%s", steps, log) {
				return
			}
			if steps[0].Status == "done" {
				compactions++
				overlapped.CompareAndSwap(false, len(steps[0].Foreign) > 0)
			}
		}
	})
	finish := func() { stop.Store(true); running.Wait() }
	defer finish()

	// Inserts are the quickest changes, so a series of them is the most likely to race with a commit.
	rows, changes := initialRows(), sqlChanges(spark, "other.sql(%q)")
	changes = append(changes, slices.Repeat(changes[:1], 4)...)
	var writes int64
	for attempts := 0; !t.Failed() && (writes < minWrites || !overlapped.Load()); attempts++ {
		require.Less(t, attempts, maxWrites, "no compaction overlapped with a commit")
		c := changes[writes%int64(len(changes))]
		if err := c.commit(h, "t", writes); err != nil {
			require.True(t, isConflict(err), err)
			continue
		}
		c.apply(rows, writes)
		writes++
	}
	finish()
	t.Logf("%d commits, %d compactions", writes, compactions)

	query := func(sql string) (result []string) {
		require.NoError(t, spark.eval(t, fmt.Sprintf("result = [row[0] for row in other.sql(%q).collect()]", fmt.Sprintf(sql, table)), &result))
		return result
	}
	var want []string
	for _, id := range slices.Sorted(maps.Keys(rows)) {
		want = append(want, fmt.Sprintf("%d|%s", id, rows[id]))
	}
	require.Equal(t, want, query("SELECT concat(id, '|', s) FROM lake.%s ORDER BY id"))
	require.Len(t, query("SELECT operation FROM lake.%s.snapshots WHERE operation != 'replace'"), int(writes)+1)
	require.Len(t, query("SELECT operation FROM lake.%s.snapshots WHERE operation = 'replace'"), compactions)
}
