package tableio

import (
	"bytes"
	"container/list"
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"

	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/parallel"
	"compactor/internal/store"
)

const (
	// maxFileBytes is the size of the largest file that package store downloads in one request.
	maxFileBytes = 8 << 20
	// maxWindowFiles is how far the cache looks ahead. It exceeds the number of requests, so that
	// downloads continue while a reader waits for a slow one.
	maxWindowFiles = 8 * parallel.Requests
	// minWindowFiles is the number of files that must fit in a window. Larger files are not cached.
	// A reader opens up to this many at a time, which must not evict the files that it needs next.
	minWindowFiles = 8
)

// errNotCached means that the reader must open the file itself.
var errNotCached = errors.New("file is not cached")

// File is an immutable file, such as an iceberg.DataFile.
type File interface {
	FilePath() string
	FileSizeBytes() int64
}

// CacheOptions configures a Cache.
type CacheOptions struct {
	// Bytes limits the size of the cached files, including those being downloaded.
	Bytes int64
	// Readers is the number of sequences that are read concurrently.
	Readers int
	// Previous is a stopped cache, or nil. NewCache takes the files that it needs and empties it.
	Previous *Cache
}

// Cache hides the latency of an object store from code that reads many small files. It is safe for
// concurrent use.
//
// It knows the order in which files will be read. Opening a file starts the download of the files that
// follow it, as an operating system does with the blocks of a file. The order is only a prediction: readers may
// skip files or make several passes, and they never wait for space in the cache. Local files are left to
// the operating system's cache.
type Cache struct {
	ctx       context.Context
	cancel    context.CancelFunc
	storage   func() (iceio.IO, error)
	requests  chan struct{} // semaphore for downloads
	downloads sync.WaitGroup

	capacity, window int64 // in bytes

	mu     sync.Mutex
	order  []*entry
	byPath map[string]*entry
	used   int64 // bytes of all entries that have content
	// A downloaded entry is in one of these queues, depending on whether it has been opened.
	opened, unopened queue
}

// entry is a file that the cache may hold.
type entry struct {
	path            string
	size            int64
	index, sequence int
	requested       bool     // it has been downloaded or released before
	content         *content // nil unless it is cached or being downloaded

	queue   *queue // nil unless it is cached
	element *list.Element
}

// content is the result of a download. It is immutable once ready is closed.
type content struct {
	ready chan struct{}
	data  []byte
	info  fs.FileInfo
	err   error
}

// queue holds entries in the order of their eviction.
type queue struct {
	entries list.List
	bytes   int64
}

// moveTo moves e to the back of q, or out of its queue if q is nil.
func (e *entry) moveTo(q *queue) {
	if e.queue != nil {
		e.queue.entries.Remove(e.element)
		e.queue.bytes -= e.size
	}
	e.queue, e.element = q, nil
	if q != nil {
		e.element = q.entries.PushBack(e)
		q.bytes += e.size
	}
}

// NewCache returns a cache for sequences of files. Each sequence is expected to be read from front to
// back, and to be started after the sequences before it. The caller must call Stop.
func NewCache(ctx context.Context, open func(context.Context) (iceio.IO, error), sequences [][]File, o CacheOptions) *Cache {
	ctx, cancel := context.WithCancel(ctx)
	c := &Cache{
		ctx: ctx, cancel: cancel, storage: sync.OnceValues(func() (iceio.IO, error) { return open(ctx) }),
		requests: make(chan struct{}, parallel.Requests), byPath: make(map[string]*entry),
		// Half of the cache holds a window for each reader and one for the next sequence.
		capacity: o.Bytes, window: o.Bytes / 2 / int64(o.Readers+1),
	}

	for sequence, files := range sequences {
		for _, f := range files {
			path := f.FilePath()
			size := f.FileSizeBytes()
			small := size > 0 && size <= min(maxFileBytes, c.window/minWindowFiles)
			if small && !store.IsLocal(path) && c.byPath[path] == nil {
				e := &entry{path: path, size: size, index: len(c.order), sequence: sequence}
				c.order = append(c.order, e)
				c.byPath[path] = e
			}
		}
	}

	if o.Previous != nil {
		c.takeFrom(o.Previous)
	}
	return c
}

func (c *Cache) takeFrom(previous *Cache) {
	previous.mu.Lock()
	defer previous.mu.Unlock()

	for _, old := range previous.order {
		downloaded := old.queue != nil && old.content.err == nil
		if e := c.byPath[old.path]; downloaded && e != nil && c.used+e.size <= c.capacity {
			e.content = old.content
			c.used += e.size
			e.moveTo(&c.opened)
		}
		previous.evict(old)
	}
	previous.order = nil
	previous.byPath = nil
}

