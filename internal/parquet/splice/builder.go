package splice

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
)

// Options configures how outputs are built and written.
type Options struct {
	Column column.Options
	// Workers limits the column chunks that are processed concurrently, by all users of these options together. Nil means 1.
	Workers *parallel.Semaphore
	// CreatedBy is the footer's created_by string.
	CreatedBy string
	// Fields holds the settings of individual columns, by field ID.
	Fields map[int]FieldOptions
	// NoDictionary applies to the columns that are not in Fields.
	NoDictionary bool
	// SharedEncodings has the encodings that all inputs of the rewrite have, and that the outputs may keep.
	SharedEncodings Encodings
	// SortingColumns is recorded for each row group that Builder.Encode builds.
	SortingColumns []parquet.SortingColumn
	// CopyMode controls which row groups PrepareCopy accepts.
	CopyMode CopyMode
	// KeyValues is the footer's key-value metadata.
	KeyValues []parquet.KeyValue
	// BeforeChunk, if set, is called on each chunk before it is written. Tests use it to inject faults.
	BeforeChunk func(path []string, chunk *column.Output)
}

// FieldOptions holds the settings of one column.
type FieldOptions struct {
	// NoDictionary disables dictionary encoding for the pages that are encoded.
	NoDictionary bool
	// Bloom, if set, enables a Bloom filter.
	Bloom *column.BloomOptions
}

// workers returns the current limit of Workers.
func (o *Options) workers() int {
	if o.Workers == nil {
		return 1
	}
	return int(o.Workers.Size())
}

// withWorker waits for one of Workers, and calls task. Calls must not be nested.
func (o *Options) withWorker(ctx context.Context, task func() error) error {
	if o.Workers != nil {
		if err := o.Workers.Acquire(ctx, 1); err != nil {
			return err
		}
		defer o.Workers.Release(1)
	}
	return task()
}

func (o *Options) columnOptions(c schema.Column) column.Options {
	out := o.Column
	if field, found := o.Fields[c.ID]; field.NoDictionary || (!found && o.NoDictionary) {
		out.DictionaryBytes = 0
	}
	if len(o.SharedEncodings) > 0 {
		out.SharedEncodings = o.SharedEncodings[c.Name()]
	}
	if c.ID == iceberg.RowIDFieldID { // Row IDs are unique and often consecutive.
		out.DictionaryBytes = 0
		out.Encoding = new(parquet.DeltaBinaryPacked)
	}
	return out
}

// bloomBytes returns the size of a chunk's Bloom filter, or 0 if it has none.
func (o *Options) bloomBytes(c schema.Column, chunk *column.Output) int64 {
	if bloom := o.Fields[c.ID].Bloom; bloom != nil {
		return column.BloomFilterBytes(c.Descriptor, chunk, *bloom)
	}
	return 0
}

// Builder builds the row groups of outputs with one schema. It is not safe for concurrent use, but a Writer accepts
// the row groups of any Builder with the same schema and options.
type Builder struct {
	schema    *schema.Schema
	columns   []schema.Column
	opts      Options
	decisions []column.Decisions // by column
	scheduler *columnScheduler
	emptySize int64
}

// NewBuilder returns a Builder for outputs with the schema s.
func NewBuilder(s *schema.Schema, o Options) *Builder {
	columns := s.Columns()
	b := &Builder{schema: s, columns: columns, opts: o, decisions: make([]column.Decisions, len(columns)), scheduler: newColumnScheduler(columns, &o, fineRanges)}
	footer := b.emptyFooter()
	b.emptySize = int64(len(footer.Append(nil)) + tailBytes)
	return b
}

// Decisions holds the results of a Builder's trials, by column name. They make other builders faster on similar data, and
// never affect the correctness of an output.
type Decisions map[string]column.Decisions

// Decisions returns a copy of the builder's decisions.
func (b *Builder) Decisions() Decisions {
	decisions := make(Decisions, len(b.columns))
	for i, c := range b.columns {
		decisions[c.Name()] = b.decisions[i]
	}
	return decisions
}

// Adopt replaces the builder's decisions with a copy of the given ones, which may be nil.
func (b *Builder) Adopt(decisions Decisions) {
	for i, c := range b.columns {
		b.decisions[i] = decisions[c.Name()]
	}
}

func (b *Builder) emptyFooter() parquet.FileMetaData {
	return parquet.FileMetaData{
		Version: formatVersion, Schema: b.schema.Elements(), CreatedBy: b.opts.CreatedBy, KeyValues: b.opts.KeyValues,
		ColumnOrders: slices.Repeat([]parquet.ColumnOrder{parquet.TypeDefinedOrder}, len(b.columns)),
	}
}

// EmptyFileSize returns the size of an output without rows.
func (b *Builder) EmptyFileSize() int64 { return b.emptySize }

