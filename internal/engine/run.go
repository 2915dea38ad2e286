package engine

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

// run is one attempt to write the outputs of a group.
type run struct {
	attempt

	rewriter *Rewriter
	tbl      *table.Table
	group    planner.Group
	memory   groupMemory
	share    *resourceShare
	order    rowsort.Order // empty for bin-packing

	stored *iceberg.Schema // the fields of the outputs
	opts   splice.Options
	limits rowGroupLimits
	reader *inputReader
	output *outputWriter
	queue  *outputQueue // leads to output while rows are written

	pending     pendingInputs
	permutation *permutation
}

// attempt holds what earlier attempts have shown that a group needs.
type attempt struct {
	leastMemory      int64 // in live bytes; 0 in the first attempt
	mixesNullability bool  // the outputs cannot adopt the required columns of the first input
}

// tableSettings holds what the groups of one table share, because creating it costs more than a tiny group does.
type tableSettings struct {
	once sync.Once
	// stored has the fields of the outputs without and with row lineage, under the names that files use.
	stored [2]*iceberg.Schema
	opts   splice.Options
	err    error
}

// get returns the schema and the options of g's outputs. All calls must pass versions of the same table.
func (s *tableSettings) get(tbl *table.Table, g planner.Group) (*iceberg.Schema, splice.Options, error) {
	s.once.Do(func() {
		for i, sc := range []*iceberg.Schema{tbl.Schema(), iceberg.SchemaWithRowLineage(tbl.Schema())} {
			if s.stored[i], s.err = iceberg.SanitizeColumnNames(sc); s.err != nil {
				return
			}
		}
		s.opts, s.err = datafile.WriterOptions(tbl, s.stored[0])
	})

	if hasLineage(tbl, g) {
		return s.stored[1], s.opts, s.err
	}
	return s.stored[0], s.opts, s.err
}

func hasLineage(tbl *table.Table, g planner.Group) bool {
	return g.Lineage && tbl.Metadata().Version() >= 3
}

// pendingInputs holds loaded row groups until there are enough to process.
type pendingInputs struct {
	rowGroups   []splice.RowGroup
	rows, bytes int64
	cost        int64 // bytes held of the reader's budget
	metadata    int64 // estimated bytes of parsed footers, which exceed the size of tiny files
}

func (p *pendingInputs) add(rg splice.RowGroup) {
	p.rowGroups = append(p.rowGroups, rg)
	p.rows += rg.Rows()
	p.bytes += rg.Bytes()
	p.metadata += rowGroupMetadataSize(rg.File)
}

// writeGroup writes the outputs of res.Group and records them in res. If it fails, the caller deletes the
// files that it created.
func (r *Rewriter) writeGroup(ctx context.Context, src datafile.Source, res *Result, a attempt) error {
	order, err := res.Group.WriteOrder(src.Table)
	if err != nil {
		return err
	}
	if res.dropped, err = r.findDroppedRows(ctx, src, res.Group); err != nil {
		return err
	}

	if len(order.Keys) > 0 {
		release, err := r.opts.TempSpace.Reserve(ctx, res.Group.Bytes)
		if err != nil {
			return err
		}
		defer release()
	}
	memory, release, err := r.reserveGroupMemory(ctx, src.Table, res.Group, len(order.Keys) > 0, a.leastMemory)
	if err != nil {
		return err
	}
	defer release()

	s := &run{attempt: a, rewriter: r, tbl: src.Table, group: res.Group, memory: memory, share: r.newResourceShare(memory)}
	defer s.share.release()
	if s.order, err = withClusterRanks(ctx, src, s.group, order, memory); err != nil {
		return err
	}
	if err := s.prepare(ctx, src, res.dropped); err != nil {
		return err
	}
	defer s.output.abort()
	if err := s.write(ctx); err != nil {
		return err
	}

	res.Outputs = s.output.files
	res.Pages = s.output.pages
	res.NotCopied = s.reader.notCopied
	res.ordered = !s.isSorted()
	res.permutation = s.permutation.finish()
	return res.tallyOutputs(s.tbl, src.Files.Started(), s.output.sizer.rowsDone)
}

