package splice

import (
	"cmp"
	"fmt"
	"slices"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
)

// RangeCopier is an output that supports server-side copy: the object store appends ranges of other
// files without sending the bytes through compactor.
type RangeCopier interface {
	// CopyRange appends n bytes, starting at off, of the given version of the file at path.
	CopyRange(path, version string, off, n int64) error
}

// CopyMode selects which eligible row groups are copied server-side.
type CopyMode string

// Server-side copy modes.
const (
	// CopyAuto copies a row group unless splicing would improve it.
	CopyAuto CopyMode = "auto"
	// CopyAlways also copies small row groups and row groups with oversized dictionaries.
	CopyAlways CopyMode = "always"
	// CopyNever disables server-side copy.
	CopyNever CopyMode = "never"
)

// Reasons why a row group is spliced instead of copied server-side.
const (
	RuleDeletedRows    parquet.Rule = "rows were deleted"
	RuleRepresentation parquet.Rule = "column representation differs from the output"
	RuleUnknownBounds  parquet.Rule = "column bounds are unknown"
	RuleUnknownNulls   parquet.Rule = "nulls in lists and maps must be counted"
	RuleNaNs           parquet.Rule = "NaN values must be counted"
	RuleInvalidIndex   parquet.Rule = "page indexes are invalid or too large"
	RuleDictionary     parquet.Rule = "dictionaries take up too much space"
	RuleScattered      parquet.Rule = "the current columns are not stored together"
	RuleOtherCodec     parquet.Rule = "the table has another codec"
	RuleNoBloom        parquet.Rule = "Bloom filter is missing"
	RuleUnconfirmed    parquet.Rule = "column bounds do not confirm the partition value"
	RuleColumnOrder    parquet.Rule = "first column is stored after the others"
)

const (
	// maxDetachedPercent limits the size of the columns outside the copied range, relative to the size of
	// a row group.
	maxDetachedPercent = 10
	// maxDictionaryPercent does the same for dictionaries. PyArrow starts every column with a
	// dictionary, so 10% to 15% is normal for a file of tens of megabytes.
	maxDictionaryPercent = 25
)

// fileRange is a byte range in a specific version of a file.
type fileRange struct {
	path, version string
	from, to      int64
}

// copyPlan describes the server-side copy of a row group. The range holds only chunks and Bloom filters
// that the output needs. Columns and Bloom filters outside it are copied to the end of the output.
type copyPlan struct {
	fileRange
	columns []*column.Output // by output column; nil if the file lacks the column
	blooms  []bloomLocation  // in file order
}

// bloomLocation locates the Bloom filter of an output column.
type bloomLocation struct {
	column int
	off    int64 // offset in the input file
	size   int32
}

// PrepareCopy returns the row group prepared for Writer.CopyRowGroup, which passes path and version
// to the RangeCopier. The row group need not be loaded, but the file's source must be open. A
// parquet.UnsupportedError gives the reason to splice the row group instead.
//
// The output's column metadata comes from the footer and any page indexes, which must agree. No
// pages are read. Copying from a file without page indexes leaves the entire output without them.
func (rg RowGroup) PrepareCopy(path, version string, o *Options) (RowGroup, error) {
	if !rg.isComplete() {
		return rg, &parquet.UnsupportedError{Rule: RuleDeletedRows}
	}

	if len(rg.UnconfirmedConstants()) > 0 {
		return rg, &parquet.UnsupportedError{Rule: RuleUnconfirmed}
	}

	from, to := rg.firstLiveRange()
	plan := &copyPlan{fileRange: fileRange{path, version, from, to}}
	var bytes, dictionaries int64
	for i, c := range rg.File.Schema.Columns() {
		var out *column.Output
		if origin := rg.File.origins[i]; origin.Source >= 0 {
			var err error
			if out, err = rg.copiedChunkMetadata(c, origin, o); err != nil {
				return rg, fmt.Errorf("column %v: %w", c.Path, err)
			}
			bytes += out.Size
			dictionaries += out.DictionarySize
			if stats := rg.metadata().Columns[origin.Source].Meta.EncodingStats; len(stats) > 0 {
				out.EncodingStats = stats
			}
			out.Counts = column.Counts{Moved: countDataPages(out), BytesCopied: out.Size}
		}
		plan.columns = append(plan.columns, out)
	}

	switch detached := bytes - (to - from); {
	case 2*detached >= bytes, o.CopyMode != CopyAlways && detached*100 > bytes*maxDetachedPercent:
		return rg, &parquet.UnsupportedError{Rule: RuleScattered}
	case plan.midpoint(rg.columnOffset(0), bytes) >= plan.to:
		return rg, &parquet.UnsupportedError{Rule: RuleColumnOrder}
	case o.CopyMode == CopyAlways:
	case dictionaries*100 > bytes*maxDictionaryPercent:
		return rg, &parquet.UnsupportedError{Rule: RuleDictionary, Detail: fmt.Sprintf("%d of %d bytes", dictionaries, bytes)}
	}

	rg.plan = plan
	return rg, rg.locateBloomFilters(o)
}

// columnOffset returns the input file offset of an output column, or 0 if the file lacks it.
func (rg RowGroup) columnOffset(column int) int64 {
	if leaf := rg.File.origins[column].Source; leaf >= 0 {
		return rg.metadata().Columns[leaf].Meta.Start()
	}
	return 0
}

