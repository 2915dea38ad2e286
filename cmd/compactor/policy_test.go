package main

import (
	"encoding/json"
	"strings"
	"testing"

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

// config show --table reports the origin of each policy value.
func TestConfigShow_TablePolicy(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.create(props("compactor.compact.max-files-to-rewrite", "7", "write.target-file-size-bytes", "1048576", "history.expire.min-snapshots-to-keep", "3"))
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
	require.Equal(t, "7 from table property compactor.compact.max-files-to-rewrite", got["compact.max_files_to_rewrite"])
	require.Equal(t, "2MiB from flag --target-file-size", got["compact.target_file_size"])
	require.Equal(t, "9 from file F:14", got["compact.min_input_files"])
	require.Equal(t, "3 from table property history.expire.min-snapshots-to-keep", got["expire.retain_last"])
	require.Equal(t, "7d from file F:13", got["expire.older_than"])
	require.Equal(t, "0.3 from default", got["compact.delete_ratio_threshold"])

	setProps(t, f.load(), "compactor.compact.max-file-to-rewrite", "7")
	r = f.compactor("config", "show", "--config", f.config, "--table", f.name())
	require.Equal(t, 2, r.code)
	require.Contains(t, r.stderr, "did you mean compactor.compact.max-files-to-rewrite?")
	require.Contains(t, r.stdout, "POLICY OF "+f.name())

	r = f.compactor("config", "show", "--config", f.config, "--table", f.ident[0]+".missing")
	require.Equal(t, 1, r.code)
}

func TestPolicy_MergesMediumFilesOnlyOnRequest(t *testing.T) {
	t.Parallel()
	for setting, merges := range map[[2]string]bool{
		{"min-input-files", "2"}:  true,
		{"min-input-files", "5"}:  false,
		{"min-input-files", "10"}: false,
		{"sort-order", "id"}:      true,
		{"cluster-by", "id, s"}:   true,
	} {
		f := newScheduledTable(t)
		for range 4 { // The files overlap.
			tabletest.Append(t, f.Load(), tabletest.SequentialRows(0, 4))
		}
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{
			table.WriteTargetFileSizeBytesKey: itoa(3 * tabletest.LargestFileSize(t, f.Load())),
			"compactor.compact." + setting[0]: setting[1],
		}))

		require.Equal(t, !merges, strings.Contains(f.run(0, "inspect -v ns.events"), "medium"), setting)
		require.Equal(t, merges, strings.Contains(f.run(0, "compact ns.events"), "rewrote"), setting)
	}
}
