package store_test

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/testenv"
)

// minioKey is the only key of the test server's KMS, as responses spell it. No bucket uses it by default.
var minioKey = store.Encryption{Method: "aws:kms", Key: "arn:aws:kms:test"}

var withKMS = map[string]string{"s3.sse.type": "kms", "s3.sse.key": "test"}

// protectedBucket is an empty bucket on MinIO behind a proxy.
type protectedBucket struct {
	t     *testing.T
	lake  *testenv.Lake
	proxy *testenv.Proxy
	name  string
	root  string
}

func newProtectedBucket(t *testing.T) protectedBucket {
	t.Helper()
	lake := testenv.SharedLake(t)
	name := createBucket(t, lake)
	return protectedBucket{t: t, lake: lake, proxy: testenv.NewProxy(t, lake.S3Endpoint), name: name, root: "s3://" + name + "/"}
}

// open returns storage that has read nothing yet.
func (b protectedBucket) open(props map[string]string) *store.FS {
	return newStore(b.t, s3Options(b.lake, b.proxy.URL)).FS(b.t.Context(), props)
}

func (b protectedBucket) encryption(key string) store.Encryption {
	b.t.Helper()
	out, err := newS3Client(b.t, b.lake).HeadObject(b.t.Context(), &s3.HeadObjectInput{Bucket: &b.name, Key: &key})
	require.NoError(b.t, err)
	e := store.Encryption{Method: string(out.ServerSideEncryption)}
	if out.SSEKMSKeyId != nil {
		e.Key = *out.SSEKMSKeyId
	}
	return e
}

func (b protectedBucket) tags(key string) map[string]string {
	b.t.Helper()
	out, err := newS3Client(b.t, b.lake).GetObjectTagging(b.t.Context(), &s3.GetObjectTaggingInput{Bucket: &b.name, Key: &key})
	require.NoError(b.t, err)
	tags := map[string]string{}
	for _, tag := range out.TagSet {
		tags[*tag.Key] = *tag.Value
	}
	return tags
}

func (b protectedBucket) reject(status int, code string, match func(*http.Request) bool) {
	b.proxy.Handle(testenv.Rule{Match: match, Action: testenv.RespondWithoutForward(status, "<Error><Code>"+code+"</Code></Error>")})
}

// actAsAmazon makes the other responses carry the Server header of Amazon S3.
func (b protectedBucket) actAsAmazon() {
	b.proxy.Handle(testenv.Rule{Action: testenv.RewriteResponse(func(status int, header http.Header, body []byte) (int, []byte) {
		header.Set("Server", "AmazonS3")
		return status, body
	})})
}

// heads counts the HEAD requests, except for the check of writeObject.
func (b protectedBucket) heads() int {
	return b.proxy.Count(func(r testenv.Request) bool {
		return r.Method == http.MethodHead && !strings.HasSuffix(r.Path, "/parts")
	})
}

func TestCopy_KeepsEncryptionAndTags(t *testing.T) {
	content := randomBytes(6 * mib)
	routes := map[string]func(b protectedBucket, c *store.Copy){
		"on the server": func(protectedBucket, *store.Copy) {},
		"in parts":      func(_ protectedBucket, c *store.Copy) { c.Size = store.MaxVersionCopySize + 1 },
		"by download":   func(b protectedBucket, _ *store.Copy) { b.reject(http.StatusForbidden, "AccessDenied", isCopy) },
		"of a deleted version": func(b protectedBucket, c *store.Copy) {
			o, err := b.open(nil).Describe(c.From)
			require.NoError(b.t, err)
			require.NoError(b.t, b.open(nil).Remove(c.From))
			c.VersionID = o.VersionID
		},
	}
	for route, prepare := range routes {
		for kind, want := range map[string]store.Encryption{"none": {}, "s3": {Method: "AES256"}, "kms": minioKey} {
			t.Run(route+"/"+kind, func(t *testing.T) {
				b := newProtectedBucket(t)
				_, err := newS3Client(t, b.lake).PutBucketVersioning(t.Context(), &s3.PutBucketVersioningInput{
					Bucket: &b.name, VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled},
				})
				require.NoError(t, err)
				writer := b.open(map[string]string{"s3.sse.type": kind, "s3.sse.key": "test", "s3.write.tags.class": "top secret"})
				require.NoError(t, writer.WriteFile(b.root+"source", content))

				c := store.Copy{From: b.root + "source", Size: int64(len(content)), To: b.root + "copy"}
				prepare(b, &c)
				require.NoError(t, b.open(nil).Copy(c))
				require.Equal(t, want, b.encryption("copy"))
				require.Equal(t, map[string]string{"class": "top secret"}, b.tags("copy"))
				requireContent(t, writer, c.To, content)
			})
		}
	}
}

