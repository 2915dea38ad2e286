package audit

import (
	"errors"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/parquet-go/parquet-go/bloom"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"
)

const (
	// maxIndexBytes limits a column index or an offset index, and maxBloomBytes a Bloom filter.
	maxIndexBytes = 32 << 20
	maxBloomBytes = 128 << 20
	// bloomHeaderBytes exceeds the size of the header of a Bloom filter.
	bloomHeaderBytes = 64
)

// chunkCheck compares the pages of a column chunk with what the file says about them.
type chunkCheck struct {
	leaf  *node
	chunk *columnChunk
	// hasOrder is set if bounds are in the order of the leaf's kind. Readers ignore the others.
	hasOrder bool
	// hasTotalOrder is set if readers rely on the sign of a zero bound, and take a NaN bound to mean that all values are NaN.
	hasTotalOrder bool
	// mismatch receives the name of each structure that is wrong.
	mismatch func(structure string)

	columnIndex *format.ColumnIndex // nil if there is none, as are the next two
	offsetIndex *format.OffsetIndex
	bloom       bloom.SplitBlockFilter

	pages     int
	page      summary // of the batches of the current page
	summary   summary
	fellBack  bool // a page does not use the dictionary
	isIndexed bool // a page does
}

func (f *File) newChunkCheck(g *rowGroup, leaf *node, mismatch func(structure string)) *chunkCheck {
	orders := f.footer.ColumnOrders
	hasOrder := leaf.leaf < len(orders) && orders[leaf.leaf].Value != nil && leaf.hasKindOrder()
	return &chunkCheck{leaf: leaf, chunk: &g.Columns[leaf.leaf], hasOrder: hasOrder, hasTotalOrder: f.hasTotalOrder(leaf), mismatch: mismatch}
}

// hasTotalOrder reports whether the bounds of a floating-point column are in the IEEE 754 total order.
func (f *File) hasTotalOrder(leaf *node) bool {
	if leaf.kind != floats || leaf.leaf >= len(f.footer.ColumnOrders) {
		return false
	}
	_, isTotal := f.footer.ColumnOrders[leaf.leaf].Value.(*format.IEEE754TotalOrder)
	return isTotal
}

// readIndexes reads the chunk's page indexes and Bloom filter, so that its pages are compared with them.
func (c *chunkCheck) readIndexes(f *File) error {
	chunk := c.chunk
	var columnErr, offsetErr, bloomErr error
	c.columnIndex, columnErr = readIndex[format.ColumnIndex](f, chunk.ColumnIndexOffset, chunk.ColumnIndexLength)
	c.offsetIndex, offsetErr = readIndex[format.OffsetIndex](f, chunk.OffsetIndexOffset, chunk.OffsetIndexLength)
	c.bloom, bloomErr = f.readBloomFilter(chunk.Meta.BloomOffset)

	// The rows remain readable without these structures, so the file does not count as corrupt.
	for i, err := range []error{columnErr, offsetErr, bloomErr} {
		if errors.Is(err, ErrCorrupt) {
			c.mismatch([]string{"column index", "offset index", "Bloom filter"}[i])
		} else if err != nil {
			return err
		}
	}
	return nil
}

func readIndex[T any](f *File, offset int64, length int32) (*T, error) {
	if offset == 0 || length == 0 || length > maxIndexBytes {
		return nil, nil
	}
	raw, err := f.read(offset, int64(length))
	if err != nil {
		return nil, err
	}

	index := new(T)
	if _, err := decodeThrift(raw, index); err != nil {
		return nil, err
	}
	return index, nil
}

// readBloomFilter returns nil for a filter that readers would ignore.
func (f *File) readBloomFilter(offset int64) (bloom.SplitBlockFilter, error) {
	if offset <= 0 {
		return nil, nil
	}
	raw, err := f.read(offset, min(bloomHeaderBytes, f.size-offset))
	if err != nil {
		return nil, err
	}
	var header format.BloomFilterHeader
	headerSize, err := decodeThrift(raw, &header)
	if err != nil {
		return nil, err
	}

	_, isUncompressed := header.Compression.Value.(*format.BloomFilterUncompressed)
	switch size := header.NumBytes; {
	case !isUncompressed || header.Algorithm.Value == nil || header.Hash.Value == nil || size > maxBloomBytes:
		return nil, nil
	case size <= 0 || size%bloom.BlockSize != 0:
		return nil, corruptf("Bloom filter of %d bytes", size)
	}
	bitset, err := f.read(offset+int64(headerSize), int64(header.NumBytes))
	return bloom.MakeSplitBlockFilter(bitset), err
}

