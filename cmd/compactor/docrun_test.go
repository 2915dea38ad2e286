package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/claimtest"
)

// docFixture is the environment that the documentation's examples assume. It uses dedicated servers,
// so that tables and databases can have the names used in the pages.
type docFixture struct {
	*fixture
	server *testenv.PostgresServer
	bin    string // directory that contains psql and a release build of compactor

	coldFront *testenv.Database
}

func newDocFixture(t *testing.T) *docFixture {
	t.Helper()
	lake, server := testenv.NewLake(t), testenv.NewPostgres(t, testenv.PostgresOptions{})
	conn, err := pgx.Connect(t.Context(), server.DSN("postgres"))
	require.NoError(t, err)
	_, err = conn.Exec(t.Context(), "CREATE DATABASE claims")
	require.NoError(t, err)
	require.NoError(t, conn.Close(t.Context()))

	f := &fixture{t: t, lake: lake, catalog: testenv.NewProxy(t, lake.CatalogURI), s3: testenv.NewProxy(t, lake.S3Endpoint), mode: "advisory"}
	f.directCatalog = f.openCatalog(lake.CatalogURI)
	d := &docFixture{fixture: f, server: server, bin: t.TempDir()}
	require.NoError(t, os.Rename(testenv.CompactorBinary(t), filepath.Join(d.bin, "compactor")))
	require.NoError(t, os.Symlink(server.Psql(), filepath.Join(d.bin, "psql")))

	catalog, err := url.Parse(f.catalog.URL)
	require.NoError(t, err)
	lakekeeper := httptest.NewServer(http.StripPrefix("/catalog", httputil.NewSingleHostReverseProxy(catalog)))
	t.Cleanup(lakekeeper.Close)

	node := testenv.NewPostgres(t, testenv.PostgresOptions{}).Database(t) // On server, it would make mode auto fail.
	d.coldFront = node
	claimtest.InstallColdFront(t, node.DSN).Configure(t, lakekeeper.URL, lake.Warehouse,
		claimtest.S3{Endpoint: strings.TrimPrefix(f.s3.URL, "http://"), Region: lake.Region, KeyID: lake.AccessKey, Secret: lake.SecretKey})
	return d
}

// docTables returns the tables that the examples use.
func docTables() []table.Identifier {
	return []table.Identifier{{"sales", "orders"}, {"sales", "returns"}, {"hr", "people"}, {"scratch", "tmp"}, {"public", "orders"}}
}

// addSmallFiles creates each missing table with 12 small files, and adds 12 more to existing tables in
// the sales namespace. It also deletes a row from sales.returns.
func (d *docFixture) addSmallFiles() {
	d.t.Helper()
	for _, ident := range docTables() {
		ctx := context.Background()
		tbl, err := d.directCatalog.LoadTable(ctx, ident)
		if err != nil {
			tabletest.Create(storetest.Context(ctx, d.directCatalog.Store()), d.t, d.directCatalog.Client(), ident, tabletest.Schema(),
				props(table.WriteDeleteModeKey, table.WriteModeMergeOnRead))
			tbl, err = d.directCatalog.LoadTable(ctx, ident)
		} else if ident[0] != "sales" {
			continue
		}
		require.NoError(d.t, err)

		tbl = tabletest.AppendFilesInOneCommit(d.t, tbl, 12, 3)
		if ident[1] == "returns" {
			tabletest.DeleteWhere(d.t, tbl, iceberg.EqualTo(iceberg.Reference("id"), int64(2)))
		}
	}
}

// environ returns the environment variables that the examples expect the user to have set.
func (d *docFixture) environ() []string {
	inherited := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "COMPACTOR_") })
	return append(inherited,
		"PATH="+d.bin+string(filepath.ListSeparator)+os.Getenv("PATH"),
		"COMPACTOR_CATALOG_CREDENTIAL="+d.lake.AccessKey+":"+d.lake.SecretKey,
		"COMPACTOR_STORAGE_S3_ACCESS_KEY_ID="+d.lake.AccessKey,
		"COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY="+d.lake.SecretKey,
		"COMPACTOR_CLAIM_POSTGRES="+d.server.DSN("claims"),
		"ADMIN_DSN="+d.server.DSN("postgres"),
		fmt.Sprintf("ROLE_DSN=postgres://compactor:change-me@127.0.0.1:%d/claims", d.server.Port),
	)
}