// Amazon S3 needs s3:GetObjectTagging and s3:PutObjectTagging to copy tags, unless the directive is REPLACE. See
// "Permissions" and x-amz-tagging-directive in https://docs.aws.amazon.com/AmazonS3/latest/API/API_CopyObject.html.
func TestCopy_TagsOnAmazon(t *testing.T) {
	copiesTags := func(r *http.Request) bool { return isCopy(r) && r.Header.Get("X-Amz-Tagging-Directive") != "REPLACE" }
	for name, c := range map[string]struct {
		props  map[string]string
		denied func(*http.Request) bool
		want   map[string]string
	}{
		"permitted":  {want: map[string]string{"class": "secret"}},
		"configured": {props: map[string]string{"s3.write.tags.by": "us"}, want: map[string]string{"class": "secret", "by": "us"}},
		"may not read": {
			denied: func(r *http.Request) bool { return copiesTags(r) || r.URL.Query().Has("tagging") }, want: map[string]string{},
		},
		"may not write": {
			denied: func(r *http.Request) bool { return copiesTags(r) || r.Header.Get("X-Amz-Tagging") != "" }, want: map[string]string{},
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newProtectedBucket(t)
			require.NoError(t, b.open(map[string]string{"s3.sse.type": "s3", "s3.write.tags.class": "secret"}).WriteFile(b.root+"source", []byte("x")))
			if c.denied != nil {
				b.reject(http.StatusForbidden, "AccessDenied", c.denied)
			}
			b.actAsAmazon()

			require.NoError(t, b.open(c.props).Copy(store.Copy{From: b.root + "source", Size: 1, To: b.root + "copy"}))
			require.Equal(t, c.want, b.tags("copy"))
			require.Zero(t, b.encryption("copy"), "on Amazon S3, asking for AES256 would override the bucket's KMS key")
		})
	}
}

