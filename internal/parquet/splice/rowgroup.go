package splice

import (
	"context"
	"iter"
	"slices"
	"sync"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
)

const (
	// maxIndexBytes is the size of the largest column index or offset index that is read.
	maxIndexBytes = 4 << 20
	// maxGapBytes and maxGapPercent limit the unneeded bytes that are read to save a request.
	maxGapBytes   = 1 << 20
	maxGapPercent = 10
)

// minCachedChunkBytes is the uncompressed size below which a column chunk is parsed for each use. The parsed page
// headers of a wide table could otherwise take more memory than the pages.
const minCachedChunkBytes = 8 << 10

// RowGroup is a row group of an input file, or a selection of its rows.
type RowGroup struct {
	File  *File
	Index int
	// OpenContents, if not nil, is the column.Input.OpenContents of a leaf column. It is not used for a part of the row group.
	OpenContents func(leaf int) column.Contents

	loaded  []extent     // set by Load
	sources []lazySource // by leaf column; set by Load

	firstRow    int64 // position of the row group in the file
	selection   column.Selection
	lineage     *Lineage
	fileNaNs    map[int]int64
	isUntrusted bool
	plan        *copyPlan // set by PrepareCopy; nil if the row group is spliced
}

// lazySource parses a column chunk once for all parts of a row group.
type lazySource struct {
	once   sync.Once
	source *column.Source
	err    error
}

func (rg RowGroup) metadata() *parquet.RowGroup { return &rg.File.Footer.RowGroups[rg.Index] }

func totalRows(rowGroups []RowGroup) (n int64) {
	for _, rg := range rowGroups {
		n += rg.Rows()
	}
	return n
}

// chunks returns the metadata of the column chunks that the output needs.
func (rg RowGroup) chunks() (out []*parquet.ColumnMetaData) {
	for _, leaf := range rg.File.Schema.Sources() {
		out = append(out, rg.metadata().Columns[leaf].Meta)
	}
	return out
}

// Bytes returns the compressed size of the column chunks that the output needs.
func (rg RowGroup) Bytes() (n int64) {
	for _, m := range rg.chunks() {
		n += m.TotalCompressed
	}
	return rg.prorate(n)
}

// UncompressedBytes is like Bytes for the pages after decompression.
func (rg RowGroup) UncompressedBytes() (n int64) {
	for _, m := range rg.chunks() {
		n += m.TotalUncompressed
	}
	return rg.prorate(n)
}

// decodedBytes estimates the memory for the rows as vectors.
func (rg RowGroup) decodedBytes() (n int64) {
	add := func(desc parquet.ColumnDescriptor, values, size int64) {
		// Delta encodings and row lineage take more memory than file space.
		n += column.EstimateSize(desc, values, max(size, values*int64(desc.Width())))
	}
	for _, leaf := range rg.File.Schema.Sources() {
		m := rg.metadata().Columns[leaf].Meta
		add(rg.File.Schema.Stored(leaf), m.NumValues, m.TotalUncompressed)
	}
	for i, c := range rg.File.Schema.Columns() {
		if origin := rg.File.origins[i]; origin.Source < 0 || origin.Ancestor != nil {
			add(c.Descriptor, rg.metadata().NumRows, 0)
		}
	}
	return max(0, rg.prorate(n))
}

// decodingBytes returns the memory for the decompressed pages of the columns that are decoded concurrently.
// The row group must be loaded.
func (rg RowGroup) decodingBytes(ctx context.Context, o *Options) (n int64, err error) {
	leaves := rg.File.Schema.Sources()
	sizes := make([]int64, len(leaves))
	err = parallel.ForEach(ctx, o.workers(), leaves, func(_ context.Context, i, leaf int) error {
		if source, err := rg.source(leaf, o.Column); err == nil { // Decoding reports the error, with its column.
			dictionary, data := source.PageBytes()
			sizes[i] = dictionary + data
		}
		return nil
	})

	slices.Sort(sizes)
	for _, size := range sizes[max(0, len(sizes)-o.workers()):] {
		n += size
	}
	return n, err
}

// batches divides a loaded row group into parts that are convenient to decode.
func (rg RowGroup) batches() iter.Seq[RowGroup] {
	return rg.Split(1 + rg.decodedBytes()/decodedBatchBytes)
}

// annotate adds the path of the file to an error.
func (rg RowGroup) annotate(err error) error { return parquet.InFile(rg.File.Path, err) }

// extent is a contiguous byte range of a file.
type extent struct {
	from, to int64
	raw      []byte // set by Load
}

// extents returns the byte ranges of the needed column chunks, in file order. There is usually a
// single range, but columns that CopyRowGroup added are stored at the end of the file.
func (rg RowGroup) extents() (out []extent) {
	gap := rg.maxGap()
	for _, m := range rg.chunksInFileOrder() {
		end := m.Start() + m.TotalCompressed
		if last := len(out) - 1; last >= 0 && m.Start()-out[last].to <= gap {
			out[last].to = max(out[last].to, end)
		} else {
			out = append(out, extent{from: m.Start(), to: end})
		}
	}
	return out
}

// maxGap returns how many unneeded bytes may be read to join two ranges. The limit scales with
// the row group's size. Otherwise each small row group could pull in most of the file.
func (rg RowGroup) maxGap() int64 { return min(maxGapBytes, rg.Bytes()*maxGapPercent/100) }

// LoadBytes returns the number of bytes that Load reads into memory.
func (rg RowGroup) LoadBytes() (n int64) {
	for _, p := range rg.extents() {
		n += p.to - p.from
	}
	return n
}

