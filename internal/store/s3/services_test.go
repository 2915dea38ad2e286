package s3

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/testenv"
)

// imitation plays the publicly reported responses of a service at any address. MinIO serves the requests for
// which respond returns nil, and verifies their checksums.
type imitation struct {
	endpoint, bucket string
	respond          func(*http.Request) *http.Response

	lake            *testenv.Lake
	corruptsUploads atomic.Bool
}

func (i *imitation) RoundTrip(req *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(cmp.Or[io.ReadCloser](req.Body, http.NoBody))
	if err != nil {
		return nil, err
	}
	if resp := i.respond(req); resp != nil {
		resp.Request = req
		if req.Method == http.MethodHead {
			resp.Body = http.NoBody
		}
		return resp, nil
	}
	if i.corruptsUploads.Load() && req.Method == http.MethodPut {
		body[0]++
	}

	target := i.lake.S3Endpoint + "/" + i.lake.Bucket + strings.TrimPrefix(req.URL.RequestURI(), "/"+i.bucket)
	out, err := http.NewRequestWithContext(req.Context(), req.Method, target, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	out.Header = req.Header.Clone()
	if key, ok := strings.CutPrefix(req.Header.Get("X-Amz-Copy-Source"), i.bucket); ok {
		out.Header.Set("X-Amz-Copy-Source", i.lake.Bucket+key)
	}
	keys := aws.Credentials{AccessKeyID: i.lake.AccessKey, SecretAccessKey: i.lake.SecretKey}
	if err := v4.NewSigner().SignHTTP(req.Context(), keys, out, req.Header.Get("X-Amz-Content-Sha256"), "s3", i.lake.Region, time.Now()); err != nil {
		return nil, err
	}
	return (&http.Transport{DisableKeepAlives: true}).RoundTrip(out)
}

// connect returns a backend in us-east-1 that knows nothing about the service yet, and never retries.
func (i *imitation) connect(t *testing.T) *Backend {
	t.Helper()
	c := newConnector(t, store.S3Options{Endpoint: i.endpoint, MaxAttempts: 1})
	c.Options.PartSize = store.MinPartSize
	httpClient := c.Pool.HTTP(nil)
	httpClient.Transport = i
	cfg := aws.Config{Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("k", "s", "")}
	b, err := c.newBackend(cfg, settings{S3Options: c.Options.S3}, httpClient, nil)
	require.NoError(t, err)
	return b
}

func xmlResponse(status int, body string) *http.Response {
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body))}
}

func errorResponse(status int, code, message string) *http.Response {
	return xmlResponse(status, fmt.Sprintf("<Error><Code>%s</Code><Message>%s</Message></Error>", code, message))
}

func redirectTo(region string) *http.Response {
	resp := errorResponse(http.StatusMovedPermanently, "PermanentRedirect", "")
	resp.Header.Set("X-Amz-Bucket-Region", region)
	resp.Header.Set("Location", "https://elsewhere.example/")
	return resp
}

func isSignedFor(req *http.Request, region string) bool {
	return strings.Contains(req.Header.Get("Authorization"), "/"+region+"/s3/")
}

func write(ctx context.Context, b *Backend, path string, data []byte) error {
	w, err := b.Create(ctx, path)
	if err != nil {
		return err
	}
	_, err = w.Write(data)
	return errors.Join(err, w.Close())
}

func imitations() map[string]*imitation {
	return map[string]*imitation{
		"Ceph over HTTPS": {endpoint: "https://ceph.example", bucket: "lake", respond: func(req *http.Request) *http.Response {
			if req.Header.Get("X-Amz-Trailer") != "" {
				return errorResponse(http.StatusBadRequest, "XAmzContentSHA256Mismatch", "")
			}
			if req.Method == http.MethodPut {
				req.Header.Del("X-Amz-Checksum-Crc32") // Ceph 16 ignores it.
			}
			return nil
		}},
		"S3 Express": {bucket: "lake--use1-az4--x-s3", respond: func(req *http.Request) *http.Response {
			switch {
			case req.URL.Query().Has("session"):
				return xmlResponse(http.StatusOK, `<CreateSessionResult><Credentials><AccessKeyId>k</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
<SessionToken>t</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></CreateSessionResult>`)
			case req.Header.Get("Content-Md5") != "":
				return errorResponse(http.StatusNotImplemented, "NotImplemented", "This bucket does not support Content Md5 header.")
			}
			return nil
		}},
		"another AWS region": {bucket: "lake", respond: func(req *http.Request) *http.Response {
			if req.URL.Host != "lake.s3.eu-west-1.amazonaws.com" || !isSignedFor(req, "eu-west-1") {
				return redirectTo("eu-west-1")
			}
			return nil
		}},
		"another region at one endpoint": {endpoint: "https://store.example", bucket: "lake", respond: func(req *http.Request) *http.Response {
			switch {
			case req.URL.Host == "store.example" && isSignedFor(req, "eu-west-1"):
				return nil
			case req.Method == http.MethodHead && req.URL.Path == "/lake":
				return redirectTo("eu-west-1")
			}
			return errorResponse(http.StatusBadRequest, "AuthorizationHeaderMalformed", "the region 'us-east-1' is wrong; expecting 'eu-west-1'")
		}},
	}
}