func (s *run) isSorted() bool { return len(s.order.Keys) > 0 }

// preferredRows returns the length that the next row group should not exceed.
func (s *run) preferredRows() int64 {
	return s.limits.preferredRows(s.queue.forecast.sizer.bytesPerRow)
}

// prepare sets up the reader and the writer. If deleted is nil, it reads the deleted rows.
func (s *run) prepare(ctx context.Context, src datafile.Source, deleted map[string]*deletefile.Bitmap) error {
	stored, opts, err := s.rewriter.settings.get(s.tbl, s.group)
	if err != nil {
		return err
	}
	s.stored = stored

	// Complete the table's writer options.
	opts.Column.Buffers = &column.Buffers{}
	opts.Column.MaxInputPageBytes = s.memory.page
	opts.Column.PageMemory = s.share.pages
	opts.Workers = s.share.workers
	opts.CopyMode = cmp.Or(s.rewriter.opts.ServerSideCopy, splice.CopyAuto)
	opts.BeforeChunk = s.rewriter.faults.BeforeChunk
	opts.Column.Recompress = s.rewriter.opts.Recompress && s.tbl.Properties()[property.CompressionLevelKey] != ""
	s.opts = opts

	storage, err := src.Open(ctx)
	if err != nil {
		return err
	}
	if deleted == nil {
		if deleted, err = readDeletedRows(ctx, storage, s.group.Files, writerDeletes); err != nil {
			return err
		}
	}

	s.limits = newRowGroupLimits(s.tbl, s.group, s.memory.output)
	s.output = newOutputWriter(s.tbl, s.group, storage, newSizer(s.tbl, s.group, deleted))
	s.output.onAppend = s.reportWritten
	s.output.limits = s.limits
	s.output.held = heldFragments{limits: s.limits, maxBytes: s.memory.fragments}
	s.reader = newInputReader(storage, datafile.NewReader(s.tbl, storage, stored), s.share)
	s.reader.deleted = deleted
	s.reader.rowGroups = s.limits
	s.reader.isTooCoarse = s.isTooCoarse
	s.reader.files.Options = s.opts.Column

	keep := schema.Keep{Required: !s.mixesNullability}
	if property.Bool(s.tbl.Properties(), table.ParquetShredVariantsKey, false) {
		if keep.Shredding, err = s.reader.chooseShredding(ctx, s.group.Files); err != nil {
			return err
		}
	}
	s.reader.files.Keep(keep)

	switch {
	case !s.isSorted():
		return s.prepareCopies()
	case !planner.NeedsFanout(s.tbl, s.group): // Deletes of the old partition cannot follow rows to a new one.
		s.permutation = s.rewriter.permutations.newPermutation(s.group.Rows)
	}
	return nil
}

// Reasons for not using a server-side copy. Package splice defines more.
const (
	ruleSmallRowGroups  parquet.Rule = "row groups are small"
	ruleLargeRowGroups  parquet.Rule = "row groups too large for the target file size"
	ruleRowGroupSize    parquet.Rule = "the table sets the size of row groups"
	ruleRecompress      parquet.Rule = "pages must be recompressed"
	ruleCopyUnsupported parquet.Rule = "the object store does not support server-side copies"
)

// prepareCopies enables server-side copies if possible.
func (s *run) prepareCopies() error {
	isLarge := func(f snapshot.File) bool {
		return f.Data.FileSizeBytes() > maxWholeFetchBytes || s.opts.CopyMode == splice.CopyAlways
	}
	first := slices.IndexFunc(s.group.Files, isLarge)
	switch {
	case first < 0, s.opts.CopyMode == splice.CopyNever:
		return nil
	case s.rewriter.opts.Recompress: // Only the pages show whether they can be improved.
		s.reader.countNotCopied(ruleRecompress)
		return nil
	case !s.limits.isAuto:
		s.reader.countNotCopied(ruleRowGroupSize)
		return nil
	case s.reader.ranges == nil:
		s.reader.countNotCopied(ruleCopyUnsupported)
		return nil
	}

	to, err := s.output.nextPath()
	if err != nil {
		return err
	}
	if err := s.reader.ranges.CanCopy(s.group.Files[first].Data.FilePath(), to); err != nil {
		s.rewriter.opts.Logger.Debug().Err(err).Str("group", s.group.ID).Msg("server-side copy is unavailable")
		s.reader.countNotCopied(ruleCopyUnsupported)
		return nil
	}

	s.reader.copyOptions = &s.opts
	s.reader.copyTarget = to
	return nil
}

