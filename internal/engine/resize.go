package engine

import (
	"context"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parquet"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/planner"
)

const (
	// minFootersPerTarget is the smallest target size worth resizing for, in footers.
	minFootersPerTarget = 32
	// maxResizeGrowth limits how many times larger the outputs may become. Each file repeats
	// dictionaries and Bloom filters, and splitting does not help when these fill it.
	maxResizeGrowth = 2
)

// missizedBytes returns how many output bytes the next run would rewrite again because of file sizes.
// It returns 0 when resizing cannot help. The outputs of partition evolution span partitions and are
// left to the next run.
func missizedBytes(tbl *table.Table, res *Result) int64 {
	target := res.Group.Target()
	attainable := target.Size >= minFootersPerTarget*footerBytes(tbl) && target.Max-target.Min >= target.Size/10
	if !attainable || planner.NeedsFanout(tbl, res.Group) {
		return 0
	}
	return res.Group.ReplannedBytes(res.Outputs)
}

// checkSplicedSizes hands a group to the general engine, which can cut at any row, when more than a quarter
// of its output is outside the size range. A smaller part is cheaper to leave to the next run.
func checkSplicedSizes(tbl *table.Table, res *Result) error {
	if bytes := missizedBytes(tbl, res); bytes > res.BytesOut/4 {
		return &parquet.UnsupportedError{Rule: ruleSkew, Detail: fmt.Sprintf("%d of %d bytes", bytes, res.BytesOut)}
	}
	return nil
}

// resize replaces a group's outputs with files inside the size range. template configures the writer.
//
// Both engines choose file boundaries by average row size. With skewed rows they can reproduce their
// input on every run. No estimate predicts compression, so resize writes trial files and measures them.
// Rows keep their order, which Rebase relies on, and Check validates the final files.
func (r *Rewriter) resize(ctx context.Context, template generalRun, res *Result) error {
	tbl := template.tbl
	written := planner.Group{SpecID: int(res.Outputs[0].SpecID())}
	z := resizer{target: res.Group.Target(), rowsLeft: res.RowsOut}
	for _, df := range res.Outputs {
		f := snapshot.File{Data: df, SequenceNumber: tbl.CurrentSnapshot().SequenceNumber}
		written.Files = append(written.Files, f)
		z.sources = append(z.sources, resizeSource{file: f, rows: df.Count(), bytes: df.FileSizeBytes()})
	}

	var err error
	if template.footers, err = datafile.InspectAll(ctx, template.source(), written.Files, r.reserveInspectionMemory); err != nil {
		return err
	}
	need := planner.Estimate(tbl, written, template.footers.Memory(tbl))
	if r.memory != nil && need.Minimum() > r.opts.Memory {
		return nil // The outputs are valid, and the next run reports the memory that they need.
	}

	// The rows have already been through the hooks, the progress report and the order check.
	if err := template.prepare(); err != nil {
		return err
	}
	template.rewriter, template.order = New(Options{TempDir: r.opts.TempDir}), rowsort.Checker{}
	z.template = template

	err = r.withReservedMemory(ctx, need, func(budget planner.Budget) error {
		z.template.budget = budget
		return z.replaceOutputs(ctx, res)
	})
	if err != nil {
		return fmt.Errorf("resize outputs: %w", err)
	}

	unused := slices.DeleteFunc(template.files.Started(), func(path string) bool {
		return slices.ContainsFunc(res.Outputs, func(df iceberg.DataFile) bool { return df.FilePath() == path })
	})
	if _, err := template.files.Remove(ctx, tbl, unused); err != nil {
		return err
	}

	rows := res.RowsOut
	res.RowsOut, res.BytesOut = 0, 0
	return res.tallyOutputs(tbl, template.files.Started(), rows)
}

// resizer cuts the rows of a sequence of files into new files, from front to back.
type resizer struct {
	template generalRun
	target   planner.Target
	sources  []resizeSource
	rowsLeft int64
}

// resizeSource is the tail of a file that the resizer has not consumed yet.
type resizeSource struct {
	file  snapshot.File
	rows  int64
	bytes int64 // an estimate once part of the file is consumed
}

// replaceOutputs sets the result's outputs, unless they would grow beyond maxResizeGrowth.
func (z *resizer) replaceOutputs(ctx context.Context, res *Result) error {
	var outputs []iceberg.DataFile
	var bytes int64
	for z.rowsLeft > 0 {
		df, err := z.nextFile(ctx)
		if err != nil {
			return err
		}
		if bytes += df.FileSizeBytes(); bytes > maxResizeGrowth*res.BytesOut {
			return nil
		}
		outputs = append(outputs, df)
		z.consume(df.Count(), df.FileSizeBytes())
	}

	res.Outputs = outputs
	return nil
}

