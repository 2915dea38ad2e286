package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

func setProps(t *testing.T, tbl *table.Table, kv ...string) {
	t.Helper()
	p := iceberg.Properties{}
	for i := 0; i+1 < len(kv); i += 2 {
		p[kv[i]] = kv[i+1]
	}

	tx := tbl.NewTransaction()
	require.NoError(t, tx.SetProperties(p))
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)
}

// Thresholds from the configuration file and table properties determine which steps run executes. A
// step invoked by its own command ignores them.
func TestRun_Thresholds(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.writeConfig("advisory", "defaults: {expire: {enabled: true, older_than: 0s, when_snapshots: 5}, manifests: {when_manifests: 6}}\n")
	tbl := tabletest.AppendFiles(t, f.create(props("compactor.compact.when-small-files", "5", "compactor.compact.min-input-files", "2")), 4, 10)
	tbl = tabletest.DeleteWhere(t, tbl, iceberg.LessThan(iceberg.Reference("id"), int64(2)))
	rows := tabletest.Rows(t, tbl)
	require.Len(t, rows, 38)

	run := func(command string) map[string]string {
		t.Helper()
		r := f.runOnTable(command)
		require.Equal(t, 0, r.code, r.stderr)
		out := map[string]string{}
		for _, s := range r.steps(t) {
			out[s.Step] = s.Status + ": " + s.Reason
		}
		return out
	}

	setProps(t, f.load(), "compactor.expire.when-snapshots", "6") // The property overrides the default.
	snapshots := len(f.load().Metadata().Snapshots())
	require.Equal(t, 5, snapshots)
	out := run("run")
	require.Equal(t, "nothing-to-do: below the policy threshold of 5 small files (currently 4)", out["compact"])
	require.Equal(t, "nothing-to-do: below the policy threshold of 6 manifests (currently 5)", out["manifests"])
	require.Equal(t, "nothing-to-do: not due until the table has 6 snapshots (it has 5)", out["expire"])
	require.Zero(t, f.commitCount())

	setProps(t, f.load(), "compactor.compact.when-delete-ratio", "5%")
	out = run("run")
	require.True(t, strings.HasPrefix(out["compact"], "done: "), "2 of 40 rows are deleted: %s", out["compact"])
	require.True(t, strings.HasPrefix(out["expire"], "done: "), out["expire"])
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	tabletest.AppendFilesInOneCommit(t, f.load(), 6, 1)
	setProps(t, f.load(), "compactor.compact.interval", "1d")
	require.Contains(t, run("run")["compact"], "nothing-to-do: not due: runs every 24h0m0s, last ran at 20")
	f.now = func() time.Time { return time.Now().Add(25 * time.Hour) }
	require.NotContains(t, run("run")["compact"], "every")

	f.now = nil
	tabletest.AppendFilesInOneCommit(t, f.load(), 6, 1)
	require.True(t, strings.HasPrefix(run("compact")["compact"], "done: "), "the compact command ignores the interval")
}

// config show --table reports the origin of each policy value.
func TestConfigShow_TablePolicy(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.create(props("compactor.compact.when-small-files", "7", "write.target-file-size-bytes", "1048576", "history.expire.min-snapshots-to-keep", "3"))
	f.writeConfig("advisory", "defaults: {expire: {retain_last: 2, older_than: 7d}}\ntables: [{match: '"+f.lake.Namespace+".*', compact: {min_input_files: 9}}]\n")

	r := f.compactor("config", "show", "--config", f.config, "-o", "json", "--table", f.name(), "--target-file-size", "2MiB")
	require.Equal(t, 0, r.code, r.stderr)

	var doc struct {
		Table  string
		Policy []struct{ Key, Value, Origin string }
	}
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc))
	require.Equal(t, f.name(), doc.Table)
	got := map[string]string{}
	for _, e := range doc.Policy {
		got[e.Key] = e.Value + " from " + strings.ReplaceAll(e.Origin, f.config, "F")
	}
	require.Equal(t, "7 from table property compactor.compact.when-small-files", got["compact.when_small_files"])
	require.Equal(t, "2MiB from flag --target-file-size", got["compact.target_file_size"])
	require.Equal(t, "9 from file F:14", got["compact.min_input_files"])
	require.Equal(t, "3 from table property history.expire.min-snapshots-to-keep", got["expire.retain_last"])
	require.Equal(t, "7d from file F:13", got["expire.older_than"])
	require.Equal(t, "0.3 from default", got["compact.delete_ratio_threshold"])

	setProps(t, f.load(), "compactor.compact.when-smal-files", "7")
	r = f.compactor("config", "show", "--config", f.config, "--table", f.name())
	require.Equal(t, 2, r.code)
	require.Contains(t, r.stderr, "did you mean compactor.compact.when-small-files?")
	require.Contains(t, r.stdout, "POLICY OF "+f.name())

	r = f.compactor("config", "show", "--config", f.config, "--table", f.ident[0]+".missing")
	require.Equal(t, 1, r.code)
}
