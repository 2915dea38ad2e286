package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// credentialVendor makes the catalog vend short-lived S3 credentials, and validates them in a proxy
// in front of the S3 server. It rejects expired credentials and signs accepted requests again with
// the server's own credentials.
type credentialVendor struct {
	fixture   *fixture
	lifetime  time.Duration
	delay     time.Duration // added to each data file read; delays do not overlap
	delayLock chan struct{}
	next      http.Handler

	mu          sync.Mutex
	expirations map[string]time.Time
	used        map[string]bool
	rejected    int
}

func newCredentialVendor(f *fixture, lifetime, delay time.Duration, inStorageCredentials bool) (v *credentialVendor, endpoint string) {
	target, err := url.Parse(f.lake.S3Endpoint)
	require.NoError(f.t, err)

	v = &credentialVendor{fixture: f, lifetime: lifetime, delay: delay, expirations: map[string]time.Time{}, used: map[string]bool{}, delayLock: make(chan struct{}, 1)}
	v.next = &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.Host = target.Host
		v.sign(r.Out)
	}}
	server := httptest.NewServer(v)
	f.t.Cleanup(server.Close)

	f.catalog.Handle(testenv.Rule{
		Match: func(r *http.Request) bool {
			return r.Method == "GET" && strings.HasSuffix(r.URL.Path, "/tables/"+f.ident[1])
		},
		Action: testenv.RewriteResponse(func(status int, h http.Header, body []byte) (int, []byte) {
			var doc map[string]json.RawMessage
			if json.Unmarshal(body, &doc) != nil {
				return status, body
			}
			if inStorageCredentials {
				doc["storage-credentials"] = rawJSON([]any{map[string]any{"prefix": "s3://", "config": v.vend()}})
			} else {
				doc["config"] = rawJSON(v.vend())
			}
			h.Del("Content-Length")
			body = rawJSON(doc)
			return status, body
		}),
	})
	return v, server.URL
}

// rawJSON marshals a value that cannot fail to encode. Raw messages preserve the numbers of the
// original response, because snapshot IDs do not fit in a float64.
func rawJSON(v any) json.RawMessage {
	raw, _ := json.Marshal(v) // Maps of strings and raw messages always encode.
	return raw
}

func (v *credentialVendor) vend() map[string]any {
	v.mu.Lock()
	defer v.mu.Unlock()
	key := fmt.Sprintf("VENDED%d", len(v.expirations))
	expiration := time.Now().Add(v.lifetime)
	v.expirations[key] = expiration
	return map[string]any{
		"s3.access-key-id": key, "s3.secret-access-key": "secret of " + key, "s3.session-token": "token of " + key,
		"s3.session-token-expires-at-ms": strconv.FormatInt(expiration.UnixMilli(), 10),
	}
}

func (v *credentialVendor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, key, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
	key, _, _ = strings.Cut(key, "/")

	v.mu.Lock()
	expiration, known := v.expirations[key]
	valid := known && time.Now().Before(expiration) && r.Header.Get("X-Amz-Security-Token") == "token of "+key
	v.used[key] = true
	if !valid {
		v.rejected++
	}
	v.mu.Unlock()

	if !valid {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(http.StatusBadRequest)
		_, _ = w.Write([]byte(`<Error><Code>ExpiredToken</Code><Message>The provided token has expired.</Message></Error>`)) // The client detects write errors.
		return
	}

	if v.delay > 0 && r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, ".parquet") {
		v.wait(r.Context())
	}
	v.next.ServeHTTP(w, r)
}

