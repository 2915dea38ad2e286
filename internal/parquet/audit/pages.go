package audit

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync"

	"github.com/parquet-go/parquet-go/format"

	"compactor/internal/limits"
)

const (
	// batchEntries is the most entries of a page that are decoded at once, because a few bytes can hold any number of
	// them. An ordinary page has fewer.
	batchEntries = 1 << 18
	// entryBytes is the memory for decoding, summarizing and hashing an entry of a batch or a dictionary.
	entryBytes = 32
)

// storedPage is a page that has not been decompressed.
type storedPage struct {
	format.PageHeader

	offset int64 // in the file
	size   int   // including the header
	body   []byte
}

// entries returns the number of values, nulls and empty lists.
func (p *storedPage) entries() int {
	switch p.Type {
	case format.DataPage:
		return int(p.DataPageHeader.V.NumValues)
	case format.DataPageV2:
		return int(p.DataPageHeaderV2.V.NumValues)
	default:
		return int(p.DictionaryPageHeader.V.NumValues)
	}
}

func (p *storedPage) encoding() format.Encoding {
	if p.Type == format.DataPageV2 {
		return p.DataPageHeaderV2.V.Encoding
	}
	return p.DataPageHeader.V.Encoding
}

const plainDictionary = format.PlainDictionary //nolint:staticcheck // Old files use it.

func isDictionaryEncoding(e format.Encoding) bool {
	return e == format.RLEDictionary || e == plainDictionary
}

// page is a data page, of which one batch of entries is decoded. A batch may end within a row.
type page struct {
	*storedPage

	chunk        *chunkReader
	firstRow     int64 // rows that started in the chunk's earlier pages
	startsRow    bool  // the page does not continue a row
	encodedBytes int   // of the values, after decompression
	isUnchanged  bool  // see rowHasher.skipMoved

	// The remaining fields describe the batch.

	from, to  int     // its range among the entries of the page
	rep, def  []uint8 // one per entry; empty if the maximum level is 0
	present   int     // entries with a value
	values    *values // the batch's own, or the dictionary
	indices   []int32 // into values, for each present value
	isIndexed bool
}

// batchLen returns the number of entries in the batch.
func (p *page) batchLen() int { return p.to - p.from }

// batchRows returns the number of rows that start in the batch.
func (p *page) batchRows() int {
	if p.chunk.leaf.rep == 0 {
		return p.batchLen()
	}
	return bytes.Count(p.rep, []byte{0})
}

func (p *page) isFirstBatch() bool { return p.from == 0 }
func (p *page) isLastBatch() bool  { return p.to == p.entries() }

// valueIndex returns the position in values of the ith value that is present.
func (p *page) valueIndex(i int) int {
	if p.isIndexed {
		return int(p.indices[i])
	}
	return i
}

// chunkReader decodes the pages of a column chunk in order.
type chunkReader struct {
	leaf  *node
	chunk *columnChunk
	codec format.CompressionCodec
	// compressesAll is set for Arrow C++ before 3.0, which marks compressed pages as uncompressed (ARROW-10353).
	compressesAll bool

	stored          []storedPage // the data pages
	decoded         int          // how many of them next has returned completely
	rows, totalRows int64
	dictionaryPage  *storedPage // nil if there is none
	dictionaryHash  uint64      // 0 until dictionaryDigest has computed it
	dictionary      *values     // nil until dictionaryPage is decoded
	// skips, if not nil, returns how many pages from the given one on next passes over. Their rows must be known; see rowsOf.
	skips    func(*page) int
	releases []func()

	page                      page
	streams                   pageStreams // of page
	pageBytes, dictionaryData []byte
	pageValues, entries       valueDecoder
	summarizer                summarizer

	content     []byte   // the codec's output for the current page
	spareHashes []uint64 // see HandedChunk
}

// pageStreams holds the positions in a page that is being decoded.
type pageStreams struct {
	isOpen     bool
	rep, def   runReader[uint8]
	indices    runReader[int32]
	rowEntries int // of the last row, so far
}