// nextFile searches for a row count that gives a file inside the size range. The file is too large only
// if it has a single row. It is too small only if it is the last, or if one more row makes it too large.
func (z *resizer) nextFile(ctx context.Context) (iceberg.DataFile, error) {
	var undersized iceberg.DataFile
	tooFew, tooMany, rows := int64(0), z.rowsLeft+1, z.estimateRows()

	for trial := 0; tooMany-tooFew > 1; trial++ {
		df, err := z.fileWithNextRows(ctx, rows)
		if err != nil {
			return nil, err
		}

		size := df.FileSizeBytes()
		switch {
		case size > z.target.Max && rows > 1:
			tooMany = rows
		case size < z.target.Min:
			tooFew, undersized = rows, df
		default:
			return df, nil
		}

		// Scaling succeeds at once on uniform rows, and bisection bounds the number of trials on all
		// others. Growth is limited because the rows ahead may be much wider.
		next := int64(float64(rows) * float64(z.target.Size) / float64(size))
		if trial%2 == 1 || next <= tooFew || next >= tooMany {
			next = (tooFew + tooMany) / 2
		}
		rows = min(next, 2*rows)
	}
	return undersized, nil
}

// estimateRows returns the row count of the first trial. It prefers to end where a source ends, so that
// the following sources can be kept as they are.
func (z *resizer) estimateRows() int64 {
	var rows, bytes int64
	for _, s := range z.sources {
		if bytes+s.bytes > z.target.Max {
			return max(1, rows+int64(float64(s.rows)*planner.Ratio(z.target.Size-bytes, s.bytes)))
		}
		rows, bytes = rows+s.rows, bytes+s.bytes
		if bytes >= z.target.Min {
			break
		}
	}
	return rows
}

// consume drops the rows of a finished file from the sources.
func (z *resizer) consume(rows, bytes int64) {
	z.rowsLeft -= rows
	for rows > 0 && rows >= z.sources[0].rows {
		rows, bytes = rows-z.sources[0].rows, bytes-z.sources[0].bytes
		z.sources = z.sources[1:]
	}

	if rows > 0 {
		s := &z.sources[0]
		s.rows, s.bytes = s.rows-rows, max(1, s.bytes-max(0, bytes))
	}
}

// fileWithNextRows returns a file with the next rows. It writes one unless a source has exactly these rows.
func (z *resizer) fileWithNextRows(ctx context.Context, rows int64) (iceberg.DataFile, error) {
	if s := z.sources[0]; rows == s.rows && rows == s.file.Data.Count() {
		return s.file.Data, nil
	}

	run := z.template
	files, excluded := z.selectRows(rows)
	o := datafile.ReadOptions{
		BatchRows: run.batchRows(), BatchBytes: run.budget.BatchBytes, Lineage: run.group.Lineage && run.tbl.Metadata().Version() >= 3,
		TempDir: run.rewriter.opts.TempDir, Footers: run.footers, Deleted: excluded,
	}
	schema, batches, err := datafile.Read(ctx, run.source(), files, o)
	if err != nil {
		return nil, err
	}
	next, stop := iter.Pull2(stopAfterRows(batches, rows))
	defer stop()

	const unlimited = math.MaxInt64 / 4
	run.schema, run.next = schema, next
	run.splitter = newSplitter(planner.Target{Size: unlimited, Max: unlimited}, rows, z.target.Size, 1)

	var trial Result
	if err := run.writeOutput(ctx, o.Lineage, &trial); err != nil {
		return nil, err
	}
	if len(trial.Outputs) != 1 || trial.Outputs[0].Count() != rows {
		return nil, fmt.Errorf("%w: expected one file of %d rows, wrote %d rows to %d files", outcome.ErrIntegrity, rows, run.rows, len(trial.Outputs))
	}
	return trial.Outputs[0], nil
}

// selectRows returns the files that hold the next rows, and the positions of their other rows by path.
func (z *resizer) selectRows(rows int64) (files []snapshot.File, excluded map[string]*deletefile.Bitmap) {
	excluded = make(map[string]*deletefile.Bitmap)
	for _, s := range z.sources {
		total := s.file.Data.Count()
		first, others := total-s.rows, deletefile.NewBitmap(total)
		for pos := range total {
			if pos < first || pos >= first+rows {
				others.Add(pos)
			}
		}

		files = append(files, s.file)
		excluded[s.file.Data.FilePath()] = others
		if rows -= s.rows; rows <= 0 {
			break
		}
	}
	return files, excluded
}

// stopAfterRows ends a stream once it has returned limit rows, so that the rest is not decoded.
func stopAfterRows(in datafile.Rows, limit int64) datafile.Rows {
	return func(yield func(arrow.RecordBatch, error) bool) {
		var rows int64
		for rec, err := range in {
			if err == nil {
				rows += rec.NumRows()
			}
			if !yield(rec, err) || rows >= limit {
				return
			}
		}
	}
}
