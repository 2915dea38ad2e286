//go:build interop && spark

package interop

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/testing/testenv"
)

// locationWriter is an engine that writes to a SQL catalog named lake. Its source sees the variables of
// testLocations, and defines create(name, properties) and read(name).
type locationWriter struct {
	engine      *engine
	source      string
	extraOnDisk string // characters that it supports only in local paths
}

func TestPyIceberg_UnusualLocations(t *testing.T) {
	// PyIceberg itself ends a path at "#" or "?".
	testLocations(t, locationWriter{engine: python, source: `
from pyiceberg.catalog.sql import SqlCatalog
unusual = SqlCatalog("lake", uri="postgresql+psycopg2://" + dsn.split("://")[1], warehouse=warehouse,
    **{k: v for k, v in catalog.properties.items() if k.startswith("s3.")})
unusual.create_namespace(namespace)
def create(name, properties):
    t = unusual.create_table((namespace, name), pa.schema([("id", pa.int64()), ("p", pa.string())]), properties=properties)
    t.update_spec().add_identity("p").commit()
    for i in range(3):
        t.append(pa.table({"id": [i], "p": [name]}))
def read(name):
    return sorted(f"{r['id']} {r['p']}" for r in unusual.load_table((namespace, name)).scan().to_arrow().to_pylist())
`})
}

func TestSpark_UnusualLocations(t *testing.T) {
	// S3FileIO itself ends a key at "#" or "?".
	testLocations(t, locationWriter{engine: spark, extraOnDisk: "#1?", source: `
import urllib.parse
url = urllib.parse.urlparse(dsn)
unusual = spark.newSession()
for key, value in {
    "type": "jdbc", "jdbc.schema-version": "V1", "warehouse": warehouse, "io-impl": "org.apache.iceberg.io.ResolvingFileIO",
    "uri": f"jdbc:postgresql://{url.hostname}:{url.port}{url.path}?user={url.username}&password={url.password}",
}.items():
    unusual.conf.set("spark.sql.catalog.lake." + key, value)
def quoted(name):
    return f"lake.\x60{namespace}\x60.\x60{name}\x60"
def create(name, properties):
    pairs = "".join(f', "{k}"="{v}"' for k, v in properties.items())
    unusual.sql(f"CREATE TABLE {quoted(name)} (id BIGINT, p STRING) USING iceberg PARTITIONED BY (p) TBLPROPERTIES ('write.delete.mode'='merge-on-read'{pairs})")
    for ids in ("0, 1", "1, 2", "2, 4"):
        unusual.sql(f'INSERT INTO {quoted(name)} SELECT id, "{name}" FROM range({ids}, 1, 1)')
    unusual.sql(f"DELETE FROM {quoted(name)} WHERE id = 3")
def read(name):
    return sorted(f"{r.id} {r.p}" for r in unusual.table(quoted(name)).collect())
`})
}

// testLocations runs every step on tables with unusual locations. Two of them differ only by URL escaping.
func testLocations(t *testing.T, w locationWriter) {
	for _, kind := range []string{"disk", "MinIO"} {
		t.Run(kind, func(t *testing.T) {
			const namespace = "my umsätze"
			h := newHarness(t)
			root := h.dataPath("root")
			special := "ä 表+%, it's [1]&=*"
			if kind == "disk" {
				root = "file://" + t.TempDir()
				special += w.extraOnDisk
			}
			l := newSQLLake(h, root+"/ware house")
			h.run(w.engine, fmt.Sprintf("dsn, warehouse, namespace = %q, %q, %q\n", l.dsn, root+"/ware house", namespace)+w.source)

			external := root + "/data " + special
			tables := map[string]map[string]string{"a b": {}, "a%20b": {}, special: {
				"write.data.path": external, "write.metadata.path": root + "/metadata " + special, "write.object-storage.enabled": "true",
			}}
			for name, properties := range tables {
				encoded, err := json.Marshal(properties)
				require.NoError(t, err)
				h.run(w.engine, fmt.Sprintf("create(%q, %s)", name, encoded))
			}

			for name, properties := range tables {
				tbl, err := l.catalog.LoadTable(t.Context(), []string{namespace, name})
				require.NoError(t, err)
				require.True(t, strings.HasSuffix(tbl.Location(), "/"+name), tbl.Location())
				lake := *l
				dirs := []string{tbl.Location()}
				if len(properties) > 0 {
					dirs = []string{external, properties["write.metadata.path"], tbl.Location()}
					lake.env = append(slices.Clone(l.env), "COMPACTOR_DEFAULTS_EXPIRE_LOCATIONS="+strings.Join(dirs, ", "))
				}

				others := l.listOutside(root, dirs...)
				lake.runEveryStep(tablename.Of(tbl), dirs[0])
				require.Equal(t, others, l.listOutside(root, dirs...), "files outside %s", name)
			}

			l.run("", "run", "--all")
			require.Equal(t, len(tables), strings.Count(l.run("", "check", "--all", "--read-data", "--verbose"), ": intact\n"))
			for name := range tables {
				var rows []string
				require.NoError(t, w.engine.eval(t, fmt.Sprintf("result = read(%q)", name), &rows))
				require.Equal(t, []string{"0 " + name, "1 " + name, "2 " + name}, rows)
			}
		})
	}
}

