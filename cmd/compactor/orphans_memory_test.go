//go:build long

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// listingProxy is an S3 proxy that lists a million synthetic objects in addition to the table's
// files. It acknowledges copy and delete requests without forwarding them.
type listingProxy struct {
	next      http.Handler
	prefix    string
	tableKeys []string
	copies    atomic.Int64
	deletes   atomic.Int64
}

const (
	listingPages      = 1000
	objectsPerPage    = 1000
	oldObjectsPerPage = 400 // old enough to be orphans
)

func (p *listingProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case isList(r) && r.URL.Query().Get("prefix") == p.prefix+"/":
		p.list(w, r)
	case r.Method == http.MethodPost && r.URL.Query().Has("delete"):
		p.deletes.Add(1)
		w.Header().Set("Content-Type", "application/xml")
		_, _ = w.Write([]byte(`<?xml version="1.0"?><DeleteResult></DeleteResult>`)) // The client detects write errors.
	case r.Method == http.MethodHead && strings.Contains(r.URL.Path, "/data/p="): // The synthetic objects exist.
		w.Header().Set("Content-Length", "1048576")
	case isCopy(r):
		p.copies.Add(1)
		_, _ = w.Write([]byte(`<?xml version="1.0"?><CopyObjectResult><ETag>"0"</ETag></CopyObjectResult>`)) // The client detects write errors.
	default:
		p.next.ServeHTTP(w, r)
	}
}

func (p *listingProxy) list(w http.ResponseWriter, r *http.Request) {
	page, _ := strconv.Atoi(r.URL.Query().Get("continuation-token")) // The first request has no token.
	now := time.Now().UTC()
	var b strings.Builder
	fmt.Fprintf(&b, `<?xml version="1.0"?><ListBucketResult><IsTruncated>%t</IsTruncated>`, page+1 < listingPages)
	if page+1 < listingPages {
		fmt.Fprintf(&b, "<NextContinuationToken>%d</NextContinuationToken>", page+1)
	}

	entry := func(key string, modified time.Time) {
		fmt.Fprintf(&b, `<Contents><Key>%s</Key><LastModified>%s</LastModified><Size>1048576</Size></Contents>`, key, modified.Format("2006-01-02T15:04:05.000Z"))
	}
	if page == 0 {
		for _, key := range p.tableKeys {
			entry(key, now)
		}
	}
	for i := range objectsPerPage {
		modified := now
		if i < oldObjectsPerPage {
			modified = now.Add(-240 * time.Hour)
		}
		entry(fmt.Sprintf("%s/data/p=%04d/%05d-%d-5d0f8c3a-71b6-4e0e-9f0e-3c1f0f7a0001.parquet", p.prefix, page, i, page), modified)
	}
	b.WriteString("</ListBucketResult>")

	w.Header().Set("Content-Type", "application/xml")
	w.Header().Set("Date", now.Format(http.TimeFormat))
	_, _ = w.Write([]byte(b.String())) // The client detects write errors.
}

// Orphan removal handles a million objects, including 400,000 orphans, in less than 512 MiB of
// process memory. The test is not parallel, because copying the orphans to the trash needs the CPUs.
func TestOrphans_MemoryWithMillionObjects(t *testing.T) {
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 3, 3)

	target, err := url.Parse(f.lake.S3Endpoint)
	require.NoError(t, err)
	c := &listingProxy{
		next:   &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target); r.Out.Host = r.In.Host }},
		prefix: strings.TrimPrefix(tbl.Location(), "s3://"+f.lake.Bucket+"/"),
	}
	for _, p := range f.objects() {
		c.tableKeys = append(c.tableKeys, strings.TrimPrefix(p, "s3://"+f.lake.Bucket+"/"))
	}
	server := httptest.NewServer(c)
	defer server.Close()

	p := f.startBinary(testenv.CompactorBinary(t), "orphans", "--config", f.config, "--output", "json", "--s3-endpoint", server.URL,
		"--memory", "400MiB", "--max-hold", "0", "--quiet", f.name())
	peak := p.waitPeakRSS(10 * time.Minute)
	r := p.result(time.Second)
	require.Equal(t, 0, r.code, r.stdout+r.stderr)

	step := r.orphanStep(t)
	require.Equal(t, listingPages*objectsPerPage+len(c.tableKeys), step.Orphans.Listed)
	require.Equal(t, listingPages*oldObjectsPerPage, step.Orphans.Deleted)
	require.Equal(t, listingPages*(objectsPerPage-oldObjectsPerPage), step.Orphans.Kept.TooRecent)
	require.EqualValues(t, listingPages*oldObjectsPerPage, c.copies.Load())
	// The orphans form 195 chunks of 2 GiB with 2,048 objects each, and one chunk of 640.
	require.EqualValues(t, 195*3+1, c.deletes.Load(), "each request deletes up to 1,000 objects of a chunk")
	t.Logf("largest resident set: %d MiB", peak>>20)
	require.Less(t, peak, int64(512<<20))
	require.NotEmpty(t, tabletest.Rows(t, f.load()))
}