// addBatch checks a batch of a page, whose distinct values are at the positions in used.
func (c *chunkCheck) addBatch(p *page, s summary, used []int32) {
	c.summary.add(c.leaf.kind, s)
	if p.present > 0 {
		c.fellBack = c.fellBack || !p.isIndexed
		c.isIndexed = c.isIndexed || p.isIndexed
	}

	// Readers do not look up NaNs.
	isMissing := func(i int32) bool {
		isNaN := c.leaf.kind == floats && isNaNKey(p.values.numbers[i])
		return !isNaN && !c.bloom.Check(xxhash.Sum64(p.values.plain(int(i))))
	}
	if len(c.bloom) > 0 && c.leaf.Type.V != format.Boolean && slices.ContainsFunc(used, isMissing) {
		c.mismatch("Bloom filter")
	}

	if p.batchLen() < p.entries() {
		c.page.add(c.leaf.kind, s)
		s = c.page
	}
	if p.isLastBatch() {
		c.finishPage(p, s)
		c.page = summary{}
	}
}

// finishPage checks what describes a whole page, given the summary of all its batches.
func (c *chunkCheck) finishPage(p *page, s summary) {
	header := &p.DataPageHeader.V.Statistics
	if p.Type == format.DataPageV2 {
		header = &p.DataPageHeaderV2.V.Statistics
	}
	if !c.admits(statistics{Min: header.MinValue, Max: header.MaxValue, NaNs: header.NaNCount}, s) {
		c.mismatch("page statistics")
	}
	if c.columnIndex != nil && !c.columnIndexAdmits(s) {
		c.mismatch("column index")
	}
	if c.offsetIndex != nil && !c.offsetIndexLocates(p) {
		c.mismatch("offset index")
	}
	c.pages++
}

// finish checks what describes the whole chunk.
func (c *chunkCheck) finish() {
	if !c.admits(c.chunk.Meta.Statistics, c.summary) || !c.javaBoundsAdmit() {
		c.mismatch("footer statistics")
	}
	if c.columnIndex != nil && (len(c.columnIndex.NullPages) != c.pages || !c.hasBoundaryOrder()) {
		c.mismatch("column index")
	}
	if c.offsetIndex != nil && len(c.offsetIndex.PageLocations) != c.pages {
		c.mismatch("offset index")
	}
	if c.fellBack && c.claimsDictionaryOnly() {
		c.mismatch("list of encodings")
	}
}

// javaBoundsAdmit checks the bounds by which parquet-java skips a row group. It needs no column orders, and
// falls back to the legacy bounds of signed numbers.
func (c *chunkCheck) javaBoundsAdmit() bool {
	s := c.chunk.Meta.Statistics.withLegacyBounds(c.leaf)
	if s.Min == nil || s.Max == nil || !c.leaf.hasKindOrder() || !c.summary.hasBounds() {
		return true
	}
	return c.isBound(s.Min, c.summary.min, -1) && c.isBound(s.Max, c.summary.max, 1)
}

// hasValidHeader checks the counts of a version 2 page that decoding does not need. p must be at its last batch.
func (p *page) hasValidHeader() bool {
	h := &p.DataPageHeaderV2.V
	rows := p.chunk.rows - p.firstRow
	return p.Type != format.DataPageV2 || (int64(h.NumRows) == rows && h.NumNulls >= 0 && h.NumNulls <= h.NumValues)
}

