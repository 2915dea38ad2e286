package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// newLimitedTable creates a local table with six small Parquet files, and then sets its properties.
func newLimitedTable(t *testing.T, properties iceberg.Properties) (*fixture, *table.Table) {
	t.Helper()
	config, cat := newEmbeddedCatalog(t)
	f := &fixture{t: t, env: map[string]string{}, config: config, ident: table.Identifier{"lake", "events"}}
	tabletest.Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), f.ident, tabletest.Schema())
	tbl, err := cat.LoadTable(t.Context(), f.ident)
	require.NoError(t, err)
	tbl = tabletest.AppendFilesInOneCommit(t, tbl, 6, 1)

	if len(properties) > 0 {
		_, _, err = cat.CommitTable(t.Context(), f.ident, nil, []table.Update{table.NewSetPropertiesUpdate(properties)})
		require.NoError(t, err)
	}
	return f, tbl
}

func TestLimitation_FailsOnlyExplicitSteps(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ property, value, step, limitation, otherStep, otherOutcome string }{
		{"write.format.default", "orc", "compact", "file-format", "orphans", "nothing-to-do"},
		{"write.format.default", "AVRO", "compact", "file-format", "orphans", "nothing-to-do"},
		{"encryption.key-id", "k", "compact", "encryption", "orphans", "skipped encryption"},
		{"gc.enabled", "false", "expire", "gc-disabled", "compact", "done"},
		{"nessie.commit.id", "1", "orphans", "nessie", "compact", "done"},
	} {
		t.Run(c.property+"_"+c.value, func(t *testing.T) {
			t.Parallel()
			f, _ := newLimitedTable(t, iceberg.Properties{c.property: c.value})
			textfile := filepath.Join(t.TempDir(), "compactor.prom")
			f.env["COMPACTOR_METRICS_TEXTFILE"] = textfile

			require.Subset(t, f.runEveryStep(0, "--all"), map[string]string{c.step: "skipped " + c.limitation, c.otherStep: c.otherOutcome})
			metrics, err := os.ReadFile(textfile)
			require.NoError(t, err)
			require.Contains(t, string(metrics), `compactor_steps_not_applicable{reason="`+c.limitation+`",step="`+c.step+`"} 1`)
			require.Contains(t, string(metrics), "\ncompactor_last_success_timestamp_seconds ")
			if c.limitation == "file-format" {
				require.Contains(t, string(metrics), `compactor_table_neglected_files{table="lake.events"} 6`)
			} else {
				require.NotContains(t, string(metrics), f.name(), "only unsuccessful and neglected tables are named")
			}

			require.Regexp(t, c.step+` +skipped: \w`, f.compactor("run", "--config", f.config, "--all").stdout)
			require.Equal(t, 3, f.runOnTable(c.step).code)
			require.Zero(t, f.compactor("check", "--config", f.config, "--all").code)
		})
	}
}

func TestLimitation_EncryptedTableIsNotBroken(t *testing.T) {
	t.Parallel()
	create := func(properties iceberg.Properties) *fixture {
		f, tbl := newLimitedTable(t, properties)
		writeTextFile(t, strings.TrimPrefix(tbl.CurrentSnapshot().ManifestList, "file://"), "AGS1 and then ciphertext")
		return f
	}

	f := create(iceberg.Properties{"encryption.key-id": "k"})
	for _, command := range []string{"compact", "manifests", "statistics", "expire", "orphans", "inspect"} {
		r := f.runOnTable(command)
		require.Equal(t, 3, r.code, command+": "+r.stdout+r.stderr)
		require.Contains(t, r.stdout+r.stderr, "encrypted table", command)
	}
	for _, command := range []string{"history", "repair"} {
		r := f.runOnTable(command)
		require.NotEqual(t, 6, r.code, command+": "+r.stdout+r.stderr)
		require.NotContains(t, r.stdout+r.stderr, "corrupt", command)
	}
	r := f.compactor("inspect", "--config", f.config, "--all")
	require.Zero(t, r.code, r.stderr)
	require.Contains(t, r.stdout+r.stderr, "encrypted table")

	require.Equal(t, 1, create(nil).runOnTable("compact").code, "without encryption, the manifest list is corrupt")
}

func TestLimitation_MistakesStillFailRun(t *testing.T) {
	t.Parallel()
	for property, step := range map[string]string{"gc.enabled": "expire", "write.format.default": "compact"} {
		f, _ := newLimitedTable(t, iceberg.Properties{property: "typo"})
		require.Equal(t, "skipped", f.runEveryStep(3, "--all")[step])
	}
}

