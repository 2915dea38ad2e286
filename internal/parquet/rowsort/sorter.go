package rowsort

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/compute"
	"github.com/apache/arrow-go/v18/arrow/memory"
)

const (
	// spillBatchDivisor sets the size of a spilled batch as a fraction of the memory limit. Small
	// batches allow many runs to be merged at once.
	spillBatchDivisor  = 64
	minSpillBatchBytes = 64 << 10
	maxSpillBatchBytes = 1 << 20
	maxBatchRows       = 64 << 10
	// mergeCopies is the number of copies of a batch held during a merge: compressed, decoded, and
	// in the output batch.
	mergeCopies = 3
	// minFanIn is the minimum number of runs merged at once.
	minFanIn = 2
	// maxOpenRuns limits the number of open spill files. A process is typically allowed about 1,000
	// file descriptors, and several file groups may be sorted concurrently.
	maxOpenRuns = 64
)

// Options configure a Sorter.
type Options struct {
	Order Order
	// Memory is the limit for rows and keys, in bytes. It should be several times the size of an
	// input batch. Zero disables the limit and spilling.
	Memory int64
	// BatchBytes is the approximate size of an output batch. The default is 1 MiB.
	BatchBytes int64
	// BatchRows is the maximum number of rows in an output batch. The default is 65,536.
	BatchRows int
	// CreateSpillFile returns an empty spill file. See TempFiles.
	CreateSpillFile func() (File, error)
}

// Sorter sorts the rows of batches. It is not safe for concurrent use.
type Sorter struct {
	opts              Options
	schema            *arrow.Schema // schema of input and output batches
	storage           *arrow.Schema // schema of buffered and spilled batches
	buffered          []sortedBatch // sorted batches in memory
	bufferedBytes     int64
	runs              []*run
	largestBatchBytes int64 // size of the largest spilled batch
	spilled           SpillStats
}

// SpillStats counts the data written to spill files.
type SpillStats struct {
	Runs  int
	Bytes int64 // compressed size, summed over all merge passes
}

// sortedBatch is a sorted batch with the keys of its rows.
type sortedBatch struct {
	rec   arrow.RecordBatch
	keys  Keys
	bytes int64 // size of rec
}

// New returns a Sorter. The caller must close it.
func New(o Options) *Sorter {
	o.BatchBytes, o.BatchRows = cmp.Or(o.BatchBytes, maxSpillBatchBytes), cmp.Or(o.BatchRows, maxBatchRows)
	return &Sorter{opts: o}
}

// Spilled returns how much data has been spilled so far.
func (s *Sorter) Spilled() SpillStats { return s.spilled }

// Add adds a batch and spills a run if memory is full. All batches must have the same schema. After
// an error, only Close may be called.
func (s *Sorter) Add(ctx context.Context, rec arrow.RecordBatch) error {
	if s.schema == nil {
		s.schema, s.storage = rec.Schema(), storageSchema(rec.Schema())
	}
	p, err := s.sortBatch(ctx, rec)
	if err != nil {
		return err
	}
	if p.rec == nil {
		return nil
	}

	s.buffered = append(s.buffered, p)
	s.bufferedBytes += p.bytes + p.keys.size()
	if s.opts.Memory > 0 && s.bufferedBytes > s.opts.Memory/2 {
		return s.spill(ctx)
	}
	return nil
}

// sortBatch sorts one batch. It returns the zero value if rec is empty.
func (s *Sorter) sortBatch(ctx context.Context, rec arrow.RecordBatch) (sortedBatch, error) {
	if rec.NumRows() == 0 {
		return sortedBatch{}, nil
	}
	k, err := s.opts.Order.encodeKeys(rec)
	if err != nil {
		return sortedBatch{}, err
	}

	stored := withSchema(rec, s.storage)
	rows := k.SortedRows()
	// Copy even if the rows are already sorted, because rec may be a slice of a larger batch.
	taken, err := takeRows(ctx, stored, rows)
	if err != nil {
		return sortedBatch{}, err
	}
	return sortedBatch{rec: taken, keys: k.permute(rows), bytes: batchBytes(taken)}, nil
}

func takeRows(ctx context.Context, rec arrow.RecordBatch, rows []uint32) (arrow.RecordBatch, error) {
	b := array.NewUint32Builder(memory.DefaultAllocator)
	b.AppendValues(rows, nil)
	indices := b.NewUint32Array()

	columns := make([]arrow.Array, 0, rec.NumCols())
	for i, col := range rec.Columns() {
		taken, err := compute.TakeArrayOpts(ctx, col, indices, compute.TakeOptions{})
		if err != nil {
			return nil, fmt.Errorf("reorder column %s: %w", rec.ColumnName(i), err)
		}
		columns = append(columns, taken)
	}
	return array.NewRecordBatch(rec.Schema(), columns, int64(len(rows))), nil
}