// claimsDictionaryOnly reports whether a reader would filter the chunk by its dictionary alone.
func (c *chunkCheck) claimsDictionaryOnly() bool {
	m := &c.chunk.Meta
	if len(m.EncodingStats) > 0 {
		return c.isIndexed && !slices.ContainsFunc(m.EncodingStats, func(s format.PageEncodingStats) bool {
			return s.PageType != format.DictionaryPage && s.Count > 0 && !isDictionaryEncoding(s.Encoding)
		})
	}
	return slices.Contains(m.Encodings, plainDictionary) && !slices.ContainsFunc(m.Encodings, func(e format.Encoding) bool {
		return e != plainDictionary && e != format.RLE && e != format.BitPacked
	})
}

// admits reports whether statistics are true of the entries. Bounds may be absent or wider than necessary.
func (c *chunkCheck) admits(recorded statistics, actual summary) bool {
	// Writers disagree on whether an empty list counts as a null.
	if n := recorded.Nulls; n.Valid && n.V >= 0 && n.V != actual.nulls && (c.leaf.rep == 0 || n.V >= actual.entries) {
		return false
	}
	if n := recorded.NaNs; c.leaf.kind == floats && n.Valid && n.V >= 0 && n.V != actual.nans {
		return false
	}
	if !c.hasOrder || !actual.hasBounds() {
		return true
	}
	if c.hasTotalOrder {
		return c.isTotalOrderBound(recorded.Min, actual.min, -1) && c.isTotalOrderBound(recorded.Max, actual.max, 1)
	}
	return c.isBound(recorded.Min, actual.min, -1) && c.isBound(recorded.Max, actual.max, 1)
}

// isTotalOrderBound is like isBound for the IEEE 754 total order. v must not be NaN.
func (c *chunkCheck) isTotalOrderBound(recorded []byte, v value, direction int) bool {
	bound, isValid := c.leaf.parseValue(recorded)
	return recorded == nil || (isValid && !isNaNKey(bound.number) && direction*floats.compare(bound, v) >= 0)
}

// isBound reports whether a recorded bound is absent, or equal to v or beyond it in the given direction.
func (c *chunkCheck) isBound(recorded []byte, v value, direction int) bool {
	if recorded == nil {
		return true
	}
	bound, isValid := c.leaf.parseValue(recorded)
	if c.leaf.kind == floats && isValid { // Readers ignore NaN as a bound, and the sign of zero.
		f := floatOf(bound.number)
		if math.IsNaN(f) || f == floatOf(v.number) {
			return true
		}
	}
	return isValid && direction*c.leaf.kind.compare(bound, v) >= 0
}

func (c *chunkCheck) columnIndexAdmits(actual summary) bool {
	index, i := c.columnIndex, c.pages
	if i >= min(len(index.NullPages), len(index.MinValues), len(index.MaxValues)) {
		return false
	}
	if index.NullPages[i] {
		return actual.nulls == actual.entries
	}

	// Unlike in a footer, an empty bound is the empty string.
	recorded := statistics{Min: append([]byte{}, index.MinValues[i]...), Max: append([]byte{}, index.MaxValues[i]...)}
	if i < len(index.NullCounts) {
		recorded.Nulls = thrift.New(index.NullCounts[i])
	}
	if i < len(index.NaNCounts) {
		recorded.NaNs = thrift.New(index.NaNCounts[i])
	}
	return c.admits(recorded, actual)
}

// hasBoundaryOrder reports whether the bounds are in the order in which readers search them.
func (c *chunkCheck) hasBoundaryOrder() bool {
	index := c.columnIndex
	direction := 1
	if index.BoundaryOrder == format.Descending {
		direction = -1
	}
	if index.BoundaryOrder == format.Unordered || !c.hasOrder {
		return true
	}

	for _, bounds := range [][][]byte{index.MinValues, index.MaxValues} {
		var previous []byte
		for i, bound := range bounds[:min(len(bounds), len(index.NullPages))] {
			if index.NullPages[i] {
				continue
			}
			if v, _ := c.leaf.parseValue(bound); !c.isBound(previous, v, -direction) {
				return false
			}
			previous = append([]byte{}, bound...)
		}
	}
	return true
}

func (c *chunkCheck) offsetIndexLocates(p *page) bool {
	locations := c.offsetIndex.PageLocations
	want := format.PageLocation{Offset: p.offset, CompressedPageSize: int32(p.size), FirstRowIndex: p.firstRow}
	return c.pages < len(locations) && locations[c.pages] == want && p.startsRow
}
