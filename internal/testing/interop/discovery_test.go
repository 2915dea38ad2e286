//go:build interop

package interop

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// pyIcebergAppend appends six files of one row each. It first prints the table's file count and IDs.
const pyIcebergAppend = `
import sys, pyarrow as pa
from pyiceberg.catalog import load_catalog
catalog = load_catalog("lake")
catalog.create_namespace_if_not_exists(sys.argv[1])
table = catalog.create_table_if_not_exists((sys.argv[1], "orders"), pa.schema([("id", pa.int64())]))
ids = sorted(table.scan().to_arrow()["id"].to_pylist())
print("files:", len(list(table.scan().plan_files())), ids)
for i in range(6):
    table.append(pa.table({"id": [len(ids) + i]}))
`

// pyIcebergHome is a home directory that contains only a PyIceberg configuration.
type pyIcebergHome string

func newPyIcebergHome(t *testing.T, lake *testenv.Lake, uri, warehouse, credential string) pyIcebergHome {
	t.Helper()
	var content strings.Builder
	content.WriteString("catalog:\n  lake:\n")
	for name, value := range map[string]string{
		"uri": uri, "warehouse": warehouse, "credential": credential, "py-io-impl": "pyiceberg.io.pyarrow.PyArrowFileIO",
		"s3.endpoint": lake.S3Endpoint, "s3.region": lake.Region, "s3.access-key-id": lake.AccessKey, "s3.secret-access-key": lake.SecretKey,
	} {
		if value != "" {
			fmt.Fprintf(&content, "    %s: %q\n", name, value)
		}
	}

	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, ".pyiceberg.yaml"), []byte(content.String()), 0o600))
	return pyIcebergHome(dir)
}

func (h pyIcebergHome) run(program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Dir = string(h)
	cmd.Env = []string{"HOME=" + string(h), "PATH=" + os.Getenv("PATH"), "PYTHONDONTWRITEBYTECODE=1", "AWS_EC2_METADATA_DISABLED=true"}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (h pyIcebergHome) mustRun(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := h.run(program, args...)
	require.NoError(t, err, out)
	return out
}

func TestDiscovery_WorksWherePyIcebergDoes(t *testing.T) {
	bin := testenv.CompactorBinary(t)
	interpreter := testenv.ToolPath(t, python.home, "bin", "python")

	for name, configure := range map[string]func(*testing.T, *testenv.Lake) pyIcebergHome{
		"SQLite": func(t *testing.T, lake *testenv.Lake) pyIcebergHome {
			return newPyIcebergHome(t, lake, "sqlite:///"+t.TempDir()+"/catalog.db", "file://"+t.TempDir(), "")
		},
		"PostgreSQL": func(t *testing.T, lake *testenv.Lake) pyIcebergHome {
			_, address, _ := strings.Cut(testenv.Postgres(t).DSN, "://")
			return newPyIcebergHome(t, lake, "postgresql+psycopg2://"+address, "s3://"+lake.Bucket, "")
		},
		"Hive": func(t *testing.T, lake *testenv.Lake) pyIcebergHome {
			testenv.Long(t)
			return newPyIcebergHome(t, lake, testenv.SharedHiveMetastore(t).URI, "", "")
		},
		"REST": func(t *testing.T, lake *testenv.Lake) pyIcebergHome {
			return newPyIcebergHome(t, lake, lake.CatalogURI, lake.Warehouse, lake.CatalogCredential())
		},
	} {
		t.Run(name, func(t *testing.T) {
			lake := testenv.SharedLake(t)
			home, table := configure(t, lake), lake.Namespace+".orders"
			readAndAppend := func() string { return home.mustRun(t, interpreter, "-c", pyIcebergAppend, lake.Namespace) }

			readAndAppend()
			require.Contains(t, home.mustRun(t, bin, "inspect", table), "using catalog lake from ")
			home.mustRun(t, bin, "compact", table)
			require.Contains(t, readAndAppend(), "files: 1 [0, 1, 2, 3, 4, 5]")
			home.mustRun(t, bin, "run", table)
			require.Contains(t, readAndAppend(), "files: 1 [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]")

			require.NotContains(t, home.mustRun(t, bin, "config", "show"), lake.SecretKey)
			child := home.mustRun(t, bin, "claim", "exec", "--claim-mode", "file", "--claim-dir", t.TempDir(), "--claim-realm", "r", table, "--", "env")
			require.Contains(t, child, "PYICEBERG_DEFAULT_CATALOG=lake")
		})
	}
}

func TestDiscovery_ErrorsNameTheFix(t *testing.T) {
	bin := testenv.CompactorBinary(t)
	lake := testenv.SharedLake(t)
	rejecting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = w.Write([]byte(`{"error": "invalid_client", "error_description": "unknown secret hunter2"}`))
	}))
	t.Cleanup(rejecting.Close)

	for fix, tt := range map[string]struct{ uri, catalog string }{
		"check catalog.uri":            {"http://127.0.0.1:1", "lake"},
		"value of hive.metastore.uris": {"thrift://", "lake"},
		"check catalog.credential":     {rejecting.URL, "lake"},
		"--catalog with one of: lake":  {lake.CatalogURI, "pond"},
	} {
		home := newPyIcebergHome(t, lake, tt.uri, lake.Warehouse, "nobody:hunter2")
		out, err := home.run(bin, "inspect", "--quiet", "--catalog", tt.catalog, "sales.orders")
		require.Error(t, err)
		require.Equal(t, 1, strings.Count(out, fix), out)
		require.Contains(t, out, ".pyiceberg.yaml")
		require.NotContains(t, out, "hunter2")
	}
}
