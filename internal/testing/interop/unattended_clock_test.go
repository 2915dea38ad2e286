//go:build interop

package interop

import (
	"bytes"
	"net/http"
	"path"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

var (
	listedTime   = regexp.MustCompile(`<LastModified>([^<]+)`)
	metadataTime = regexp.MustCompile(`-ms"\s*:\s*(\d{13})`) // timestamp-ms and last-updated-ms
	trashRun     = regexp.MustCompile(`^(.*/_compactor/trash/)(\d{8}T\d{6}Z)(-[^/]+)`)
)

// lakeClock lets days pass for compactor, which reads the real time. Instead of advancing the
// present, it moves the past back: by one day for each simulated midnight since.
type lakeClock struct {
	t    *testing.T
	lake *testenv.Lake

	mu        sync.Mutex
	midnights []time.Time
	// The Last-Modified header has whole seconds, and a simulated day can be shorter. This map has the
	// exact times of the objects that existed at midnight, by ETag and header.
	modified map[[2]string]time.Time
}

// nextDay makes everything in the lake one day older. It takes the current listing of the bucket.
func (c *lakeClock) nextDay(objects map[string]types.Object) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.midnights = append(c.midnights, time.Now())

	c.modified = map[[2]string]time.Time{}
	runs := map[string]bool{}
	for key, object := range objects {
		c.modified[[2]string{*object.ETag, object.LastModified.Format(http.TimeFormat)}] = *object.LastModified
		if run := trashRun.FindString(key); run != "" {
			runs[run] = true
		}
	}

	// The name of a trash run starts with its time. A proxy cannot change names, which are signed.
	const layout = "20060102T150405Z"
	for run := range runs {
		dir, name := path.Split(run)
		at, err := time.Parse(layout, name[:len(layout)])
		require.NoError(c.t, err)
		c.lake.Rename(c.t, run, dir+at.AddDate(0, 0, -1).Format(layout)+name[len(layout):])
	}
	c.t.Logf("day %d", len(c.midnights)+1)
}

// ageResponse moves back the times in a response of the object store or the catalog.
func (c *lakeClock) ageResponse(status int, header http.Header, body []byte) (int, []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if at, ok := c.modified[[2]string{header.Get("ETag"), header.Get("Last-Modified")}]; ok {
		header.Set("Last-Modified", c.age(at).Format(http.TimeFormat))
	}
	body = replaceGroup(listedTime, body, func(value string) string {
		at, _ := time.Parse(time.RFC3339, value) // MinIO wrote it.
		return c.age(at).Format(time.RFC3339Nano)
	})
	body = replaceGroup(metadataTime, body, func(value string) string {
		millis, _ := strconv.ParseInt(value, 10, 64) // The pattern matches only digits.
		return strconv.FormatInt(c.age(time.UnixMilli(millis)).UnixMilli(), 10)
	})
	return status, body
}

func (c *lakeClock) age(at time.Time) time.Time {
	days := 0
	for _, midnight := range c.midnights {
		if at.Before(midnight) {
			days++
		}
	}
	return at.UTC().AddDate(0, 0, -days)
}

// replaceGroup replaces the group with which each match of a pattern ends.
func replaceGroup(pattern *regexp.Regexp, body []byte, replace func(string) string) []byte {
	return pattern.ReplaceAllFunc(body, func(match []byte) []byte {
		group := pattern.FindSubmatch(match)[1]
		return []byte(string(bytes.TrimSuffix(match, group)) + replace(string(group)))
	})
}

// listBucket returns the lake's objects by key, with their real times.
func listBucket(t *testing.T, lake *testenv.Lake) map[string]types.Object {
	objects := map[string]types.Object{}
	pages := s3.NewListObjectsV2Paginator(s3Client(lake), &s3.ListObjectsV2Input{Bucket: &lake.Bucket})
	for pages.HasMorePages() {
		page, err := pages.NextPage(t.Context())
		require.NoError(t, err)
		for _, object := range page.Contents {
			objects[*object.Key] = object
		}
	}
	return objects
}