// midpoint returns the offset by which parquet-mr, and therefore Spark, assigns a row group to a
// split: the start of its first column plus half its size. These readers skip the row group if the
// offset is outside the file. A detached first column is written before the other columns, so it
// counts as the start of the range.
func (plan *copyPlan) midpoint(first, size int64) int64 {
	if first < plan.from || first >= plan.to {
		first = plan.from
	}
	return first + size/2
}

// IsCopy reports whether the row group is prepared for server-side copy.
func (rg RowGroup) IsCopy() bool { return rg.plan != nil }

// WithoutCopy returns the row group as it was before PrepareCopy.
func (rg RowGroup) WithoutCopy() RowGroup {
	rg.plan = nil
	return rg
}

// MatchesSchema reports whether the row group's chunks are valid in the output schema unchanged.
func (rg RowGroup) MatchesSchema(columns *schema.Schema) bool {
	origins, err := columns.Origins(rg.File.Schema, rg.File.constants)
	return err == nil && len(origins) == len(rg.File.origins) &&
		!slices.ContainsFunc(origins, func(o schema.Origin) bool { return o.Source >= 0 && !o.IsMovable() })
}

// copiedChunkMetadata returns the output metadata of a chunk without reading its pages.
func (rg RowGroup) copiedChunkMetadata(c schema.Column, o schema.Origin, opts *Options) (*column.Output, error) {
	meta := rg.metadata().Columns[o.Source].Meta
	if rg.mustCountNaNs(c) {
		return nil, &parquet.UnsupportedError{Rule: RuleNaNs}
	}
	if rg.transform(c, o) != nil {
		return nil, &parquet.UnsupportedError{Rule: RuleRepresentation}
	}
	if meta.Codec != opts.Column.Codec {
		return nil, &parquet.UnsupportedError{Rule: RuleOtherCodec}
	}

	summary := rg.summary(c, o.Source)
	if summary.Unknown {
		return nil, &parquet.UnsupportedError{Rule: RuleUnknownBounds}
	}

	// Unfamiliar writers may not count an empty list as a null.
	if c.Descriptor.MaxRep > 0 && !parquet.WritesTrustedBounds(rg.File.Footer.CreatedBy) {
		return nil, &parquet.UnsupportedError{Rule: RuleUnknownNulls}
	}

	out := &column.Output{
		Size: meta.TotalCompressed, Uncompressed: meta.TotalUncompressed, DictionarySize: meta.DataPageOffset - meta.Start(),
		Values: meta.NumValues, Codec: meta.Codec, Encodings: meta.Encodings, Statistics: summary.ChunkStatistics(c.Descriptor),
		Rows: rg.Rows(), NaNsUnknown: !rg.hasNoNaNs(c),
	}

	// The pages are not read, so the footer repeats only the count of the source's footer. Its bounds exclude NaNs.
	if c.Descriptor.IsFloat() {
		out.Statistics.NaNCount = meta.Statistics.NaNCount
	}
	if nans := out.Statistics.NaNCount; nans != nil && *nans != 0 {
		return nil, &parquet.UnsupportedError{Rule: RuleNaNs}
	}
	if out.DictionarySize >= out.Size || (c.Descriptor.MaxRep == 0 && out.Values != out.Rows) {
		return nil, fmt.Errorf("%w: invalid column chunk (%d values in %d rows, data pages at byte %d of %d)",
			parquet.ErrCorrupt, out.Values, out.Rows, out.DictionarySize, out.Size)
	}
	if err := rg.readIndexes(o.Source, out); err != nil {
		return nil, err
	}

	// The output declares the type-defined order.
	needsConversion := out.Index != nil && rg.File.Footer.HasTotalOrder(o.Source, c.Descriptor, meta.Statistics)
	if needsConversion && !out.Index.ToTypeDefinedOrder(c.Descriptor) {
		return nil, &parquet.UnsupportedError{Rule: RuleInvalidIndex}
	}
	return out, nil
}

// countDataPages returns the number of data pages in a copied chunk, or 0 if its writer did not
// record it.
func countDataPages(chunk *column.Output) (n int64) {
	for _, pages := range chunk.EncodingStats {
		if pages.Type != parquet.DictionaryPage {
			n += int64(pages.Count)
		}
	}
	return max(n, int64(len(chunk.Locations)))
}

// locateBloomFilters adds the Bloom filters that the table requires to the copy plan. It extends
// the copied range over filters that directly follow the pages.
func (rg RowGroup) locateBloomFilters(o *Options) error {
	plan := rg.plan
	for i, c := range rg.File.Schema.Columns() {
		leaf := rg.File.origins[i].Source
		if leaf < 0 || o.Fields[c.ID].Bloom == nil {
			continue
		}
		m := rg.metadata().Columns[leaf].Meta
		if m.BloomOffset <= 0 || m.BloomLength <= 0 || m.BloomOffset > rg.File.footerOffset-int64(m.BloomLength) {
			return &parquet.UnsupportedError{Rule: RuleNoBloom, Detail: c.Name()}
		}
		plan.blooms = append(plan.blooms, bloomLocation{i, m.BloomOffset, m.BloomLength})
	}

	slices.SortFunc(plan.blooms, func(a, b bloomLocation) int { return cmp.Compare(a.off, b.off) })
	for _, b := range plan.blooms {
		if b.off == plan.to {
			plan.to = b.off + int64(b.size)
		}
	}
	return nil
}
