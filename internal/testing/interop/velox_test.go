//go:build interop && engines

package interop

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// readDataFiles returns the sorted rows that Velox or fastparquet finds in a table's data files.
func (h *harness) readDataFiles(table, reader, filter string) []string {
	h.t.Helper()
	return h.readFiles(tabletest.Files(h.t, h.load(table)), reader, filter)
}

// readFiles is like readDataFiles for the files at paths.
func (h *harness) readFiles(paths []string, reader, filter string) []string {
	h.t.Helper()
	cmd := exec.CommandContext(h.t.Context(), testenv.ToolPath(h.t, "engines-velox", "bin", "python"), "engines/parquet_readers.py", reader, filter)
	dir, storage := h.t.TempDir(), h.storage()
	for _, path := range paths {
		local := filepath.Join(dir, filepath.Base(path))
		require.NoError(h.t, os.WriteFile(local, readVerbatim(h.t, storage, path), 0o600))
		cmd.Args = append(cmd.Args, local)
	}

	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	require.NoError(h.t, err, "%s: %s", reader, &stderr)
	return slices.Sorted(strings.Lines(string(output)))
}

// Both readers support nested columns only in v1 data pages, and Velox only one zstd frame per page.
func TestParquetReaders_NestedColumns(t *testing.T) {
	const write = `
import functools, unittest.mock, pyarrow.parquet
schema = pa.schema([("id", pa.int64()), ("name", pa.string()), ("note", pa.string()), ("tags", pa.list_(pa.int64())),
    ("attributes", pa.map_(pa.string(), pa.int64())), ("point", pa.struct([("x", pa.int64()), ("label", pa.string())]))])
table = catalog.create_table(%q, schema)
# PyIceberg has no setting for the page version.
with unittest.mock.patch("pyarrow.parquet.ParquetWriter", functools.partial(pyarrow.parquet.ParquetWriter, data_page_version=%q)):
    for first in range(0, 30000, 6000):
        table.append(pa.Table.from_pylist([dict(
            id=n, name=f"n{n %% 10}" if n %% 4 else None, note=str(n ** 7) * 10, tags=[n, -n][:n %% 3] if n %% 7 else None,
            attributes={"k": n}, point=dict(x=n, label="p"),
        ) for n in range(first, first + 6000)], schema))`
	reads := []struct {
		reader, filter string
		rows           int
	}{{"velox", "", 30000}, {"velox", "id >= 25000 and name = 'n3'", 500}, {"fastparquet", "", 30000}}

	h := newHarness(t)
	h.run(python, fmt.Sprintf(write, h.table("reference"), "1.0"))
	want := make([][]string, len(reads))
	for i, r := range reads {
		want[i] = h.readDataFiles("reference", r.reader, r.filter)
		require.Equal(t, r.rows, len(want[i]), r)
	}

	sorted := []string{"--sort-order", "name, id desc"}
	for name, c := range map[string]struct {
		pageVersion string // of the inputs; PyArrow 27 writes 2.0 by default
		flags       []string
	}{
		"packed_v1": {"1.0", nil},
		"packed_v2": {"2.0", nil},
		"sorted_v1": {"1.0", sorted},
		"sorted_v2": {"2.0", sorted},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			h.run(python, fmt.Sprintf(write, h.table(name), c.pageVersion))

			h.mustRun(name, "compact", c.flags...)
			require.Len(t, tabletest.Files(t, h.load(name)), 1)

			for i, r := range reads {
				got := h.readDataFiles(name, r.reader, r.filter)
				require.Equal(t, r.rows, len(got), r)
				for row := range got {
					require.Equal(t, want[i][row], got[row], r)
				}
			}
		})
	}
}
