package splice

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"compactor/internal/parquet"
)

// maxScanDepth limits the nesting of a scanned schema.
const maxScanDepth = 255

// Leaf is a column of a Parquet file.
type Leaf struct {
	Path       []string
	Element    parquet.SchemaElement
	Descriptor parquet.ColumnDescriptor
}

// Reserve waits for memory and returns a function that releases it.
type Reserve func(bytes int64) (release func(), err error)

// ScanOptions holds the resources that Scanners share.
type ScanOptions struct {
	Codecs *parquet.CodecPool
	// ReserveChunk is called before a column chunk is read, and ReservePages before it is decoded.
	ReserveChunk, ReservePages Reserve
}

// Scanner verifies and decodes all pages of a file, one column chunk at a time. Unlike a File, it
// does not depend on a table's schema. It is not safe for concurrent use.
type Scanner struct {
	Leaves []Leaf
	Rows   int64

	file *File
	opts ScanOptions
}

// NewScanner reads and validates a file's footer. Its errors are those of OpenFile.
func NewScanner(src io.ReaderAt, size int64, o ScanOptions) (*Scanner, error) {
	f := &File{src: src, size: size}
	raw, err := f.readFooter()
	if err != nil {
		return nil, err
	}
	if f.Footer, err = parquet.ReadFooter(raw); err != nil {
		return nil, err
	}
	if mislabeled, _ := f.Footer.MislabelsCompression(src); mislabeled { // Scan reads the page again and reports any error.
		return nil, &parquet.UnsupportedError{Rule: parquet.RuleMislabeledCompression}
	}

	s := &Scanner{Rows: f.Footer.NumRows, file: f, opts: o}
	if len(f.Footer.Schema) == 0 {
		return nil, fmt.Errorf("%w: the footer has no schema", parquet.ErrCorrupt)
	}
	if _, err := s.addLeaves(Leaf{Element: f.Footer.Schema[0]}, f.Footer.Schema[1:]); err != nil {
		return nil, err
	}

	var rows int64
	for i, g := range f.Footer.RowGroups {
		if len(g.Columns) != len(s.Leaves) {
			return nil, fmt.Errorf("%w: row group %d does not match the schema", parquet.ErrCorrupt, i)
		}
		rows += g.NumRows
	}
	if rows != s.Rows {
		return nil, fmt.Errorf("%w: row count is %d in the row groups but %d in the footer", parquet.ErrCorrupt, rows, s.Rows)
	}
	return s, nil
}

// addLeaves consumes the descendants of parent and returns the remaining elements.
func (s *Scanner) addLeaves(parent Leaf, elements []parquet.SchemaElement) (_ []parquet.SchemaElement, err error) {
	for range parent.Element.NumChildren {
		if len(elements) == 0 || len(parent.Path) > maxScanDepth {
			return nil, fmt.Errorf("%w: invalid schema", parquet.ErrCorrupt)
		}
		el := elements[0]
		elements = elements[1:]

		child := Leaf{Path: append(slices.Clip(parent.Path), el.Name), Element: el, Descriptor: parent.Descriptor}
		if el.Repetition != nil && *el.Repetition != parquet.Required {
			child.Descriptor.MaxDef++
			if *el.Repetition == parquet.Repeated {
				child.Descriptor.MaxRep++
			}
		}

		if el.NumChildren == 0 && el.Type != nil {
			child.Descriptor.Type, child.Descriptor.TypeLength = *el.Type, int(el.TypeLength)
			s.Leaves = append(s.Leaves, child)
		} else if elements, err = s.addLeaves(child, elements); err != nil {
			return nil, err
		}
	}
	return elements, nil
}

// Scan calls visit for the non-null values of all columns, in no particular order. A value is
// PLAIN-encoded without a length prefix, stands for count occurrences, and must not be retained.
func (s *Scanner) Scan(visit func(leaf int, value []byte, count int64)) error {
	for i, g := range s.file.Footer.RowGroups {
		if g.NumRows == 0 { // Its chunks may have no valid offsets.
			continue
		}
		for n, leaf := range s.Leaves {
			pages := &pageScanner{desc: leaf.Descriptor, codecs: s.opts.Codecs, visit: func(value []byte, count int64) { visit(n, value, count) }}
			err := s.scanChunk(&g.Columns[n], pages)
			if err == nil && pages.rows != g.NumRows {
				err = fmt.Errorf("%w: row count is %d in the pages but %d in the row group", parquet.ErrCorrupt, pages.rows, g.NumRows)
			}
			if err != nil {
				return fmt.Errorf("column %s of row group %d: %w", strings.Join(leaf.Path, "."), i, err)
			}
		}
	}
	return nil
}

