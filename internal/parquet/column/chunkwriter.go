package column

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"compactor/internal/parquet"
)

// chunkWriter compresses and collects the pages of an output chunk, and builds its metadata.
type chunkWriter struct {
	desc      parquet.ColumnDescriptor
	opts      Options
	decisions *Decisions
	scratch   *buffers
	out       *Output
	limit     expansionLimit

	summary       parquet.Summary
	pageSummaries []parquet.Summary
	pageValues    []int
	pageCounts    map[parquet.PageEncodingStats]int32
}

func newChunkWriter(desc parquet.ColumnDescriptor, decisions *Decisions, o Options, scratch *buffers) *chunkWriter {
	return &chunkWriter{
		desc: desc, opts: o, decisions: decisions, scratch: scratch,
		out: &Output{Codec: o.Codec}, pageCounts: make(map[parquet.PageEncodingStats]int32),
	}
}

// encodedPage is a data page before compression.
type encodedPage struct {
	parts        parquet.PageParts
	encoding     parquet.Encoding
	values, rows int
	summary      parquet.Summary
}

// writePage compresses and appends a data page.
func (w *chunkWriter) writePage(p encodedPage) error {
	h := &parquet.PageHeader{Type: parquet.DataPage}
	var levels, plain []byte
	if w.opts.V2 {
		h.Type = parquet.DataPageV2
		h.DataV2 = &parquet.DataPageHeaderV2{
			NumValues: int32(p.values), NumNulls: int32(p.summary.Nulls), NumRows: int32(p.rows), Encoding: p.encoding,
			RepetitionLength: int32(len(p.parts.Rep)), DefinitionLength: int32(len(p.parts.Def)),
		}
		levels = slices.Concat(p.parts.Rep, p.parts.Def)
		plain = p.parts.Values
	} else {
		// A v1 page compresses its levels together with its values.
		h.Data = &parquet.DataPageHeader{NumValues: int32(p.values), Encoding: p.encoding, Definition: parquet.RLE, Repetition: parquet.RLE}
		w.scratch.body = append(parquet.AppendLevels(w.scratch.body[:0], p.parts, w.desc), p.parts.Values...)
		plain = w.scratch.body
	}

	body, err := w.compress(h, levels, plain)
	if err != nil {
		return err
	}
	w.out.Counts.Encoded++
	w.appendPage(&parquet.Page{Header: h, Body: body}, int64(p.rows), p.summary)
	if !p.encoding.IsDictionary() && w.limit.isExceededBy(w.out) {
		return ErrExpanded
	}
	return nil
}

// movePage appends a data page without encoding it again. It drops the statistics in the page
// header. Readers decide by created_by whether to trust them, and the output no longer names the
// original writer.
func (w *chunkWriter) movePage(p *parquet.Page, rows int64, summary parquet.Summary) error {
	h := normalizeHeader(p.Header)
	body, err := w.moveBody(p, h)
	if err != nil {
		return err
	}

	if w.opts.Recompress {
		w.out.Counts.Recompressed++
	} else {
		w.out.Counts.Moved++
	}
	w.appendPage(&parquet.Page{Header: h, Body: body}, rows, summary)
	return nil
}

// moveBody returns the body that p has in the output. It updates h if the body changes.
func (w *chunkWriter) moveBody(p *parquet.Page, h *parquet.PageHeader) (body []byte, err error) {
	if !w.opts.Recompress {
		w.out.Counts.BytesMoved += int64(len(p.Body))
		return p.Body, nil
	}

	var levels, plain []byte
	if levels, plain, w.scratch.body, err = p.Decompress(w.opts.Codec, w.opts.Codecs, w.scratch.body); err != nil {
		return nil, err
	}
	return w.compress(h, levels, plain)
}

// compress returns the levels followed by plain in the output's codec, and sets the sizes and the
// checksum in h. The result has no spare capacity, because it is held until the chunk is written.
func (w *chunkWriter) compress(h *parquet.PageHeader, levels, plain []byte) (body []byte, err error) {
	if h.DataV2 != nil {
		h.DataV2.IsCompressed = nil
	}

	body = w.scratch.compressed[:0]
	body = append(body, levels...)
	if h.DataV2 != nil && len(plain) == 0 { // Some codecs cannot decompress empty input.
		h.DataV2.IsCompressed = new(false)
	} else if body, err = w.opts.Codecs.EncodeWith(w.effortFor(h), w.shapeOf(h), w.opts.Codec, body, plain); err != nil {
		return nil, err
	}
	w.scratch.compressed = body

	size := len(levels) + len(plain)
	if largest := max(size, len(body)); largest > math.MaxInt32 {
		return nil, &parquet.UnsupportedError{Rule: parquet.RulePageTooLarge, Detail: fmt.Sprintf("%d bytes", largest)}
	}
	h.Uncompressed = int32(size)
	h.Compressed = int32(len(body))
	h.CRC = new(int32(crc32.ChecksumIEEE(body)))
	w.out.Counts.BytesEncoded += int64(len(body))
	return bytes.Clone(body), nil
}

// effortFor returns the effort for the pages of the same kind as h.
func (w *chunkWriter) effortFor(h *parquet.PageHeader) *parquet.Effort {
	switch {
	case h.Type == parquet.DictionaryPage:
		return &w.decisions.dictionaryEffort
	case (&parquet.Page{Header: h}).Encoding().IsDictionary():
		return &w.decisions.indexEffort
	default:
		return &w.decisions.valueEffort
	}
}

func (w *chunkWriter) shapeOf(h *parquet.PageHeader) parquet.PageShape {
	isPlain := h.Type == parquet.DictionaryPage || (&parquet.Page{Header: h}).Encoding() == parquet.Plain
	if isPlain && w.desc.Width() == 8 {
		return parquet.LongNumbers
	}
	return parquet.AnyBytes
}

