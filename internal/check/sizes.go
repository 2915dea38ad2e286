package check

import (
	"context"
	"strings"
	"sync"

	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

const (
	// minFilesToList is the number of files from which a listing is faster than a request per file.
	minFilesToList = 2 * parallel.Requests
	// maxListedPerFile ends a listing that consists mostly of other files.
	maxListedPerFile = 50
	// memoryPerIndexedFile gives an index with 32 bytes per file a fifth of the memory.
	memoryPerIndexedFile = 160
	// maxStoreFailures is the number of requests that may fail after all retries.
	maxStoreFailures = 2 * parallel.Requests
)

// sizedFile is the hash of a path, and a size.
type sizedFile struct {
	path uint64
	size int64
}

func newSizedFile(path string, size int64) sizedFile {
	if scheme, rest, _ := strings.Cut(path, "://"); scheme == "s3a" || scheme == "s3n" {
		path = "s3://" + rest
	}
	return sizedFile{xxh3.HashString(path), size}
}

// sizeIndex holds the files that were seen in storage. It can only confirm that a file is as
// expected, so an incomplete or outdated listing costs requests but causes no finding.
type sizeIndex struct {
	files    *store.FS
	roots    []string // not yet listed
	capacity int

	mu   sync.Mutex
	seen map[sizedFile]struct{}
}

func newSizeIndex(tbl *table.Table, files *store.FS, memory int64) *sizeIndex {
	props := tbl.Properties()
	return &sizeIndex{
		files: files, capacity: int(memory / memoryPerIndexedFile), seen: map[sizedFile]struct{}{},
		roots: tablepath.Outermost(tbl.Location(), props[table.WriteDataPathKey], props[table.WriteMetadataPathKey]),
	}
}

// list lists the table's directories, at most once, if that pays off for the wanted number of files.
// It returns the directories that it has listed completely.
func (idx *sizeIndex) list(ctx context.Context, wanted int) (listed []string) {
	if wanted < minFilesToList {
		return nil
	}
roots:
	for _, root := range idx.roots {
		left := maxListedPerFile * wanted
		for o, err := range idx.files.List(ctx, root) {
			left--
			if err != nil || left < 0 || !idx.add(newSizedFile(o.Path, o.Size)) {
				continue roots
			}
		}
		listed = append(listed, root)
	}
	idx.roots = nil
	return listed
}

// add returns false if the index is full.
func (idx *sizeIndex) add(f sizedFile) bool {
	idx.mu.Lock()
	defer idx.mu.Unlock()
	if len(idx.seen) >= idx.capacity {
		return false
	}
	idx.seen[f] = struct{}{}
	return true
}

func (idx *sizeIndex) lacks(f sizedFile) bool {
	idx.mu.Lock()
	defer idx.mu.Unlock()
	_, found := idx.seen[f]
	return !found
}

// sizeOf is like Stat, but sends no request if the file was seen with the expected size.
func (idx *sizeIndex) sizeOf(path string, expected int64) (int64, error) {
	if !idx.lacks(newSizedFile(path, expected)) {
		return expected, nil
	}
	size, err := idx.files.Size(path)
	if err == nil {
		idx.add(newSizedFile(path, size))
	}
	return size, err
}