func TestCreate_InheritsEncryption(t *testing.T) {
	b := newProtectedBucket(t)
	content := randomBytes(11 * mib)
	version := writeSource(t, b.open(withKMS), b.root+"secret", content)
	require.NoError(t, b.open(nil).WriteFile(b.root+"plain", []byte("x")))
	secret, plain, missing := b.root+"secret", b.root+"plain", b.root+"missing"

	for name, c := range map[string]struct {
		files *store.FS
		want  store.Encryption
		heads int
	}{
		"no model":                {files: b.open(nil)},
		"manifest list":           {files: b.open(nil).ForTable(plain, secret), want: minioKey, heads: 1},
		"no snapshot":             {files: b.open(nil).ForTable(secret, ""), want: minioKey, heads: 1},
		"missing manifest list":   {files: b.open(nil).ForTable(secret, missing), want: minioKey, heads: 2},
		"encrypted input":         {files: b.open(nil).ForTable(plain, plain).DerivedFrom(secret), want: minioKey, heads: 1},
		"plain input":             {files: b.open(nil).ForTable(secret, secret).DerivedFrom(plain), heads: 1},
		"input on another store":  {files: b.open(nil).ForTable(secret, "").DerivedFrom("/local"), want: minioKey, heads: 1},
		"without lookups":         {files: b.open(nil).ForTable(secret, secret).WithoutLookups()},
		"configured":              {files: b.open(map[string]string{"s3.sse.type": "s3"}).DerivedFrom(secret), want: store.Encryption{Method: "AES256"}},
		"configured to be absent": {files: b.open(map[string]string{"s3.sse.type": "none"}).DerivedFrom(secret)},
	} {
		b.proxy.ResetRequests()
		require.NoError(t, c.files.WriteFile(b.root+"new", []byte("x")), name)
		require.Equal(t, c.want, b.encryption("new"), name)
		require.Equal(t, c.heads, b.heads(), name)
	}

	t.Run("a source that was read costs no request", func(t *testing.T) {
		files := b.open(nil).DerivedFrom(secret)
		requireContent(t, files, secret, content)
		b.proxy.ResetRequests()

		require.NoError(t, files.CanCopy(secret, b.root+"parts"))
		require.NoError(t, writeObject(t, files, b.root+"parts", func(w store.Writer) error { return w.CopyRange(secret, version, 0, 11*mib) }))
		require.Zero(t, b.heads())
		require.Equal(t, minioKey, b.encryption("parts"))
		requireContent(t, files, b.root+"parts", content)
	})

	t.Run("a failed lookup writes nothing", func(t *testing.T) {
		b.reject(http.StatusBadRequest, "BadRequest", func(r *http.Request) bool { return r.Method == http.MethodHead })
		require.Error(t, b.open(nil).DerivedFrom(secret).WriteFile(b.root+"unknown", []byte("x")))
		_, err := b.open(nil).ReadFile(b.root + "unknown")
		require.ErrorIs(t, err, fs.ErrNotExist)
	})
}

// The codes are from https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html and from MinIO's
// internal/kms/errors.go.
func TestCreate_DeniedKey(t *testing.T) {
	for code, status := range map[string]int{
		"AccessDenied": http.StatusForbidden, "KMS.DisabledException": http.StatusBadRequest, "kms:KeyNotFound": http.StatusNotFound,
	} {
		t.Run(code, func(t *testing.T) {
			b := newProtectedBucket(t)
			require.NoError(t, b.open(withKMS).WriteFile(b.root+"secret", []byte("x")))
			b.reject(status, code, func(r *http.Request) bool { return r.Header.Get("X-Amz-Server-Side-Encryption") == minioKey.Method })

			files := b.open(nil).DerivedFrom(b.root + "secret")
			for _, err := range []error{
				files.WriteFile(b.root+"new", []byte("x")), files.WriteFile(b.root+"new", make([]byte, 6*mib)),
				files.Copy(store.Copy{From: b.root + "secret", Size: 1, To: b.root + "new"}),
			} {
				require.ErrorIs(t, err, store.ErrKeyDenied)
				require.NotErrorIs(t, err, fs.ErrNotExist)
				require.ErrorContains(t, err, minioKey.Key)
				require.ErrorContains(t, err, "s3.sse.key")
			}
			exists, err := files.Exists(b.root + "new")
			require.NoError(t, err)
			require.False(t, exists, "nothing falls back to a weaker encryption")
		})
	}
}

// keyServer serves one encrypted object under every name, and records a header of the requests that write.
func keyServer(t *testing.T, header, value string) (address string, written func() []string) {
	t.Helper()
	var mu sync.Mutex
	var values []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPut {
			if strings.HasSuffix(r.URL.Path, "secret") {
				w.Header().Set(header, value)
			}
			http.ServeContent(w, r, "", time.Time{}, strings.NewReader("x"))
			return
		}

		mu.Lock()
		defer mu.Unlock()
		values = append(values, r.Header.Get(header))
		switch {
		case r.Header.Get("X-Ms-Copy-Source") != "":
			w.Header().Set("X-Ms-Copy-Status", "success")
			w.WriteHeader(http.StatusAccepted)
		case strings.HasPrefix(header, "X-Ms-"):
			w.WriteHeader(http.StatusCreated)
		case r.Header.Get("X-Goog-Copy-Source") != "":
			_, _ = w.Write([]byte(`<CopyObjectResult><ETag>"e"</ETag></CopyObjectResult>`))
		}
	}))
	t.Cleanup(server.Close)
	return server.URL, func() []string {
		mu.Lock()
		defer mu.Unlock()
		return values
	}
}

