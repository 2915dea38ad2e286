package engine

import (
	"context"
	"strings"
	"sync"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
)

// deleteReaders is the number of position delete files or Puffin files that are decoded concurrently. It is low because
// each may take several megabytes of memory. The read-ahead cache hides the latency of the downloads instead.
const deleteReaders = 8

// deleteReader is a pair of functions that read position delete files and deletion vectors. A rewrite and its checks
// use different pairs, writerDeletes and auditDeletes, so that a bug in one shows as a mismatch.
type deleteReader struct {
	// positions visits each record of a position delete file.
	positions deletefile.Reader
	// vectors adds the rows of each deletion vector to the bitmap with the same index. The vectors share a Puffin file.
	vectors func(storage iceio.IO, vectors []iceberg.DataFile, bitmaps ...*deletefile.Bitmap) error
}

// A rewrite applies deletes with writerDeletes, and its checks use auditDeletes. The two are separate implementations,
// so that a bug in one shows as a mismatch.
var (
	writerDeletes = deleteReader{deletefile.ScanPositions, deletefile.AddVectors}
	auditDeletes  = deleteReader{deletefile.ReadPositions, deletefile.AddVectorBlobs}
)

// readDeletedRows returns the rows that position deletes and deletion vectors remove from files, by data file path.
// Every file has a bitmap, which may be empty. Equality deletes are ignored. read is normally writerDeletes or
// auditDeletes.
func readDeletedRows(ctx context.Context, storage iceio.IO, files []snapshot.File, read deleteReader) (map[string]*deletefile.Bitmap, error) {
	type target struct {
		sync.Mutex
		*deletefile.Bitmap
		applied snapshot.Applied
	}

	out := make(map[string]*deletefile.Bitmap)
	targets := make(map[string]*target) // by data file path
	for _, f := range files {
		rows := &target{Bitmap: deletefile.NewBitmap(f.Data.Count()), applied: f.Applied}
		targets[f.Data.FilePath()] = rows
		out[f.Data.FilePath()] = rows.Bitmap
	}

	if err := readVectors(ctx, storage, files, out, read); err != nil {
		return nil, err
	}

	// Read each position delete file once. Several can add to the same bitmap concurrently, hence the lock.
	positions := snapshot.PositionDeletesOf(files)
	return out, parallel.ForEach(ctx, deleteReaders, positions.Distinct, func(ctx context.Context, _ int, d *snapshot.Entry) error {
		deletes := d.Path()

		// Delete files are sorted by path, so one lookup serves many rows.
		var lastPath string
		var rows *target
		return read.positions(ctx, storage, deletes, func(path string, pos int64) {
			if path != lastPath {
				lastPath = strings.Clone(path)
				rows = targets[path]
				if rows != nil && !positions.Applies(deletes, rows.applied) { // A delete file may name any data file.
					rows = nil
				}
			}
			if rows != nil {
				rows.Lock()
				defer rows.Unlock()
				rows.Add(pos)
			}
		})
	})
}

// readVectors adds the deletion vectors of files to deleted. It opens each Puffin file once.
func readVectors(ctx context.Context, storage iceio.IO, files []snapshot.File, deleted map[string]*deletefile.Bitmap, read deleteReader) error {
	var paths []string
	vectors := make(map[string][]iceberg.DataFile)
	bitmaps := make(map[string][]*deletefile.Bitmap)
	for _, f := range files {
		if f.Applied.Vector == nil {
			continue
		}
		path := f.Applied.Vector.Path()
		if vectors[path] == nil {
			paths = append(paths, path)
		}
		vectors[path] = append(vectors[path], f.Applied.Vector.File)
		bitmaps[path] = append(bitmaps[path], deleted[f.Data.FilePath()])
	}

	return parallel.ForEach(ctx, deleteReaders, paths, func(_ context.Context, _ int, path string) error {
		return read.vectors(storage, vectors[path], bitmaps[path]...)
	})
}

// positionDeletes returns the distinct position delete files that apply to files.
func positionDeletes(files []snapshot.File) []*snapshot.Entry {
	return snapshot.PositionDeletesOf(files).Distinct
}

// deletesForPath returns those of deletes that may reference the data file at path. deletes are position delete files
// or deletion vectors. The result lets readDeletedRows read delete files that are not in a snapshot yet.
func deletesForPath(deletes []iceberg.DataFile, path string) (out snapshot.Applied) {
	for _, d := range deletes {
		if target := deletefile.Target(d); target != "" && target != path {
			continue
		}
		if table.IsDeletionVector(d) {
			out.Vector = &snapshot.Entry{File: d}
		} else {
			out.Positional = append(out.Positional, &snapshot.Entry{File: d})
		}
	}
	return out
}
