package engine

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"sync"

	arrowparquet "github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/tableio"
)

const (
	// spliceCreatedBy is the created_by value of spliced files, versioned separately from compactor.
	// Java readers reject some DELTA_BYTE_ARRAY pages from any writer with no version or a version
	// below 1.8 (PARQUET-246). Files written by version 2.0 may have incorrect bounds.
	spliceCreatedBy = "compactor version 2.1.0 (build splice)"
	// smallPageBytes is the compressed size below which pages are merged. See
	// docs/performance.md for measurements.
	smallPageBytes = 16 << 10
)

// spliceRun writes the outputs of one group from the pages of its inputs.
type spliceRun struct {
	rewriter            *Rewriter
	tbl                 *table.Table    // the table as loaded
	writerTable         *table.Table    // the table with the writer's properties
	tableSchema         *iceberg.Schema // of tbl, which copies it on every access
	schema              *iceberg.Schema
	group               planner.Group
	files               *tableio.Files
	storage             *tableio.Storage
	splitter            *splitter
	opts                splice.Options
	memory              spliceMemory
	order               rowsort.Order // empty for bin-packing
	permutation         *permutation
	rowGroupBytes       int64 // limit for an output row group
	rowLimit            int64
	autoRowGroups       bool // the table does not configure the row group size
	reader              *spliceReader
	useTableNullability bool // columns that are optional in the table are optional in the outputs

	open    *spliceOutput
	pending pendingInputs
	outputs int
	pages   column.Counts
}

// sharedCodecs holds the compressors for the groups of one table.
type sharedCodecs struct {
	once sync.Once
	pool *parquet.CodecPool
}

// get returns the pool. All calls must pass the same arguments.
func (c *sharedCodecs) get(codec parquet.Codec, level int) *parquet.CodecPool {
	c.once.Do(func() { c.pool = parquet.NewCodecPool(codec, level) })
	return c.pool
}

// pendingInputs holds loaded row groups until there are enough to process.
type pendingInputs struct {
	rowGroups   []splice.RowGroup
	rows, bytes int64
	cost        int64 // bytes held of the reader's budget
	metadata    int64 // estimated bytes of parsed footers, which exceed the size of tiny files
}

func (p *pendingInputs) add(rg inputRowGroup) {
	p.rowGroups = append(p.rowGroups, rg.RowGroup)
	p.rows += rg.Rows()
	p.bytes += rg.Bytes()
	p.cost += rg.cost
	p.metadata += rowGroupMetadataBytes + chunkMetadataBytes*int64(len(rg.File.Footer.RowGroups[0].Columns))
}

// spliceGroup splices res.Group and records the outputs in res.
func (r *Rewriter) spliceGroup(ctx context.Context, tbl *table.Table, files *tableio.Files, res *Result) error {
	order, err := r.withClusterRanks(ctx, datafile.Source{Table: tbl, Files: files}, res.Group, res.Group.Sorting.Order, res.footers)
	if err != nil {
		return err
	}
	memory, release, err := r.reserveSpliceMemory(ctx, res.Group)
	if err != nil {
		return err
	}
	defer release()

	run := spliceRun{rewriter: r, tbl: tbl, tableSchema: tbl.Schema(), group: res.Group, files: files, memory: memory, order: order}
	first := run
	err = first.run(ctx, res)
	fallback := fallbackReason(err)
	if fallback == nil || fallback.Rule != schema.RuleIncompatible || ctx.Err() != nil || files.WriteErr() != nil {
		return err
	}

	// The files disagree, for example on whether a column is required. Retry with the table's
	// nullability, which fits all of them.
	if err := resetOutputs(ctx, tbl, files, res); err != nil {
		return err
	}
	run.useTableNullability = true
	return run.run(ctx, res)
}

// run splices the whole group.
func (s *spliceRun) run(ctx context.Context, res *Result) error {
	if err := s.prepare(ctx, res.dropped); err != nil {
		return err
	}
	defer s.abort()
	return s.write(ctx, res)
}

