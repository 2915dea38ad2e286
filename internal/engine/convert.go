package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
)

const (
	// Without Options.Verify, keys are matched a second time for about minRecheckedRows of each
	// partition, and for at least one in maxRecheckStride files.
	minRecheckedRows = 1 << 20
	maxRecheckStride = 8
	// positionsPerWrite is the number of positions that are collected before they are written.
	positionsPerWrite = 1 << 19
)

// Conversion holds uncommitted position deletes or deletion vectors for the rows that equality deletes
// remove. It is not safe for concurrent use.
type Conversion struct {
	// Covered are the data files that do not need their equality deletes after the commit.
	Covered []snapshot.File
	// Unread are the other data files. Skipped has those that are unusable, and Failed the other errors.
	Unread  []snapshot.File
	Skipped []SkippedFile
	Failed  []error

	version int // format version of the table
	outputs []convertedFile
}

// convertedFile is a data file with a new delete file, which it may share with other data files.
type convertedFile struct {
	file    snapshot.File
	deletes iceberg.DataFile
}

// ConvertDeletes finds the rows that equality deletes remove from inputs, the result of
// [planner.NextConversion], and writes deletes for their positions. It reads only key columns.
//
// All new deletes are read back, and the keys of a sample of the files are matched a second time.
// With Options.Verify, the sample has all files, and column bounds rule out none. A mismatch wraps
// ErrIntegrity. The table is not changed. The caller must delete the files that are created
// through files and that it does not commit.
func (r *Rewriter) ConvertDeletes(ctx context.Context, tbl *table.Table, files *tableio.Files, inputs []snapshot.File) (_ *Conversion, err error) {
	matching := inputs
	if !r.opts.Verify {
		if matching, err = snapshot.MayMatchEqualityDeletes(ctx, tbl, inputs); err != nil {
			return nil, err
		}
	}
	partitions := splitByPartition(matching)
	out := &Conversion{version: tbl.Metadata().Version()}

	worker := r.forGroups(len(partitions))
	cache := worker.newRewriteCache(ctx, tbl, partitions)
	defer cache.Stop()

	var mu sync.Mutex
	unread := make(map[*snapshot.Entry]bool)
	err = parallel.ForEach(ctx, worker.opts.Parallel, partitions, func(ctx context.Context, _ int, g planner.Group) error {
		defer cache.Release(dataFiles(g)...)
		part, err := worker.convertPartition(ctx, tbl, files.WithCache(cache), g.Files)
		if errors.Is(err, outcome.ErrIntegrity) || ctx.Err() != nil {
			return errors.Join(err, context.Cause(ctx))
		}

		mu.Lock()
		defer mu.Unlock()
		for _, f := range g.Files {
			unread[f.Entry] = true
		}
		if err != nil {
			out.Failed = append(out.Failed, err)
			return nil
		}
		for _, f := range part.Covered {
			unread[f.Entry] = false
		}
		out.Skipped = append(out.Skipped, part.Skipped...)
		out.outputs = append(out.outputs, part.outputs...)
		return nil
	})
	if err != nil {
		return nil, err
	}

	for _, f := range inputs {
		if unread[f.Entry] {
			out.Unread = append(out.Unread, f)
		} else {
			out.Covered = append(out.Covered, f)
		}
	}
	return out, nil
}

// splitByPartition groups consecutive files of the same partition.
func splitByPartition(files []snapshot.File) (groups []planner.Group) {
	for i, f := range files {
		if i == 0 || f.Entry.Scope() != files[i-1].Entry.Scope() {
			groups = append(groups, planner.Group{})
		}
		last := &groups[len(groups)-1]
		last.Files = append(last.Files, f)
	}
	return groups
}

func (r *Rewriter) convertPartition(ctx context.Context, tbl *table.Table, files *tableio.Files, inputs []snapshot.File) (Conversion, error) {
	w, err := newConversionWriter(ctx, tbl, files)
	if err != nil {
		return Conversion{}, err
	}
	src := datafile.Source{Table: tbl, Files: files}
	skipped, err := findUnusable(ctx, src, inputs, nil)
	if err != nil {
		return Conversion{}, err
	}
	out := Conversion{Covered: withoutSkipped(inputs, skipped), Skipped: skipped}

	deleted, err := r.findDroppedRows(ctx, src, planner.Group{Files: out.Covered})
	for ; err != nil; deleted, err = r.findDroppedRows(ctx, src, planner.Group{Files: out.Covered}) {
		affected := affectedBy(err, out.Covered)
		if len(affected) == 0 {
			return out, err
		}
		out.Covered = withoutSkipped(out.Covered, affected)
		out.Skipped = append(out.Skipped, affected...)
	}
	if deleted == nil {
		return out, nil
	}

	a, err := r.newAuditor(ctx, src)
	if err == nil {
		_, err = r.auditDeletedRows(ctx, a, r.recheckSample(out.Covered), deleted)
	}
	if err == nil {
		out.outputs, err = w.write(ctx, out.Covered, deleted)
	}
	return out, err
}

