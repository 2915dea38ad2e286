package catalog

import (
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
)

// Limits of a VersionCache.
const (
	// minVersionBytes is the size below which reading a version again costs about as much as asking the catalog.
	minVersionBytes = 128 << 10
	// maxCachedBytes does not apply to the latest version, which its caller holds in memory anyway.
	maxCachedBytes = 8 << 20
	// maxVersionAge lets a long-running process notice that a metadata file was lost.
	maxVersionAge = time.Minute
)

// Version is a parsed version of a table's metadata. Treat it as read-only.
type Version struct {
	Location string
	Metadata table.Metadata
	Bytes    int    // of the JSON
	Document []byte // the JSON, in a metastore

	addedAt time.Time
}

// VersionCache holds the large versions that were just loaded or committed. A step loads its table several times, also
// under the claim, and parsing can take seconds. Only the catalog can tell which version is current.
//
// The zero value is empty. It is safe for concurrent use.
type VersionCache struct {
	mu       sync.Mutex
	versions []Version // oldest first
}

// Get returns the version in the file at location. On a miss, it makes room for the caller to read that file.
func (c *VersionCache) Get(location string) (_ Version, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.versions = slices.DeleteFunc(c.versions, func(v Version) bool { return time.Since(v.addedAt) > maxVersionAge })
	if i := slices.IndexFunc(c.versions, func(v Version) bool { return v.Location == location }); i >= 0 {
		return c.versions[i], true
	}
	c.shrink(maxCachedBytes)
	return Version{}, false
}

// Add replaces the cached version of v's table, provided that the location identifies the contents.
func (c *VersionCache) Add(v Version) {
	if v.Bytes < minVersionBytes || !metadatafile.HasUniqueName(v.Location) {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.versions = slices.DeleteFunc(c.versions, func(other Version) bool { return other.Metadata.Location() == v.Metadata.Location() })
	c.shrink(maxCachedBytes - v.Bytes)
	v.addedAt = time.Now()
	c.versions = append(c.versions, v)
}

// shrink keeps the newest versions that fit into the given bytes.
func (c *VersionCache) shrink(bytes int) {
	for i, v := range slices.Backward(c.versions) {
		bytes -= v.Bytes
		if bytes < 0 {
			c.versions = slices.Delete(c.versions, 0, i+1)
			return
		}
	}
}
