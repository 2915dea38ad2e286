package main

import (
	"context"
	"net/http"
	"strings"
	"testing"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// newKMSBucketFixture returns a table with six small files. Its bucket encrypts them with a KMS key by default, and has a
// name that ends with suffix.
func newKMSBucketFixture(t *testing.T, suffix string) *fixture {
	t.Helper()
	f := newFixture(t)
	bucket := strings.ReplaceAll(f.lake.Namespace, "_", "-") + suffix
	client := f.s3Client()
	_, err := client.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: &bucket})
	require.NoError(t, err)
	t.Cleanup(func() {
		_, err := client.DeleteBucket(context.Background(), &s3.DeleteBucketInput{Bucket: &bucket},
			s3.WithAPIOptions(smithyhttp.SetHeaderValue("X-Minio-Force-Delete", "true")))
		require.NoError(t, err)
	})

	byDefault := &types.ServerSideEncryptionByDefault{SSEAlgorithm: types.ServerSideEncryptionAwsKms, KMSMasterKeyID: new("test")}
	_, err = client.PutBucketEncryption(t.Context(), &s3.PutBucketEncryptionInput{
		Bucket: &bucket,
		ServerSideEncryptionConfiguration: &types.ServerSideEncryptionConfiguration{
			Rules: []types.ServerSideEncryptionRule{{ApplyServerSideEncryptionByDefault: byDefault}},
		},
	})
	require.NoError(t, err)

	tabletest.AppendFiles(t, f.create(icebergcatalog.WithLocation("s3://"+bucket)), 6, 2)
	return f
}

// isUnsupportedByS3Tables reports whether a request has an operation or an encryption header that is not in
// https://docs.aws.amazon.com/AmazonS3/latest/API/developing-s3-tables-APIs.html.
func isUnsupportedByS3Tables(r testenv.Request) bool {
	isDelete := r.Query.Has("delete") || (r.Method == http.MethodDelete && !r.Query.Has("uploadId"))
	isListing := r.Query.Has("list-type") || r.Query.Has("versions")
	isCopy := r.Header.Get("X-Amz-Copy-Source") != ""
	namesKey := strings.HasPrefix(r.Header.Get("X-Amz-Server-Side-Encryption"), "aws:kms")
	return isDelete || isListing || isCopy || namesKey
}

func TestS3Tables_ProbeSendsOnlySupportedRequests(t *testing.T) {
	t.Parallel()
	f := newKMSBucketFixture(t, "--table-s3")

	// The result does not depend on whether the catalog forbids deletes too.
	for range 2 {
		rep, r := f.doctor(f.name(), "--probe", "table")
		require.Zero(t, r.code, r.stdout)
		require.Contains(t, rep.messages("store", "read back"), "matches")
		require.Contains(t, rep.messages("store", "delete"), "stays, because S3 Tables")
		require.Zero(t, f.s3.Count(isUnsupportedByS3Tables))
		f.injectCatalogConfig("s3.delete-enabled", "false")
	}

	f.s3.Handle(testenv.Rule{Match: func(r *http.Request) bool { return r.Method == http.MethodPut }, Action: s3Error(403, "AccessDenied")})
	rep, _ := f.doctor(f.name(), "--probe", "table")
	require.Contains(t, rep.messages("store", "write"), "s3tables:PutTableData")
	require.NotContains(t, rep.messages("store", "write"), "s3.sse.key")
}

func TestS3Tables_CompactionNamesNoKey(t *testing.T) {
	t.Parallel()
	isWrite := func(r testenv.Request) bool { return r.Method == http.MethodPut || r.Method == http.MethodPost }
	for name, c := range map[string]struct {
		suffix          string
		isKeyConfigured bool
		isSupported     bool
	}{
		"table bucket":            {suffix: "--table-s3", isSupported: true},
		"with a configured key":   {suffix: "--table-s3", isKeyConfigured: true, isSupported: true},
		"general purpose control": {suffix: "-table-s3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newKMSBucketFixture(t, c.suffix)
			f.env["COMPACTOR_DEFAULTS_COMPACT_SERVER_SIDE_COPY"] = "always"
			if c.isKeyConfigured {
				f.editConfig("catalog:\n", "catalog:\n  properties: {s3.sse.type: kms, s3.sse.key: test}\n")
			}
			rows := tabletest.Rows(t, f.load())

			r := f.compact()
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Len(t, tabletest.Files(t, f.load()), 1)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
			unsupported := f.s3.Count(func(r testenv.Request) bool { return isWrite(r) && isUnsupportedByS3Tables(r) })
			require.Equal(t, c.isSupported, unsupported == 0)
		})
	}
}