// recheckSample returns evenly spaced files. It includes the oldest, to which all deletes apply.
func (r *Rewriter) recheckSample(files []snapshot.File) (sample []snapshot.File) {
	if r.opts.Verify {
		return files
	}

	var rows int64
	for _, f := range files {
		rows += f.Data.Count()
	}
	for chunk := range slices.Chunk(files, int(min(maxRecheckStride, 1+rows/minRecheckedRows))) {
		sample = append(sample, chunk[0])
	}
	return sample
}

// conversionWriter writes the delete files of a conversion.
type conversionWriter struct {
	tbl     *table.Table
	storage iceio.WriteFileIO
	vectors bool
}

func newConversionWriter(ctx context.Context, tbl *table.Table, files *tableio.Files) (conversionWriter, error) {
	storage, err := files.Open(ctx, tbl)
	if err != nil {
		return conversionWriter{}, err
	}
	return conversionWriter{tbl: tbl, storage: storage, vectors: tbl.Metadata().Version() >= 3}, nil
}

// write extends the position deletes of files, which share a partition, to all rows in deleted.
func (w conversionWriter) write(ctx context.Context, files []snapshot.File, deleted map[string]*deletefile.Bitmap) (outputs []convertedFile, err error) {
	existing, err := readDeletedRows(ctx, w.storage, files, writerDeletes)
	if err != nil {
		return nil, err
	}
	files = slices.DeleteFunc(slices.Clone(files), func(f snapshot.File) bool {
		return existing[f.Data.FilePath()].Equal(deleted[f.Data.FilePath()])
	})

	rows := make(deletefile.Positions)
	count := 0
	for i, f := range files {
		// A deletion vector supersedes the existing deletes, whereas a position delete file adds to them.
		path := f.Data.FilePath()
		rows[path] = deleted[path].Positions()
		if !w.vectors {
			rows[path] = slices.DeleteFunc(rows[path], existing[path].Contains)
		}
		count += cap(rows[path])
		if count < positionsPerWrite && i < len(files)-1 {
			continue
		}

		written, err := w.flush(ctx, files[len(outputs):i+1], rows)
		if err != nil {
			return nil, err
		}
		outputs = append(outputs, written...)
		rows = make(deletefile.Positions)
		count = 0
	}
	return outputs, w.readBack(ctx, outputs, deleted)
}

// flush writes rows, and returns one element for each of files.
func (w conversionWriter) flush(ctx context.Context, files []snapshot.File, rows deletefile.Positions) ([]convertedFile, error) {
	first := files[0].Entry
	partition := &planner.PartitionDeletes{Spec: *w.tbl.Metadata().PartitionSpecByID(first.Spec()), Data: []*snapshot.Entry{first}}
	partition.FileScoped = !property.HasPartitionGranularity(w.tbl) // Later plans then know which files have lost rows.
	added, err := (&deleteMerger{tbl: w.tbl, storage: w.storage}).write(ctx, partition, rows)
	if err != nil {
		return nil, err
	}

	fileScoped := make(map[string]int) // A partition-scoped file is the only one, at index 0.
	for i, df := range added {
		if ref := df.ReferencedDataFile(); ref != nil {
			fileScoped[*ref] = i
		}
	}
	outputs := make([]convertedFile, len(files))
	for i, f := range files {
		outputs[i] = convertedFile{f, added[fileScoped[f.Data.FilePath()]]}
	}
	return outputs, nil
}

// readBack checks that a reader finds exactly the deleted rows without the equality deletes.
func (w conversionWriter) readBack(ctx context.Context, outputs []convertedFile, deleted map[string]*deletefile.Bitmap) error {
	files := make([]snapshot.File, len(outputs))
	for i, o := range outputs {
		applied := deletesForPath([]iceberg.DataFile{o.deletes}, o.file.Data.FilePath())
		if applied.Vector == nil {
			applied.Positional = append(applied.Positional, o.file.Applied.Positional...)
		}
		files[i] = snapshot.File{Data: o.file.Data, Applied: applied}
	}

	written, err := readDeletedRows(ctx, w.storage, files, auditDeletes)
	if err != nil {
		return err
	}
	for path, rows := range written {
		if !rows.Equal(deleted[path]) {
			return fmt.Errorf("%w: the new deletes of data file %s differ from its equality deletes", outcome.ErrIntegrity, path)
		}
	}
	return nil
}
