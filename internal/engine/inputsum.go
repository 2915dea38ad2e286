package engine

import (
	"context"
	"fmt"
	"io"
	"reflect"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/audit"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
)

// usualHashBytes is the memory that a worker may use to hash an input row group without reserving it.
const usualHashBytes = 16 << 20

// inputSum is what a rewrite has learned about the inputs of a group while it had them in memory. With it, the outputs
// can be verified without downloading the inputs again.
type inputSum struct {
	// checksum covers the rows that are not deleted, except for the values in unchanged.
	checksum audit.Checksum
	// unchanged has the pages that were moved, and the column chunks that were copied server-side. It is nil if the rows
	// were sorted.
	unchanged *audit.Unchanged
	// copies has the ranges that the object store was told to copy, by output path.
	copies map[string][]audit.Copy
	// deletedRows has the number of deleted rows by input path, as auditDeletedRows has confirmed it.
	deletedRows map[string]int64
}

// inputHasher computes the inputSum of one attempt to rewrite a group. It decodes the bytes that the inputReader has
// downloaded with package audit, so it shares only those bytes and their decompression with the writer. It is safe for concurrent
// use.
type inputHasher struct {
	auditor auditor
	share   *resourceShare
	faults  Faults
	rows    map[string]inputRows // by path
	// readsSources makes the hasher download the sources of the row groups that the object store copies. Otherwise
	// those row groups are read only in the outputs.
	readsSources bool

	mu     sync.Mutex
	sum    inputSum
	hashed map[rowGroupID]bool
}

// rowGroupID identifies a row group by the path of its file and its index there.
type rowGroupID struct {
	path  string
	index int
}

// inputRows tells a checksum which rows of an input file count, and where they belong.
type inputRows struct {
	deleted *deletefile.Bitmap
	// numbering is nil if the outputs may have the rows in any order.
	numbering *audit.Numbering
}

// numberRows returns the inputRows of files by path, given their deleted rows. If isNumbered is set, the other rows are
// numbered from 0 across all files, as a permutation numbers them.
func numberRows(files []snapshot.File, deleted map[string]*deletefile.Bitmap, isNumbered bool) map[string]inputRows {
	out := make(map[string]inputRows, len(files))
	var first int64
	for _, f := range files {
		rows := inputRows{deleted: deleted[f.Data.FilePath()]}
		if isNumbered {
			rows.numbering = &audit.Numbering{First: first}
		}
		out[f.Data.FilePath()] = rows
		first += f.Data.Count() - rows.deleted.Count
	}
	return out
}

// describe returns e with the deleted rows and the numbering of r.
func (r inputRows) describe(e audit.Entry) audit.Entry {
	e.Deleted = r.deleted
	e.Numbering = r.numbering
	return e
}

// newInputHasher returns the inputHasher of w, which must be prepared. deleted has the rows that auditDeletedRows
// has confirmed.
func newInputHasher(w *groupWriter, a auditor, deleted map[string]*deletefile.Bitmap) *inputHasher {
	h := &inputHasher{
		auditor: a.forGroup(w.group), share: w.share, faults: w.rewriter.faults, readsSources: w.rewriter.opts.Verify, hashed: make(map[rowGroupID]bool),
		rows: numberRows(w.group.Files, deleted, !w.isSorted() || w.permutation != nil),
	}
	if !w.isSorted() {
		h.sum.unchanged = &audit.Unchanged{}
	}
	h.sum.deletedRows = make(map[string]int64, len(deleted))
	for path, rows := range deleted {
		h.sum.deletedRows[path] = rows.Count
	}
	return h
}

// forFile returns a function that parses the footer of the input f on its first call. file is the writer's view of f,
// and supplies only the bytes at its end.
func (h *inputHasher) forFile(f snapshot.File, file *splice.File) func() (*audit.Hasher, error) {
	o := h.auditor.opts
	o.Tail = file.Tail()
	size := file.Size()
	return sync.OnceValues(func() (*audit.Hasher, error) {
		opened, err := audit.Open(reopeningReader{h.auditor, f}, size, o)
		if err != nil {
			return nil, err
		}
		e := h.rows[f.Data.FilePath()].describe(h.auditor.entryOf(f))
		e.Unchanged = h.sum.unchanged
		return opened.NewHasher(e)
	})
}

// reopeningReader opens an input file for each read. It is rarely used, because package audit needs the same columns
// as the writer, except that it may choose another sibling to locate a missing nested field.
type reopeningReader struct {
	auditor auditor
	file    snapshot.File
}

func (r reopeningReader) ReadAt(p []byte, off int64) (n int, err error) {
	err = r.auditor.withFile(r.file.Data, func(in io.ReaderAt, _ int64) (err error) {
		n, err = in.ReadAt(p, off)
		return err //nolint:wrapcheck // The caller adds the path.
	})
	return n, err
}

// addCopied adds a row group that the object store copies. Its file must still be open.
func (h *inputHasher) addCopied(ctx context.Context, rg inputRowGroup) error {
	claims := audit.RowGroup{Source: rg.input.source}
	if !h.readsSources {
		claims.CopiedFrom = rg.File.Path
	}
	return h.add(ctx, rg, claims)
}

