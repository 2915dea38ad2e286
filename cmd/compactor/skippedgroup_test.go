package main

import (
	"bytes"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/stretchr/testify/require"

	"compactor/internal/store/tableio"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// retireKeyOf encrypts files with a KMS key, and then denies all writes with that key.
func (f *fixture) retireKeyOf(paths []string) {
	f.t.Helper()
	files, err := tableio.Open(f.t.Context(), f.load())
	require.NoError(f.t, err)
	for _, path := range paths {
		content, err := files.ReadFile(path)
		require.NoError(f.t, err)
		_, err = f.s3Client().PutObject(f.t.Context(), &s3.PutObjectInput{
			Bucket: &f.lake.Bucket, Key: new(strings.TrimPrefix(path, "s3://"+f.lake.Bucket+"/")), Body: bytes.NewReader(content),
			ServerSideEncryption: types.ServerSideEncryptionAwsKms, SSEKMSKeyId: new("test"),
		})
		require.NoError(f.t, err)
	}

	namesKey := func(r *http.Request) bool { return r.Header.Get("X-Amz-Server-Side-Encryption") != "" }
	f.s3.Handle(testenv.Rule{Match: namesKey, Action: s3Error(http.StatusForbidden, "AccessDenied")})
}

// failDownloadsOf makes the object store respond with an error to each download of the given files.
func (f *fixture) failDownloadsOf(paths []string, status int, code string) {
	for _, path := range paths {
		isDownload := func(r *http.Request) bool { return r.Method == http.MethodGet && "s3:/"+r.URL.Path == path }
		f.s3.Handle(testenv.Rule{Match: isDownload, Action: s3Error(status, code)})
	}
}

// All old files are skipped, so that their group is too small to be rewritten.
func TestRun_SkippedGroupIsLoudOnlyIfItNeedsAttention(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		prepare func(f *fixture, oldFiles []string)
		output  string // empty if the run must be quiet
	}{
		"retired key": {prepare: (*fixture).retireKeyOf},
		"retired key and archived files": {prepare: func(f *fixture, oldFiles []string) {
			f.retireKeyOf(oldFiles[1:])
			f.failDownloadsOf(oldFiles[:1], http.StatusForbidden, "InvalidObjectState")
		}},
		"the writers still use the key": {
			prepare: func(f *fixture, _ []string) { f.retireKeyOf(tabletest.Files(f.t, f.load())) },
			output:  "s3.sse.key",
		},
		"missing files": {
			prepare: func(f *fixture, oldFiles []string) { f.failDownloadsOf(oldFiles, http.StatusNotFound, "NoSuchKey") },
			output:  "compactor check",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			oldFiles := tabletest.Files(t, tabletest.AppendFiles(t, f.create(), 5, 1))
			tabletest.Append(t, f.load(), tabletest.SequentialRows(100, 1))
			c.prepare(f, oldFiles)

			for range 2 {
				r := f.compactor("run", "--config", f.config, "--quiet", f.name())
				if c.output == "" {
					require.Equal(t, execution{}, r)
				} else {
					require.Equal(t, 3, r.code, r.stdout+r.stderr)
					require.Contains(t, r.stdout+r.stderr, c.output)
				}
			}
			require.Subset(t, tabletest.Files(t, f.load()), oldFiles)
		})
	}
}
