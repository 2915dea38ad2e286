package main

import (
	"bytes"
	"context"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"compactor/internal/testing/testenv"
)

// objects lists every object under the table's location.
func (f *fixture) objects() []string {
	f.t.Helper()
	prefix := strings.TrimPrefix(f.load().Location(), "s3://"+f.lake.Bucket+"/")
	client := s3.New(s3.Options{
		BaseEndpoint: aws.String(f.lake.S3Endpoint), Region: f.lake.Region, UsePathStyle: true,
		Credentials: credentials.NewStaticCredentialsProvider(f.lake.AccessKey, f.lake.SecretKey, ""),
	})

	var keys []string
	pages := s3.NewListObjectsV2Paginator(client, &s3.ListObjectsV2Input{Bucket: &f.lake.Bucket, Prefix: aws.String(prefix + "/")})
	for pages.HasMorePages() {
		page, err := pages.NextPage(context.Background())
		require.NoError(f.t, err)
		for _, o := range page.Contents {
			keys = append(keys, "s3://"+f.lake.Bucket+"/"+*o.Key)
		}
	}

	slices.Sort(keys)
	return keys
}

// dataObjects lists the Parquet files under the table's location.
func (f *fixture) dataObjects() []string {
	return slices.DeleteFunc(f.objects(), func(k string) bool { return !strings.HasSuffix(k, ".parquet") })
}

func (f *fixture) objectsOutsideTrash() []string {
	f.t.Helper()
	return slices.DeleteFunc(f.objects(), isInTrash)
}

// awaitStoreClock calls testenv.AwaitStoreClock, unless the table is on the local file system.
func (f *fixture) awaitStoreClock(args []string) {
	if f.lake != nil {
		testenv.AwaitStoreClock(args)
	}
}

func (f *fixture) s3Client() *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: aws.String(f.lake.S3Endpoint), Region: f.lake.Region, UsePathStyle: true,
		Credentials:                credentials.NewStaticCredentialsProvider(f.lake.AccessKey, f.lake.SecretKey, ""),
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenRequired,
		HTTPClient: awshttp.NewBuildableClient().WithTransportOptions(func(tr *http.Transport) {
			tr.MaxIdleConnsPerHost = putConcurrency
		}),
	})
}

// putObjects writes small objects directly to the object store.
func (f *fixture) putObjects(paths ...string) {
	f.t.Helper()
	client := f.s3Client()
	var group errgroup.Group
	group.SetLimit(putConcurrency)
	for _, p := range paths {
		group.Go(func() error {
			key := strings.TrimPrefix(p, "s3://"+f.lake.Bucket+"/")
			_, err := client.PutObject(context.Background(), &s3.PutObjectInput{
				Bucket: &f.lake.Bucket, Key: &key, Body: bytes.NewReader([]byte("content")),
			})
			return err
		})
	}
	require.NoError(f.t, group.Wait())
}

// backdateObjects makes listings report every object as ten days old. S3 does not let clients set
// modification times.
func (f *fixture) backdateObjects() {
	f.s3.Handle(testenv.Rule{Match: isList, Action: backdateListing()})
}

// addOrphanFile writes an unreferenced file to the table's location and makes it old enough to
// delete.
func (f *fixture) addOrphanFile() {
	f.t.Helper()
	location := f.load().Location()
	if dir, local := strings.CutPrefix(location, "file://"); local {
		orphan := filepath.Join(dir, "data", "stray.parquet")
		require.NoError(f.t, os.WriteFile(orphan, []byte("content"), 0o600))
		old := time.Now().Add(-240 * time.Hour)
		require.NoError(f.t, os.Chtimes(orphan, old, old))
		return
	}

	require.NoError(f.t, f.directCatalog.Store().FS(context.Background(), nil).WriteFile(location+"/data/stray.parquet", []byte("content")))
	f.backdateObjects()
}

// requireOnlyLiveObjects checks that the table's location contains exactly the files reachable from
// its snapshots, apart from metadata JSON files and the trash.
func (f *fixture) requireOnlyLiveObjects() {
	f.t.Helper()
	tbl := f.load()
	live := f.reachableFiles(tbl, snapshotIDs(tbl)...)
	isHint := func(path string) bool { return path == tbl.Location()+"/_compactor/hint.json" }
	require.Equal(f.t, slices.Sorted(maps.Keys(live)), slices.DeleteFunc(withoutMetadataJSON(f.objectsOutsideTrash()), isHint))
}

func (f *fixture) unsetS3Credentials() {
	delete(f.env, "COMPACTOR_STORAGE_S3_ACCESS_KEY_ID")
	delete(f.env, "COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY")
}
