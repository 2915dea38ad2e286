package store_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	s3store "compactor/internal/store/s3"
	"compactor/internal/testing/testenv"
)

func isCopy(r *http.Request) bool { return r.Header.Get("X-Amz-Copy-Source") != "" }

func isPartUpload(r testenv.Request) bool {
	return r.Method == http.MethodPut && r.Query.Has("partNumber")
}

// newCopyFixture returns a file system behind a proxy, with an 80 MiB object at root/source.
func newCopyFixture(t *testing.T, change ...func(*store.Options)) (f *store.FS, proxy *testenv.Proxy, root, version string, source []byte) {
	t.Helper()
	s, proxy, root := newProxiedStore(t, append(change, func(o *store.Options) { o.S3.MaxAttempts = 3 })...)
	f = s.FS(t.Context(), nil)

	source = make([]byte, 80*mib)
	_, _ = rand.NewChaCha8([32]byte{}).Read(source)
	require.NoError(t, f.WriteFile(root+"/source", source))
	in, version, err := f.OpenTail(root+"/source", int64(len(source)))
	require.NoError(t, err)
	require.NoError(t, in.Close())
	return f, proxy, root, version, source
}

func TestCopy_LargeRangesAreServerSide(t *testing.T) {
	testenv.Integration(t)
	f, proxy, root, version, source := newCopyFixture(t)
	proxy.ResetRequests()

	require.NoError(t, f.CanCopy(root+"/source", root+"/x"))
	require.NoError(t, f.CanCopy(root+"/source", root+"/x"), "second call")
	require.Equal(t, 1, proxy.Count(isPartUpload), "the probe result is cached")
	require.Empty(t, listUploads(t, testenv.SharedLake(t), root[5:len(root)-len("/root")]), "the probe's upload is aborted")

	proxy.ResetRequests()
	w, err := f.CreateWriter(root + "/x")
	require.NoError(t, err)
	require.NoError(t, w.CopyRange(root+"/source", version, 0, 80*mib))
	require.NoError(t, w.CopyRange(root+"/source", version, 100, 40*mib))
	_, err = w.Write([]byte("the end"))
	require.NoError(t, err)
	require.NoError(t, w.Close())

	require.NotZero(t, proxy.Count(func(r testenv.Request) bool { return r.Header.Get("X-Amz-Copy-Source") != "" }))
	sent, received := bytesTransferred(proxy)
	require.Less(t, sent+received, int64(20_000))
	got, err := f.ReadFile(root + "/x")
	require.NoError(t, err)
	require.True(t, bytes.Equal(got, append(append(source, source[100:100+40*mib]...), "the end"...)))
}

// When a server-side copy fails, the object is either written correctly or not created.
func TestCopy_Failures(t *testing.T) {
	testenv.Integration(t)
	const internalError = `<?xml version="1.0"?><Error><Code>InternalError</Code><Message>We encountered an internal error.</Message></Error>`
	const empty = `<?xml version="1.0"?><CopyPartResult><LastModified>2026-01-01T00:00:00Z</LastModified><ETag>"d41d8cd98f00b204e9800998ecf8427e"</ETag></CopyPartResult>`
	for name, c := range map[string]struct {
		rule testenv.Rule
		err  string // expected error from Close; empty if the write succeeds
	}{
		"not implemented":         {rule: testenv.Rule{Match: isCopy, Action: testenv.RespondWithoutForward(http.StatusNotImplemented, "")}},
		"forbidden":               {rule: testenv.Rule{Match: isCopy, Action: testenv.RespondWithoutForward(http.StatusForbidden, "")}},
		"error in a 200":          {rule: testenv.Rule{Match: isCopy, Action: testenv.RespondWithoutForward(http.StatusOK, internalError)}},
		"temporarily unavailable": {rule: testenv.Rule{Match: isCopy, Times: 2, Action: testenv.RespondWithoutForward(http.StatusServiceUnavailable, "")}},
		"no response":             {rule: testenv.Rule{Match: isCopy, Action: testenv.DropWithoutForward()}},
		"response lost":           {rule: testenv.Rule{Match: isCopy, Times: 1, Action: testenv.ForwardThenClose()}},
		"copied nothing":          {rule: testenv.Rule{Match: isCopy, Times: 1, Action: testenv.RespondWithoutForward(http.StatusOK, empty)}, err: "close"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, proxy, root, version, source := newCopyFixture(t)
			require.NoError(t, f.CanCopy(root+"/source", root+"/x"))
			proxy.Handle(c.rule)

			w, err := f.CreateWriter(root + "/x")
			require.NoError(t, err)
			require.NoError(t, w.CopyRange(root+"/source", version, 0, 80*mib))
			err = w.Close()

			if c.err != "" {
				require.ErrorContains(t, err, c.err)
				_, err = f.Stat(root + "/x")
				require.ErrorIs(t, err, fs.ErrNotExist)
				return
			}
			require.NoError(t, err)
			got, err := f.ReadFile(root + "/x")
			require.NoError(t, err)
			require.True(t, bytes.Equal(source, got))
		})
	}
}