// chunkReaders lets chunks reuse the memory for decoding.
var chunkReaders = sync.Pool{New: func() any { return new(chunkReader) }}

// forEachPage calls visit for each batch of the data pages of a chunk. A batch is valid only during the call. If skips is
// not nil, it receives each page before the page is decoded, and returns how many pages to omit from that one on.
func (f *File) forEachPage(ctx context.Context, g *rowGroup, leaf *node, skips func(*page) int, visit func(*page)) error {
	r, err := f.openChunk(g, leaf)
	if err != nil {
		return leaf.annotate(err)
	}
	defer r.close()
	r.skips = skips
	if skips == nil { // Even a dictionary that no page uses must be valid.
		if err := r.decodeDictionary(); err != nil {
			return leaf.annotate(err)
		}
	}

	for ctx.Err() == nil {
		p, err := r.next()
		if p == nil {
			return leaf.annotate(err)
		}
		visit(p)
	}
	return context.Cause(ctx)
}

// annotate adds the name of the column to a non-nil error.
func (n *node) annotate(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("column %s: %w", n.path, err)
}

// openChunk reads a column chunk and verifies its checksums. The caller must close the result.
func (f *File) openChunk(g *rowGroup, leaf *node) (_ *chunkReader, err error) {
	chunk := &g.Columns[leaf.leaf]
	switch m := &chunk.Meta; {
	case chunk.FilePath != "":
		return nil, unsupportedf("column data in another file")
	case m.Type != leaf.Type.V || (leaf.width() <= 0 && m.Type != format.ByteArray):
		return nil, corruptf("invalid physical type")
	case m.start() < int64(len(magic)) || m.Size < 0 || m.Size > f.footerAt-m.start():
		return nil, corruptf("invalid column chunk (size %d, offset %d)", m.Size, m.start())
	}

	r := chunkReaders.Get().(*chunkReader)
	r.leaf = leaf
	r.chunk = chunk
	r.codec = chunk.Meta.Codec
	r.totalRows = g.Rows
	r.compressesAll = strings.HasPrefix(f.footer.CreatedBy, "parquet-cpp version ")
	r.pageValues.leaf, r.entries.leaf = leaf, leaf
	if err := r.load(f); err != nil {
		r.close()
		return nil, err
	}
	return r, nil
}

func (r *chunkReader) load(f *File) error {
	m := &r.chunk.Meta
	if _, isLoaded := f.inMemory(m.start(), m.Size); !isLoaded {
		if err := r.reserve(f.opts.ReserveChunk, m.Size); err != nil {
			return err
		}
	}
	raw, err := f.read(m.start(), m.Size)
	if err != nil {
		return err
	}
	if err := r.splitPages(raw); err != nil {
		return err
	}

	var entries, pageBytes, dictionaryBytes int64
	if len(r.stored) > 0 && r.stored[0].Type == format.DictionaryPage {
		r.dictionaryPage = &r.stored[0]
		r.stored = r.stored[1:]
		dictionaryBytes = int64(r.dictionaryPage.UncompressedPageSize) + entryBytes*int64(r.dictionaryPage.entries())
	}
	for _, p := range r.stored {
		entries += int64(p.entries())
		decodedBytes := max(entryBytes*int64(min(p.entries(), batchEntries)), bytesPerOpenValue(r.leaf, p.encoding())*int64(p.entries()))
		pageBytes = max(pageBytes, 2*int64(p.UncompressedPageSize)+decodedBytes)
	}
	if entries != m.Values {
		return corruptf("value count is %d in the pages but %d in the column metadata", entries, m.Values)
	}
	return r.reserve(f.opts.ReservePages, pageBytes+dictionaryBytes)
}

// decodeDictionary decodes the dictionary page, if there is one that is not decoded yet.
func (r *chunkReader) decodeDictionary() error {
	dictionary := r.dictionaryPage
	if dictionary == nil || r.dictionary != nil {
		return nil
	}

	plain, err := decompress(r.codec, dictionary.body, int(dictionary.UncompressedPageSize), &r.dictionaryData)
	if err == nil {
		r.dictionary, err = r.entries.decode(format.Plain, plain, dictionary.entries())
	}
	if err != nil {
		return fmt.Errorf("dictionary: %w", err)
	}
	return nil
}