// Each operation has a new backend, so that every kind of request is the first to meet the service.
func TestServices_AcceptEveryRequest(t *testing.T) {
	large := bytes.Repeat([]byte("0123456"), store.MinPartSize/7+1)
	for name, s := range imitations() {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			s.lake = testenv.SharedLake(t)
			root := "s3://" + s.bucket + "/" + s.lake.Namespace
			want := map[string][]byte{root + "/small": large[:9], root + "/copy": large[:9], root + "/large": large, root + "/spliced": append(large, '!')}

			require.NoError(t, write(ctx, s.connect(t), root+"/small", large[:9]))
			require.NoError(t, write(ctx, s.connect(t), root+"/large", large))
			require.NoError(t, s.connect(t).Copy(ctx, store.Copy{From: root + "/small", To: root + "/copy"}))

			copier := s.connect(t)
			require.NoError(t, copier.CanCopy(ctx, root+"/large", root+"/spliced"))
			w, err := copier.Create(ctx, root+"/spliced")
			require.NoError(t, err)
			require.NoError(t, w.CopyRange(root+"/large", "", 0, int64(len(large))))
			_, err = w.Write([]byte("!"))
			require.NoError(t, errors.Join(err, w.Close()))

			s.corruptsUploads.Store(true)
			for _, data := range [][]byte{large[:9], large} {
				require.ErrorContains(t, write(ctx, s.connect(t), root+"/corrupt", data), "does not match its checksum")
			}

			var paths []string
			for o, err := range s.connect(t).List(ctx, root, "") {
				require.NoError(t, err)
				file, err := s.connect(t).Open(ctx, o.Path)
				require.NoError(t, err)
				got, err := io.ReadAll(file)
				require.NoError(t, err)
				require.True(t, bytes.Equal(want[o.Path], got), o.Path)
				paths = append(paths, o.Path)
			}
			require.Len(t, paths, len(want))

			require.Empty(t, s.connect(t).Delete(ctx, paths[:1]))
			require.Empty(t, s.connect(t).Delete(ctx, paths[1:]))
			for _, path := range paths {
				_, err = s.connect(t).Stat(ctx, path)
				require.ErrorIs(t, err, fs.ErrNotExist)
			}
		})
	}
}

func TestRegion_IsRememberedPerBucketAndNeverAnAddress(t *testing.T) {
	var hosts []string
	b := (&imitation{respond: func(req *http.Request) *http.Response {
		hosts = append(hosts, strings.TrimSuffix(req.URL.Host, ".amazonaws.com"))
		bucket, _, _ := strings.Cut(req.URL.Host, ".")
		if region := map[string]string{"far": "eu-west-1", "near": "us-east-1", "bad": "elsewhere.example/"}[bucket]; !isSignedFor(req, region) {
			return redirectTo(region)
		}
		return xmlResponse(http.StatusOK, "")
	}}).connect(t)

	for _, bucket := range []string{"far", "near", "far", "bad"} {
		_, err := b.Stat(t.Context(), "s3://"+bucket+"/key")
		assert.Equal(t, bucket == "bad", store.IsMisconfigured(err), "%s: %v", bucket, err)
	}
	require.Equal(t, []string{"far.s3.us-east-1", "far.s3.eu-west-1", "near.s3.us-east-1", "far.s3.eu-west-1", "bad.s3.us-east-1"}, hosts)
}
