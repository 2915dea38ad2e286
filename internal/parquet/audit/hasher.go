package audit

import (
	"context"
	"fmt"
	"io"
	"slices"
)

// Hasher hashes the input of a rewrite one row group at a time, while the rewrite has that row group in memory. The
// checksums of all row groups add up to that of [File.AddRows], less what is recorded in Entry.Unchanged. A Hasher is
// safe for concurrent use if the file's source is.
type Hasher struct {
	file *File
	rows *rowHasher
}

// RowGroup selects a row group for a Hasher, and tells what the rewrite has done with it.
type RowGroup struct {
	// Index counts all row groups in the footer, including empty ones.
	Index int
	// Loaded has parts of the file that are in memory. Anything else is read from Source, or from the
	// file's own source if that is nil.
	Loaded []Extent
	Source io.ReaderAt
	// IsMoved, if not nil, reports whether the rewrite has moved a page. It receives the page's body within Loaded.
	IsMoved func(body []byte) bool
	// BecamePage, if not nil, reports whether the rewrite has moved a dictionary as a PLAIN page. It receives the body of
	// the dictionary page, and is used only together with IsMoved.
	BecamePage func(dictionary []byte) bool
	// CopiedFrom is the path of the file if the object store copies the row group, and otherwise empty.
	CopiedFrom string
	// Reserve, if not nil, replaces the functions of Options.
	Reserve Reserve
	// Handover, if not nil, has hashed some chunks already. It cannot be used afterward.
	Handover *Handover
}

// NewHasher returns a Hasher for the fields of Options.Schema.
func (f *File) NewHasher(e Entry) (_ *Hasher, err error) {
	defer recoverAsCorrupt(&err)
	rows, err := f.newRowHasher(e)
	return &Hasher{file: f, rows: rows}, err
}

// Sum returns the checksum of the rows of a row group that are not deleted.
func (h *Hasher) Sum(ctx context.Context, rg RowGroup) (sum Checksum, err error) {
	defer recoverAsCorrupt(&err)
	f := *h.file
	f.loaded = rg.Loaded
	if rg.Source != nil {
		f.src = rg.Source
	}
	if rg.Reserve != nil {
		f.opts.ReserveChunk, f.opts.ReservePages, f.opts.ReserveRows = rg.Reserve, rg.Reserve, rg.Reserve
	}
	group, found := slices.BinarySearch(f.storedIndexes, rg.Index)
	if !found {
		return sum, corruptf("row group %d has no rows", rg.Index)
	}

	rows := rg.Handover.take()
	if rows == nil {
		if rows, _, err = h.rows.forRowGroup(&f, group); err != nil {
			return sum, fmt.Errorf("row group %d: %w", rg.Index, err)
		}
	}
	defer rows.release()

	rows.emit = func(_ int, first int64, lanes [][]uint64) error {
		part, err := rows.entry.sumRows(first, lanes[0])
		sum.Add(part)
		return err
	}
	if err := f.hashRowGroup(ctx, group, rows, rg); err != nil {
		return sum, fmt.Errorf("row group %d: %w", rg.Index, err)
	}
	return sum, nil
}