func (r *chunkReader) reserve(from Reserve, size int64) error {
	release, err := from.reserve(size)
	if err == nil {
		r.releases = append(r.releases, release)
	}
	return err
}

// splitPages parses the page headers and verifies the checksums.
func (r *chunkReader) splitPages(raw []byte) error {
	for offset := r.chunk.Meta.start(); len(raw) > 0; {
		p := storedPage{offset: offset}
		headerSize, err := decodeThrift(raw, &p.PageHeader)
		if err != nil {
			return fmt.Errorf("read page header: %w", err)
		}
		if p.CompressedPageSize < 0 || p.UncompressedPageSize < 0 || int(p.CompressedPageSize) > len(raw)-headerSize {
			return corruptf("invalid page size (compressed %d, available %d)", p.CompressedPageSize, len(raw)-headerSize)
		}
		p.size = headerSize + int(p.CompressedPageSize)
		p.body = raw[headerSize:p.size]
		raw = raw[p.size:]
		offset += int64(p.size)

		isData := (p.Type == format.DataPage && p.DataPageHeader.Valid) || (p.Type == format.DataPageV2 && p.DataPageHeaderV2.Valid)
		isDictionary := p.Type == format.DictionaryPage && p.DictionaryPageHeader.Valid && len(r.stored) == 0
		switch {
		case p.CRC != 0 && uint32(p.CRC) != crc32.ChecksumIEEE(p.body):
			return corruptf("page checksum mismatch")
		case p.Type == format.IndexPage:
		case (!isData && !isDictionary) || p.entries() < 0:
			return corruptf("invalid page header")
		default:
			r.stored = append(r.stored, p)
		}
	}
	return nil
}

// close releases the chunk's memory. It keeps small buffers for the next chunk.
func (r *chunkReader) close() {
	for _, release := range slices.Backward(r.releases) {
		release()
	}

	const maxRetainedBytes = 8 << 20
	retained := cap(r.pageBytes) + cap(r.dictionaryData) + cap(r.pageValues.buffer) + 8*cap(r.spareHashes) +
		entryBytes*max(cap(r.pageValues.lengths), cap(r.page.def), cap(r.page.indices), cap(r.pageValues.values.converted), cap(r.entries.values.converted), cap(r.summarizer.counting))
	if retained <= maxRetainedBytes {
		r.chunk = nil
		r.stored = nil
		r.dictionaryPage = nil
		r.dictionaryHash = 0
		r.dictionary = nil
		r.skips = nil
		r.content = nil
		r.releases = nil
		r.decoded = 0
		r.rows = 0
		r.streams = pageStreams{}
		r.pageValues.data, r.entries.data = nil, nil
		r.page.storedPage, r.pageValues.values.data, r.entries.values.data, r.pageValues.last = nil, nil, nil, nil
		r.pageValues.values.numbers, r.entries.values.numbers = nil, nil
		chunkReaders.Put(r)
	}
}

// next returns the next batch of a data page, which is valid until the next call. After the last, it returns nil.
func (r *chunkReader) next() (*page, error) {
	for r.skips != nil && !r.streams.isOpen && r.decoded < len(r.stored) {
		skipped := r.stored[r.decoded:][:r.skips(r.peek())]
		if len(skipped) == 0 {
			break
		}
		for i := range skipped {
			r.rows += r.rowsOf(&skipped[i])
		}
		r.decoded += len(skipped)
	}
	if r.rows > r.totalRows {
		return nil, r.rowCountError()
	}
	if r.decoded == len(r.stored) && r.rows != r.totalRows {
		return nil, r.rowCountError()
	}
	if r.decoded == len(r.stored) {
		return nil, nil
	}

	p := &r.page
	if err := r.decodeBatch(p); err != nil {
		return nil, fmt.Errorf("page %d: %w", r.decoded, err)
	}
	if p.isLastBatch() {
		r.streams.isOpen = false
		r.decoded++
	}

	if len(p.rep) > 0 && p.rep[0] != 0 && r.rows == 0 {
		return nil, corruptf("column chunk starts in the middle of a row")
	}
	r.rows += int64(p.batchRows())
	if r.rows > r.totalRows {
		return nil, r.rowCountError()
	}
	return p, nil
}

