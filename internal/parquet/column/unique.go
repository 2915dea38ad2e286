package column

import (
	"hash/crc32"
	"slices"

	"compactor/internal/parquet"
	"compactor/internal/parquet/zstdframe"
)

// PyArrow starts every chunk with a dictionary, and keeps it even if no value repeats. The dictionary then lists the
// values of the first rows in order, so it is their PLAIN page except for the levels. This file adds the levels to
// the compressed bytes, and the result can be moved like any other page.

// maxUniquePageFactor is how many times a dictionary may exceed the limits on the bytes and rows of new pages. It
// replaces several pages, so readers can skip fewer rows by the page index.
const maxUniquePageFactor = 4

// withUniquePages returns the inputs with each dictionary of unique values replaced by a PLAIN page, where possible.
func withUniquePages(inputs []Input, o Options) []Input {
	scratch := o.Buffers.get()
	defer o.Buffers.put(scratch)

	inputs = slices.Clone(inputs)
	for i, in := range inputs {
		pages := countUniquePages(in, o)
		if pages == 0 {
			continue
		}
		if source, ok := in.Source.withUniquePage(pages, o, scratch); ok {
			inputs[i] = Input{File: in.File, Source: source, Rows: in.Rows}
			inputs[i].Summary, inputs[i].Pages = in.mergedSummaries(pages)
		}
	}
	return inputs
}

// mergedSummaries returns the statistics of the input and of its pages, once one page has replaced the given number of
// leading pages. If those of any page are missing, the input's are unknown, so that its pages are decoded.
func (in Input) mergedSummaries(replaced int) (chunk parquet.Summary, pages []parquet.Summary) {
	desc := in.Source.desc
	if replaced == len(in.Source.Chunk.Pages) {
		return in.Summary, nil
	}

	pages = make([]parquet.Summary, 1)
	for n := range in.Source.Chunk.Pages {
		switch summary := in.pageSummary(desc, n); {
		case summary.Unknown:
			return summary, nil
		case n < replaced:
			pages[0] = parquet.MergeSummaries(desc, pages[0], summary)
		default:
			pages = append(pages, summary)
		}
	}
	return in.Summary, pages
}

// countUniquePages returns the number of leading pages of an input that use its dictionary. It returns 0 if the page
// headers show that they cannot be moved as one PLAIN page.
func countUniquePages(in Input, o Options) int {
	s := in.Source
	if s == nil || in.Transform != nil || s.desc.MaxRep > 0 || s.Chunk.Dictionary == nil || s.Chunk.Codec != parquet.Zstd || o.Codec != parquet.Zstd {
		return 0
	}

	isIndexed := func(p parquet.Page) bool { return p.Encoding().IsDictionary() }
	pages := 0
	for pages < len(s.Chunk.Pages) && isIndexed(s.Chunk.Pages[pages]) {
		pages++
	}
	if pages == 0 || slices.ContainsFunc(s.Chunk.Pages[pages:], isIndexed) {
		return 0
	}

	dictionary := s.Chunk.Dictionary
	rows := rowRange{to: s.pageRows[pages-1].to}
	hasPageSize := len(dictionary.Raw) >= o.SmallPageBytes &&
		int(dictionary.Header.Uncompressed)/maxUniquePageFactor <= o.PageBytes && rows.to/maxUniquePageFactor <= int64(min(o.PageRows, maxPageSlots))
	isMostlyUnique := 2*int64(dictionary.Header.Dictionary.NumValues) > rows.to
	if !hasPageSize || !isMostlyUnique || !in.Rows.includesAll(rows) {
		return 0
	}
	return pages
}

// withUniquePage returns a source in which one PLAIN page replaces the dictionary and the given number of leading
// pages. It returns false if those pages have other values than the dictionary, or if they are corrupt.
func (s *Source) withUniquePage(pages int, o Options, scratch *buffers) (*Source, bool) {
	definition, ok := s.uniqueLevels(pages, o, scratch)
	if !ok {
		return nil, false
	}
	dictionary := s.Chunk.Dictionary
	levels := parquet.AppendLevels(nil, parquet.PageParts{Def: definition}, s.desc)
	body, ok := zstdframe.Prepend(levels, dictionary.Body, int(dictionary.Header.Uncompressed))
	if !ok {
		return nil, false
	}

	rows := rowRange{to: s.pageRows[pages-1].to}
	page := parquet.Page{Raw: body, Body: body, Header: &parquet.PageHeader{
		Type: parquet.DataPage, Uncompressed: int32(len(levels)) + dictionary.Header.Uncompressed, Compressed: int32(len(body)),
		CRC:  new(int32(crc32.ChecksumIEEE(body))),
		Data: &parquet.DataPageHeader{NumValues: int32(rows.to), Encoding: parquet.Plain, Definition: parquet.RLE, Repetition: parquet.RLE},
	}}
	return &Source{
		Chunk: &parquet.Chunk{Codec: s.Chunk.Codec, Pages: append([]parquet.Page{page}, s.Chunk.Pages[pages:]...)},
		desc:  s.desc, rows: s.rows, pageRows: append([]rowRange{rows}, s.pageRows[pages:]...),
	}, true
}

// uniqueLevels returns the encoded definition levels of the given number of leading pages. It returns false unless
// those pages use every entry of the dictionary once, in order. An unused entry may be a value that was deleted.
func (s *Source) uniqueLevels(pages int, o Options, scratch *buffers) ([]byte, bool) {
	d := &scratch.decoder
	levels := scratch.page.levels[:0]
	next := uint32(0)
	for n := range pages {
		p := &s.Chunk.Pages[n]
		parts, buffer, err := parquet.SplitPage(p, s.Chunk.Codec, s.desc, o.Codecs, d.pageBytes)
		if err != nil {
			return nil, false
		}
		d.pageBytes = buffer

		def := parquet.NewRLEReader(parts.Def, parquet.BitWidth(uint32(s.desc.MaxDef)), p.NumValues())
		present, err := d.decodeLevels(&def, p.NumValues(), s.desc.MaxDef)
		if err != nil || (present > 0 && len(parts.Values) == 0) {
			return nil, false
		}
		levels = append(levels, d.levels...)
		scratch.page.levels = levels
		if present == 0 {
			continue
		}

		if d.indices, err = parquet.DecodeRLE(d.indices[:0], parts.Values[1:], uint(parts.Values[0]), present); err != nil {
			return nil, false
		}
		for _, index := range d.indices {
			if index != next {
				return nil, false
			}
			next++
		}
	}

	if int64(next) != int64(s.Chunk.Dictionary.Header.Dictionary.NumValues) {
		return nil, false
	}
	return parquet.EncodeRLE(nil, levels, parquet.BitWidth(uint32(s.desc.MaxDef))), true
}
