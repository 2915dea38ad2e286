package interop

import (
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergtable "github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// mustRun runs a command on a table and requires it to succeed.
func (h *harness) mustRun(table, command string, flags ...string) {
	h.t.Helper()
	output, err := h.command(command, append(flags, h.table(table))...).CombinedOutput()
	require.NoError(h.t, err, "%s %v: %s", command, flags, output)
}

// maintainCompletely runs every step, and then deletes orphans of any age, which `run` never does.
// Nothing that the table's writer wrote remains, so later reads depend on compactor's output alone.
func (h *harness) maintainCompletely(table string) {
	h.t.Helper()
	location := h.load(table).Location()
	written := slices.DeleteFunc(h.objects(location), func(path string) bool { return !strings.HasSuffix(path, ".parquet") })
	require.NotEmpty(h.t, written)

	steps := h.rewriteAndRunEveryStep(table)
	for _, name := range []string{"compact", "expire"} {
		require.Equal(h.t, "done", steps[name].Status, "%s: %s", name, steps[name].Reason)
	}
	for name, s := range steps {
		require.Contains(h.t, []string{"done", "nothing-to-do"}, s.Status, "%s: %s", name, s.Reason)
	}
	h.mustRun(table, "orphans", "--older-than", "0s", "--risk-deleting-files-in-flight")

	for _, path := range h.objects(location) {
		require.NotContains(h.t, written, path)
	}
}

// The fixtures come from the tests in trino_test.go and batch_test.go.
func TestFixtures_BatchEngines(t *testing.T) {
	testenv.Integration(t)
	for _, name := range testenv.Sample(t, 2, []string{
		"trino/plain", "trino/partitioned", "trino/nested", "trino/variants", "trino/nanoseconds",
		"clickhouse/plain", "clickhouse/partitioned",
		"duckdb-1.4/plain", "duckdb-1.5/partitioned",
	}) {
		t.Run(name, func(t *testing.T) {
			engine, table, _ := strings.Cut(name, "/")
			h := newReferenceHarness(t)
			want := h.loadFixture(engine, table)
			wantEU := slices.DeleteFunc(slices.Clone(want), func(row string) bool { return !strings.Contains(row, "region=eu;") })
			require.NotEmpty(t, wantEU)

			// Each of these commands reads the engine's own manifests through another code path.
			h.mustRun(table, "inspect")
			h.mustRun(table, "orphans", "--older-than", "0s", "--risk-deleting-files-in-flight")
			h.mustRun(table, "compact", "--dry-run", "--where", "region = 'eu' AND id = 2 AND day >= '2026-01-01'")
			h.mustRun(table, "manifests", "--where", "id < 20")
			h.maintainCompletely(table)

			// iceberg-go reads the result without compactor's help.
			tbl, columns := h.load(table), icebergtable.WithSelectedFields("id", "region", "name")
			assert.Equal(t, want, tabletest.Rows(t, tbl, columns))
			assert.Equal(t, wantEU, tabletest.Rows(t, tbl, columns, icebergtable.WithRowFilter(iceberg.EqualTo(iceberg.Reference("region"), "eu"))))
		})
	}
}

// patchManifests replaces strings in the headers of a table's manifests by others of the same length.
func (h *harness) patchManifests(table string, oldnew ...string) {
	h.t.Helper()
	storage := h.storage()
	manifests, err := h.load(table).CurrentSnapshot().Manifests(storage)
	require.NoError(h.t, err)
	for _, m := range manifests {
		original := string(readVerbatim(h.t, storage, m.FilePath()))
		patched := strings.NewReplacer(oldnew...).Replace(original)
		require.NotEqual(h.t, original, patched)
		require.NoError(h.t, storage.WriteFile(m.FilePath(), []byte(patched)))
	}
}

func TestManifests_PartitionFieldIDs(t *testing.T) {
	testenv.Integration(t)
	const table, regionID = "partitioned", `"field-id":1000`
	eu := icebergtable.WithRowFilter(iceberg.EqualTo(iceberg.Reference("region"), "eu"))

	for name, patched := range map[string]string{"missing": `"no-field":1000`, "different": `"field-id":1001`} {
		t.Run(name, func(t *testing.T) {
			h := newReferenceHarness(t)
			h.loadFixture("trino", table)
			want := tabletest.Rows(t, h.load(table), eu)
			require.NotEmpty(t, want)
			h.patchManifests(table, regionID, patched)

			h.mustRun(table, "manifests")

			assert.Equal(t, want, tabletest.Rows(t, h.load(table), eu))
		})
	}

	t.Run("of another spec", func(t *testing.T) {
		h := newReferenceHarness(t)
		h.loadFixture("trino", table)
		h.patchManifests(table, regionID, `"field-id":1009`, `"region"`, `"sector"`, `"source-id":2`, `"source-id":3`)
		before := h.load(table).MetadataLocation()

		for _, command := range []string{"manifests", "compact"} {
			code, _, log := h.compactor(table, command)
			assert.NotZero(t, code)
			assert.Contains(t, log, "do not match partition spec")
		}
		assert.Equal(t, before, h.load(table).MetadataLocation())

		// Orphan removal needs no partition values. Expiration keeps the history of a table that check calls broken.
		h.mustRun(table, "orphans")
		code, _, log := h.compactor(table, "expire", "--older-than", "0s")
		assert.Equal(t, exitBroken, code, log)
	})
}