func requireInheritsKey(t *testing.T, files *store.FS, root string, written func() []string, key string) {
	t.Helper()
	require.NoError(t, files.DerivedFrom(root+"plain").WriteFile(root+"new", []byte("x")))
	require.NoError(t, files.DerivedFrom(root+"secret").WriteFile(root+"new", []byte("x")))
	require.NoError(t, files.Copy(store.Copy{From: root + "secret", Size: 1, To: root + "copy"}))
	require.Equal(t, []string{"", key, key}, written())
}

// See https://cloud.google.com/storage/docs/xml-api/reference-headers#xgoogencryptionkmskeyname.
func TestGCS_InheritsKey(t *testing.T) {
	const key = "projects/p/locations/l/keyRings/r/cryptoKeys/k"
	address, written := keyServer(t, "X-Goog-Encryption-Kms-Key-Name", key+"/cryptoKeyVersions/3")
	files := newStore(t, store.Options{GCS: store.GCSOptions{Endpoint: address, NoAuth: true}}).FS(t.Context(), nil)
	requireInheritsKey(t, files, "gs://bucket/", written, key)
}

// See x-ms-encryption-scope in https://learn.microsoft.com/rest/api/storageservices/put-blob.
func TestAzure_InheritsEncryptionScope(t *testing.T) {
	address, written := keyServer(t, "X-Ms-Encryption-Scope", "finance")
	options := store.AzureOptions{Endpoint: address, SASToken: url.Values{"sig": {"unused"}}.Encode()}
	files := newStore(t, store.Options{Azure: options}).FS(t.Context(), nil)
	requireInheritsKey(t, files, "abfss://container@"+azureHost+"/", written, "finance")
}

func TestInputs_NoRowIsSentWithLessProtection(t *testing.T) {
	b := newProtectedBucket(t)
	secret, plain := b.root+"secret", b.root+"plain"
	require.NoError(t, b.open(withKMS).WriteFile(secret, []byte("x")))
	require.NoError(t, b.open(nil).WriteFile(plain, []byte("x")))

	t.Run("an input is read during the upload", func(t *testing.T) {
		files, inputs := b.open(nil), store.NewInputs(b.root, []string{plain, secret})
		write := func(w store.Writer) error {
			if _, err := w.Write(make([]byte, 6*mib)); err != nil {
				return err
			}
			requireContent(t, files, secret, []byte("x"))
			_, err := w.Write([]byte("x"))
			return err
		}
		require.ErrorIs(t, writeObject(t, files.MergedFrom(inputs), b.root+"parts", write), store.ErrEncryptionChanged)

		_, _, err := inputs.Restart(t.Context(), files)
		require.NoError(t, err)
		require.NoError(t, writeObject(t, files.MergedFrom(inputs), b.root+"parts", write))
		require.NoError(t, inputs.Confirm(t.Context(), files))
		require.Equal(t, minioKey, b.encryption("parts"))
	})

	t.Run("an input is never read", func(t *testing.T) {
		files, inputs := b.open(nil), store.NewInputs(b.root, []string{plain, secret})
		require.NoError(t, files.MergedFrom(inputs).WriteFile(b.root+"new", []byte("x")))
		require.ErrorIs(t, inputs.Confirm(t.Context(), files), store.ErrEncryptionChanged)
	})
}