// An object store or proxy may ignore headers that it does not support, such as the range or
// precondition of a copy.
func TestCopy_DetectsWrongBytes(t *testing.T) {
	testenv.Integration(t)
	const size = 20 * mib
	lake := testenv.SharedLake(t)
	for name, c := range map[string]struct {
		err string
		// part creates the part as a faulty store would and returns its ETag.
		part func(t *testing.T, f *store.FS, upload s3.UploadPartCopyInput, source []byte) string
	}{
		"range": {err: "did not copy the requested range", part: func(t *testing.T, _ *store.FS, u s3.UploadPartCopyInput, source []byte) string {
			out, err := newS3Client(t, lake).UploadPart(t.Context(), &s3.UploadPartInput{
				Bucket: u.Bucket, Key: u.Key, UploadId: u.UploadId, PartNumber: u.PartNumber, Body: bytes.NewReader(source[7 : 7+size]),
			})
			require.NoError(t, err)
			return *out.ETag
		}},
		"condition": {err: "was replaced", part: func(t *testing.T, f *store.FS, u s3.UploadPartCopyInput, source []byte) string {
			source[len(source)-1]++
			require.NoError(t, f.WriteFile("s3://"+*u.CopySource, source))
			out, err := newS3Client(t, lake).UploadPartCopy(t.Context(), &u)
			require.NoError(t, err)
			return *out.CopyPartResult.ETag
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, proxy, root, version, source := newCopyFixture(t)
			require.NoError(t, f.CanCopy(root+"/source", root+"/x"))

			bucket, key, query := root[5:len(root)-len("/root")], "root/x", make(chan url.Values, 1)
			proxy.Handle(testenv.Rule{
				Match: isCopy, Times: 1, Before: func(r *http.Request) { query <- r.URL.Query() },
				Action: testenv.RewriteResponse(func(int, http.Header, []byte) (int, []byte) {
					q := <-query
					n, err := strconv.Atoi(q.Get("partNumber"))
					require.NoError(t, err)
					etag := c.part(t, f, s3.UploadPartCopyInput{
						Bucket: &bucket, Key: &key, UploadId: aws.String(q.Get("uploadId")), PartNumber: aws.Int32(int32(n)),
						CopySource: aws.String(bucket + "/root/source"), CopySourceRange: aws.String(fmt.Sprintf("bytes=0-%d", size-1)),
					}, source)
					return http.StatusOK, fmt.Appendf(nil, `<CopyPartResult><ETag>%s</ETag></CopyPartResult>`, etag)
				}),
			})

			w, err := f.CreateWriter(root + "/x")
			require.NoError(t, err)
			require.NoError(t, w.CopyRange(root+"/source", version, 0, size))
			require.ErrorContains(t, w.Close(), c.err)
			_, err = f.Stat(root + "/x")
			require.ErrorIs(t, err, fs.ErrNotExist)
		})
	}
}

func TestAbortUploads_AbortsAbandonedUploads(t *testing.T) {
	s, proxy, root := newProxiedStore(t)
	f := s.FS(t.Context(), nil)
	lake, bucket := testenv.SharedLake(t), root[5:len(root)-len("/root")]
	var listed []byte
	for _, key := range []string{"root/a b/x.parquet", "root/y", "rooted/z"} {
		upload, err := newS3Client(t, lake).CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: &bucket, Key: &key})
		require.NoError(t, err)
		if strings.HasPrefix(key, "root/") {
			listed = fmt.Appendf(listed, "<Upload><Key>%s</Key><UploadId>%s</UploadId><Initiated>%s</Initiated></Upload>",
				key, *upload.UploadId, time.Now().Add(-time.Minute).UTC().Format(time.RFC3339))
		}
	}

	// Respond like Amazon S3, which lists uploads by prefix. MinIO cannot.
	proxy.Handle(testenv.Rule{
		Match: func(r *http.Request) bool {
			return r.Method == http.MethodDelete || r.URL.Query().Get("prefix") == "root/"
		},
		Action: testenv.RewriteResponse(func(status int, header http.Header, body []byte) (int, []byte) {
			header.Set("Server", "AmazonS3")
			if status == http.StatusOK {
				body = fmt.Appendf(nil, "<ListMultipartUploadsResult>%s</ListMultipartUploadsResult>", listed)
			}
			return status, body
		}),
	})

	recent, err := f.AbortUploads(root, time.Hour, false)
	require.NoError(t, err)
	require.Empty(t, recent)

	found, err := f.AbortUploads(root, 0, true)
	require.NoError(t, err)
	require.ElementsMatch(t, []string{root + "/a b/x.parquet", root + "/y"}, found)

	abortedPaths, err := f.AbortUploads(root, 0, false)
	require.NoError(t, err)
	require.ElementsMatch(t, found, abortedPaths)
	require.Equal(t, []string{"rooted/z"}, listUploads(t, lake, bucket))
}

func TestCopy_EqualPartSizes(t *testing.T) {
	testenv.Integration(t)
	f, proxy, root, version, source := newCopyFixture(t, func(o *store.Options) {
		o.Wrap = func(b store.Backend) store.Backend {
			b.(*s3store.Backend).EqualParts = true
			return b
		}
	})
	require.NoError(t, f.CanCopy(root+"/source", root+"/x"))

	w, err := f.CreateWriter(root + "/x")
	require.NoError(t, err)
	proxy.ResetRequests()
	require.NoError(t, w.CopyRange(root+"/source", version, 3, 42*mib))
	_, err = w.Write(source[:3*mib])
	require.NoError(t, err)
	require.NoError(t, w.CopyRange(root+"/source", version, 0, 21*mib))
	require.NoError(t, w.Close())

	require.Equal(t, 8+4, proxy.Count(func(r testenv.Request) bool { return isPartUpload(r) && r.Header.Get("X-Amz-Copy-Source") != "" }))
	require.Equal(t, 14, proxy.Count(isPartUpload), "66 MiB in 5 MiB parts")
	got, err := f.ReadFile(root + "/x")
	require.NoError(t, err)
	require.True(t, bytes.Equal(got, slices.Concat(source[3:3+42*mib], source[:3*mib], source[:21*mib])))
}