// shellScript joins blocks into a script that stops at the first failure.
func shellScript(blocks []docBlock) string {
	script := "set -euo pipefail\n"
	for _, b := range blocks {
		script += fmt.Sprintf("echo '== %s'\n%s\n", b.position(), b.body)
	}
	return script
}

// run executes a page's blocks verbatim in one shell. The working directory
// contains the compactor.yaml that the examples refer to.
func (d *docFixture) run(t *testing.T, blocks []docBlock) {
	t.Helper()
	dir := t.TempDir()
	content := fmt.Sprintf("catalog: {type: rest, uri: %q, warehouse: %q}\nstorage: {s3: {endpoint: %q, region: %s, url_style: path}}\nclaim: {mode: advisory}\n",
		d.catalog.URL, d.lake.Warehouse, d.s3.URL, d.lake.Region)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "compactor.yaml"), []byte(content), 0o600))

	cmd := exec.CommandContext(t.Context(), "bash", "-c", shellScript(blocks))
	cmd.Dir, cmd.Env = dir, d.environ()
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// TestDocCommands runs the shell examples of each page in order.
func TestDocCommands(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	d := newDocFixture(t)
	d.followGuides(t)

	ran := 0
	for _, page := range docPages(t) {
		blocks := slices.DeleteFunc(docBlocks(t, page), func(b docBlock) bool { return !b.isRun(t) })
		if len(blocks) == 0 || slices.Contains(readerPages(), page) {
			continue
		}

		d.addSmallFiles()
		ok := t.Run(page, func(t *testing.T) {
			before := d.rows(t)
			d.run(t, blocks)
			require.Equal(t, before, d.rows(t), "no command changes a row")
		})
		if ok {
			ran++
		}
	}

	require.GreaterOrEqual(t, ran, 11)
	d.checkS3Policy(t)
}

// rows returns the rows of every table, by table name.
func (d *docFixture) rows(t *testing.T) map[string][]string {
	t.Helper()
	out := map[string][]string{}
	for _, ident := range docTables() {
		tbl, err := d.directCatalog.LoadTable(context.Background(), ident)
		require.NoError(t, err)
		out[strings.Join(ident, ".")] = tabletest.Rows(t, tbl)
	}
	return out
}

// checkS3Policy checks that the policy in docs/guides/security.md allows every request that the
// examples made, and that its four basic permissions were all used.
func (d *docFixture) checkS3Policy(t *testing.T) {
	t.Helper()
	used := map[string]bool{}
	for _, r := range d.s3.Requests() {
		used[s3Action(r)] = true
	}

	content := readPage(t, "docs/guides/security.md")
	for action := range used {
		require.Contains(t, content, `"`+action+`"`)
	}
	for _, action := range []string{"s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject"} {
		require.True(t, used[action], "%s was never used", action)
	}
}

// s3Action returns the IAM action that an S3 request requires.
func s3Action(r testenv.Request) string {
	_, key, _ := strings.Cut(strings.TrimPrefix(r.Path, "/"), "/")
	switch {
	case r.Method == http.MethodGet && r.Query.Has("uploads"):
		return "s3:ListBucketMultipartUploads"
	case r.Method == http.MethodGet && key == "":
		return "s3:ListBucket"
	case r.Method == http.MethodGet, r.Method == http.MethodHead:
		return "s3:GetObject"
	case r.Method == http.MethodDelete && r.Query.Has("uploadId"):
		return "s3:AbortMultipartUpload"
	case r.Method == http.MethodDelete, r.Method == http.MethodPost && r.Query.Has("delete"):
		return "s3:DeleteObject"
	case r.Method == http.MethodPut, r.Method == http.MethodPost && (r.Query.Has("uploads") || r.Query.Has("uploadId")):
		return "s3:PutObject"
	}
	return "no action for " + r.Method + " " + r.Path + "?" + r.Query.Encode()
}
