package store_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/testing/testenv"
)

const mib = 1 << 20

func s3Options(lake *testenv.Lake, endpoint string) store.Options {
	return store.Options{
		S3: store.S3Options{
			Endpoint: endpoint, Region: lake.Region, AccessKeyID: lake.AccessKey, SecretAccessKey: lake.SecretKey,
		},
		SmallObject: 2 * mib, PartSize: 5 * mib,
	}
}

// newS3Client returns an AWS SDK client for the lake's S3 server.
func newS3Client(t *testing.T, lake *testenv.Lake) *s3.Client {
	t.Helper()
	cfg, err := newStore(t, s3Options(lake, lake.S3Endpoint)).AWSConfig(t.Context())
	require.NoError(t, err)
	return s3.NewFromConfig(cfg, func(o *s3.Options) { o.BaseEndpoint, o.UsePathStyle = &lake.S3Endpoint, true })
}

// createBucket creates a bucket for the test and returns its name.
func createBucket(t *testing.T, lake *testenv.Lake) string {
	t.Helper()
	name := strings.ReplaceAll(lake.Namespace, "_", "-")
	client := newS3Client(t, lake)
	_, err := client.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: &name})
	require.NoError(t, err)

	// Free the disk space early. Errors are ignored because a test may have stopped its own server.
	t.Cleanup(func() {
		_, _ = client.DeleteBucket(context.Background(), &s3.DeleteBucketInput{Bucket: &name},
			s3.WithAPIOptions(smithyhttp.SetHeaderValue("X-Minio-Force-Delete", "true")), func(o *s3.Options) { o.RetryMaxAttempts = 1 })
	})
	return name
}

// newProxiedStore returns a store, the proxy in front of it, and a root location in a new bucket.
func newProxiedStore(t *testing.T, change ...func(*store.Options)) (*backends.Store, *testenv.Proxy, string) {
	t.Helper()
	lake := testenv.SharedLake(t)
	proxy := testenv.NewProxy(t, lake.S3Endpoint)
	o := s3Options(lake, proxy.URL)
	for _, c := range change {
		c(&o)
	}
	return newStore(t, o), proxy, "s3://" + createBucket(t, lake) + "/root"
}

func TestS3_Conforms(t *testing.T) {
	testenv.Integration(t)
	for name, change := range map[string]func(*store.Options){
		"defaults":        func(*store.Options) {},
		"interop signing": func(o *store.Options) { o.S3.Interop = true },
	} {
		t.Run(name, func(t *testing.T) {
			runConformance(t, func(t *testing.T) fixture {
				lake := testenv.SharedLake(t)
				proxy := testenv.NewProxy(t, lake.S3Endpoint)
				o := s3Options(lake, proxy.URL)
				change(&o)
				name := createBucket(t, lake)
				return fixture{
					Store: newStore(t, o), Root: "s3://" + name + "/root",
					PendingWrites: func(t *testing.T) []string { return listUploads(t, lake, name) }, Proxy: proxy,
				}
			})
		})
	}
}

// bytesTransferred returns the total sizes of the request and response bodies seen by proxy.
func bytesTransferred(proxy *testenv.Proxy) (sent, received int64) {
	for _, r := range proxy.Requests() {
		sent, received = sent+r.BodyBytes, received+r.ResponseBytes
	}
	return sent, received
}

// listUploads returns the keys that have unfinished uploads. MinIO mixes all buckets unless it is
// asked for one key.
func listUploads(t *testing.T, lake *testenv.Lake, bucket string) []string {
	t.Helper()
	client := newS3Client(t, lake)
	all, err := client.ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: &bucket})
	require.NoError(t, err)

	var keys []string
	for _, u := range all.Uploads {
		ours, err := client.ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: &bucket, Prefix: u.Key})
		require.NoError(t, err)
		if len(ours.Uploads) > 0 && !slices.Contains(keys, *u.Key) {
			keys = append(keys, *u.Key)
		}
	}
	return keys
}