// prepare sets up the reader and writer. If dropped is nil, it reads the deleted rows.
func (s *spliceRun) prepare(ctx context.Context, dropped map[string]*deletefile.Bitmap) error {
	var err error
	if s.writerTable, err = s.rewriter.writerTables.Get(s.tbl, s.group.MetricsModes(s.tbl), false); err != nil {
		return err
	}
	if s.storage, err = s.files.Open(ctx, s.tbl); err != nil {
		return err
	}

	columns := s.tableSchema
	if s.hasLineage() {
		columns = iceberg.SchemaWithRowLineage(columns)
	}
	if s.schema, err = iceberg.SanitizeColumnNames(columns); err != nil {
		return fmt.Errorf("sanitize column names: %w", err)
	}

	props := s.writerTable.Properties()
	s.rowGroupBytes = min(spliceRowGroupBytes, int64(props.GetInt(table.ParquetRowGroupSizeBytesKey, table.ParquetRowGroupSizeBytesDefault)))
	s.rowLimit = int64(props.GetInt(table.ParquetRowGroupLimitKey, table.ParquetRowGroupLimitDefault))
	s.autoRowGroups = usesAutoRowGroups(s.tbl.Properties())

	s.reader = newSpliceReader(s.storage, &schema.Resolver{Schema: s.schema, NameMapping: s.tbl.Metadata().NameMapping()}, s.memory.reader)
	s.reader.check, s.reader.isTooCoarse, s.reader.outputSchema = s.checkRowGroup, s.isTooCoarse, s.outputSchema
	s.reader.ranges = s.storage.Ranges()
	if s.reader.deleted = dropped; dropped == nil {
		if s.reader.deleted, err = readDeletedRows(ctx, s.storage, s.group.Files, deletefile.ScanPositions); err != nil {
			return err
		}
	}

	rows, bytes := estimateOutput(s.tbl, s.group)
	s.splitter = newSplitter(s.group.Target(), rows, bytes, 1)
	if err := s.setOptions(); err != nil {
		return err
	}
	if s.isSorted() {
		s.permutation = s.rewriter.permutations.newPermutation(s.group.Rows)
		return nil
	}
	return s.prepareCopies()
}

func (s *spliceRun) hasLineage() bool { return s.group.Lineage && s.tbl.Metadata().Version() >= 3 }

func (s *spliceRun) isSorted() bool { return len(s.order.Keys) > 0 }

// prepareCopies enables server-side copies if possible. It then moves large files to the front, so
// that the small files are adjacent and can be merged.
func (s *spliceRun) prepareCopies() error {
	isLarge := func(f snapshot.File) bool {
		return f.Data.FileSizeBytes() > maxWholeFetchBytes || s.opts.CopyMode == splice.CopyAlways
	}
	first := slices.IndexFunc(s.group.Files, isLarge)
	switch {
	case first < 0, s.opts.CopyMode == splice.CopyNever:
		return nil
	case !s.autoRowGroups:
		s.reader.countNotCopied(ruleRowGroupSize)
		return nil
	case s.reader.ranges == nil:
		s.reader.countNotCopied(ruleCopyUnsupported)
		return nil
	}

	to, err := outputPath(s.tbl, s.group, 0)
	if err != nil {
		return err
	}
	if err := s.reader.ranges.CanCopy(s.group.Files[first].Data.FilePath(), to); err != nil {
		s.rewriter.opts.Logger.Debug().Err(err).Str("group", s.group.ID).Msg("server-side copy is unavailable")
		s.reader.countNotCopied(ruleCopyUnsupported)
		return nil
	}

	s.reader.copyOptions, s.reader.copyTarget = &s.opts, to
	s.group.Files = slices.Clone(s.group.Files)
	slices.SortStableFunc(s.group.Files, func(a, b snapshot.File) int {
		switch {
		case isLarge(a) == isLarge(b):
			return 0
		case isLarge(a):
			return -1
		default:
			return 1
		}
	})
	return nil
}

