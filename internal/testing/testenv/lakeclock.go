package testenv

import (
	"bytes"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/stretchr/testify/require"
)

var (
	listedTime   = regexp.MustCompile(`<LastModified>([^<]+)`)
	metadataTime = regexp.MustCompile(`-ms"\s*:\s*(\d{13})`) // timestamp-ms and last-updated-ms
)

// TrashRun matches the directory of a run in a key of the trash. Its second group is the run's time.
var TrashRun = regexp.MustCompile(`^(.*/_compactor/trash/)(\d{8}T\d{6}Z)(-[^/]+)`)

// LakeClock lets days pass for compactor, which reads the real time. Instead of advancing the
// present, it moves the past back: by one day for each simulated midnight since.
type LakeClock struct {
	tb   testing.TB
	lake *Lake

	mu        sync.Mutex
	midnights []time.Time
	// The Last-Modified header has whole seconds, and a simulated day can be shorter. This map has the
	// exact times of the objects that existed at midnight, by ETag and header.
	modified map[[2]string]time.Time
}

// NewLakeClock returns a clock that has no effect until days pass.
func NewLakeClock(tb testing.TB, lake *Lake) *LakeClock { return &LakeClock{tb: tb, lake: lake} }

// PassDays makes everything in the lake older. objects is the current listing of the objects whose exact age matters.
func (c *LakeClock) PassDays(days int, objects map[string]types.Object) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.midnights = append(c.midnights, slices.Repeat([]time.Time{time.Now()}, days)...)

	c.modified = map[[2]string]time.Time{}
	runs := map[string]bool{}
	for key, object := range objects {
		c.modified[[2]string{*object.ETag, object.LastModified.Format(http.TimeFormat)}] = *object.LastModified
		if run := TrashRun.FindString(key); run != "" {
			runs[run] = true
		}
	}

	// The name of a trash run starts with its time. A proxy cannot change names, which are signed.
	const layout = "20060102T150405Z"
	for run := range runs {
		dir, name := path.Split(run)
		at, err := time.Parse(layout, name[:len(layout)])
		require.NoError(c.tb, err)
		c.lake.Rename(c.tb, run, dir+at.AddDate(0, 0, -days).Format(layout)+name[len(layout):])
	}
	c.tb.Logf("day %d", len(c.midnights)+1)
}

// AgeResponse moves back the times in a response of the object store or the catalog.
func (c *LakeClock) AgeResponse(status int, header http.Header, body []byte) (int, []byte) {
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

func (c *LakeClock) age(at time.Time) time.Time {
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

// Objects returns the lake's objects whose keys start with prefix, by key and with their real times.
func (l *Lake) Objects(tb testing.TB, prefix string) map[string]types.Object {
	tb.Helper()
	objects := map[string]types.Object{}
	pages := s3.NewListObjectsV2Paginator(l.s3Client(), &s3.ListObjectsV2Input{Bucket: &l.Bucket, Prefix: &prefix})
	for pages.HasMorePages() {
		page, err := pages.NextPage(tb.Context())
		require.NoError(tb, err)
		for _, object := range page.Contents {
			objects[*object.Key] = object
		}
	}
	return objects
}