// Built is an output row group in memory. It may alias its inputs.
type Built struct {
	Rows int64
	// Size estimates how many bytes the row group adds to a file, including its metadata.
	Size int64
	// PageBytes and UncompressedBytes are the size of the pages, without row lineage.
	PageBytes, UncompressedBytes int64

	chunks  []*column.Output
	sorting []parquet.SortingColumn
}

// ChunkBytes returns the average size of the column chunks.
func (b *Built) ChunkBytes() int64 { return b.PageBytes / int64(max(1, len(b.chunks))) }

// MovedBodies returns the body of each data page in the chunks that have moved pages. If a page was moved unchanged, its
// body shares memory with the input.
func (b *Built) MovedBodies() (bodies [][]byte) {
	for _, chunk := range b.chunks {
		if chunk.Counts.Moved == 0 {
			continue
		}
		pages := chunk.Pieces[len(chunk.Pieces)-2*len(chunk.Locations):] // a header and a body each
		for page := range slices.Chunk(pages, 2) {
			bodies = append(bodies, page[1])
		}
	}
	return bodies
}

// DictionaryBytes returns the size of the dictionary pages.
func (b *Built) DictionaryBytes() (n int64) {
	for _, chunk := range b.chunks {
		n += chunk.DictionarySize
	}
	return n
}

// Concatenate builds one row group from row groups that are loaded. It fails if an input is unsupported or
// corrupt. With several row groups, it may also fail with column.ErrExpanded: their values overflow one dictionary, so
// the caller should try fewer.
func (b *Builder) Concatenate(ctx context.Context, rowGroups []RowGroup) (*Built, error) {
	inputs, err := newInputs(b.schema, rowGroups, &b.opts)
	if err != nil {
		return nil, err
	}
	return b.build(ctx, totalRows(rowGroups), func(i int) (*column.Output, error) { return b.buildChunk(i, inputs) })
}

func (b *Builder) buildChunk(i int, inputs *inputs) (*column.Output, error) {
	parts, err := inputs.ofColumn(i)
	if err != nil {
		return nil, err
	}
	o := b.opts.columnOptions(b.columns[i])
	o.MayExpand = len(inputs.rowGroups) == 1 // The caller could not try fewer.
	return column.Build(b.columns[i].Descriptor, parts, &b.decisions[i], o)
}

// Encode builds one row group from the given number of rows, which have a vector for each column.
func (b *Builder) Encode(ctx context.Context, rows int64, vectors []*column.Vector) (*Built, error) {
	built, err := b.build(ctx, rows, func(i int) (*column.Output, error) {
		return column.Encode(vectors[i], &b.decisions[i], b.opts.columnOptions(b.columns[i]))
	})
	if err == nil {
		built.sorting = b.opts.SortingColumns
	}
	return built, err
}

// build builds the chunks of a row group concurrently.
func (b *Builder) build(ctx context.Context, rows int64, buildChunk func(column int) (*column.Output, error)) (*Built, error) {
	built := &Built{Rows: rows, chunks: make([]*column.Output, len(b.columns))}
	if err := b.scheduler.run(ctx, func(i int) (err error) {
		if built.chunks[i], err = buildChunk(i); err != nil {
			return err
		}
		chunk := built.chunks[i]
		if chunk.Rows != rows {
			return fmt.Errorf("%w: output has %d rows, expected %d", parquet.ErrCorrupt, chunk.Rows, rows)
		}

		// The Writer handles one row group at a time, so it computes only the filters that are too large to hold.
		if size := b.opts.bloomBytes(b.columns[i], chunk); size > 0 && size <= chunk.Size {
			chunk.BloomFilter, err = column.BloomFilter(b.columns[i].Descriptor, chunk, size, b.opts.Column)
		}
		return err
	}); err != nil {
		return nil, err
	}

	for i, chunk := range built.chunks {
		built.Size += chunk.Size + b.opts.bloomBytes(b.columns[i], chunk) + metadataBytes(b.columns[i], chunk)
		if !iceberg.IsMetadataColumn(b.columns[i].ID) {
			built.PageBytes += chunk.Size
			built.UncompressedBytes += chunk.Uncompressed
		}
	}
	return built, nil
}

// metadataBytes estimates the size of a chunk's page indexes and of its part of the footer.
func metadataBytes(c schema.Column, chunk *column.Output) int64 {
	const perChunk, perLocation, perIndexEntry = 90, 12, 6
	size := perChunk + perLocation*len(chunk.Locations) + len(chunk.Statistics.Min) + len(chunk.Statistics.Max)
	for _, name := range c.Path {
		size += 1 + len(name)
	}
	if index := chunk.Index; index != nil {
		for i := range index.NullPages {
			size += perIndexEntry + len(index.Min[i]) + len(index.Max[i])
		}
	}
	return int64(size)
}
