package main

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// newRemoteSigningFixture returns a fixture with a compacted table. Its catalog does not sign list
// requests.
func newRemoteSigningFixture(t *testing.T) *fixture {
	t.Helper()
	f := newFixtureOn(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{RemoteSigning: true, IsOld: true}))
	tabletest.AppendFiles(t, f.create(), 3, 2)
	f.unsetS3Credentials()

	r := f.compact("--min-input-files", "2")
	require.Zero(t, r.code, r.stdout+r.stderr)
	return f
}

func TestRemoteSigning_ExpireWorksWithoutListing(t *testing.T) {
	t.Parallel()
	f := newRemoteSigningFixture(t)
	rows := tabletest.Rows(t, f.load())

	// Tables of other formats in the same location are still detected.
	for _, marker := range []string{"_delta_log/00000000000000000000.json", "_delta_log/_last_checkpoint", ".hoodie/hoodie.properties"} {
		path := f.load().Location() + "/" + marker
		f.putObjects(path)
		objects := f.objects()

		r := f.runOnTable("expire", "--older-than", "0s", "--retain-last", "1")
		require.Equal(t, 3, r.code, r.stdout+r.stderr)
		require.Regexp(t, "Delta Lake|Hudi", r.step(t).Reason)
		require.Equal(t, objects, f.objects())
		require.NoError(t, f.directCatalog.Store().FS(t.Context(), nil).Remove(path))
	}

	r := f.runOnTable("expire", "--older-than", "0s", "--retain-last", "1")
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Len(t, f.load().Metadata().Snapshots(), 1)
	require.Equal(t, tabletest.Files(t, f.load()), f.dataObjects())
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

func TestRemoteSigning_ExplicitTrashFails(t *testing.T) {
	t.Parallel()
	f := newRemoteSigningFixture(t)
	objects := f.objects()

	for _, flag := range []string{"--dry-run", "--quiet"} {
		r := f.runOnTable("expire", "--older-than", "0s", "--use-trash", flag)
		require.Equal(t, 3, r.code, r.stdout+r.stderr)
		require.Contains(t, r.stdout+r.stderr, "--use-trash=false")
		require.Equal(t, objects, f.objects())
	}

	f.env["COMPACTOR_DEFAULTS_EXPIRE_USE_TRASH"] = "true"
	f.env["COMPACTOR_DEFAULTS_EXPIRE_OLDER_THAN"] = "0s"
	r := f.runOnTable("run", "--expire")
	require.Equal(t, 3, r.code, r.stdout+r.stderr)
	require.Subset(t, f.objects(), objects)
}

func TestRemoteSigning_KeepsFilesOfOtherTable(t *testing.T) {
	t.Parallel()
	f := newRemoteSigningFixture(t)
	victim := f.load()
	rows := tabletest.Rows(t, victim)

	f.ident = []string{f.ident[0], "importer"}
	f.create(icebergcatalog.WithProperties(iceberg.Properties{"write.object-storage.path": "s3://" + f.lake.Bucket}))
	f.alter(func(tx *table.Transaction) error {
		return tx.AddFiles(t.Context(), tabletest.Files(t, victim), nil, false)
	})
	r := f.compact("--rewrite-all")
	require.Equal(t, 3, r.code, r.stdout+r.stderr)

	f.env["COMPACTOR_DEFAULTS_EXPIRE_LOCATIONS"] = victim.Location()
	r = f.compact("--rewrite-all")
	require.Zero(t, r.code, r.stdout+r.stderr)
	delete(f.env, "COMPACTOR_DEFAULTS_EXPIRE_LOCATIONS")

	r = f.runOnTable("expire", "--older-than", "0s")
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Equal(t, rows, tabletest.Rows(t, victim))
	require.Equal(t, 1, r.step(t).Expire.Files.Outside)
}

func TestRemoteSigning_OrphansAndDoctorExplainListing(t *testing.T) {
	t.Parallel()
	f := newRemoteSigningFixture(t)

	r := f.runOnTable("orphans")
	require.Equal(t, 3, r.code, r.stdout+r.stderr)
	report, _ := f.doctor(f.name())
	require.Contains(t, report.findings(), "store: list: warning")

	for _, message := range []string{r.step(t).Reason, report.messages("store", "list")} {
		require.Contains(t, message, "does not sign list requests")
		require.Contains(t, message, "storage.s3")
	}
}

func TestLakekeeper_OperatorCredentialsWin(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const header = "X-Iceberg-Access-Delegation"
	for name, test := range map[string]struct {
		signs      bool
		stripped   bool   // The catalog never sees the header, so it delegates anyway.
		profile    string // storage.s3.profile
		properties string // catalog.properties
	}{
		"profile":                           {profile: "default"},
		"profile, vended anyway":            {profile: "default", stripped: true},
		"profile, signed anyway":            {profile: "default", stripped: true, signs: true},
		"default chain":                     {properties: header + `: ""`},
		"default chain with client-managed": {properties: header + ": client-managed", stripped: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixtureOn(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{RemoteSigning: test.signs}))
			tabletest.AppendFiles(t, f.create(), 2, 2)
			f.unsetS3Credentials()
			f.env["COMPACTOR_STORAGE_S3_PROFILE"] = test.profile
			f.env["AWS_SHARED_CREDENTIALS_FILE"] = filepath.Join(t.TempDir(), "credentials")
			writeTextFile(t, f.env["AWS_SHARED_CREDENTIALS_FILE"],
				"[default]\naws_access_key_id="+f.lake.AccessKey+"\naws_secret_access_key="+f.lake.SecretKey+"\n")
			if test.properties != "" {
				content, err := os.ReadFile(f.config)
				require.NoError(t, err)
				writeTextFile(t, f.config, strings.Replace(string(content), "catalog:\n", "catalog:\n  properties: {header."+test.properties+"}\n", 1))
			}

			var sent atomic.Value
			f.catalog.Handle(testenv.Rule{Action: testenv.Forward(), Match: func(r *http.Request) bool {
				if strings.HasSuffix(r.URL.Path, "/tables/events") {
					sent.Store(r.Header.Get(header))
				}
				if test.stripped {
					r.Header.Del(header)
				}
				return false
			}})

			r := f.start(f.compactArgs("--min-input-files", "2")...).result(time.Minute)
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.NotContains(t, r.stderr, "looks like a secret")
			require.NotEmpty(t, f.s3.Requests())
			for _, request := range f.s3.Requests() {
				require.Contains(t, request.Header.Get("Authorization"), "Credential="+f.lake.AccessKey+"/")
			}
			require.Zero(t, f.catalog.Count(func(r testenv.Request) bool { return strings.Contains(r.Path, "/signer/") }))
			require.Equal(t, "client-managed", sent.Load())
		})
	}
}

