package engine

import (
	"context"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/parquet/audit"
	"compactor/internal/planner"
)

// RowReader reads which rows of data files are deleted, and the hashes of whole rows, within Options.Memory. It uses
// package audit. Call Open first. It is not safe for concurrent use.
type RowReader struct {
	rewriter *Rewriter
	auditor  auditor
}

// NewRowReader returns a RowReader that draws on the memory of r.
func (r *Rewriter) NewRowReader() *RowReader { return &RowReader{rewriter: r.forGroups(1)} }

// Open makes r read the files of tbl.
func (r *RowReader) Open(ctx context.Context, tbl *table.Table) (err error) {
	r.auditor, err = r.rewriter.newAuditor(ctx, datafile.NewSource(tbl))
	return err
}

// DeletedRows returns the rows of files that their deletes remove, by path.
func (r *RowReader) DeletedRows(ctx context.Context, files []snapshot.File) (map[string]*deletefile.Bitmap, error) {
	return r.rewriter.auditDeletedRows(ctx, r.auditor, files, nil)
}

// InPasses calls match once for each pass that is needed to hold the hashes of the given number of rows. Rows are hashed as
// schema presents them. files are the files that match reads.
//
// At 64 bytes each, 10 million rows need 610 MiB, so they take four passes if only 175 MiB are available.
func (r *RowReader) InPasses(ctx context.Context, schema *iceberg.Schema, files []snapshot.File, rows int64, match func(RowScanner) error) error {
	keyMemory := max(minKeyMemory, min(keyBytes*rows, r.rewriter.groupShare()/2))

	return r.rewriter.withScanPool(ctx, keyMemory, max(keyReadBytes, largestRowGroup(planner.Group{Files: files})), func(pool *parallel.Pool) error {
		scanner := RowScanner{auditor: r.auditor, passes: uint64(1 + rows*keyBytes/(keyMemory+1))}
		scanner.auditor.opts.Schema = schema
		scanner.auditor.opts.Pool = pool
		for scanner.pass = range scanner.passes {
			if err := match(scanner); err != nil {
				return err
			}
		}
		return nil
	})
}

// RowScanner reads the hashes of whole rows. If the hashes that the caller keeps do not fit in memory, they are divided
// among several passes, and a RowScanner yields those of one pass.
type RowScanner struct {
	auditor auditor

	pass, passes uint64
}

// Scan calls visit with the position and the hash of each row of f that belongs to the pass. The calls are serialized,
// but not ordered.
func (r RowScanner) Scan(ctx context.Context, f snapshot.File, visit func(pos int64, row audit.Key)) error {
	var mu sync.Mutex
	return r.auditor.open(f, func(file *audit.File, e audit.Entry) error {
		return file.Rows(ctx, e, func(first int64, rows []audit.Key) {
			mu.Lock()
			defer mu.Unlock()
			for i, row := range rows {
				if row[0]%r.passes == r.pass {
					visit(first+int64(i), row)
				}
			}
		})
	})
}

// AddedDeletes returns the deletes in after that are not in before.
func AddedDeletes(before, after snapshot.Applied) snapshot.Applied {
	known := deleteKeys(snapshot.Files(before.Entries()))
	isKnown := func(e *snapshot.Entry) bool {
		_, found := slices.BinarySearch(known, deleteKeys([]iceberg.DataFile{e.File})[0])
		return found
	}
	if after.Vector != nil && isKnown(after.Vector) {
		after.Vector = nil
	}
	after.Positional = slices.DeleteFunc(slices.Clone(after.Positional), isKnown)
	after.Equality = slices.DeleteFunc(slices.Clone(after.Equality), isKnown)
	return after
}
