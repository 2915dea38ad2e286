package engine

import (
	"errors"
	"sync"

	"compactor/internal/parquet/audit"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
)

// rowHashBytes is the size of the hash of a row.
const rowHashBytes = 8

var errUnusualPages = errors.New("the pages need more than the usual memory")

// handover lets the writer use the pages of an input row group that package audit decompresses; see audit.Handover. It starts
// when the writer first decodes a chunk, and only if the group has the memory to keep the hashes of the rows until they are
// written. It never waits for memory. It is safe for concurrent use.
type handover struct {
	hasher   *inputHasher
	rowGroup splice.RowGroup
	input    *inputFile

	once     sync.Once
	started  *audit.Handover // nil if it could not start
	reserved int64           // from resourceShare.hashes
}

// open implements splice.RowGroup.OpenContents.
func (h *handover) open(leaf int) column.Contents {
	h.once.Do(h.start)
	if h.started == nil {
		return nil
	}
	chunk := h.started.Open(leaf)
	if chunk == nil {
		return nil
	}
	if hook := h.hasher.faults.AfterHandover; hook != nil {
		return hook(chunk)
	}
	return chunk
}

func (h *handover) start() {
	// Package audit keeps its own parsed footer, and about as much again for the state of the columns.
	rg := h.rowGroup
	bytes := rowHashBytes*rg.StoredRows() + 2*rowGroupMetadataSize(rg.File)
	if !h.hasher.share.hashes.TryAcquire(bytes) {
		return
	}
	h.reserved = bytes

	hasher, err := h.input.hasher()
	if err != nil {
		return // inputHasher.add reports it.
	}
	h.started = hasher.NewHandover(audit.RowGroup{Index: rg.Index, Loaded: loadedExtents(rg), Reserve: reserveUsual})
}

// reserveUsual is an audit.Reserve that admits only what every worker has room for.
func reserveUsual(bytes int64) (release func(), _ error) {
	if bytes > usualHashBytes {
		return nil, errUnusualPages
	}
	return func() {}, nil
}

// end returns the hashes for audit.RowGroup.Handover, which may be nil. The caller must call release once it has used them.
func (h *handover) end() (_ *audit.Handover, release func()) {
	h.once.Do(func() {}) // It must not start anymore.
	return h.started, func() { h.hasher.share.hashes.Release(h.reserved) }
}

func loadedExtents(rg splice.RowGroup) (extents []audit.Extent) {
	for offset, data := range rg.Loaded() {
		extents = append(extents, audit.Extent{Offset: offset, Data: data})
	}
	return extents
}