// sqlLake is a SQL catalog in a new database.
type sqlLake struct {
	t       *testing.T
	dsn     string
	env     []string
	catalog *catalog.Catalog
	files   *store.FS
}

func newSQLLake(h *harness, warehouse string) *sqlLake {
	t := h.t
	dsn := testenv.JDBCCatalog(t, 1).DSN
	cat, err := registry.Open(t.Context(), catalog.Options{Catalog: catalog.Settings{Type: "sql", Name: "lake", URI: dsn}, Storage: h.storeOptions()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cat.Close()) })

	return &sqlLake{t: t, dsn: dsn, catalog: cat, files: cat.Store().FS(t.Context(), nil), env: []string{
		"GOGC=300", "COMPACTOR_CATALOG_URI=" + dsn, "COMPACTOR_CATALOG_WAREHOUSE=" + warehouse, "COMPACTOR_CLAIM_DIR=" + t.TempDir(), "COMPACTOR_CLAIM_MODE=file",
		"COMPACTOR_STORAGE_S3_ENDPOINT=" + h.lake.S3Endpoint, "COMPACTOR_STORAGE_S3_REGION=" + h.lake.Region,
		"COMPACTOR_STORAGE_S3_ACCESS_KEY_ID=" + h.lake.AccessKey, "COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY=" + h.lake.SecretKey,
	}}
}

// run requires a command to succeed, and returns its output.
func (l *sqlLake) run(input string, args ...string) string {
	l.t.Helper()
	testenv.AwaitStoreClock(args)
	var stderr bytes.Buffer
	cmd := exec.Command(testenv.CompactorBinary(l.t), args...)
	cmd.Env = l.env
	cmd.Stdin = strings.NewReader(input)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(l.t, err, "%q\n%s%s", args, out, &stderr)
	return string(out)
}

// listOutside returns the files under root that are in none of dirs.
func (l *sqlLake) listOutside(root string, dirs ...string) (paths []string) {
	for o, err := range l.files.List(l.t.Context(), root) {
		require.NoError(l.t, err)
		if !slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(o.Path, dir+"/") }) {
			paths = append(paths, o.Path)
		}
	}
	slices.Sort(paths)
	return paths
}

// runEveryStep maintains a table whose data files are under dir.
func (l *sqlLake) runEveryStep(name, dir string) {
	t := l.t
	change := func(input string, args ...string) {
		t.Helper()
		require.Contains(t, l.run(input, append(args, "--output", "json", name)...), `"status": "done"`, args)
	}
	parquetFiles := func() []string {
		return slices.DeleteFunc(l.listOutside(dir, dir+"/_compactor", dir+"/metadata"), func(p string) bool { return !strings.HasSuffix(p, ".parquet") })
	}

	l.run("", "doctor", "--probe", "table", name)
	l.run("", "inspect", name)
	change("", "manifests")
	change("", "compact", "--rewrite-all", "--verify")
	change(l.run(l.run("", "tasks", "--rewrite-all", name), "work"), "publish")
	change("", "statistics")
	written := parquetFiles()
	change("", "expire", "--older-than", "0s")
	live := parquetFiles()
	require.Len(t, live, 1)

	orphan := dir + "/data/ö %41+#?%.parquet"
	require.NoError(t, l.files.WriteFile(orphan, []byte("orphan")))
	change("", "orphans", "--older-than", "0s", "--risk-deleting-files-in-flight", "--location", dir)
	require.Equal(t, live, parquetFiles())
	change("", "restore", "--all-runs")
	require.ElementsMatch(t, append(written, orphan), parquetFiles(), "the trash has the expired files too")

	// The command that check prints must work in a shell.
	ident, err := tablename.Parse(name)
	require.NoError(t, err)
	tbl, err := l.catalog.LoadTable(t.Context(), ident)
	require.NoError(t, err)
	require.NoError(t, l.files.Remove(slices.Collect(tbl.Metadata().Statistics())[0].StatisticsPath))
	repair := exec.Command("sh", "-c", `eval "\"\$0\" repair $("$0" check "$1" | sed -n 's/.*compactor repair//p')"`, testenv.CompactorBinary(t), name)
	repair.Env = l.env
	out, err := repair.CombinedOutput()
	require.NoError(t, err, string(out))
}