// setOptions derives the writer options from the same table properties as the general engine.
func (s *spliceRun) setOptions() error {
	props := s.writerTable.Properties()
	codec, err := datafile.CodecOf(props)
	if err != nil {
		return err
	}
	schema, err := metadatajson.MarshalSchema(s.tableSchema)
	if err != nil {
		return fmt.Errorf("encode table schema: %w", err)
	}

	layout, err := datafile.NewLayout(s.writerTable, s.group.Sorting, s.hasLineage())
	if err != nil {
		return err
	}

	pageVersion := datafile.PageVersion(props)
	level := props.GetInt(property.CompressionLevelKey, compress.DefaultCompressionLevel)
	s.opts = splice.Options{
		Column: column.Options{
			Codecs: s.rewriter.codecs.get(parquet.Codec(codec), level), Buffers: &column.Buffers{},
			Codec: parquet.Codec(codec), V2: pageVersion == arrowparquet.DataPageV2,
			PageBytes:       props.GetInt(table.ParquetPageSizeBytesKey, table.ParquetPageSizeBytesDefault),
			PageRows:        props.GetInt(table.ParquetPageRowLimitKey, table.ParquetPageRowLimitDefault),
			DictionaryBytes: props.GetInt(table.ParquetDictSizeBytesKey, table.ParquetDictSizeBytesDefault),
			SmallPageBytes:  smallPageBytes, MaxInputPageBytes: s.memory.page,
		},
		Workers: s.memory.workers, CreatedBy: spliceCreatedBy,
		CopyMode:    cmp.Or(s.rewriter.opts.ServerSideCopy, splice.CopyAuto),
		Fields:      fieldOptions(layout),
		KeyValues:   []parquet.KeyValue{{Key: "iceberg.schema", Value: string(schema)}},
		BeforeChunk: s.rewriter.faults.BeforeChunk,
	}

	if s.rewriter.opts.Recompress {
		s.opts.Column.Recompress = column.RecompressOtherCodecs
		// Consult the real table, because the writer's view adds a default level.
		if s.tbl.Properties()[property.CompressionLevelKey] != "" {
			s.opts.Column.Recompress = column.RecompressAll
		}
	}

	for _, c := range layout.SortingColumns() {
		s.opts.SortingColumns = append(s.opts.SortingColumns, parquet.SortingColumn{Column: c.ColumnIdx, Descending: c.Descending, NullsFirst: c.NullsFirst})
	}
	return nil
}

// fieldOptions returns the settings of each column, by field ID.
func fieldOptions(layout *datafile.Layout) map[int]splice.FieldOptions {
	props, paths := layout.ColumnProperties()
	fields := make(map[int]splice.FieldOptions, len(paths))
	for id, path := range paths {
		field := splice.FieldOptions{NoDictionary: !props.DictionaryEnabledFor(path)}
		if props.BloomFilterEnabledFor(path) {
			field.Bloom = &column.BloomOptions{
				FalsePositiveRate: props.BloomFilterFPPFor(path), Distinct: props.BloomFilterNDVFor(path), MaxBytes: props.MaxBloomFilterBytes(),
			}
		}
		fields[id] = field
	}
	return fields
}

// write consumes the input row groups in order and assembles them into row groups and files.
func (s *spliceRun) write(ctx context.Context, res *Result) error {
	rowGroups := make(chan inputRowGroup)
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error { return s.reader.run(ctx, s.group.Files, rowGroups) })
	work.Go(func() error {
		arrange := s.packRowGroups
		if s.isSorted() {
			arrange = s.sortRowGroups
		}
		if err := arrange(ctx, rowGroups, res); err != nil {
			return err
		}
		if err := context.Cause(ctx); err != nil {
			return err // The reader failed, or the caller canceled.
		}
		return s.closeOutput(ctx, res)
	})

	if err := work.Wait(); err != nil {
		return err //nolint:wrapcheck // The goroutines wrap their errors.
	}

	res.Engine = Engine{Name: EngineSplice, Pages: s.pages, NotCopied: s.reader.notCopied}
	res.ordered, res.permutation = !s.isSorted(), s.permutation.finish()
	res.Group.Files = s.group.Files
	return res.tallyOutputs(s.tbl, s.files.Started(), s.splitter.rowsDone)
}

// packRowGroups writes the rows in their input order.
func (s *spliceRun) packRowGroups(ctx context.Context, rowGroups <-chan inputRowGroup, res *Result) error {
	for rg := range rowGroups {
		parts := s.splitOversized(rg.RowGroup)
		for i, part := range parts {
			in := inputRowGroup{RowGroup: part}
			if i == len(parts)-1 {
				in.cost = rg.cost // The bytes stay in memory until the last part is written.
			}
			if err := s.addRowGroup(ctx, in, res); err != nil {
				return err
			}
		}
	}
	return nil
}

