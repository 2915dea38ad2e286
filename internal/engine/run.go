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

// run holds the state of one attempt to write the outputs of a group. Row groups flow from the reader through pack or
// sort to the queue, which encodes them and passes them to the output writer.
type run struct {
	attempt

	rewriter *Rewriter
	tbl      *table.Table
	group    planner.Group
	memory   groupMemory
	share    *resourceShare
	order    rowsort.Order // empty for bin-packing

	stored *iceberg.Schema // the fields of the outputs, under the names that files use
	opts   splice.Options
	limits rowGroupLimits
	reader *inputReader
	output *outputWriter
	queue  *outputQueue // leads to output while rows are written

	pending     pendingInputs
	permutation *permutation // records the sort for a rebase; may be nil
}

// attempt holds the settings with which a group is rewritten again, after earlier attempts have failed. The zero value
// is the first attempt.
type attempt struct {
	leastMemory      int64 // live bytes to reserve at least
	mixesNullability bool  // the inputs differ in which columns are required, so the table's schema decides
}

// tableSettings caches the output schema and the writer options of a table for all groups of a call, because computing
// them costs more than rewriting a tiny group does.
type tableSettings struct {
	once sync.Once
	// stored has the fields of the outputs without and with row lineage, under the names that files use.
	stored [2]*iceberg.Schema
	opts   splice.Options
	err    error
}

// get returns the schema and the writer options of g's outputs, and computes them on the first call. All calls must
// pass versions of the same table. It is safe for concurrent use.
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

// hasLineage reports whether the outputs of g store the row lineage columns of format version 3.
func hasLineage(tbl *table.Table, g planner.Group) bool {
	return g.Lineage && tbl.Metadata().Version() >= 3
}

// pendingInputs collects loaded input row groups until there are enough for an output row group, or for a call to the
// sorter.
type pendingInputs struct {
	rowGroups   []splice.RowGroup
	rows, bytes int64
	cost        int64 // bytes of inputReader.memory to release once the rows are processed
	metadata    int64 // estimated bytes of parsed footers, which exceed the size of tiny files
}

func (p *pendingInputs) add(rg splice.RowGroup) {
	p.rowGroups = append(p.rowGroups, rg)
	p.rows += rg.Rows()
	p.bytes += rg.Bytes()
	p.metadata += rowGroupMetadataSize(rg.File)
}

// writeGroup makes one attempt to write the outputs of res.Group, and records them in res. If it fails, the caller must
// delete the files that it created.
func (r *Rewriter) writeGroup(ctx context.Context, src datafile.Source, res *Result, a attempt) error {
	order, err := res.Group.WriteOrder(src.Table)
	if err != nil {
		return err
	}

	// Resolve equality deletes to positions first. Matching reserves memory of its own and releases it before the
	// reservation below, so the group never waits for memory while it holds some.
	if res.dropped, err = r.findDroppedRows(ctx, src, res.Group); err != nil {
		return err
	}

	// Wait for the temporary space of a sort, and then for memory.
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

	// Set up the reader and the writer, and pass all rows through them.
	groupRun := &run{attempt: a, rewriter: r, tbl: src.Table, group: res.Group, memory: memory, share: r.newResourceShare(memory)}
	defer groupRun.share.release()
	if groupRun.order, err = withClusterRanks(ctx, src, groupRun.group, order, memory); err != nil {
		return err
	}
	if err := groupRun.prepare(ctx, src, res.dropped); err != nil {
		return err
	}
	defer groupRun.output.abort()
	if err := groupRun.write(ctx); err != nil {
		return err
	}

	// Record the outputs, and what a rebase needs to find an input row in them.
	res.Outputs = groupRun.output.files
	res.Pages = groupRun.output.pages
	res.NotCopied = groupRun.reader.notCopied
	res.ordered = !groupRun.isSorted()
	res.permutation = groupRun.permutation.finish()
	return res.tallyOutputs(groupRun.tbl, src.Files.Started(), groupRun.output.sizer.rowsDone)
}

func (r *run) isSorted() bool { return len(r.order.Keys) > 0 }