func (s *Scanner) scanChunk(c *parquet.ColumnChunk, pages *pageScanner) error {
	if err := s.file.checkChunk(c); err != nil {
		return err
	}
	if c.Meta.Type != pages.desc.Type || c.Meta.Type == parquet.FixedLenByteArray && pages.desc.TypeLength <= 0 {
		return fmt.Errorf("%w: invalid physical type", parquet.ErrCorrupt)
	}
	if slices.Contains(c.Meta.Encodings, parquet.DeltaByteArray) && writesCrossPagePrefixes(s.file.Footer.CreatedBy) {
		return &parquet.UnsupportedError{Rule: RuleCrossPagePrefixes}
	}

	releaseChunk, err := s.opts.ReserveChunk(c.Meta.TotalCompressed)
	if err != nil {
		return err
	}
	defer releaseChunk()
	raw, err := s.file.readRange(c.Meta.Start(), c.Meta.TotalCompressed)
	if err != nil {
		return err
	}

	// The format has no other page types, and an overwritten header usually parses as an unknown one.
	chunk, err := parquet.ParseChunk(raw, c.Meta, pages.desc)
	if unsupported, ok := errors.AsType[*parquet.UnsupportedError](err); ok && unsupported.Rule == parquet.RulePages {
		return fmt.Errorf("%w: invalid page header", parquet.ErrCorrupt)
	}
	if err != nil {
		return err
	}

	releasePages, err := s.opts.ReservePages(decodingBytes(chunk))
	if err != nil {
		return err
	}
	defer releasePages()
	return pages.scan(chunk)
}

// decodingBytes estimates the memory that a pageScanner needs for a chunk.
func decodingBytes(c *parquet.Chunk) (n int64) {
	const perValue, perDictionaryEntry = 16, 8
	for _, p := range c.Pages {
		n = max(n, 2*int64(p.Header.Uncompressed)+perValue*int64(p.NumValues()))
	}
	if d := c.Dictionary; d != nil {
		n += int64(d.Header.Uncompressed) + perDictionaryEntry*int64(d.Header.Dictionary.NumValues)
	}
	return n
}

// pageScanner decodes the pages of one column chunk.
type pageScanner struct {
	desc   parquet.ColumnDescriptor
	codecs *parquet.CodecPool
	visit  func(value []byte, count int64)

	rows    int64
	uses    []int64 // by dictionary index
	buffer  []byte
	indices []uint32
	values  parquet.ValueCodec
}

func (s *pageScanner) scan(c *parquet.Chunk) error {
	if c.Dictionary != nil {
		s.uses = make([]int64, c.Dictionary.Header.Dictionary.NumValues)
	}
	for i := range c.Pages {
		if err := s.scanPage(&c.Pages[i], c.Codec); err != nil {
			return fmt.Errorf("page %d: %w", i, err)
		}
	}
	if len(s.uses) == 0 {
		return nil
	}

	// A dictionary may have entries that no row uses.
	_, plain, _, err := c.Dictionary.Decompress(c.Codec, s.codecs, s.buffer)
	if err != nil {
		return fmt.Errorf("dictionary: %w", err)
	}
	return s.splitValues(plain, len(s.uses), func(i int, value []byte) {
		if s.uses[i] > 0 {
			s.visit(value, s.uses[i])
		}
	})
}

func (s *pageScanner) scanPage(p *parquet.Page, codec parquet.Codec) (err error) {
	if p.NumValues() == 0 {
		return nil
	}
	var parts parquet.PageParts
	if parts, s.buffer, err = parquet.SplitPage(p, codec, s.desc, s.codecs, s.buffer); err != nil {
		return err
	}
	rows, _, err := parquet.CountRows(p, parts.Rep, s.desc)
	if err != nil {
		return err
	}
	s.rows += int64(rows)

	present, err := parquet.CountPresent(p, parts.Def, s.desc)
	switch {
	case err != nil || present == 0:
		return err
	case p.Encoding().IsDictionary():
		return s.countIndices(parts.Values, present)
	case s.desc.Type == parquet.Boolean && p.Encoding() == parquet.Plain:
		parts.Values = parts.Values[:min(len(parts.Values), (present+7)/8)] // See splitValues.
	}

	plain, err := s.values.Decode(parts.Values, p.Encoding(), s.desc, present)
	if err != nil {
		return err
	}
	return s.splitValues(plain, present, func(_ int, value []byte) { s.visit(value, 1) })
}

func (s *pageScanner) countIndices(encoded []byte, n int) (err error) {
	if len(encoded) == 0 {
		return fmt.Errorf("%w: dictionary-encoded page has no data", parquet.ErrCorrupt)
	}
	if s.indices, err = parquet.DecodeRLE(s.indices[:0], encoded[1:], uint(encoded[0]), n); err != nil {
		return err
	}

	for _, i := range s.indices {
		if int(i) >= len(s.uses) {
			return fmt.Errorf("%w: dictionary index %d out of range with length %d", parquet.ErrCorrupt, i, len(s.uses))
		}
		s.uses[i]++
	}
	return nil
}

// splitValues visits n PLAIN values. Like query engines, it ignores padding after them.
func (s *pageScanner) splitValues(plain []byte, n int, visit func(i int, value []byte)) (err error) {
	width := max(s.desc.Width(), 1)
	for i := range n {
		var value []byte
		switch {
		case s.desc.Type == parquet.ByteArray:
			if value, plain, err = parquet.CutLengthPrefixed(plain); err != nil {
				return err
			}
		case len(plain) < width:
			return fmt.Errorf("%w: values extend past the end of the page", parquet.ErrCorrupt)
		default:
			value, plain = plain[:width], plain[width:]
		}
		visit(i, value)
	}
	return nil
}