// Load returns the row group with its bytes in memory. It makes one request per contiguous range
// and is safe to retry.
func (rg RowGroup) Load() (RowGroup, error) {
	rg.loaded, rg.sources = rg.extents(), make([]lazySource, len(rg.metadata().Columns))
	for i := range rg.loaded {
		p := &rg.loaded[i]
		var err error
		if p.raw, err = rg.File.readRange(p.from, p.to-p.from); err != nil {
			return rg, err
		}
	}
	return rg, nil
}

// Loaded yields the offset and the bytes of each range that Load has read. They must not be modified.
func (rg RowGroup) Loaded() iter.Seq2[int64, []byte] {
	return func(yield func(int64, []byte) bool) {
		for _, p := range rg.loaded {
			if !yield(p.from, p.raw) {
				return
			}
		}
	}
}

// Untrusted returns the row group so that all of its values are decoded and encoded again. Neither its pages nor their
// statistics reach the output.
func (rg RowGroup) Untrusted() RowGroup {
	rg.isUntrusted = true
	return rg
}

// loadedFrom returns the loaded bytes from off to the end of that extent, or nil.
func (rg RowGroup) loadedFrom(off int64) []byte {
	for _, p := range rg.loaded {
		if off >= p.from && off < p.to {
			return p.raw[off-p.from:]
		}
	}
	return nil
}

// input returns the contribution of the row group to an output column.
func (rg RowGroup) input(c schema.Column, origin schema.Origin, o column.Options) (in column.Input, err error) {
	in = column.Input{File: rg.File.Path, Rows: rg.selection, Transform: rg.transform(c, origin), Summary: parquet.Summary{Unknown: true}}
	if origin.Source < 0 {
		return in, nil
	}
	if in.Source, err = rg.source(origin.Source, o); err != nil {
		return in, err
	}

	if open := rg.OpenContents; open != nil && rg.StoredRows() == rg.metadata().NumRows {
		in.OpenContents = func() column.Contents { return open(origin.Source) }
	}

	if in.Transform == nil && rg.isComplete() && (!needsNaNCount(c) || rg.hasNoNaNs(c)) {
		in.Summary = rg.summary(c, origin.Source)
		in.Pages = rg.pageSummaries(c, origin.Source, in.Source.Chunk)
	}
	return in, nil
}

// isComplete reports whether all stored rows are selected.
func (rg RowGroup) isComplete() bool { return rg.Rows() == rg.metadata().NumRows }

// source splits a loaded column chunk into pages.
func (rg RowGroup) source(leaf int, o column.Options) (*column.Source, error) {
	meta := rg.metadata().Columns[leaf].Meta
	parse := func() (*column.Source, error) {
		raw := rg.loadedFrom(meta.Start())[:meta.TotalCompressed]
		return column.NewSource(raw, meta, rg.File.Schema.Stored(leaf), rg.metadata().NumRows, o)
	}
	if meta.TotalUncompressed < minCachedChunkBytes {
		return parse()
	}

	lazy := &rg.sources[leaf]
	lazy.once.Do(func() { lazy.source, lazy.err = parse() })
	return lazy.source, lazy.err
}

// hasTrustedBounds reports whether the column's sort order is defined and the file's writer
// is known to follow it.
func (rg RowGroup) hasTrustedBounds(c schema.Column, leaf int) bool {
	footer := rg.File.Footer
	meta := rg.metadata().Columns[leaf].Meta
	if footer.HasTotalOrder(leaf, c.Descriptor, meta.Statistics) {
		return true // parquet.SummaryOf converts such bounds.
	}
	if !footer.HasOrderedBounds(leaf, meta.Statistics) {
		return false
	}

	errorProne := c.Descriptor.IsFloat() || c.Descriptor.SignedBytes
	return !errorProne || parquet.WritesTrustedBounds(footer.CreatedBy)
}

// summary returns the column's footer statistics, or an unknown summary if they are not trusted.
func (rg RowGroup) summary(c schema.Column, leaf int) parquet.Summary {
	if !rg.hasTrustedBounds(c, leaf) {
		return parquet.Summary{Unknown: true}
	}
	meta := rg.metadata().Columns[leaf].Meta
	return parquet.SummaryOf(c.Descriptor, meta.Statistics, meta.NumValues)
}

// pageSummaries returns per-page statistics from the column index. The index is optional, so an
// invalid index is treated as missing and yields nil.
func (rg RowGroup) pageSummaries(c schema.Column, leaf int, chunk *parquet.Chunk) []parquet.Summary {
	cc := &rg.metadata().Columns[leaf]
	off := cc.ColumnIndexOffset
	n := int64(cc.ColumnIndexLength)
	if len(chunk.Pages) < 2 || n <= 0 || n > maxIndexBytes || off < 0 || off > rg.File.footerOffset-n {
		return nil
	}

	// The file may be closed, so the index counts only if it is in memory.
	raw := rg.loadedFrom(off)
	if tailStart := rg.File.size - int64(len(rg.File.tail)); off >= tailStart {
		raw = rg.File.tail[off-tailStart:]
	}
	if int64(len(raw)) < n {
		return nil
	}
	index, err := parquet.ReadColumnIndex(slices.Clone(raw[:n]))
	if err != nil || len(index.NullPages) != len(chunk.Pages) || index.NullCounts == nil {
		return nil
	}

	out := make([]parquet.Summary, len(chunk.Pages))
	for i := range out {
		st := &parquet.Statistics{NullCount: &index.NullCounts[i], Min: index.Min[i], Max: index.Max[i]}
		if index.NullPages[i] {
			st.Min, st.Max = nil, nil
		}
		out[i] = parquet.SummaryOf(c.Descriptor, st, int64(chunk.Pages[i].NumValues()))
	}
	return out
}