func TestS3_ProxyMayRewriteAcceptEncoding(t *testing.T) {
	s, proxy, root := newProxiedStore(t)
	f := s.FS(t.Context(), nil)
	rewrite := func(header, value string) {
		proxy.ClearRules()
		proxy.Handle(testenv.Rule{Before: func(r *http.Request) { r.Header.Set(header, value) }})
	}

	rewrite("Accept-Encoding", "gzip, br")
	require.NoError(t, f.WriteFile(root+"/x", []byte("x")))
	data, err := f.ReadFile(root + "/x")
	require.NoError(t, err)
	require.Equal(t, "x", string(data))

	rewrite("Range", "bytes=0-0")
	_, err = f.ReadFile(root + "/x")
	require.ErrorContains(t, err, "SignatureDoesNotMatch", "other headers are signed")
}

func TestS3_SchemesAreEquivalent(t *testing.T) {
	s, _, root := newProxiedStore(t)
	f := s.FS(t.Context(), nil)
	require.NoError(t, f.WriteFile(root+"/x", []byte("same")))

	for _, scheme := range []string{"s3a", "s3n", "S3"} {
		other := scheme + strings.TrimPrefix(root, "s3")
		got, err := f.ReadFile(other + "/x")
		require.NoError(t, err)
		require.Equal(t, "same", string(got))
		require.NoError(t, f.CanCopy(other+"/x", root+"/y"))
		for o, err := range f.List(t.Context(), other) {
			require.NoError(t, err)
			require.Equal(t, other+"/x", o.Path)
		}
	}
}

func TestS3Delete_BatchesAndReportsFailures(t *testing.T) {
	s, proxy, root := newProxiedStore(t)
	f := s.FS(t.Context(), nil)
	paths := make([]string, 2500)
	for i := range paths {
		paths[i] = fmt.Sprintf("%s/many/%04d", root, i)
	}
	for i := 0; i < len(paths); i += 250 {
		require.NoError(t, f.WriteFile(paths[i], []byte("x")))
	}

	proxy.ResetRequests()
	deleted, err := f.DeleteFiles(t.Context(), paths)
	require.NoError(t, err)
	require.Equal(t, paths, deleted)
	require.Len(t, proxy.Requests(), 3, "1000 + 1000 + 500")
	for _, err := range f.List(t.Context(), root) {
		require.NoError(t, err)
		t.Fatal("an object was not deleted")
	}

	const denied = `<?xml version="1.0"?><DeleteResult><Error><Key>%s</Key><Code>AccessDenied</Code><Message>no</Message></Error></DeleteResult>`
	key := strings.SplitN(paths[1], "/", 4)[3]
	proxy.Handle(testenv.Rule{
		Match: testenv.MethodPath(http.MethodPost, "/**"),
		Action: testenv.RewriteResponse(func(_ int, h http.Header, _ []byte) (int, []byte) {
			h.Set("Content-Type", "application/xml")
			return http.StatusOK, []byte(fmt.Sprintf(denied, key))
		}),
	})

	deleted, err = f.DeleteFiles(t.Context(), paths[:3])
	require.Equal(t, []string{paths[0], paths[2]}, deleted)
	var de *store.DeleteError
	require.ErrorAs(t, err, &de)
	require.Len(t, de.Failed, 1)
	require.Equal(t, paths[1], de.Failed[0].Path)
	require.ErrorIs(t, err, fs.ErrPermission)
	require.False(t, store.IsStoreWideError(err), "one protected object must not stop the table's other steps")
}

func TestS3Delete_FallsBackToSingleDeletes(t *testing.T) {
	s, proxy, root := newProxiedStore(t)
	f := s.FS(t.Context(), nil)
	paths := []string{root + "/a", root + "/b", root + "/c"}
	for _, p := range paths {
		require.NoError(t, f.WriteFile(p, []byte("x")))
	}
	proxy.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return r.Method == http.MethodPost && r.URL.Query().Has("delete") },
		Action: testenv.RespondWithoutForward(http.StatusNotImplemented, ""),
	})

	deleted, err := f.DeleteFiles(t.Context(), paths)
	require.NoError(t, err)
	require.Equal(t, paths, deleted)
	for _, err := range f.List(t.Context(), root) {
		require.NoError(t, err)
		t.Fatal("an object was not deleted")
	}
}