// Rows returns all rows in sorted order. It may be called once, after the last Add. Iteration stops
// at the first error.
func (s *Sorter) Rows(ctx context.Context) iter.Seq2[arrow.RecordBatch, error] {
	return func(yield func(arrow.RecordBatch, error) bool) {
		emit := func(p sortedBatch) error {
			if !yield(withSchema(p.rec, s.schema), nil) {
				return errStopped
			}
			return nil
		}
		if err := s.finish(ctx, emit); err != nil && !errors.Is(err, errStopped) {
			yield(nil, err)
		}
	}
}

// errStopped means that the consumer stopped iterating.
var errStopped = errors.New("iteration stopped")

func (s *Sorter) finish(ctx context.Context, emit func(sortedBatch) error) error {
	if len(s.runs) > 0 {
		if err := s.spill(ctx); err != nil {
			return err
		}
	}
	for len(s.runs) > s.fanIn() {
		if err := s.mergeRuns(ctx, min(s.fanIn(), len(s.runs)-s.fanIn()+1)); err != nil {
			return err
		}
	}

	runs := s.runs
	s.runs = nil
	defer func() { _ = closeRuns(runs) }() // The runs are no longer needed, so errors do not matter.
	sources, err := s.openRuns(runs)
	if err != nil {
		return err
	}
	return s.merge(ctx, append(sources, s.drainBuffered()...), s.outputBatchSize(), emit)
}

type batchSize struct {
	bytes int64
	rows  int
}

// outputBatchSize returns the size of the batches that Rows yields.
func (s *Sorter) outputBatchSize() batchSize { return batchSize{s.opts.BatchBytes, s.opts.BatchRows} }

// spillBatchBytes returns the target size of a spilled batch.
func (s *Sorter) spillBatchBytes() int64 {
	return max(minSpillBatchBytes, min(maxSpillBatchBytes, s.opts.Memory/spillBatchDivisor))
}

// fanIn returns the number of runs that can be merged at once.
func (s *Sorter) fanIn() int {
	return int(max(minFanIn, s.opts.Memory/2/(mergeCopies*max(s.largestBatchBytes, minSpillBatchBytes))))
}

// spill merges the buffered batches into a run on disk.
func (s *Sorter) spill(ctx context.Context) error {
	if len(s.buffered) == 0 {
		return nil
	}
	merged, err := s.writeRun(ctx, s.drainBuffered())
	if err != nil {
		return err
	}

	s.runs = append(s.runs, merged)
	if len(s.runs) > maxOpenRuns {
		return s.mergeRuns(ctx, min(s.fanIn(), maxOpenRuns/2))
	}
	return nil
}

// mergeRuns merges n runs into one. The runs are adjacent, which keeps the sort stable. Choosing the
// smallest runs avoids rewriting an already merged run in every merge.
func (s *Sorter) mergeRuns(ctx context.Context, n int) error {
	n = max(minFanIn, n)
	start := smallestWindow(s.runs, n)
	inputs := slices.Clone(s.runs[start : start+n])
	sources, err := s.openRuns(inputs)
	if err != nil {
		return err
	}
	merged, err := s.writeRun(ctx, sources)
	if err != nil {
		return err
	}

	s.runs = slices.Replace(s.runs, start, start+n, merged)
	return closeRuns(inputs)
}

// smallestWindow returns the start index of the n adjacent runs with the smallest total size.
func smallestWindow(runs []*run, n int) (start int) {
	var sum int64
	for _, r := range runs[:n] {
		sum += r.bytes
	}

	minSum := sum
	for i := n; i < len(runs); i++ {
		sum += runs[i].bytes - runs[i-n].bytes
		if sum < minSum {
			minSum, start = sum, i-n+1
		}
	}
	return start
}

// writeRun merges sources into a new run.
func (s *Sorter) writeRun(ctx context.Context, sources []source) (*run, error) {
	merged, err := newRun(s.opts.CreateSpillFile, s.storage)
	if err != nil {
		return nil, err
	}

	err = s.merge(ctx, sources, batchSize{s.spillBatchBytes(), maxBatchRows}, func(p sortedBatch) error {
		s.largestBatchBytes = max(s.largestBatchBytes, p.bytes)
		return merged.write(p.rec)
	})
	if err == nil {
		err = merged.finish()
	}
	if err != nil {
		return nil, errors.Join(err, merged.close())
	}

	s.spilled.Runs++
	s.spilled.Bytes += merged.bytes
	return merged, nil
}

// Close releases memory and spill files. It may be called at any time and is idempotent.
func (s *Sorter) Close() error {
	s.buffered, s.bufferedBytes = nil, 0
	runs := s.runs
	s.runs = nil
	return closeRuns(runs)
}

func batchBytes(rec arrow.RecordBatch) int64 {
	var total int64
	for _, col := range rec.Columns() {
		total += int64(col.Data().SizeInBytes())
	}
	return total
}
