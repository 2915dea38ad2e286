package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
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
	// minRecheckedRows and maxRecheckStride size the sample of data files in which a second implementation matches the
	// equality deletes again, to check a conversion. The sample has every nth file of a partition. n is 1 plus the
	// partition's rows divided by minRecheckedRows, but at most maxRecheckStride.
	minRecheckedRows = 1 << 20
	maxRecheckStride = 8
	// positionsPerWrite is the number of deleted positions that a conversion collects in memory before it writes them.
	positionsPerWrite = 1 << 19
)

// Conversion is the uncommitted result of [Rewriter.ConvertDeletes]: new position deletes or deletion vectors for the
// rows that equality deletes remove. [Conversion.Rebase] turns it into the changes of a commit. It is not safe for
// concurrent use.
type Conversion struct {
	// Covered are the data files that do not need their equality deletes after the commit.
	Covered []snapshot.File
	// Unread are the data files that could not be converted, and still need their equality deletes. Skipped lists those
	// for which the file or one of its delete files is missing, corrupt or unsupported. Failed has an error for each
	// partition that failed for another reason.
	Unread  []snapshot.File
	Skipped []SkippedFile
	Failed  []error

	// version is the table's format version when the deletes were converted. It determined whether they became position
	// delete files or deletion vectors, so the conversion cannot be committed after it has changed.
	version int
	outputs []convertedFile
}

// convertedFile pairs a data file with the delete file that a conversion wrote for it. Several data files may share one
// position delete file.
type convertedFile struct {
	file    snapshot.File
	deletes iceberg.DataFile
}

// ConvertDeletes finds the rows that equality deletes remove from inputs, and writes position deletes or deletion
// vectors for those rows. inputs is the result of [planner.NextConversion]. Of the data files, only the key columns are
// read, and none is rewritten.
//
// For example, a data file has the IDs 10 to 14 at positions 0 to 4. A position delete removes position 1, and equality
// deletes remove the IDs 11 and 13. In format version 2, the new position delete file lists only position 3. In version
// 3, the new deletion vector has positions 1 and 3, because it replaces the existing deletes.
//
// All new deletes are read back, and a second implementation repeats the matching for a sample of the files. A mismatch
// wraps outcome.ErrIntegrity. Other failures to convert a partition are reported in the Conversion. With
// Options.Verify, the sample has all files, and even files whose column bounds show that no key can match are read.
//
// The table is not changed. The caller must delete the files that are created through files and that it does not
// commit.
func (r *Rewriter) ConvertDeletes(ctx context.Context, tbl *table.Table, files *tableio.Files, inputs []snapshot.File) (_ *Conversion, err error) {
	// A file whose key bounds overlap those of none of its equality deletes loses no row, and need not be read.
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

	// Convert each partition on its own, so that an unreadable partition does not stop the others. A file counts as
	// unread unless its partition reports it as covered: removing its equality deletes would restore rows.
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

	// The files that the bounds ruled out are not in unread, so they count as covered.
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

// convertPartition does the work of ConvertDeletes for inputs, which share a partition. Files that are missing, corrupt
// or unsupported are left out and listed in Skipped. After an error, the result must not be used.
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

	// Match the keys. Corrupt pages show only now, so start over without the affected files until none fails.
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

	// A wrong match would delete a live row, and the equality deletes that could show it are about to be removed. An
	// independent implementation therefore repeats the matching for a sample before anything is written.
	a, err := r.newAuditor(ctx, src)
	if err == nil {
		_, err = r.auditDeletedRows(ctx, a, r.recheckSample(out.Covered), deleted)
	}
	if err == nil {
		out.outputs, err = w.write(ctx, out.Covered, deleted)
	}
	return out, err
}

// recheckSample selects the data files of a partition in which a second implementation matches the equality deletes
// again, to check a conversion. With Options.Verify, it selects all files. Otherwise they are evenly spaced: every
// fifth file of a partition with 5 million rows, for example. The sample includes the first file, which is the oldest,
// so every equality delete of the partition is checked against some file.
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
	storage *tableio.Storage
	vectors bool // write deletion vectors instead of position delete files
}

func newConversionWriter(ctx context.Context, tbl *table.Table, files *tableio.Files) (conversionWriter, error) {
	storage, err := files.Open(ctx, tbl)
	if err != nil {
		return conversionWriter{}, err
	}
	return conversionWriter{tbl: tbl, storage: storage, vectors: tbl.Metadata().Version() >= 3}, nil
}

// write writes new position deletes or deletion vectors for files, and reads them back. deleted has all rows that must
// then be deleted by position, by data file path. files must share a partition. The result has an element for each data
// file that needed new deletes, because its existing ones lack some of those rows.
func (w conversionWriter) write(ctx context.Context, files []snapshot.File, deleted map[string]*deletefile.Bitmap) (outputs []convertedFile, err error) {
	existing, err := readDeletedRows(ctx, w.storage, files, writerDeletes)
	if err != nil {
		return nil, err
	}
	files = slices.DeleteFunc(slices.Clone(files), func(f snapshot.File) bool {
		return existing[f.Data.FilePath()].Equal(deleted[f.Data.FilePath()])
	})

	// Collect the positions of consecutive files, and write them whenever there are enough, to limit memory.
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

// flush writes the positions in rows to new delete files, and pairs each of files with the delete file that has its
// positions. files must share a partition, and each must have a position in rows.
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
		if path := deletefile.Target(df); path != "" {
			fileScoped[path] = i
		}
	}
	outputs := make([]convertedFile, len(files))
	for i, f := range files {
		outputs[i] = convertedFile{f, added[fileScoped[f.Data.FilePath()]]}
	}
	return outputs, nil
}

// readBack reads the new delete files of outputs, along with the old position deletes that stay. It checks that they
// remove exactly the rows in deleted, as they must once the equality deletes are gone. After a mismatch, the error
// wraps outcome.ErrIntegrity.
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
