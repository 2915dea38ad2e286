package s3

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/remote"
	"compactor/internal/store/transport"
	"compactor/internal/testing/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func newConnector(t *testing.T, options store.S3Options) *Connector {
	t.Helper()
	o := store.Options{S3: options}.WithDefaults()
	pool, err := transport.NewPool(o)
	require.NoError(t, err)
	t.Cleanup(pool.CloseIdle)
	return &Connector{Options: o, Pool: pool}
}

func newTestBackend(t *testing.T, o store.S3Options, props map[string]string) *Backend {
	t.Helper()

	// Isolate the test from the host's AWS settings.
	for _, name := range []string{"AWS_PROFILE", "AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"} {
		t.Setenv(name, "")
		require.NoError(t, os.Unsetenv(name))
	}
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	empty := filepath.Join(t.TempDir(), "none")
	t.Setenv("AWS_CONFIG_FILE", empty)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", empty)

	s := newConnector(t, o)
	b, err := s.Backend(t.Context(), props, nil)
	require.NoError(t, err)
	return b
}

// url returns the URL of a GET request for s3://lake/a/b.
func (b *Backend) url(t *testing.T) string {
	t.Helper()
	bucket, key := "lake", "a/b"
	withoutMiddleware := s3.WithPresignClientFromClientOptions(func(o *s3.Options) { o.APIOptions = nil }) // Ours needs the usual signer.
	req, err := s3.NewPresignClient(b.client.api, withoutMiddleware).PresignGetObject(t.Context(), &s3.GetObjectInput{Bucket: &bucket, Key: &key})
	require.NoError(t, err)
	u, _, _ := strings.Cut(req.URL, "?")
	return u
}

func TestS3Options_AddressingStyles(t *testing.T) {
	keys := store.S3Options{AccessKeyID: "k", SecretAccessKey: "s", Region: "eu-west-1"}
	withEndpoint := func(endpoint, style string) store.S3Options {
		o := keys
		o.Endpoint, o.URLStyle = endpoint, style
		return o
	}
	const customEndpoint = "https://s3.example.com:9000/"

	for _, test := range []struct {
		o     store.S3Options
		props map[string]string
		want  string
	}{
		{o: withEndpoint("", store.StyleAuto), want: "https://lake.s3.eu-west-1.amazonaws.com/a/b"},
		{o: withEndpoint("", store.StylePath), want: "https://s3.eu-west-1.amazonaws.com/lake/a/b"},
		{o: withEndpoint("", store.StyleAuto), props: map[string]string{"s3.dualstack-enabled": "true"}, want: "https://lake.s3.dualstack.eu-west-1.amazonaws.com/a/b"},
		{o: withEndpoint("", store.StyleAuto), props: map[string]string{"s3.acceleration-enabled": "true"}, want: "https://lake.s3-accelerate.amazonaws.com/a/b"},
		{o: withEndpoint(customEndpoint, store.StyleAuto), want: "https://s3.example.com:9000/lake/a/b"},
		{o: withEndpoint(customEndpoint, store.StyleVirtual), want: "https://lake.s3.example.com:9000/a/b"},
		{o: withEndpoint(customEndpoint, store.StyleAuto), props: map[string]string{propVirtualStyle: "true"}, want: "https://lake.s3.example.com:9000/a/b"},
		{o: withEndpoint(customEndpoint, store.StyleAuto), props: map[string]string{propPathStyle: "false"}, want: "https://lake.s3.example.com:9000/a/b"},
		{o: withEndpoint("", store.StyleAuto), props: map[string]string{propPathStyle: "true"}, want: "https://s3.eu-west-1.amazonaws.com/lake/a/b"},
		{o: withEndpoint("", store.StyleAuto), props: map[string]string{store.PropEndpoint: "http://minio:9000"}, want: "http://minio:9000/lake/a/b"},
		{o: withEndpoint(customEndpoint, store.StyleAuto), props: map[string]string{store.PropEndpoint: "http://minio:9000"}, want: "https://s3.example.com:9000/lake/a/b"},
	} {
		require.Equal(t, test.want, newTestBackend(t, test.o, test.props).url(t), "%+v %v", test.o, test.props)
	}
}