// Lakekeeper deletes the metadata files that leave the log, so maintenance must not need them.
func TestLakekeeper_ShortMetadataLog(t *testing.T) {
	t.Parallel()
	f := newFixtureOn(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{}))
	created := f.create(icebergcatalog.WithProperties(iceberg.Properties{"write.metadata.previous-versions-max": "1"}))
	rows := tabletest.Rows(t, tabletest.AppendFiles(t, created, 6, 2))
	require.NotContains(t, f.objects(), created.MetadataLocation())
	f.writeConfig(string(f.mode), "defaults: {expire: {enabled: true, older_than: 0s}, orphans: {enabled: true}}")

	for _, command := range []string{"run", "check"} {
		r := f.runOnTable(command)
		require.Zero(t, r.code, r.stdout+r.stderr)
	}
	require.Len(t, tabletest.Files(t, f.load()), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

func TestLakekeeper_CABundleWithoutConfigurationFile(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixtureOn(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{}))
	tabletest.AppendFiles(t, f.create(), 2, 2)

	target, err := url.Parse(f.lake.S3Endpoint)
	require.NoError(t, err)
	secure := httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(target))
	t.Cleanup(secure.Close)
	f.catalog.Handle(testenv.Rule{
		Match: testenv.MethodPath(http.MethodGet, "/v1/**/tables/events"),
		Action: testenv.RewriteResponse(func(status int, h http.Header, body []byte) (int, []byte) {
			h.Del("Content-Length")
			return status, bytes.ReplaceAll(body, []byte(f.lake.S3Endpoint), []byte(secure.URL))
		}),
	})

	f.env = map[string]string{"COMPACTOR_CATALOG_WAREHOUSE": f.lake.Warehouse, "AWS_CA_BUNDLE": filepath.Join(t.TempDir(), "ca.pem")}
	writeTextFile(t, f.env["AWS_CA_BUNDLE"], string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})))
	args := []string{"check", "--catalog-uri", f.catalog.URL, f.name()}
	r := f.start(args...).result(time.Minute)
	require.Zero(t, r.code, r.stdout+r.stderr)

	f.env["AWS_CA_BUNDLE"] = ""
	r = f.start(args...).result(time.Minute)
	require.Contains(t, r.stdout+r.stderr, "certificate")
}

func TestStatistics_ReplacedOnEveryCatalog(t *testing.T) {
	t.Parallel()
	replace := func(t *testing.T, lake *testenv.Lake) {
		f := newFixtureOn(t, lake)
		tabletest.AppendFiles(t, f.create(), 2, 2)

		for i, columns := range []string{"id", "id,s"} {
			r := f.runOnTable("statistics", "--columns", columns)
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Equal(t, "done", r.step(t).Status)

			stored := slices.Collect(f.load().Metadata().Statistics())
			require.Len(t, stored, 1)
			require.Len(t, stored[0].BlobMetadata, i+1)
			require.Contains(t, r.stdout, stored[0].StatisticsPath)
			require.Contains(t, f.objects(), stored[0].StatisticsPath)
		}
		require.Equal(t, "nothing-to-do", f.runOnTable("statistics").step(t).Status)
	}
	testenv.EachCatalog(t, replace)
	t.Run("old lakekeeper", func(t *testing.T) { replace(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{IsOld: true})) })
}

func TestStatistics_IgnoredCommitIsNotReportedAsDone(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 2, 2)
	unchanged, err := json.Marshal(map[string]any{"metadata-location": tbl.MetadataLocation(), "metadata": tbl.Metadata()})
	require.NoError(t, err)
	f.catalog.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return f.commitMatcher()(r.Method, r.URL.Path) },
		Action: testenv.RespondWithoutForward(http.StatusOK, string(unchanged)),
	})

	r := f.runOnTable("statistics")
	require.Equal(t, 3, r.code, r.stdout+r.stderr)
	require.Contains(t, r.step(t).Reason, "did not store them")
}
