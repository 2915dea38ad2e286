package main

import (
	"context"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// addEventFiles adds identical files with the given sizes in MiB to the table of each fixture. It
// returns the number of bytes added per table.
func addEventFiles(t *testing.T, fixtures []*fixture, sizes []int) int64 {
	t.Helper()
	added := make([][]iceberg.DataFile, len(fixtures))
	var total int64
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(runtime.GOMAXPROCS(0))
	tables := make([]*table.Table, len(fixtures))
	for i, f := range fixtures {
		tables[i] = f.load()
		added[i] = make([]iceberg.DataFile, len(sizes))
	}

	for n, size := range sizes {
		rows := size * rewritetest.EventRows
		group.Go(func() error {
			raw, err := rewritetest.EventFile(tables[0].Schema(), rows, uint64(n), false)
			if err != nil {
				return err
			}
			for i, f := range fixtures {
				path := fmt.Sprintf("%s/data/small-%06d.parquet", tables[i].Location(), n)
				if err := f.directCatalog.Store().FS(context.Background(), nil).WriteFile(path, raw); err != nil {
					return err
				}
				b, err := iceberg.NewDataFileBuilder(tables[i].Spec(), iceberg.EntryContentData, path, iceberg.ParquetFile,
					nil, nil, nil, int64(rows), int64(len(raw)))
				if err != nil {
					return err
				}
				added[i][n] = b.Build()
			}

			mu.Lock()
			defer mu.Unlock()
			total += int64(len(raw))
			return nil
		})
	}
	require.NoError(t, group.Wait())

	for i, tbl := range tables {
		tx := tbl.NewTransaction()
		require.NoError(t, tx.AddDataFiles(context.Background(), added[i], nil, table.WithoutAutoNameMapping()))
		_, err := tx.Commit(context.Background())
		require.NoError(t, err)
	}
	return total
}

// newLargeFileFixture returns a fixture whose table has files large enough for server-side copy.
func newLargeFileFixture(t *testing.T) *fixture {
	t.Helper()
	return newFixture(t).withLargeFiles()
}

func (f *fixture) withLargeFiles() *fixture {
	t := f.t
	t.Helper()
	tabletest.Create(storetest.Context(context.Background(), f.directCatalog.Store()), t, f.directCatalog.Client(), f.ident, rewritetest.EventSchema())
	addEventFiles(t, []*fixture{f}, []int{13, 13, 1, 1})
	return f
}

func isCopy(r *http.Request) bool { return r.Header.Get("X-Amz-Copy-Source") != "" }

func TestServerSideCopy_LargeFiles(t *testing.T) {
	testenv.Long(t)
	t.Run("S3", func(t *testing.T) { newLargeFileFixture(t).requireServerSideCopy() })
	t.Run("Azure", func(t *testing.T) { newAzureFixture(t).withLargeFiles().requireServerSideCopy() })
}

func (f *fixture) requireServerSideCopy() {
	t := f.t
	t.Helper()
	f.s3.ResetRequests()
	r := f.compact("--min-input-files", "2")
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Contains(t, r.stdout, `"bytes_copied": `)

	var transferred int64
	for _, q := range f.s3.Requests() {
		transferred += q.BodyBytes + q.ResponseBytes
	}
	require.Less(t, transferred, f.liveBytes()+8<<20, "only the output, the small files and the ends of the large files are transferred")
	require.Len(t, tabletest.Files(t, f.load()), 1)
}

// A killed run leaves a multipart upload that object listings do not show. Orphan removal aborts
// it.
func TestOrphans_AbortsUploadsOfKilledRun(t *testing.T) {
	testenv.Integration(t)
	f := newLargeFileFixture(t)
	release := make(chan struct{})
	defer close(release)
	reached := make(chan string, 100)
	f.s3.Handle(testenv.Rule{Match: func(r *http.Request) bool {
		copies := isCopy(r) && !strings.Contains(r.Header.Get("X-Amz-Copy-Source-If-Match"), "0x0")
		if copies {
			reached <- r.URL.Path
		}
		return copies
	}, Action: testenv.BlockUntil(release)})

	p := f.start(f.compactArgs("--min-input-files", "2")...)
	key := strings.TrimPrefix(<-reached, "/"+f.lake.Bucket+"/")
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGKILL))
	p.result(time.Minute)

	unfinished := func() int {
		out, err := f.s3Client().ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: &f.lake.Bucket, Prefix: &key})
		require.NoError(t, err)
		return len(out.Uploads)
	}
	require.Equal(t, 1, unfinished())
	require.Empty(t, f.orphans().orphanStep(t).Orphans.Uploads, "the upload is too recent to abort")

	require.Contains(t, f.orphans("--older-than", "0s", "--risk-deleting-files-in-flight", "--dry-run").orphanStep(t).Reason, "1 unfinished upload would be aborted")
	require.Equal(t, 1, unfinished())

	require.Contains(t, f.orphans("--older-than", "0s", "--risk-deleting-files-in-flight").orphanStep(t).Reason, "1 unfinished upload aborted")
	require.Zero(t, unfinished())
}
