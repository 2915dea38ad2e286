package parquet

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sort"
	"sync"

	arrowparquet "github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/metadata"
)

// maxPendingHeaderBytes exceeds the size of the largest page header that arrow-go accepts.
const maxPendingHeaderBytes = 16 << 20

// ChecksumReader is a Parquet file for arrow-go, which ignores page checksums. It follows the pages of
// each column chunk as they are read, and fails the read that completes a corrupt page. It is safe for
// concurrent use if its source is.
type ChecksumReader struct {
	arrowparquet.ReaderAtSeeker

	chunks []*chunkVerifier // by start
}

// NewChecksumReader returns a reader for the file src, which has the given footer.
func NewChecksumReader(src arrowparquet.ReaderAtSeeker, footer *metadata.FileMetaData) *ChecksumReader {
	r := &ChecksumReader{ReaderAtSeeker: src}
	for _, group := range footer.RowGroups {
		for _, c := range group.Columns {
			if m := c.MetaData; m != nil && m.TotalCompressedSize > 0 {
				start := (&ColumnMetaData{DataPageOffset: m.DataPageOffset, DictionaryOffset: m.DictionaryPageOffset}).Start()
				r.chunks = append(r.chunks, &chunkVerifier{path: m.PathInSchema, start: start, next: start, end: start + m.TotalCompressedSize})
			}
		}
	}
	slices.SortFunc(r.chunks, func(a, b *chunkVerifier) int { return cmp.Compare(a.start, b.start) })
	return r
}

// ReadAt implements io.ReaderAt. The error for a corrupt page wraps ErrChecksum and names the column.
func (r *ChecksumReader) ReadAt(p []byte, off int64) (int, error) {
	n, err := r.ReaderAtSeeker.ReadAt(p, off)

	first := sort.Search(len(r.chunks), func(i int) bool { return r.chunks[i].start > off }) - 1
	for _, c := range r.chunks[max(0, first):] {
		if c.start >= off+int64(n) {
			break
		}
		if err := c.observe(r.ReaderAtSeeker, p[:n], off); err != nil {
			return 0, fmt.Errorf("column %s: %w", arrowparquet.ColumnPath(c.path), err)
		}
	}
	return n, err //nolint:wrapcheck // io.EOF must not be wrapped.
}

// chunkVerifier verifies the pages of a column chunk, which it receives in pieces of any size. It leaves
// invalid page headers to the decoder.
type chunkVerifier struct {
	path       []string
	start, end int64

	mu      sync.Mutex
	next    int64       // file offset of the next piece
	pending []byte      // an incomplete page header
	header  *PageHeader // of the page whose body is incomplete
	left    int         // missing bytes of that body
	sum     uint32
	err     error
}

// observe verifies the chunk up to the end of p, which was read from src at off.
func (c *chunkVerifier) observe(src io.ReaderAt, p []byte, off int64) error {
	if off >= c.end {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.err == nil && c.next < off { // The reader skipped bytes.
		_, c.err = io.Copy(c, io.NewSectionReader(src, c.next, off-c.next))
	}
	if end := min(c.end, off+int64(len(p))); c.err == nil && off <= c.next && c.next < end {
		_, c.err = c.Write(p[c.next-off : end-off])
	}
	return c.err
}

// Write verifies the next piece of the chunk.
func (c *chunkVerifier) Write(piece []byte) (int, error) {
	c.next += int64(len(piece))
	rest := piece
	if len(c.pending) > 0 {
		c.pending = append(c.pending, piece...)
		rest, c.pending = c.pending, nil
	}

	for len(rest) > 0 {
		if c.header == nil {
			h, n, err := ReadPageHeader(rest)
			if err != nil || h.Compressed < 0 {
				c.pending = slices.Clone(rest[:min(len(rest), maxPendingHeaderBytes)])
				break
			}
			c.header, c.left, c.sum, rest = h, int(h.Compressed), 0, rest[n:]
		}

		body := rest[:min(len(rest), c.left)]
		if c.header.CRC != nil {
			c.sum = crc32.Update(c.sum, crc32.IEEETable, body)
		}
		if c.left, rest = c.left-len(body), rest[len(body):]; c.left > 0 {
			break
		}
		if c.header.CRC != nil && c.sum != *c.header.CRC {
			return 0, ErrChecksum
		}
		c.header = nil
	}
	return len(piece), nil
}
