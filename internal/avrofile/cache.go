package avrofile

import (
	"errors"
	"fmt"
	"io"
	"sync"

	icebergio "github.com/apache/iceberg-go/io"
)

// Cache holds the contents of manifests and manifest lists. These files are immutable, and a run
// reads them several times: to plan, to plan again under the claim, to commit and to clean up.
// A Cache is safe for concurrent use.
type Cache struct {
	capacity int64 // bytes

	mu    sync.Mutex
	size  int64
	files map[cacheKey]contents
}

type cacheKey struct{ scope, path string }

// NewCache returns a cache that holds up to capacity bytes.
func NewCache(capacity int64) *Cache {
	return &Cache{capacity: capacity, files: map[cacheKey]contents{}}
}

// Open returns the file at path, and calls open on a cache miss. Entries are shared only within a
// scope. A file that is larger than a quarter of the capacity bypasses the cache.
func (c *Cache) Open(scope, path string, open func() (icebergio.File, error)) (icebergio.File, error) {
	key := cacheKey{scope, path}
	if entry, ok := c.get(key); ok {
		return entry.open(), nil
	}

	file, err := open()
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil || info.Size() > c.capacity/4 {
		return file, nil //nolint:nilerr // A file of unknown size bypasses the cache.
	}

	entry := contents{FileInfo: info, data: make([]byte, info.Size())}
	_, err = io.ReadFull(file, entry.data)
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("read whole file: %w", err)
	}
	c.put(key, entry)
	return entry.open(), nil
}

// Clear removes all entries.
func (c *Cache) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.files)
	c.size = 0
}

func (c *Cache) get(key cacheKey) (contents, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	entry, ok := c.files[key]
	return entry, ok
}

// put adds an entry. A full cache is emptied first: the files that are read from now on are the
// ones that the next pass over the current table needs.
func (c *Cache) put(key cacheKey, entry contents) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.size+entry.Size() > c.capacity {
		c.files = map[cacheKey]contents{}
		c.size = 0
	}
	c.files[key] = entry
	c.size += entry.Size()
}
