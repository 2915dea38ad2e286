package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func TestRedaction_CatalogURI(t *testing.T) {
	t.Parallel()
	for _, uri := range []string{
		"postgresql://user:hunter2@db.invalid/iceberg",
		"postgresql+psycopg2://user:a/b hunter2@db.invalid/iceberg",
		"jdbc:postgresql://db.invalid/iceberg?user=u&password=hunter2",
		"jdbc:sqlserver://db.invalid;password=hunter2",
		"sqlite://user:hunter2@db.invalid/iceberg",
		"user:hunter2@tcp(db.invalid)/iceberg",
		"host=db.invalid password=hunter2",
	} {
		f := &fixture{t: t, env: map[string]string{"COMPACTOR_CATALOG_TYPE": "sql", "COMPACTOR_CATALOG_URI": uri, "COMPACTOR_CLAIM_MODE": "none"}}
		for _, command := range []string{"inspect n.t", "compact --output json --log-level debug n.t", "doctor", "config show"} {
			r := f.compactor(strings.Fields(command)...)
			require.NotContains(t, r.stdout+r.stderr, "hunter2", command)
			require.Contains(t, strings.ToUpper(r.stdout+r.stderr), "REDACTED", "%s with %s", command, uri)
		}
	}
}

func TestRedaction_SecretQuotedByServer(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.catalog.Handle(testenv.Rule{Action: testenv.RespondWithoutForward(http.StatusUnauthorized,
		`{"error":{"message":"invalid token hunter2","type":"NotAuthorizedException","code":401}}`)})
	delete(f.env, "COMPACTOR_CATALOG_CREDENTIAL")
	f.env["COMPACTOR_CATALOG_TOKEN"] = "hunter2"

	r := f.runOnTable("inspect")
	require.Contains(t, r.stdout+r.stderr, "invalid token REDACTED")
	require.NotContains(t, r.stdout+r.stderr, "hunter2")
}

func TestStorageConfig_WarnsOncePerIgnoredProperty(t *testing.T) {
	t.Parallel()
	f := newFixtureOn(t, testenv.SharedLake(t))
	tabletest.AppendFilesInOneCommit(t, f.create(icebergcatalog.WithProperties(iceberg.Properties{"s3.session-token": "hunter2"})), 6, 3)
	f.injectCatalogConfig("s3.delete.tags.expired", "true")

	r := f.compact()
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, 1, strings.Count(r.stderr, "s3.session-token"), r.stderr)
	require.Equal(t, 1, strings.Count(r.stderr, "s3.delete.tags.expired"), r.stderr)
	require.NotContains(t, r.stdout+r.stderr, "hunter2")
}