// write consumes the input row groups in order and assembles them into row groups and files.
func (s *run) write(ctx context.Context) error {
	rowGroups := make(chan inputRowGroup)
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error { return s.reader.run(ctx, s.group.Files, rowGroups) })
	work.Go(func() (err error) {
		defer parallel.Recover(&err)
		rg, ok := <-rowGroups
		if !ok {
			return nil
		}

		// The first row group has determined the output schema.
		geospatial, err := datafile.GeospatialMetadata(s.tbl, s.stored, s.reader.columns)
		if err != nil {
			return err
		}

		opts := s.reader.withSharedEncodings(s.opts) // The reader is using the original.
		opts.KeyValues = slices.Concat(opts.KeyValues, geospatial)
		opts.SortingColumns = datafile.SortingColumns(s.group.Sorting, s.reader.columns)
		newBuilder := func() *splice.Builder { return splice.NewBuilder(s.reader.columns, *opts) }
		s.output.builder = newBuilder()
		s.queue = &outputQueue{
			output: s.output, share: s.share, work: work, newBuilder: newBuilder, measuresFirst: s.needsMeasurement(), forecast: s.output.position(),
		}

		all := func(yield func(inputRowGroup) bool) {
			for ; ok; rg, ok = <-rowGroups {
				next := rg
				rg = inputRowGroup{} // Its bytes must be collectable while the reader loads the next row group.
				s.output.growth.addInput(next.RowGroup, opts)
				if !yield(next) {
					return
				}
			}
		}

		arrange := s.pack
		if s.isSorted() {
			arrange = s.sort
		}
		if err := arrange(ctx, all); err != nil {
			return err
		}
		return s.queue.drain(ctx, func() error { return s.output.finish(ctx) })
	})
	return work.Wait() //nolint:wrapcheck // The goroutines wrap their errors.
}

// needsMeasurement reports whether the size of the inputs is a poor basis for several row groups. The table's settings may
// make them far larger than their memory, or a file may have too few to make up for an error.
func (s *run) needsMeasurement() bool {
	mayExpand := s.opts.Column.Codec == parquet.Uncompressed || restrictsDictionaries(s.tbl.Properties())
	hasFewPerFile := s.group.Outputs > 1 && s.limits.bytes > s.group.Target().Size/4
	return mayExpand || hasFewPerFile
}

// takePending removes and returns the pending row groups. The caller must release their cost from s.share.inputs.
func (s *run) takePending() pendingInputs {
	pending := s.pending
	s.pending = pendingInputs{}
	if hook := s.rewriter.faults.BeforeRowGroup; hook != nil && len(pending.rowGroups) > 0 {
		pending.rowGroups = hook(pending.rowGroups)
	}
	return pending
}

// reportWritten reports the progress after the given number of rows. Reading them was half of a sort.
func (s *run) reportWritten(rows int64) {
	if s.isSorted() {
		rows = (s.output.sizer.rowsTotal + rows) / 2
	}
	s.reportProgress(rows)
}

func (s *run) reportProgress(done int64) {
	g, total := s.group, s.output.sizer.rowsTotal
	if report := s.rewriter.opts.Progress; report != nil {
		report(Progress{Group: g.ID, RowsDone: done, RowsTotal: total, BytesDone: int64(float64(g.Bytes) * planner.Ratio(done, total)), Bytes: g.Bytes})
	}
}