func TestLimitation_MixedFileFormats(t *testing.T) {
	t.Parallel()
	f, tbl := newLimitedTable(t, nil)
	path := tbl.Location() + "/data/old.orc"
	writeTextFile(t, strings.TrimPrefix(path, "file://"), "ORC")
	orc, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentData, path, iceberg.OrcFile, nil, nil, nil, 1, 3)
	require.NoError(t, err)
	tx := tbl.NewTransaction()
	require.NoError(t, tx.NewRowDelta(nil).AddRows(orc.Build()).Commit(t.Context()))
	_, err = tx.Commit(t.Context())
	require.NoError(t, err)

	require.Subset(t, f.runEveryStep(0, "--all"), map[string]string{"compact": "done file-format", "statistics": "skipped file-format"})
	require.Equal(t, "skipped file-format", f.runEveryStep(0, "--all")["compact"])
	require.Equal(t, 3, f.runOnTable("statistics").code)
}

func TestLimitation_SourceIDZeroIsNotCorrupt(t *testing.T) {
	t.Parallel()
	for member, value := range map[string]string{
		"partition-specs": `[{"spec-id":0,"fields":[{"source-id":0,"field-id":1000,"name":"id","transform":"identity"}]}]`,
		"sort-orders":     `[{"order-id":1,"fields":[{"source-id":0,"transform":"identity","direction":"asc","null-order":"nulls-first"}]}]`,
	} {
		f, tbl := newLimitedTable(t, nil)
		path := strings.TrimPrefix(tbl.MetadataLocation(), "file://")
		document, err := os.ReadFile(path)
		require.NoError(t, err)
		var meta map[string]json.RawMessage
		require.NoError(t, json.Unmarshal(document, &meta))
		meta[member] = json.RawMessage(value)
		setColumnID := func(id string) {
			meta["schemas"] = json.RawMessage(`[{"type":"struct","schema-id":0,"fields":[{"id":` + id + `,"name":"id","required":false,"type":"long"}]}]`)
			document, err := json.Marshal(meta)
			require.NoError(t, err)
			writeTextFile(t, path, string(document))
		}

		setColumnID("0")
		require.Equal(t, "skipped source-id-zero", f.runEveryStep(0, "--all")["compact"], member)
		require.Zero(t, f.compactor("check", "--config", f.config, "--all").code, member)
		for _, command := range []string{"compact", "check", "repair"} {
			r := f.runOnTable(command)
			require.NotContains(t, []int{0, 6}, r.code, command+": "+r.stdout+r.stderr)
			require.Contains(t, r.stdout+r.stderr, "field ID 0", command)
		}

		setColumnID("1")
		require.NotZero(t, f.compactor("run", "--config", f.config, "--all").code, "the source column does not exist")
	}
}

func TestLimitation_NewerMetadataFile(t *testing.T) {
	t.Parallel()
	f, tbl := newLimitedTable(t, nil)
	path := strings.TrimPrefix(tbl.MetadataLocation(), "file://")

	writeTextFile(t, path, `{"format-version":4}`)
	require.Equal(t, "skipped format-version", f.runEveryStep(0, "--all")["compact"])
	require.Equal(t, 1, f.compact().code)
	require.Zero(t, f.compactor("check", "--config", f.config, "--all").code)
	require.NotZero(t, f.runOnTable("check").code)

	writeTextFile(t, path, `{}`)
	require.Empty(t, f.runEveryStep(1, "--all"), "corrupt metadata is a failure")
}

func TestLimitation_UnsupportedRESTTables(t *testing.T) {
	t.Parallel()
	for limitation, change := range map[string]func([]byte) []byte{
		"file-system": func(body []byte) []byte { return bytes.ReplaceAll(body, []byte("s3://"), []byte("hdfs://")) },
		"format-version": func(body []byte) []byte {
			return regexp.MustCompile(`"format-version" *: *\d`).ReplaceAll(body, []byte(`"format-version":4`))
		},
	} {
		t.Run(limitation, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
			f.catalog.Handle(testenv.Rule{
				Match: func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/tables/"+f.ident[1]) },
				Action: testenv.RewriteResponse(func(status int, h http.Header, body []byte) (int, []byte) {
					h.Del("Content-Length")
					return status, change(body)
				}),
			})

			require.Equal(t, "skipped "+limitation, f.runEveryStep(0, f.name())["compact"])
			require.Equal(t, 1, f.compact().code)
			require.Zero(t, f.commitCount())
		})
	}
}
