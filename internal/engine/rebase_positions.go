package engine

import (
	"context"
	"fmt"
	"slices"

	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
)

// deletions holds the rows that position deletes and deletion vectors remove, by data file path.
type deletions map[string]fileDeletions

type fileDeletions struct {
	keys []string // sorted keys of the delete files
	rows *deletefile.Bitmap
}

// update reads the deletes of files that d does not reflect yet, and reports whether there were any.
// On error, d is unchanged.
func (d deletions) update(ctx context.Context, storage iceio.IO, files []snapshot.File) (updated bool, err error) {
	next := make(deletions)
	var unread []snapshot.File
	for _, f := range files {
		path := f.Data.FilePath()
		previous := d[path]
		keys := deleteKeys(snapshot.Files(f.Applied.PositionBased()))
		if previous.rows != nil && slices.Equal(keys, previous.keys) {
			continue
		}

		// Position deletes accumulate. If all earlier files still apply, read only the new files.
		next[path] = fileDeletions{keys: keys}
		anyRemoved := slices.ContainsFunc(previous.keys, func(name string) bool { return !slices.Contains(keys, name) })
		if f.Applied.Vector == nil && !anyRemoved {
			next[path] = fileDeletions{keys, previous.rows}
			f.Applied.Positional = slices.DeleteFunc(slices.Clone(f.Applied.Positional), func(e *snapshot.Entry) bool { return slices.Contains(previous.keys, e.Path()) })
		}
		unread = append(unread, f)
	}

	read, err := readDeletedRows(ctx, storage, unread, auditDeletes)
	if err != nil {
		return false, err
	}

	for path, entry := range next {
		if entry.rows != nil {
			read[path] = read[path].With(entry.rows.Positions())
		}
		d[path] = fileDeletions{entry.keys, read[path]}
	}
	return len(next) > 0, nil
}

// knowsPositions reports whether it is known which input rows were written, and in which order.
func (res *Result) knowsPositions() bool {
	return (res.ordered || res.permutation != nil) && (!hasEqualityDeletes(res.Group) || res.dropped != nil)
}

// readOriginalDeletes sets deletedAtRead on first use.
func (res *Result) readOriginalDeletes(ctx context.Context, storage iceio.IO) error {
	if res.deletedAtRead != nil {
		return nil
	}
	original := make(deletions)
	if _, err := original.update(ctx, storage, res.Group.Files); err != nil {
		return changedErrorf("the original delete files can no longer be read: %v", err)
	}
	res.deletedAtRead = original
	return nil
}

// newlyDeletedRows returns the written rows that were deleted after the inputs were read. Rows are
// numbered from 0 across all inputs, not counting the rows that the rewrite dropped.
func (res *Result) newlyDeletedRows(current deletions) ([]int64, error) {
	var numbers []int64
	var written, newDeletes, alreadyDropped int64
	for _, f := range res.Group.Files {
		path := f.Data.FilePath()
		before, after := res.deletedAtRead[path].rows, current[path].rows
		dropped := before
		if res.dropped != nil {
			dropped = res.dropped[path]
		}
		if before.Equal(after) {
			written += f.Data.Count() - dropped.Count
			continue
		}

		newDeletes += after.Count - before.Count
		for pos := range f.Data.Count() {
			wasDeleted := before.Contains(pos)
			isDeleted := after.Contains(pos)
			wasDropped := dropped.Contains(pos)
			newlyDeleted := isDeleted && !wasDeleted
			switch {
			case wasDeleted && !isDeleted: // The row is live again, but the outputs lack it.
				return nil, changedErrorf("deleted rows of data file %s were restored", path)
			case newlyDeleted && wasDropped: // An equality delete had already removed the row.
				alreadyDropped++
			case newlyDeleted:
				numbers = append(numbers, written)
			}
			if !wasDropped {
				written++
			}
		}
	}

	// A numbering error would delete the wrong rows, so check both totals.
	want := newDeletes - alreadyDropped
	if int64(len(numbers)) != want || written != res.RowsOut {
		return nil, fmt.Errorf("%w: found %d of %d concurrently deleted rows; the output row count is %d, expected %d",
			outcome.ErrIntegrity, len(numbers), want, res.RowsOut, written)
	}
	return numbers, nil
}

// outputPositions returns the output positions of the rows deleted after the inputs were read.
func (res *Result) outputPositions(current deletions) (deletefile.Positions, error) {
	numbers, err := res.newlyDeletedRows(current)
	if err != nil {
		return nil, err
	}
	if res.permutation != nil {
		if numbers, err = res.permutation.outputRows(numbers); err != nil {
			return nil, err
		}
	}

	// The numbers ascend, and the outputs hold consecutive ranges of them.
	out := make(deletefile.Positions)
	first := int64(0)
	for _, df := range res.Outputs {
		end := first + df.Count()
		n, _ := slices.BinarySearch(numbers, end)
		for _, row := range numbers[:n] {
			out[df.FilePath()] = append(out[df.FilePath()], row-first)
		}
		numbers = numbers[n:]
		first = end
	}
	return out, nil
}
