package column

import (
	"bytes"
	"fmt"
	"math"
	"slices"

	"compactor/internal/parquet"
)

// Input is the contribution of one input row group to an output column.
type Input struct {
	// File names the input in errors.
	File string
	// Source is nil if the file lacks the column. All rows are then null, before Transform.
	Source *Source
	Rows   Selection
	// Transform is nil if the pages are valid in the output as they are.
	Transform *Transform
	// OpenContents, if not nil, is called before all pages of Source are decoded. It may return nil.
	OpenContents func() Contents

	// Summary holds the statistics of the entire chunk. If it is unknown, they are computed. It must
	// be unknown if the chunk may have NaNs.
	Summary parquet.Summary
	// Pages holds the statistics of each data page, if available.
	Pages []parquet.Summary
}

// isUnchanged reports whether the output takes the entire chunk as it is.
func (in Input) isUnchanged() bool {
	return in.Source != nil && in.Transform == nil && in.Rows.Len() == in.Source.rows
}

// pageSummary returns the stored statistics of a page. A chunk's only page has the chunk's.
func (in Input) pageSummary(desc parquet.ColumnDescriptor, n int) parquet.Summary {
	switch pages := in.Source.Chunk.Pages; len(pages) {
	case 1:
		return in.Summary
	case len(in.Pages):
		return in.Pages[n]
	default:
		return parquet.SummaryOf(desc, pages[n].Statistics(), int64(pages[n].NumValues()))
	}
}

// annotate adds the file name to a non-nil error.
func (in Input) annotate(err error) error {
	return parquet.InFile(in.File, err)
}

// Source is an input column chunk whose pages have been mapped to rows. It is immutable.
type Source struct {
	Chunk *parquet.Chunk

	desc     parquet.ColumnDescriptor // as stored
	rows     int64
	pageRows []rowRange
}

// rowRange is the rows [from, to) that have slots in a page.
type rowRange struct {
	from, to int64
	// continued is set if the first row began in an earlier page, which v1 pages allow.
	continued bool
}

// NewSource parses a column chunk and checks its checksums, page sizes and row count. desc describes the
// column as it is stored. The result aliases raw.
func NewSource(raw []byte, meta *parquet.ColumnMetaData, desc parquet.ColumnDescriptor, rows int64, o Options) (*Source, error) {
	chunk, err := parquet.ParseChunk(raw, meta, desc)
	if err != nil {
		return nil, err
	}

	s := &Source{Chunk: chunk, desc: desc, rows: rows, pageRows: make([]rowRange, len(chunk.Pages))}
	if err := s.checkPageSizes(o); err != nil {
		return nil, err
	}

	var next int64
	for i := range chunk.Pages {
		started, startsRow, err := s.countRows(&chunk.Pages[i], o)
		switch {
		case err != nil:
			return nil, err
		case startsRow:
			s.pageRows[i] = rowRange{from: next, to: next + int64(started)}
		case next > 0:
			s.pageRows[i] = rowRange{from: next - 1, to: next + int64(started), continued: true}
		default:
			return nil, fmt.Errorf("%w: column chunk starts in the middle of a row", parquet.ErrCorrupt)
		}
		next += int64(started)
	}

	if next != rows {
		return nil, fmt.Errorf("%w: row count is %d in the pages but %d in the row group", parquet.ErrCorrupt, next, rows)
	}
	return s, nil
}

// countRows returns the number of rows that start in a page, and whether the page starts with one.
func (s *Source) countRows(p *parquet.Page, o Options) (rows int, startsRow bool, err error) {
	switch {
	case s.desc.MaxRep == 0 || p.NumValues() == 0:
		return p.NumValues(), true, nil
	case p.IsV2():
		return parquet.CountRows(p, p.Body[:p.Header.DataV2.RepetitionLength], s.desc) // ParseChunk has validated the length.
	case len(s.Chunk.Pages) == 1:
		return int(s.rows), true, nil // Repeated columns are always decoded, which checks this.
	}

	release := o.reservePages(int64(p.Header.Uncompressed))
	defer release()
	scratch := o.Buffers.get()
	defer o.Buffers.put(scratch)

	var parts parquet.PageParts
	if parts, scratch.decoder.pageBytes, err = parquet.SplitPage(p, s.Chunk.Codec, s.desc, o.Codecs, scratch.decoder.pageBytes); err != nil {
		return 0, false, err
	}
	return parquet.CountRows(p, parts.Rep, s.desc)
}

// Source returns the chunk as the input of another. It copies the pages.
func (out *Output) Source(desc parquet.ColumnDescriptor, o Options) (*Source, error) {
	o.MaxInputPageBytes = math.MaxInt32
	return NewSource(bytes.Join(out.Pieces, nil), &parquet.ColumnMetaData{Codec: out.Codec, NumValues: out.Values}, desc, out.Rows, o)
}

// splitsRows reports whether a row spans pages. Such pages cannot be listed in a page index.
func (s *Source) splitsRows() bool {
	return slices.ContainsFunc(s.pageRows, func(r rowRange) bool { return r.continued })
}
