package main

import (
	"io/fs"
	"net/http"
	"regexp"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// newAzureFixture returns a fixture on Azure storage, where every object is listed as ten days old.
func newAzureFixture(t *testing.T) *fixture {
	t.Helper()
	f, azure := newFixture(t), testenv.NewAzure(t)
	container, _ := azure.Container(t)
	opts := store.AzureOptions{AccountName: azure.Account, AccountKey: azure.Key, Endpoint: azure.Endpoint}
	f.env = map[string]string{"COMPACTOR_CLAIM_POSTGRES": f.db.DSN, "COMPACTOR_STORAGE_AZURE_ACCOUNT_KEY": azure.Key}
	f.useEmbeddedCatalog(t.TempDir(), "abfss://"+container+"@"+azure.Account+".dfs.core.windows.net/lake", store.Options{Azure: opts},
		"storage: {azure: {account_name: "+opts.AccountName+", endpoint: '"+opts.Endpoint+"'}}\nclaim: {mode: advisory, realm: test}\n"+allStepsPolicy)

	old := []byte("<Last-Modified>" + time.Now().Add(-240*time.Hour).UTC().Format(http.TimeFormat) + "</Last-Modified>")
	modified := regexp.MustCompile("<Last-Modified>[^<]*</Last-Modified>")
	azure.Handle(testenv.Rule{
		Match: func(r *http.Request) bool { return r.URL.Query().Get("comp") == "list" },
		Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
			return status, modified.ReplaceAll(body, old)
		}),
	})

	f.s3 = azure.Proxy
	return f
}

func TestAllSteps_Azure(t *testing.T) {
	f := newAzureFixture(t)
	runMatrixSteps(t, f, 3, true)

	rep, r := f.doctor(f.name(), "--probe", "table")
	require.Zero(t, r.code, r.stdout)
	require.Contains(t, rep.messages("store", "copy"), "server-side copy is supported")
}

// compactor compares Azure paths without their scheme and domain. A directory in the report and a file that returns
// from the trash need both.
func TestRestore_AzureDataPath(t *testing.T) {
	f := newAzureFixture(t)
	tbl := f.create()
	dataPath := tbl.Location() + "-data"
	f.commitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: dataPath}))
	tabletest.AppendFiles(t, f.load(), 1, 1)

	files := f.directCatalog.Store().FS(t.Context(), nil)
	orphans := []string{tbl.Location() + "/data/orphan.parquet", dataPath + "/orphan.parquet"}
	for _, path := range orphans {
		require.NoError(t, files.WriteFile(path, []byte(path)))
	}

	// Without the property, only the table's files lead to the directory.
	f.commitUpdates(table.NewRemovePropertiesUpdate([]string{table.WriteDataPathKey}))
	require.Equal(t, []string{dataPath + "/"}, f.orphans("--dry-run").orphanStep(t).Orphans.Unlisted)

	r := f.runOnTable("orphans", "--location", dataPath)
	require.Zero(t, r.code, r.stdout+r.stderr)
	for _, path := range orphans {
		_, err := files.ReadFile(path)
		require.ErrorIs(t, err, fs.ErrNotExist, path)
	}

	r = f.runOnTable("restore", "--all-runs", "--location", dataPath)
	require.Zero(t, r.code, r.stdout+r.stderr)
	for _, path := range orphans {
		content, err := files.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, path, string(content))
	}
}
