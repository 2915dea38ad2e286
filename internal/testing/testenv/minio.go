package testenv

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/sts"
)

// NewMinIO starts a MinIO server with one empty bucket and destroys it when the test ends. The
// returned Lake has no catalog.
func NewMinIO(tb testing.TB) *Lake {
	tb.Helper()
	SkipIfShort(tb)
	lake, err := startMinIO()
	if err != nil {
		tb.Fatalf("start MinIO: %v", err)
	}
	tb.Cleanup(lake.store.destroy)
	return lake.forTest()
}

func startMinIO() (*Lake, error) {
	binary, err := cachePath("minio-"+minioVersion, "bin", "minio")
	if err != nil {
		return nil, err
	}
	server, err := newServer("minio", nil)
	if err != nil {
		return nil, err
	}

	address, data := loopback(server.ports.port(0)), filepath.Join(server.dir, "data")
	lake := &Lake{
		S3Endpoint: "http://" + address, Region: "us-east-1", Bucket: lakeBucket, Warehouse: "s3://" + lakeBucket,
		AccessKey: "test" + randomName(8), SecretKey: randomName(26), StoreDir: server.dir, store: server,
	}
	server.spec.Path, server.spec.Args = binary, []string{"server", data, "--address", address}
	server.spec.Env = []string{
		"MINIO_ROOT_USER=" + lake.AccessKey, "MINIO_ROOT_PASSWORD=" + lake.SecretKey, "HOME=" + server.dir,
		"MINIO_KMS_SECRET_KEY=test:" + base64.StdEncoding.EncodeToString(make([]byte, 32)), // Enables SSE-S3.
		"MINIO_UPDATE=off", "MINIO_BROWSER=off",
		"GOGC=400",                    // Trade memory for CPU time.
		"MINIO_CI_CD=on",              // Preallocate fewer buffers.
		"MINIO_SCANNER_SPEED=slowest", // Do not keep scanning the objects of finished tests.
		"MINIO_API_ODIRECT=off",       // Use the page cache.
	}
	// Unlike the readiness endpoint, the cluster endpoint waits for bucket metadata and IAM.
	server.ready = func() error { return probeHTTP(lake.S3Endpoint + "/minio/health/cluster") }

	// MinIO serves each subdirectory of its data directory as a bucket.
	return lake, server.startOrDestroy(os.MkdirAll(filepath.Join(data, lake.Bucket), 0o700))
}

// tablePolicy is a session policy for a bucket and a table's key prefix. Like Lakekeeper's, it does
// not allow listing multipart uploads.
const tablePolicy = `{"Version": "2012-10-17", "Statement": [
	{"Effect": "Allow", "Resource": ["arn:aws:s3:::%[1]s/%[2]s/*"],
	 "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"]},
	{"Effect": "Allow", "Resource": ["arn:aws:s3:::%[1]s"],
	 "Action": ["s3:ListBucket"], "Condition": {"StringLike": {"s3:prefix": ["%[2]s/*"]}}}
]}`

// VendCredentials adds credentials for a table location to the FileIO properties in config. They are
// temporary and limited to the location.
func (l *Lake) VendCredentials(ctx context.Context, location string, config map[string]string) error {
	client := sts.New(sts.Options{
		BaseEndpoint: aws.String(l.S3Endpoint), Region: l.Region,
		Credentials: credentials.NewStaticCredentialsProvider(l.AccessKey, l.SecretKey, ""),
		HTTPClient:  &http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}},
	})
	session, err := client.AssumeRole(ctx, &sts.AssumeRoleInput{
		RoleArn:         aws.String("arn:aws:iam::000000000000:role/unused"), // Required by the SDK, ignored by MinIO.
		RoleSessionName: aws.String("catalog"),
		Policy:          aws.String(fmt.Sprintf(tablePolicy, l.Bucket, strings.TrimPrefix(location, "s3://"+l.Bucket+"/"))),
	})
	if err != nil {
		return fmt.Errorf("assume role for %s: %w", location, err)
	}

	config["s3.access-key-id"] = aws.ToString(session.Credentials.AccessKeyId)
	config["s3.secret-access-key"] = aws.ToString(session.Credentials.SecretAccessKey)
	config["s3.session-token"] = aws.ToString(session.Credentials.SessionToken)
	return nil
}

func (l *Lake) s3Client() *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: aws.String(l.S3Endpoint), Region: l.Region, UsePathStyle: true,
		Credentials: credentials.NewStaticCredentialsProvider(l.AccessKey, l.SecretKey, ""),
		HTTPClient:  &http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}},
	})
}

// deleteObject deletes the object at an s3:// location in the lake's bucket.
func (l *Lake) deleteObject(ctx context.Context, location string) error {
	key := strings.TrimPrefix(location, "s3://"+l.Bucket+"/")
	if _, err := l.s3Client().DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &l.Bucket, Key: &key}); err != nil {
		return fmt.Errorf("delete %s: %w", location, err)
	}
	return nil
}

// Rename moves an object or a prefix within the bucket of a dedicated lake. It bypasses the S3 API
// to preserve modification times, so no client may be using the objects. The parent of to must exist.
func (l *Lake) Rename(tb testing.TB, from, to string) {
	tb.Helper()
	bucket := filepath.Join(l.StoreDir, "data", l.Bucket)
	if err := os.Rename(filepath.Join(bucket, from), filepath.Join(bucket, to)); err != nil {
		tb.Fatal(err)
	}
}

// AwaitStoreClock prepares for running compactor with args. If they allow removing recent orphans,
// it waits until everything written so far is in the past by the store's clock. MinIO reports
// modification times in milliseconds, but the current time only in whole seconds.
func AwaitStoreClock(args []string) {
	if slices.Contains(args, "--risk-deleting-files-in-flight") {
		<-time.After(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
	}
}