// addLoaded adds row groups that are in memory, several at once. moved has the pages that the writer has moved from
// them.
func (h *inputHasher) addLoaded(ctx context.Context, rowGroups []inputRowGroup, moved []movedPages) error {
	has := func(key uint64) bool { return slices.ContainsFunc(moved, func(m movedPages) bool { return m[key] }) }
	return parallel.ForEach(ctx, int(h.share.workers.Size()), rowGroups, func(ctx context.Context, _ int, rg inputRowGroup) error {
		// A writer that changed its input would pass the change on to both checksums.
		if hashLoaded(rg.RowGroup) != rg.loadedHash {
			return fmt.Errorf("%w: the bytes of %s changed in memory during the rewrite", outcome.ErrIntegrity, rg.File.Path)
		}

		hashed, release := rg.handover.end()
		defer release()
		return h.add(ctx, rg, audit.RowGroup{
			Loaded:     loadedExtents(rg.RowGroup),
			Handover:   hashed,
			IsMoved:    func(body []byte) bool { return has(addressOf(body)) },
			BecamePage: func(dictionary []byte) bool { return has(endingOf(dictionary)) },
		})
	})
}

// add hashes a row group on one of the group's workers.
func (h *inputHasher) add(ctx context.Context, rg inputRowGroup, claims audit.RowGroup) error {
	if err := h.share.workers.Acquire(ctx, 1); err != nil {
		return err
	}
	defer h.share.workers.Release(1)
	memory := hashMemory{pages: h.share.pages, limit: h.auditor.opts.ReservePages}
	defer memory.release()

	claims.Index = rg.Index
	claims.Reserve = func(bytes int64) (func(), error) { return memory.reserve(ctx, bytes) }
	var sum audit.Checksum
	hasher, err := rg.input.hasher()
	if err == nil {
		sum, err = hasher.Sum(ctx, claims)
	}
	if err != nil {
		return markUnreadable(parquet.InFile(rg.File.Path, err))
	}

	// The row count check shows that no row group is missing, provided that none takes the place of another.
	h.mu.Lock()
	defer h.mu.Unlock()
	id := rowGroupID{rg.File.Path, rg.Index}
	if h.hashed[id] {
		return fmt.Errorf("%w: row group %d of %s was read twice", outcome.ErrIntegrity, id.index, id.path)
	}
	h.hashed[id] = true
	h.sum.checksum.Add(sum)
	return nil
}

// hashMemory charges the buffers for hashing one row group to the group's memory for large pages, once they exceed
// usualHashBytes.
type hashMemory struct {
	pages      *parallel.Semaphore
	limit      audit.Reserve // rejects a buffer that is too large
	used, held int64
}

// reserve implements audit.Reserve. It holds nothing while it waits, so that workers cannot deadlock.
func (m *hashMemory) reserve(ctx context.Context, bytes int64) (release func(), err error) {
	if _, err := m.limit(bytes); err != nil {
		return nil, err
	}
	m.used += bytes
	if needed := min(m.used, m.pages.Size()); m.used > usualHashBytes && needed > m.held {
		m.release()
		if err := column.AcquirePageMemory(ctx, m.pages, needed); err != nil {
			return nil, err
		}
		m.held = needed
	}
	return func() { m.used -= bytes }, nil
}

func (m *hashMemory) release() {
	m.pages.Release(m.held)
	m.held = 0
}

// hashLoaded returns a hash of the bytes that a row group has in memory.
func hashLoaded(rg splice.RowGroup) (hash uint64) {
	for _, data := range rg.Loaded() {
		hash += xxh3.Hash(data)
	}
	return hash
}

// movedPages identifies the pages that were moved into output chunks, by the addressOf and the endingOf their bodies.
type movedPages map[uint64]bool

// addressOf identifies a page that is moved as it is. It is not copied in memory, so it has the same address in the input
// and the output. Unlike a pointer, an address does not keep that input from being collected.
func addressOf(body []byte) uint64 { return uint64(reflect.ValueOf(body).Pointer()) }

// endingOf identifies a dictionary that is moved as a PLAIN page, which changes only the start of its body.
func endingOf(body []byte) uint64 {
	const endingBytes = 256
	return xxh3.Hash(body[max(0, len(body)-endingBytes):])
}

// copyRecorder passes the bytes of an output file on to the object store, and records the ranges that it is told to
// copy. It relies on none of the writer's offsets.
type copyRecorder struct {
	file   io.Writer
	size   int64
	copies []audit.Copy
}

func (r *copyRecorder) Write(p []byte) (int, error) {
	n, err := r.file.Write(p)
	r.size += int64(n)
	return n, err //nolint:wrapcheck // The caller adds the path.
}

// CopyRange implements splice.RangeCopier.
func (r *copyRecorder) CopyRange(path, version string, off, n int64) error {
	r.copies = append(r.copies, audit.Copy{At: r.size, Path: path, Offset: off, Length: n})
	r.size += n
	return r.file.(splice.RangeCopier).CopyRange(path, version, off, n)
}