// rowsOf returns the number of rows in a page without decoding it, or 0 if only its levels can tell. That is the case in a
// list, unless the page is the whole chunk.
func (r *chunkReader) rowsOf(p *storedPage) int64 {
	switch {
	case r.leaf.rep == 0:
		return int64(p.entries())
	case len(r.stored) == 1 && p.entries() > 0:
		return r.totalRows
	}
	return 0
}

// peek returns the next data page without decoding it.
func (r *chunkReader) peek() *page {
	p := &r.page
	p.storedPage = &r.stored[r.decoded]
	p.chunk = r
	p.firstRow = r.rows
	return p
}

func (r *chunkReader) rowCountError() error {
	return corruptf("row count is %d in the pages but %d in the row group", r.rows, r.totalRows)
}

// openLevels decompresses a page and decodes the levels of its first batch. It returns the encoded values.
func (r *chunkReader) openLevels(p *page, s *pageStreams) (encoded []byte, err error) {
	var rep, def []byte
	if p.entries() > 0 {
		if rep, def, encoded, err = r.splitSections(p.storedPage); err != nil {
			return nil, err
		}
	}
	*s = pageStreams{isOpen: true, rep: newLevelReader(rep, r.leaf.rep, p.entries()), def: newLevelReader(def, r.leaf.def, p.entries())}
	p.to = 0
	return encoded, r.decodeLevels(p, s)
}

// decodeLevels moves p to its next batch, and decodes the levels.
func (r *chunkReader) decodeLevels(p *page, s *pageStreams) (err error) {
	p.from, p.to = p.to, min(p.entries(), p.to+batchEntries)
	if p.rep, err = readLevels(p.rep, &s.rep, r.leaf.rep, p.batchLen()); err != nil {
		return fmt.Errorf("repetition levels: %w", err)
	}
	if p.def, err = readLevels(p.def, &s.def, r.leaf.def, p.batchLen()); err != nil {
		return fmt.Errorf("definition levels: %w", err)
	}
	p.present = p.batchLen()
	if r.leaf.def > 0 {
		p.present = bytes.Count(p.def, []byte{r.leaf.def})
	}

	// Only a row that spans batches can be too long.
	if p.batchLen() < p.entries() {
		s.rowEntries += len(p.rep)
		if start := bytes.LastIndexByte(p.rep, 0); start >= 0 {
			s.rowEntries = len(p.rep) - start
		}
		if err := limits.ParquetRowValues().Check(int64(s.rowEntries)); err != nil {
			return unsupportedf("%w", err)
		}
	}
	return nil
}

// countPresent returns the number of values in a page, once the levels of its first batch are decoded. It decodes the
// other levels in advance, so that a page which has fewer entries than it claims fails before its values are read.
func (r *chunkReader) countPresent(p *page) (int, error) {
	present := p.present
	ahead := page{storedPage: p.storedPage, to: p.to}
	for streams := r.streams; !ahead.isLastBatch(); present += ahead.present {
		if err := r.decodeLevels(&ahead, &streams); err != nil {
			return 0, err
		}
	}
	return present, nil
}

// openPage starts to decode the next data page, up to the levels of its first batch.
func (r *chunkReader) openPage() error {
	p := r.peek()
	encoded, err := r.openLevels(p, &r.streams)
	if err != nil {
		return err
	}
	p.startsRow = len(p.rep) == 0 || p.rep[0] == 0
	p.encodedBytes = len(encoded)

	present, err := r.countPresent(p)
	if err != nil {
		return err
	}
	if present > 0 && isDictionaryEncoding(p.encoding()) {
		if r.streams.indices, err = newIndexReader(encoded, present); err != nil {
			return err
		}
		present = 0 // A batch of nulls gets its empty values from pageValues.
	}
	return r.pageValues.open(p.encoding(), encoded, present)
}

