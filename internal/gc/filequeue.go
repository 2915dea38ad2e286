package gc

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"compactor/internal/result"
)

const (
	// fileBlockSize is the number of entries of a fileQueue that are compressed together. Orphan removal deletes up to
	// that many files with one request, so the value matches the limit of S3's DeleteObjects.
	fileBlockSize = 1000

	// maxUnpackedFiles is the most entries of a fileQueue that are decompressed in memory at once, to sort them or to
	// yield them as a chunk.
	maxUnpackedFiles = 100_000
)

// fileQueue is a queue of the paths, sizes and modification times of files, which is compressed in memory. The paths of
// a table differ in little more than a UUID, so a file takes about 30 bytes instead of 200. The zero value is an empty
// queue. It is not safe for concurrent use.
type fileQueue struct {
	count int   // number of files
	size  int64 // approximate memory use in bytes

	blocks  [][]byte            // compressed, with fileBlockSize files each
	tail    []result.OrphanFile // the files after the last block, not yet compressed
	encoder *zstd.Encoder
}

// unpackedSize estimates the memory, in bytes, that files take as uncompressed entries of a fileQueue.
func unpackedSize(files ...result.OrphanFile) (size int64) {
	const overhead = 64
	for _, f := range files {
		size += int64(len(f.Path)) + overhead
	}
	return size
}

// add appends f to the queue. Every fileBlockSize files are compressed into a block.
func (q *fileQueue) add(f result.OrphanFile) {
	q.tail = append(q.tail, f)
	q.count++
	q.size += unpackedSize(f)
	if len(q.tail) < fileBlockSize {
		return
	}

	block := q.pack(q.tail)
	q.size += int64(len(block)) - unpackedSize(q.tail...)
	q.blocks = append(q.blocks, block)
	q.tail = q.tail[:0]
}

// takeBlock removes and returns the first fileBlockSize files, or all files if there are fewer.
func (q *fileQueue) takeBlock() []result.OrphanFile {
	if len(q.blocks) == 0 {
		files := q.tail
		*q = fileQueue{}
		return files
	}

	block := q.blocks[0]
	q.blocks[0] = nil
	q.blocks = q.blocks[1:]
	q.count -= fileBlockSize
	q.size -= int64(len(block))
	return unpackFiles(block)
}

// all yields the files in order.
func (q *fileQueue) all(yield func(result.OrphanFile) bool) {
	for _, block := range q.blocks {
		for _, f := range unpackFiles(block) {
			if !yield(f) {
				return
			}
		}
	}
	slices.Values(q.tail)(yield)
}

// fileSizes holds the sizes of files in bytes, by path.
type fileSizes map[string]int64

// paths returns the paths of all files, sorted.
func (s fileSizes) paths() []string { return slices.Sorted(maps.Keys(s)) }

// sum returns the total size of the files at paths. A file of unknown size counts as empty.
func (s fileSizes) sum(paths []string) (bytes int64) {
	for _, p := range paths {
		bytes += max(s[p], 0)
	}
	return bytes
}

// chunks yields the paths and sizes of the queued files for which include returns true, at most maxUnpackedFiles at a
// time. It leaves the queue unchanged.
func (q *fileQueue) chunks(include func(path string) bool) iter.Seq[fileSizes] {
	return func(yield func(fileSizes) bool) {
		chunk := fileSizes{}
		remaining := q.count
		for f := range q.all {
			remaining--
			if include(f.Path) {
				chunk[f.Path] = f.Bytes
			}
			if len(chunk) == maxUnpackedFiles || (remaining == 0 && len(chunk) > 0) {
				if !yield(chunk) {
					return
				}
				chunk = fileSizes{}
			}
		}
	}
}

// removeFunc removes the files for which remove returns true, and returns their number. It calls remove exactly once
// for each file, so remove may have side effects.
func (q *fileQueue) removeFunc(remove func(result.OrphanFile) bool) int {
	var kept fileQueue
	before := q.count
	for q.count > 0 {
		for _, f := range slices.DeleteFunc(q.takeBlock(), remove) {
			kept.add(f)
		}
	}
	*q = kept
	return before - q.count
}

// sortIfShort sorts the queue by path, unless it has more than maxUnpackedFiles files. Sorting needs all files
// uncompressed in memory.
func (q *fileQueue) sortIfShort() {
	if q.count > maxUnpackedFiles {
		return
	}

	files := slices.SortedFunc(q.all, func(a, b result.OrphanFile) int { return strings.Compare(a.Path, b.Path) })
	*q = fileQueue{}
	for _, f := range files {
		q.add(f)
	}
}

// pack returns files as one compressed block, which unpackFiles decodes. Each file is encoded as four varints and its
// path. The varints are its size, the seconds and nanoseconds of its modification time, and the length of its path.
func (q *fileQueue) pack(files []result.OrphanFile) []byte {
	raw := make([]byte, 0, unpackedSize(files...))
	for _, f := range files {
		for _, n := range [...]int64{f.Bytes, f.Modified.Unix(), int64(f.Modified.Nanosecond()), int64(len(f.Path))} {
			raw = binary.AppendVarint(raw, n)
		}
		raw = append(raw, f.Path...)
	}

	if q.encoder == nil {
		// Only invalid options cause an error.
		q.encoder, _ = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(128<<10))
	}
	return bytes.Clone(q.encoder.EncodeAll(raw, nil)) // The copy has no spare capacity.
}

// unpackFiles decodes a block of exactly fileBlockSize files that fileQueue.pack has returned. It panics if the block
// is corrupt.
func unpackFiles(block []byte) []result.OrphanFile {
	decoder, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)) // Only invalid options cause an error.
	defer decoder.Close()
	raw, err := decoder.DecodeAll(block, nil)
	if err != nil {
		panic(fmt.Sprintf("a queue of files is corrupt in memory: %v", err))
	}

	next := func() int64 {
		n, width := binary.Varint(raw)
		raw = raw[width:]
		return n
	}
	files := make([]result.OrphanFile, fileBlockSize)
	for i := range files {
		size := next()
		seconds := next()
		nanoseconds := next()
		length := next()
		files[i] = result.OrphanFile{Path: string(raw[:length]), Bytes: size, Modified: time.Unix(seconds, nanoseconds).UTC()}
		raw = raw[length:]
	}
	return files
}