// preferredRows returns the number of rows that the next output row group should not exceed, given the current estimate
// of a row's size.
func (r *run) preferredRows() int64 {
	return r.limits.preferredRows(r.queue.forecast.sizer.bytesPerRow)
}

// prepare sets up the reader and the writer of r. deleted has the rows to omit, by input path. It is nil for a group
// without equality deletes, and prepare then reads the position deletes itself.
func (r *run) prepare(ctx context.Context, src datafile.Source, deleted map[string]*deletefile.Bitmap) error {
	stored, opts, err := r.rewriter.settings.get(r.tbl, r.group)
	if err != nil {
		return err
	}
	r.stored = stored

	// Complete the table's writer options.
	opts.Column.Buffers = &column.Buffers{}
	opts.Column.MaxInputPageBytes = r.memory.page
	opts.Column.PageMemory = r.share.pages
	opts.Workers = r.share.workers
	opts.CopyMode = cmp.Or(r.rewriter.opts.ServerSideCopy, splice.CopyAuto)
	opts.BeforeChunk = r.rewriter.faults.BeforeChunk
	opts.Column.Recompress = r.rewriter.opts.Recompress && r.tbl.Properties()[property.CompressionLevelKey] != ""
	r.opts = opts

	storage, err := src.Open(ctx)
	if err != nil {
		return err
	}
	if deleted == nil {
		if deleted, err = readDeletedRows(ctx, storage, r.group.Files, writerDeletes); err != nil {
			return err
		}
	}

	// Create the writer and the reader. Both need the deleted rows: the writer to estimate sizes, and the reader to
	// omit them.
	r.limits = newRowGroupLimits(r.tbl, r.group, r.memory.output)
	r.output = newOutputWriter(r.tbl, r.group, storage, newSizer(r.tbl, r.group, deleted))
	r.output.onAppend = r.reportWritten
	r.output.limits = r.limits
	r.output.held = heldFragments{limits: r.limits, maxBytes: r.memory.fragments}
	r.reader = newInputReader(storage, datafile.NewReader(r.tbl, storage, stored), r.share)
	r.reader.deleted = deleted
	r.reader.rowGroups = r.limits
	r.reader.isTooCoarse = r.isTooCoarse
	r.reader.files.Options = r.opts.Column

	// Decide what the output schema adopts from the inputs, so that their pages can be spliced.
	keep := schema.Keep{Required: !r.mixesNullability}
	if property.Bool(r.tbl.Properties(), table.ParquetShredVariantsKey, false) {
		if keep.Shredding, err = r.reader.chooseShredding(ctx, r.group.Files); err != nil {
			return err
		}
	}
	r.reader.files.Keep(keep)

	// Only bin-packing can copy row groups server-side, and only a sort has a permutation to record.
	switch {
	case !r.isSorted():
		return r.prepareCopies()
	case !planner.NeedsFanout(r.tbl, r.group): // Deletes of the old partition cannot follow rows to a new one.
		r.permutation = r.rewriter.permutations.newPermutation(r.group.Rows)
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

// prepareCopies lets the reader select row groups for server-side copies, if the group has a large file and the
// options, the table and the object store allow copies. If one of those three rules them out, it records the reason for
// Result.NotCopied, unless copies are turned off.
func (r *run) prepareCopies() error {
	isLarge := func(f snapshot.File) bool {
		return f.Data.FileSizeBytes() > maxWholeFetchBytes || r.opts.CopyMode == splice.CopyAlways
	}
	first := slices.IndexFunc(r.group.Files, isLarge)
	switch {
	case first < 0, r.opts.CopyMode == splice.CopyNever:
		return nil
	case r.rewriter.opts.Recompress: // Only the pages show whether they can be improved.
		r.reader.countNotCopied(ruleRecompress)
		return nil
	case !r.limits.isAuto:
		r.reader.countNotCopied(ruleRowGroupSize)
		return nil
	case r.reader.ranges == nil:
		r.reader.countNotCopied(ruleCopyUnsupported)
		return nil
	}

	to, err := r.output.nextPath()
	if err != nil {
		return err
	}
	if err := r.reader.ranges.CanCopy(r.group.Files[first].Data.FilePath(), to); err != nil {
		r.rewriter.opts.Logger.Debug().Err(err).Str("group", r.group.ID).Msg("server-side copy is unavailable")
		r.reader.countNotCopied(ruleCopyUnsupported)
		return nil
	}

	r.reader.copyOptions = &r.opts
	r.reader.copyTarget = to
	return nil
}

// write reads all inputs of the group and writes its output files. One goroutine reads row groups ahead, and another
// packs or sorts them and queues them for encoding. The first error stops both.
func (r *run) write(ctx context.Context) error {
	rowGroups := make(chan inputRowGroup)
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error { return r.reader.run(ctx, r.group.Files, rowGroups) })
	work.Go(func() (err error) {
		defer parallel.Recover(&err)
		rg, ok := <-rowGroups
		if !ok {
			return nil
		}

		// The first row group has determined the output schema.
		geospatial, err := datafile.GeospatialMetadata(r.tbl, r.stored, r.reader.columns)
		if err != nil {
			return err
		}

		opts := r.reader.withSharedEncodings(r.opts) // The reader is using the original.
		opts.KeyValues = slices.Concat(opts.KeyValues, geospatial)
		opts.SortingColumns = datafile.SortingColumns(r.group.Sorting, r.reader.columns)
		newBuilder := func() *splice.Builder { return splice.NewBuilder(r.reader.columns, *opts) }
		r.output.builder = newBuilder()
		r.queue = &outputQueue{
			output: r.output, share: r.share, work: work, newBuilder: newBuilder, measuresFirst: r.needsMeasurement(), forecast: r.output.position(),
		}

		// Iterate over the row groups, starting with the one already received, and count each toward the growth limit.
		all := func(yield func(inputRowGroup) bool) {
			for ; ok; rg, ok = <-rowGroups {
				next := rg
				rg = inputRowGroup{} // Its bytes must be collectable while the reader loads the next row group.
				r.output.growth.addInput(next.RowGroup, opts)
				if !yield(next) {
					return
				}
			}
		}

		arrange := r.pack
		if r.isSorted() {
			arrange = r.sort
		}
		if err := arrange(ctx, all); err != nil {
			return err
		}
		return r.queue.drain(ctx, func() error { return r.output.finish(ctx) })
	})
	return work.Wait() //nolint:wrapcheck // The goroutines wrap their errors.
}

// needsMeasurement reports whether the first output row group must be encoded and measured before others are started,
// because the size of the inputs is too poor an estimate. That has two causes. Without compression or dictionaries, row
// groups may grow far beyond the memory planned for them. And a file with only a few row groups cannot make up for a
// misjudged one.
func (r *run) needsMeasurement() bool {
	mayExpand := r.opts.Column.Codec == parquet.Uncompressed || restrictsDictionaries(r.tbl.Properties())
	hasFewPerFile := r.group.Outputs > 1 && r.limits.bytes > r.group.Target().Size/4
	return mayExpand || hasFewPerFile
}

// takePending removes and returns the pending row groups. The caller must release their cost from r.share.inputs.
func (r *run) takePending() pendingInputs {
	pending := r.pending
	r.pending = pendingInputs{}
	if hook := r.rewriter.faults.BeforeRowGroup; hook != nil && len(pending.rowGroups) > 0 {
		pending.rowGroups = hook(pending.rowGroups)
	}
	return pending
}

// reportWritten reports the group's progress once the given number of rows has been written. In a sort, reading the
// inputs counts as the first half of the progress, and writing as the second.
func (r *run) reportWritten(rows int64) {
	if r.isSorted() {
		rows = (r.output.sizer.rowsTotal + rows) / 2
	}
	r.reportProgress(rows)
}

// reportProgress tells Options.Progress, if it is set, that done of the group's live rows have been processed.
func (r *run) reportProgress(done int64) {
	g, total := r.group, r.output.sizer.rowsTotal
	if report := r.rewriter.opts.Progress; report != nil {
		report(Progress{Group: g.ID, RowsDone: done, RowsTotal: total, BytesDone: int64(float64(g.Bytes) * planner.Ratio(done, total)), Bytes: g.Bytes})
	}
}