// splitOversized divides a row group that exceeds the table's limits or is too coarse for the
// target file size.
func (s *spliceRun) splitOversized(rg splice.RowGroup) []splice.RowGroup {
	if rg.IsCopy() {
		return []splice.RowGroup{rg}
	}

	maxBytes := s.rowGroupBytes
	if s.isTooCoarse(rg) {
		maxBytes = max(1, min(maxBytes, s.group.Target().Size/8))
	}
	return rg.Split(max(divideRoundingUp(rg.StoredRows(), s.rowLimit), divideRoundingUp(rg.Bytes(), maxBytes)))
}

// isTooCoarse reports whether keeping a row group whole would make the outputs uneven.
func (s *spliceRun) isTooCoarse(rg splice.RowGroup) bool {
	return rg.Bytes() > s.group.Target().Size/2 && s.group.Outputs > 1
}

// addRowGroup adds an input row group, starting a new output row group or file if necessary.
func (s *spliceRun) addRowGroup(ctx context.Context, rg inputRowGroup, res *Result) error {
	pending, maxBytes := &s.pending, min(s.rowGroupBytes, s.group.Target().Size/2)
	exceedsLimit := pending.rows+rg.Rows() > s.rowLimit || pending.bytes+rg.Bytes() > maxBytes || pending.cost+rg.cost > s.memory.rowGroup
	reachedTarget := s.autoRowGroups && pending.rows >= targetRowGroupRows && pending.bytes >= targetRowGroupBytes
	tooManyFooters := pending.metadata > s.memory.rowGroup
	if rg.IsCopy() || exceedsLimit || tooManyFooters || reachedTarget {
		if err := s.flush(ctx); err != nil {
			return err
		}
	}

	if s.splitter.isFull(rg.Rows()) {
		if err := s.closeOutput(ctx, res); err != nil {
			return err
		}
	}
	if err := s.openOutput(); err != nil {
		return err
	}

	s.splitter.add(rg.Rows())
	if rg.IsCopy() {
		if err := s.open.writer.CopyRowGroup(rg.RowGroup); err != nil {
			return fmt.Errorf("output %s: %w", s.open.path, err)
		}
		s.splitter.observe(s.open.writer.BytesWritten(), 0)
		s.reportProgress()
		return nil
	}

	pending.add(rg)
	return nil
}

// consumePending passes the pending row groups to use and then releases their memory.
func (s *spliceRun) consumePending(use func([]splice.RowGroup) error) error {
	rowGroups := s.pending.rowGroups
	if hook := s.rewriter.faults.BeforeRowGroup; hook != nil && len(rowGroups) > 0 {
		rowGroups = hook(rowGroups)
	}
	if err := use(rowGroups); err != nil {
		return err
	}

	s.reader.memory.Release(s.pending.cost)
	s.pending = pendingInputs{}
	return nil
}

// flush writes the pending row groups as one.
func (s *spliceRun) flush(ctx context.Context) error {
	if len(s.pending.rowGroups) == 0 {
		return nil
	}
	if err := s.consumePending(func(rowGroups []splice.RowGroup) error { return s.open.writer.WriteRowGroup(ctx, rowGroups) }); err != nil {
		if errors.Is(err, parquet.ErrCorrupt) || errors.Is(err, parquet.ErrChecksum) {
			return err // An input is at fault, and the output is about to be deleted.
		}
		return fmt.Errorf("output %s: %w", s.open.path, err)
	}

	s.splitter.observe(s.open.writer.BytesWritten(), 0)
	s.reportProgress()
	return nil
}

// abort closes the open output after a failure. The caller deletes the outputs.
func (s *spliceRun) abort() {
	if s.open != nil {
		_ = s.open.file.Close() // the output is removed
	}
}

func (s *spliceRun) reportProgress() {
	s.rewriter.reportProgress(s.group, s.splitter.rowsDone+s.splitter.rows, s.splitter.rowsTotal)
}

// spliceOutput is the output that is being written.
type spliceOutput struct {
	path   string
	file   iceio.FileWriter
	writer *splice.Writer
}

// outputSchema returns the Parquet schema of the outputs, given the schema of the first input.
func (s *spliceRun) outputSchema(first *schema.Schema) (*schema.Schema, error) {
	if !s.useTableNullability {
		return first, nil
	}
	return first.AsOptional(s.schema)
}