func (v *credentialVendor) wait(ctx context.Context) {
	select {
	case v.delayLock <- struct{}{}:
	case <-ctx.Done():
		return
	}
	defer func() { <-v.delayLock }()

	timer := time.NewTimer(v.delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

func (v *credentialVendor) sign(r *http.Request) {
	for _, name := range []string{"Authorization", "X-Amz-Date", "X-Amz-Security-Token", "X-Forwarded-For"} {
		r.Header.Del(name)
	}
	signer := v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true })
	err := signer.SignHTTP(r.Context(), aws.Credentials{AccessKeyID: v.fixture.lake.AccessKey, SecretAccessKey: v.fixture.lake.SecretKey},
		r, r.Header.Get("X-Amz-Content-Sha256"), "s3", v.fixture.lake.Region, time.Now())
	if err != nil {
		v.fixture.t.Errorf("sign: %v", err)
	}
}

// testCredentialRefresh runs a compaction whose credentials expire several times while a single
// file group is read.
func testCredentialRefresh(t *testing.T, lifetime time.Duration, files int, inStorageCredentials bool) {
	t.Helper()
	f := newFixture(t)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(), files, 5)
	before := tabletest.Rows(t, tbl)
	v, endpoint := newCredentialVendor(f, lifetime, 450*time.Millisecond, inStorageCredentials)
	delete(f.env, "COMPACTOR_STORAGE_S3_ACCESS_KEY_ID")
	delete(f.env, "COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY")

	started := time.Now()
	r := f.compact("--s3-endpoint", endpoint, "--max-hold", "0", "--max-concurrent-file-group-rewrites", "1", "--claim-timeout", "10s")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)

	elapsed := time.Since(started)
	require.Greater(t, elapsed, 3*lifetime, "the job lasts longer than three credential lifetimes")
	require.Equal(t, before, tabletest.Rows(t, f.load()))
	require.Len(t, tabletest.Files(t, f.load()), 1)

	v.mu.Lock()
	defer v.mu.Unlock()
	require.GreaterOrEqual(t, len(v.used), 3)
	require.Zero(t, v.rejected, "credentials are refreshed before they expire")
	require.Less(t, len(v.expirations), 12*int(elapsed/lifetime)+12, "credentials are reused across requests")
}

func TestVendedCredentials_Refreshed(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	t.Run("in storage-credentials", func(t *testing.T) {
		t.Parallel()
		testCredentialRefresh(t, 4*time.Second, 30, true)
	})
	t.Run("in config", func(t *testing.T) {
		t.Parallel()
		testCredentialRefresh(t, 4*time.Second, 30, false)
	})
}

// If the catalog requires remote signing but does not sign, the error identifies the catalog as the
// cause.
func TestRemoteSigning_Rejected(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)
	f.injectCatalogConfig("s3.remote-signing-enabled", "true")
	f.unsetS3Credentials()

	for _, command := range []string{"compact", "orphans"} {
		r := f.compactor(command, "--config", f.config, "--output", "json", f.name())
		require.Equal(t, 1, r.code, r.stdout+r.stderr)
		require.Contains(t, r.stdout, "the catalog did not sign the request")
	}
}

// Every step works when only the catalog has credentials for the object store.
func TestRemoteSigning_EveryStep(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixtureOn(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{RemoteSigning: true}))
	before := tabletest.Rows(t, tabletest.AppendFiles(t, f.create(), 6, 2))
	f.unsetS3Credentials()
	f.writeConfig(string(f.mode), "defaults: {expire: {enabled: true, older_than: 0s}, orphans: {enabled: true}}")

	f.env["COMPACTOR_DEFAULTS_COMPACT_MIN_INPUT_FILES"] = "2"
	r := f.runOnTable("run")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	steps := r.steps(t)
	require.Len(t, steps, 5)
	require.Equal(t, 6, steps[0].Rewritten.FilesIn)
	require.Positive(t, steps[3].Expire.Files.Deleted)
	require.Equal(t, before, tabletest.Rows(t, f.load()))
	f.requireOnlyLiveObjects()

	orphan := f.load().Location() + "/data/orphan.parquet"
	f.putObjects(orphan)
	f.backdateObjects()
	r = f.runOnTable("orphans")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.NotContains(t, f.objects(), orphan)
}