func TestS3List_Paginates(t *testing.T) {
	testenv.Integration(t)
	s, proxy, root := newProxiedStore(t)
	f := s.FS(t.Context(), nil)

	const n = 1100
	work := make(chan int)
	errs := make(chan error, 8)
	for range cap(errs) {
		go func() {
			var err error
			for i := range work {
				err = errors.Join(err, f.WriteFile(fmt.Sprintf("%s/l/%05d", root, i), []byte("x")))
			}
			errs <- err
		}()
	}
	for i := range n {
		work <- i
	}
	close(work)
	for range cap(errs) {
		require.NoError(t, <-errs)
	}

	proxy.ResetRequests()
	seen := map[string]bool{}
	for o, err := range f.List(t.Context(), root) {
		require.NoError(t, err)
		seen[o.Path] = true
	}

	require.Len(t, seen, n)
	require.Len(t, proxy.Requests(), 2)
}

// A catalog may require server-side encryption. The test S3 server has no KMS, so the proxy
// intercepts requests that specify a KMS key.
func TestS3Write_ServerSideEncryption(t *testing.T) {
	const encryption = "X-Amz-Server-Side-Encryption"
	s, proxy, root := newProxiedStore(t)
	source := randomBytes(12 * mib)
	version := writeSource(t, s.FS(t.Context(), nil), root+"/source", source)
	proxy.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return strings.HasPrefix(r.Header.Get(encryption), "aws:kms") },
		Action: testenv.RespondWithoutForward(http.StatusForbidden, ""),
	})

	for kind, want := range map[string][2]string{
		"": {}, "none": {}, "s3": {"AES256"}, "KMS": {"aws:kms", "arn:key"}, "dsse-kms": {"aws:kms:dsse", "arn:key"},
	} {
		t.Run(kind, func(t *testing.T) {
			f := s.FS(t.Context(), map[string]string{"s3.sse.type": kind, "s3.sse.key": "arn:key"})
			path := root + "/copied" + kind
			proxy.ResetRequests()
			err := errors.Join(f.CanCopy(root+"/source", path), f.WriteFile(root+"/small", []byte("x")),
				writeObject(t, f, path, func(w store.Writer) error { return w.CopyRange(root+"/source", version, 0, 12*mib) }))

			creations := 0
			for _, r := range proxy.Requests() {
				if (r.Method == http.MethodPut && !r.Query.Has("partNumber")) || r.Query.Has("uploads") {
					creations++
					require.Equal(t, want[0], r.Header.Get(encryption), "%s %s", r.Method, r.Path)
					require.Equal(t, want[1], r.Header.Get(encryption+"-Aws-Kms-Key-Id"))
				}
			}
			require.GreaterOrEqual(t, creations, 2, "a single PUT and a multipart upload")
			if want[1] == "" {
				require.NoError(t, err)
				requireContent(t, f, path, source)
			}
		})
	}

	for _, kind := range []string{"custom", "aes"} {
		_, err := s.FS(t.Context(), map[string]string{"s3.sse.type": kind}).ReadFile(root + "/source")
		require.ErrorContains(t, err, "s3.sse.type="+kind+", which is not supported")
	}
}

// Without other credentials, the AWS SDK asks the EC2 metadata service.
func TestS3_InstanceRole(t *testing.T) {
	lake := testenv.SharedLake(t)
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "false")
	lookUp := func(service *httptest.Server) error {
		defer service.Close()
		t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", service.URL)
		o := store.Options{S3: store.S3Options{Endpoint: lake.S3Endpoint, Region: lake.Region}}
		_, err := newStore(t, o).FS(t.Context(), nil).Size(lake.Warehouse + "/absent")
		return err
	}

	role := http.NewServeMux()
	role.HandleFunc("/latest/meta-data/iam/security-credentials/", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, "job")
	})
	role.HandleFunc("/latest/meta-data/iam/security-credentials/job", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": %q, "Expiration": "2999-01-01T00:00:00Z"}`, lake.AccessKey, lake.SecretKey)
	})
	require.ErrorIs(t, lookUp(httptest.NewServer(role)), fs.ErrNotExist, "the role's credentials reach the store")

	notOnEC2 := httptest.NewServer(role)
	notOnEC2.Close()
	for name, service := range map[string]*httptest.Server{"no role": httptest.NewServer(http.NotFoundHandler()), "not on EC2": notOnEC2} {
		err := lookUp(service)
		require.ErrorContains(t, err, "/absent: no AWS credentials were found; set AWS_ACCESS_KEY_ID", name)
		require.True(t, store.IsMisconfigured(err), name)
		require.False(t, store.MayBeAbsent(err), name)
	}
}
