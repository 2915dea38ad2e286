package main

import (
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// newKMSFixture returns a table behind Lakekeeper's signer, whose files have the bucket's default KMS key.
func newKMSFixture(t *testing.T) *fixture {
	t.Helper()
	testenv.Integration(t)
	f := newFixtureOn(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{RemoteSigning: true, Backend: testenv.NewLake(t)}))
	_, err := f.s3Client().PutBucketEncryption(t.Context(), &s3.PutBucketEncryptionInput{
		Bucket: &f.lake.Bucket, ServerSideEncryptionConfiguration: &types.ServerSideEncryptionConfiguration{Rules: []types.ServerSideEncryptionRule{{
			ApplyServerSideEncryptionByDefault: &types.ServerSideEncryptionByDefault{SSEAlgorithm: types.ServerSideEncryptionAwsKms, KMSMasterKeyID: new("test")},
		}}},
	})
	require.NoError(t, err)
	tabletest.AppendFiles(t, f.create(), 5, 2)
	f.unsetS3Credentials()
	return f
}

// requireOnlyEncryptedObjects requires that every object of the table has the KMS key, and that no probe is left.
func (f *fixture) requireOnlyEncryptedObjects() {
	f.t.Helper()
	for _, path := range f.objects() {
		key := strings.TrimPrefix(path, "s3://"+f.lake.Bucket+"/")
		out, err := f.s3Client().HeadObject(f.t.Context(), &s3.HeadObjectInput{Bucket: &f.lake.Bucket, Key: &key})
		require.NoError(f.t, err)
		require.Equal(f.t, "arn:aws:kms:test", aws.ToString(out.SSEKMSKeyId), path)
		require.NotContains(f.t, path, "probe")
	}
}

func TestRemoteSigning_BucketKey(t *testing.T) {
	t.Parallel()
	f := newKMSFixture(t)
	rows := tabletest.Rows(t, f.load())

	for _, args := range [][]string{{"compact"}, {"expire", "--older-than", "0s"}} {
		r := f.runOnTable(args[0], args[1:]...)
		require.Zero(t, r.code, r.stdout+r.stderr)
	}
	require.Len(t, tabletest.Files(t, f.load()), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
	require.NotEmpty(t, f.trash())
	f.requireOnlyEncryptedObjects()
}

func TestRemoteSigning_OtherKeyIsNeverDropped(t *testing.T) {
	t.Parallel()
	f := newKMSFixture(t)
	_, err := f.s3Client().DeleteBucketEncryption(t.Context(), &s3.DeleteBucketEncryptionInput{Bucket: &f.lake.Bucket})
	require.NoError(t, err)
	objects := f.objects()

	r := f.compact()
	require.NotZero(t, r.code, r.stdout+r.stderr)
	require.Contains(t, r.stdout, "not the bucket's default")
	require.Equal(t, objects, f.objects())
}