func TestS3Options_CredentialsComeFromOneSource(t *testing.T) {
	vended := map[string]string{store.PropAccessKeyID: "vk", store.PropSecretKey: "vs", store.PropSessionToken: "vt", propRegion: "r1"}
	got, err := newSettings(store.S3Options{}, vended)
	require.NoError(t, err)
	require.Equal(t, settings{S3Options: store.S3Options{AccessKeyID: "vk", SecretAccessKey: "vs", SessionToken: "vt", Region: "r1"}}, got)

	got, err = newSettings(store.S3Options{AccessKeyID: "k", SecretAccessKey: "s"}, vended)
	require.NoError(t, err)
	require.Equal(t, settings{S3Options: store.S3Options{AccessKeyID: "k", SecretAccessKey: "s", Region: "r1"}}, got, "a vended token is not combined with a configured key")

	_, err = newSettings(store.S3Options{}, map[string]string{store.PropAccessKeyID: "vk"})
	require.ErrorContains(t, err, store.PropSecretKey)

	signing := maps.Clone(vended)
	signing[store.PropRemoteSigning] = "true"
	got, err = newSettings(store.S3Options{}, signing)
	require.NoError(t, err)
	require.Equal(t, settings{signer: defaultSignerEndpoint, S3Options: store.S3Options{Region: "r1"}}, got, "remote signing needs no credentials")

	got, err = newSettings(store.S3Options{AccessKeyID: "k", SecretAccessKey: "s"}, signing)
	require.NoError(t, err)
	require.Empty(t, got.signer)

	got, err = newSettings(store.S3Options{}, map[string]string{propCompat: "true", store.PropClientRegion: "r2"})
	require.NoError(t, err)
	require.Equal(t, settings{S3Options: store.S3Options{Interop: true, Region: "r2"}}, got)
}

func TestS3_SharesClientsWithSameSettings(t *testing.T) {
	s := newConnector(t, store.S3Options{Region: "r"})
	props := map[string]string{store.PropAccessKeyID: "k", store.PropSecretKey: "s", "other": "1"}
	a, err := s.Backend(t.Context(), props, nil)
	require.NoError(t, err)

	props["other"] = "2"
	b, err := s.Backend(t.Context(), props, nil)
	require.NoError(t, err)
	require.Same(t, a, b)

	props[store.PropAccessKeyID] = "k2"
	c, err := s.Backend(t.Context(), props, nil)
	require.NoError(t, err)
	require.NotSame(t, a, c)
}

func TestList_SeeksOnlyOnKnownServers(t *testing.T) {
	for _, c := range []struct {
		server, bucket, prefix string
		canSeek                bool
	}{
		{"AmazonS3", "b", "t/name", true},
		{"other", "b", "t/name", false},
		{"AmazonS3", "b--use1-az4--x-s3", "t/", false},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			assert.Equal(t, c.prefix, r.FormValue("prefix"))
			w.Header().Set("Server", c.server)
			_, _ = w.Write([]byte("<ListBucketResult/>"))
		}))
		t.Cleanup(server.Close)
		t.Setenv("AWS_S3_DISABLE_EXPRESS_SESSION_AUTH", "true")
		b := newTestBackend(t, store.S3Options{Endpoint: server.URL, AccessKeyID: "k", SecretAccessKey: "s"}, nil)

		page, err := b.client.List(t.Context(), remote.Query{Dir: remote.Location{Bucket: c.bucket, Key: "t/"}, NamePrefix: "name"})
		require.NoError(t, err)
		require.Equal(t, c.canSeek, page.CanSeek, "%+v", c)
	}
}

// MinIO stores keys as directories, so the names include characters on both sides of the slash.
func TestMinIO_ListsKeyRanges(t *testing.T) {
	lake := testenv.SharedLake(t)
	proxy := testenv.NewProxy(t, lake.S3Endpoint)
	b := newTestBackend(t, store.S3Options{Endpoint: proxy.URL, Region: lake.Region, AccessKeyID: lake.AccessKey, SecretAccessKey: lake.SecretKey}, nil)
	root := "s3://" + lake.Bucket + "/" + lake.Namespace
	var want, got []string
	for i := range 50 {
		for _, suffix := range []string{"/a", "/b/c", "-1/a", ".x", "%20+ /a", "é/a"} {
			want = append(want, fmt.Sprintf("%s/p=%d%s", root, i, suffix))
		}
	}
	require.NoError(t, parallel.ForEach(t.Context(), 8, want, func(ctx context.Context, _ int, path string) error {
		loc, _ := remote.ParseObject(path)
		return b.client.Put(ctx, loc, []byte("x"))
	}))

	smallPages := middleware.InitializeMiddlewareFunc("SmallPages",
		func(ctx context.Context, in middleware.InitializeInput, next middleware.InitializeHandler) (middleware.InitializeOutput, middleware.Metadata, error) {
			in.Parameters.(*s3.ListObjectsV2Input).MaxKeys = new(int32(5))
			return next.HandleInitialize(ctx, in)
		})
	b.client.api = s3.New(b.client.api.Options(), s3.WithAPIOptions(func(s *middleware.Stack) error { return s.Initialize.Add(smallPages, middleware.Before) }))
	for o, err := range b.List(t.Context(), root, "") {
		require.NoError(t, err)
		got = append(got, o.Path)
	}

	require.ElementsMatch(t, want, got)
	require.Positive(t, proxy.Count(func(r testenv.Request) bool { return r.Query.Has("start-after") }))
}