// openOutput creates the next output file, unless one is open.
func (s *spliceRun) openOutput() error {
	if s.open != nil {
		return nil
	}

	path, err := outputPath(s.tbl, s.group, s.outputs)
	if err != nil {
		return err
	}
	s.outputs++
	file, err := s.storage.Create(path)
	if err != nil {
		return err
	}
	s.open = &spliceOutput{path: path, file: file, writer: splice.NewWriter(file, s.reader.columns, s.opts)}
	return nil
}

// closeOutput finishes the open file and adds it to res.
func (s *spliceRun) closeOutput(ctx context.Context, res *Result) error {
	if s.open == nil {
		return nil
	}
	if err := s.flush(ctx); err != nil {
		return err
	}

	o := s.open
	footer, err := o.writer.Close()
	if err != nil {
		return fmt.Errorf("output %s: %w", o.path, err)
	}
	s.open = nil
	if err := o.file.Close(); err != nil {
		return fmt.Errorf("close output %s: %w", o.path, err)
	}

	df, err := s.newDataFile(o, footer)
	if err != nil {
		return fmt.Errorf("describe output %s: %w", o.path, err)
	}
	res.Outputs = append(res.Outputs, df)
	s.pages.Add(o.writer.Counts())
	s.splitter.finishFile(o.writer.BytesWritten())
	return nil
}

// newDataFile builds a manifest entry from the footer, with the same metrics as the general engine.
func (s *spliceRun) newDataFile(o *spliceOutput, footer []byte) (iceberg.DataFile, error) {
	meta, err := metadata.NewFileMetaData(footer, nil)
	if err != nil {
		return nil, fmt.Errorf("read footer: %w", err)
	}
	return datafile.NewDataFile(s.writerTable, s.schema, meta, datafile.Output{
		Path: o.path, Bytes: o.writer.BytesWritten(), Partition: outputPartition(s.tbl, s.group), NaNs: o.writer.NaNs(), SortOrderID: s.group.Sorting.ID,
	})
}

// checkRowGroup checks, before loading a row group, that it is within the limits. For an identity
// partition, the column bounds must also show that every row has the file's partition value.
func (s *spliceRun) checkRowGroup(rg splice.RowGroup, df iceberg.DataFile) error {
	if rg.LoadBytes() > s.memory.rowGroup && !rg.IsCopy() {
		return &parquet.UnsupportedError{Rule: ruleMemory, Detail: fmt.Sprintf("%d bytes in %s", rg.LoadBytes(), df.FilePath())}
	}

	spec := s.tbl.Metadata().PartitionSpecByID(int(df.SpecID()))
	if spec == nil {
		return &parquet.UnsupportedError{Rule: ruleOldSpec, Detail: df.FilePath()}
	}
	for _, field := range partition.IdentityFields(*spec) {
		if _, live := s.tableSchema.FindFieldByID(field.SourceID()); !live {
			continue
		}
		want := df.Partition()[field.FieldID]
		sum, desc, found := rg.Bounds(field.SourceID())
		known := found && !sum.Unknown
		if want == nil {
			known = known && sum.Nulls == rg.StoredRows()
		} else {
			known = known && sum.Nulls == 0 && sum.Min != nil && bytes.Equal(sum.Min, sum.Max) && plainEquals(desc, sum.Min, want)
		}
		if !known {
			return &parquet.UnsupportedError{Rule: rulePartition, Detail: fmt.Sprintf("%s in %s", field.Name, df.FilePath())}
		}
	}
	return nil
}

// plainEquals reports whether a PLAIN-encoded value equals a partition value. It returns false for
// unsupported types.
func plainEquals(desc parquet.ColumnDescriptor, plain []byte, want any) bool {
	key := partition.ValueKey(want)
	number := key[0] == 'i' || key[0] == 'd'
	switch desc.Type {
	case parquet.Boolean:
		return key == fmt.Sprintf("b%t", plain[0] == 1)
	case parquet.Int32:
		return number && key[1:] == strconv.Itoa(int(int32(binary.LittleEndian.Uint32(plain))))
	case parquet.Int64:
		return number && key[1:] == strconv.FormatInt(int64(binary.LittleEndian.Uint64(plain)), 10)
	case parquet.FixedLenByteArray, parquet.ByteArray:
		if key[0] != 'd' {
			return key == "s"+string(plain) || key == fmt.Sprintf("x%x", plain)
		}
		n := new(big.Int).SetBytes(plain)
		if plain[0] >= 0x80 { // two's complement
			n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(plain))))
		}
		return key[1:] == n.String()
	}
	return false
}