// Stop cancels the downloads and waits for them. The files remain available to CacheOptions.Previous.
func (c *Cache) Stop() {
	c.mu.Lock()
	c.cancel() // Under the lock, so that no download starts after it.
	c.mu.Unlock()
	c.downloads.Wait()
}

// Open returns the file at path from the cache, or calls direct if the cache cannot hold it. Reads
// copy the cached bytes, so one reader cannot change what another reader sees.
func (c *Cache) Open(ctx context.Context, path string, direct func(path string) (iceio.File, error)) (iceio.File, error) {
	e, got := c.request(path)
	if got == nil {
		return direct(path)
	}

	select {
	case <-got.ready:
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: context.Cause(ctx)}
	}

	c.markOpened(e, got)
	switch {
	case errors.Is(got.err, errNotCached):
		return direct(path)
	case got.err != nil:
		return nil, got.err
	default:
		return memoryFile{bytes.NewReader(got.data), got.info}, nil
	}
}

// Release frees files that will not be read again.
func (c *Cache) Release(files ...File) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range files {
		if e := c.byPath[f.FilePath()]; e != nil {
			e.requested = true
			c.evict(e)
		}
	}
}

// request starts the downloads of the window that begins at path. The content is nil if the cache
// cannot hold the file.
func (c *Cache) request(path string) (*entry, *content) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := c.byPath[path]
	if first == nil || c.ctx.Err() != nil {
		return nil, nil
	}

	if first.content == nil {
		c.start(first)
	}
	got := first.content
	remaining := c.window - first.size

	for _, e := range c.order[first.index+1 : min(len(c.order), first.index+maxWindowFiles)] {
		remaining -= e.size
		if remaining < 0 {
			break
		}
		// The reader of a later sequence may already be past the file.
		expected := e.sequence == first.sequence || !e.requested
		if expected && e.content == nil {
			c.start(e)
		}
	}
	return first, got
}

// start downloads e in the background, unless other downloads fill the cache.
func (c *Cache) start(e *entry) {
	for c.used+e.size > c.capacity {
		// Unopened files are about to be needed. If they exceed all windows, some were skipped.
		victims := &c.opened
		if c.opened.bytes == 0 || c.unopened.bytes > c.capacity/2 {
			victims = &c.unopened
		}
		if victims.bytes == 0 {
			return
		}
		c.evict(victims.entries.Front().Value.(*entry))
	}

	got := &content{ready: make(chan struct{})}
	e.content = got
	e.requested = true
	c.used += e.size
	c.downloads.Go(func() {
		c.requests <- struct{}{}
		got.data, got.info, got.err = c.download(e)
		<-c.requests

		c.mu.Lock()
		defer c.mu.Unlock()
		e.moveTo(&c.unopened)
		close(got.ready)
	})
}

func (c *Cache) download(e *entry) (data []byte, info fs.FileInfo, err error) {
	storage, err := c.storage()
	if err != nil || c.ctx.Err() != nil {
		return nil, nil, errNotCached
	}
	in, err := storage.Open(e.path)
	if err != nil {
		return nil, nil, err //nolint:wrapcheck // Readers see the error as if they had opened the file.
	}
	defer func() { err = errors.Join(err, in.Close()) }()

	// The expected size comes from a manifest, which may be wrong. The reader decides what that means.
	if info, err = in.Stat(); err != nil || info.Size() != e.size {
		return nil, nil, errNotCached
	}
	data = make([]byte, e.size)
	if _, err := io.ReadFull(in, data); err != nil {
		return nil, nil, &fs.PathError{Op: "read", Path: e.path, Err: err}
	}
	return data, info, nil
}

// markOpened records a use of e. It forgets a failed download, so that the next reader tries again.
func (c *Cache) markOpened(e *entry, got *content) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case e.content != got: // It has already been evicted.
	case got.err == nil, errors.Is(got.err, errNotCached):
		e.moveTo(&c.opened)
	default:
		c.evict(e)
	}
}

// evict frees e if it is cached. Readers that have it open are not affected.
func (c *Cache) evict(e *entry) {
	if e.queue != nil {
		e.moveTo(nil)
		e.content = nil
		c.used -= e.size
	}
}

// memoryFile is an open cached file.
type memoryFile struct {
	*bytes.Reader
	info fs.FileInfo
}

func (f memoryFile) Stat() (fs.FileInfo, error) { return f.info, nil }
func (memoryFile) Close() error                 { return nil }
