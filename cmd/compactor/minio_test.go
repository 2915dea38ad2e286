package main

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func TestMinIO_EveryStep(t *testing.T) {
	t.Parallel()

	for _, tc := range []struct {
		name           string
		ownCredentials bool
		remoteSigning  bool
		isOld          bool
		orphansCode    int
		orphansReason  string
		uploadsLeft    int
	}{
		{name: "configured credentials", ownCredentials: true, orphansReason: "1 unfinished upload aborted"},
		{name: "vended credentials", orphansReason: "s3:ListBucketMultipartUploads", uploadsLeft: 1},
		{name: "remote signing", remoteSigning: true, orphansReason: "s3:ListBucketMultipartUploads", uploadsLeft: 1},
		{name: "remote signing without lists", remoteSigning: true, isOld: true, orphansCode: 3, orphansReason: "does not sign list requests", uploadsLeft: 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFixtureOn(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{RemoteSigning: tc.remoteSigning, IsOld: tc.isOld}))
			rows := tabletest.Rows(t, tabletest.AppendFiles(t, f.create(), 6, 2))
			if !tc.ownCredentials {
				f.unsetS3Credentials()
			}

			for _, args := range [][]string{
				{"manifests"},
				{"compact", "--min-input-files", "2"},
				{"statistics"},
				{"expire", "--older-than", "0s", "--retain-last", "1"},
			} {
				r := f.runOnTable(args[0], args[1:]...)
				require.Zero(t, r.code, r.stdout+r.stderr)
				require.Equal(t, "done", r.step(t).Status, r.stdout)
			}
			live := tabletest.Files(t, f.load())
			require.Len(t, live, 1)
			require.Equal(t, live, f.dataObjects())

			f.addOrphanFile()
			key := f.abandonUpload()
			r := f.runOnTable("orphans")
			require.Equal(t, tc.orphansCode, r.code, r.stdout+r.stderr)
			require.Contains(t, r.step(t).Reason, tc.orphansReason)
			if tc.orphansCode == 0 {
				require.Equal(t, live, f.dataObjects())
			}

			left, err := f.s3Client().ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: &f.lake.Bucket, Prefix: &key})
			require.NoError(t, err)
			require.Len(t, left.Uploads, tc.uploadsLeft)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		})
	}
}

// abandonUpload starts a multipart upload in the table's location, makes it look old, and returns its key.
func (f *fixture) abandonUpload() string {
	f.t.Helper()
	key := strings.TrimPrefix(f.load().Location(), "s3://"+f.lake.Bucket+"/") + "/data/abandoned.parquet"
	_, err := f.s3Client().CreateMultipartUpload(f.t.Context(), &s3.CreateMultipartUploadInput{Bucket: &f.lake.Bucket, Key: &key})
	require.NoError(f.t, err)

	initiated := regexp.MustCompile(`<Initiated>[^<]*`)
	f.s3.Handle(testenv.Rule{
		Match: func(r *http.Request) bool { return r.Method == http.MethodGet && r.URL.Query().Has("uploads") },
		Action: testenv.RewriteResponse(func(status int, header http.Header, body []byte) (int, []byte) {
			header.Del("Content-Length")
			return status, initiated.ReplaceAll(body, []byte("<Initiated>2020-01-01T00:00:00.000Z"))
		}),
	})
	return key
}