// decodeBatch decodes the next batch into p, which must be the reader's page.
func (r *chunkReader) decodeBatch(p *page) (err error) {
	if r.streams.isOpen {
		err = r.decodeLevels(p, &r.streams)
	} else {
		err = r.openPage()
	}
	if err != nil {
		return err
	}

	p.isIndexed = p.present > 0 && isDictionaryEncoding(p.encoding())
	if !p.isIndexed {
		p.values, err = r.pageValues.next(p.present)
		return err
	}
	if err := r.decodeDictionary(); err != nil {
		return err
	}
	p.values = r.dictionary
	if p.values == nil {
		return corruptf("dictionary-encoded page without a dictionary page")
	}
	if p.indices, err = r.streams.indices.read(p.indices, p.present); err != nil {
		return err
	}

	count := uint32(p.values.count)
	if uint64(count) >= 1<<r.streams.indices.width {
		return nil // No index can be too large.
	}
	for _, index := range p.indices {
		if uint32(index) >= count {
			return corruptf("dictionary index %d out of range with length %d", uint32(index), count)
		}
	}
	return nil
}

func (r *chunkReader) isCompressed(h *format.DataPageHeaderV2) bool {
	return !h.IsCompressed.Valid || h.IsCompressed.V || r.compressesAll
}

// splitSections decompresses a data page, and returns its levels and values.
func (r *chunkReader) splitSections(p *storedPage) (rep, def, encoded []byte, err error) {
	size := int(p.UncompressedPageSize)
	if h := &p.DataPageHeaderV2.V; p.Type == format.DataPageV2 {
		repSize := int(h.RepetitionLevelsByteLength)
		defSize := int(h.DefinitionLevelsByteLength)
		if repSize < 0 || defSize < 0 || repSize+defSize > min(len(p.body), size) {
			return nil, nil, nil, errShortPage
		}
		rep = p.body[:repSize]
		def = p.body[repSize : repSize+defSize]
		encoded = p.body[repSize+defSize:]

		codec := r.codec
		if len(encoded) == 0 || !r.isCompressed(h) {
			codec = format.Uncompressed
		}
		encoded, err = decompress(codec, encoded, size-repSize-defSize, &r.pageBytes)
		r.content = encoded
		return rep, def, encoded, err
	}

	h := &p.DataPageHeader.V
	if (r.leaf.rep > 0 && h.RepetitionLevelEncoding != format.RLE) || (r.leaf.def > 0 && h.DefinitionLevelEncoding != format.RLE) {
		return nil, nil, nil, unsupportedf("deprecated level encoding")
	}
	encoded, err = decompress(r.codec, p.body, size, &r.pageBytes)
	r.content = encoded
	if err == nil && r.leaf.rep > 0 {
		rep, encoded, err = cutPrefixed(encoded)
	}
	if err == nil && r.leaf.def > 0 {
		def, encoded, err = cutPrefixed(encoded)
	}
	return rep, def, encoded, err
}

// readLevels decodes and checks the next n levels. The result is empty if the maximum level is 0.
func readLevels(dst []uint8, src *runReader[uint8], maxLevel uint8, n int) ([]uint8, error) {
	if maxLevel == 0 || n == 0 {
		return dst[:0], nil
	}
	levels, err := src.read(dst, n)
	if err != nil {
		return nil, err
	}

	// Counting is much faster than a loop, and most entries have the highest levels.
	valid := 0
	for level := int(maxLevel); level >= 0 && valid < n; level-- {
		valid += bytes.Count(levels, []byte{uint8(level)})
	}
	if valid < n {
		return nil, corruptf("level %d exceeds the maximum %d", slices.Max(levels), maxLevel)
	}
	return levels, nil
}