func (w *chunkWriter) appendPage(p *parquet.Page, rows int64, summary parquet.Summary) {
	header := p.Header.Append(nil)
	size := len(header) + len(p.Body)
	w.out.Pieces = append(w.out.Pieces, header, p.Body)
	w.out.Locations = append(w.out.Locations, parquet.PageLocation{Offset: w.out.Size, Size: int32(size), FirstRow: w.out.Rows})

	w.out.Size += int64(size)
	w.out.Uncompressed += int64(len(header)) + int64(p.Header.Uncompressed)
	w.out.Values += int64(p.NumValues())
	w.out.Rows += rows

	w.pageCounts[parquet.PageEncodingStats{Type: p.Header.Type, Encoding: p.Encoding()}]++
	w.pageSummaries = append(w.pageSummaries, summary.ForIndex(w.desc))
	w.pageValues = append(w.pageValues, p.NumValues())
}

// writeDictionary compresses the dictionary page and inserts it before the data pages.
func (w *chunkWriter) writeDictionary(values *pool) error {
	h := &parquet.PageHeader{Type: parquet.DictionaryPage}
	body, err := w.compress(h, nil, values.data)
	if err != nil {
		return err
	}
	w.prependDictionary(h, body, int32(values.len()))
	return nil
}

// moveDictionary uses the dictionary page of an input chunk.
func (w *chunkWriter) moveDictionary(chunk *parquet.Chunk) error {
	h := *chunk.Dictionary.Header
	body, err := w.moveBody(chunk.Dictionary, &h)
	if err != nil {
		return err
	}
	w.prependDictionary(&h, body, h.Dictionary.NumValues)
	return nil
}

func (w *chunkWriter) prependDictionary(h *parquet.PageHeader, body []byte, entries int32) {
	h.Dictionary = &parquet.DictionaryPageHeader{NumValues: entries, Encoding: parquet.Plain}
	header := h.Append(nil)
	w.out.Pieces = slices.Insert(w.out.Pieces, 0, header, body)
	w.pageCounts[parquet.PageEncodingStats{Type: parquet.DictionaryPage, Encoding: parquet.Plain}]++

	w.out.maxDistinct = int64(entries)
	w.out.DictionarySize = int64(len(header) + len(body))
	w.out.Size += w.out.DictionarySize
	w.out.Uncompressed += int64(len(header)) + int64(h.Uncompressed)
	for i := range w.out.Locations {
		w.out.Locations[i].Offset += w.out.DictionarySize
	}
}

// record adds the computed statistics of a page to the chunk's.
func (w *chunkWriter) record(summary parquet.Summary, nans int64) {
	w.summary = parquet.MergeSummaries(w.desc, w.summary, summary)
	w.out.NaNs += nans
}

// recordUnread adds the stored statistics of pages that were moved without being decoded.
func (w *chunkWriter) recordUnread(summary parquet.Summary) error {
	if summary.Nulls < 0 {
		return fmt.Errorf("%w: the pages have more nulls than the column statistics", parquet.ErrCorrupt)
	}
	w.record(summary, 0)
	return nil
}

// finish completes the chunk's metadata.
func (w *chunkWriter) finish() *Output {
	w.out.Statistics = w.summary.ChunkStatistics(w.desc)
	if w.out.NaNs == 0 { // Readers would skip pages by bounds that do not cover their NaNs.
		w.out.Index = parquet.NewColumnIndex(w.desc, w.pageSummaries, w.pageValues)
	}
	if w.desc.IsFloat() { // Pages are moved unread only if they have no NaNs.
		w.out.Statistics.NaNCount = new(w.out.NaNs)
	}
	if w.desc.IsFloat() && w.out.Index != nil {
		w.out.Index.NaNCounts = make([]int64, len(w.pageValues))
	}
	w.out.Encodings, w.out.EncodingStats = w.encodings()

	hasOtherPages := slices.ContainsFunc(w.out.EncodingStats, func(s parquet.PageEncodingStats) bool {
		return s.Type != parquet.DictionaryPage && !s.Encoding.IsDictionary()
	})
	if hasOtherPages {
		w.out.maxDistinct = w.out.Values - w.summary.Nulls
	}
	return w.out
}

// normalizeHeader returns a copy of a data page header without statistics. It
// replaces the deprecated PLAIN_DICTIONARY with RLE_DICTIONARY.
func normalizeHeader(old *parquet.PageHeader) *parquet.PageHeader {
	h := *old
	var encoding *parquet.Encoding
	if h.Data != nil {
		h.Data = new(*h.Data)
		encoding = &h.Data.Encoding
		h.Data.Statistics = nil
	} else {
		h.DataV2 = new(*h.DataV2)
		encoding = &h.DataV2.Encoding
		h.DataV2.Statistics = nil
	}
	if *encoding == parquet.PlainDictionary {
		*encoding = parquet.RLEDictionary
	}
	return &h
}

// encodings returns the encodings in use, including RLE for levels, and their page counts. The
// order is deterministic.
func (w *chunkWriter) encodings() (list []parquet.Encoding, stats []parquet.PageEncodingStats) {
	for _, kind := range []parquet.PageType{parquet.DictionaryPage, parquet.DataPage, parquet.DataPageV2} {
		for e := parquet.Plain; e <= parquet.ByteStreamSplit; e++ {
			used := parquet.PageEncodingStats{Type: kind, Encoding: e}
			used.Count = w.pageCounts[used]
			if used.Count == 0 {
				continue
			}
			stats = append(stats, used)
			if !slices.Contains(list, e) {
				list = append(list, e)
			}
		}
	}

	if !slices.Contains(list, parquet.RLE) {
		list = append(list, parquet.RLE)
	}
	return list, stats
}
