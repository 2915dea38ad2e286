package parquet

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"
)

// Reasons why a page is unsupported.
const (
	RuleLevels       Rule = "deprecated level encoding"
	RuleValues       Rule = "unsupported value encoding"
	RulePageTooLarge Rule = "page too large"
)

// MaxPageBytes is the default limit for the uncompressed size of a page.
const MaxPageBytes = 64 << 20

// maxMovedPageBytes limits a moved page, so that its size with the header fits in an offset index.
const maxMovedPageBytes = 1 << 30

// ColumnDescriptor holds the type and maximum levels needed to read a column's pages.
type ColumnDescriptor struct {
	Type           Type
	TypeLength     int
	MaxDef, MaxRep int
	// SignedBytes orders byte arrays as big-endian two's complement integers, as for decimals.
	SignedBytes bool
	// Unordered is set for a type that defines no order, and therefore has no bounds.
	Unordered bool
	// Planar is set for geometries in well-known binary, which have a bounding box instead.
	Planar bool
}

// Levels holds the definition and repetition levels at which a group is defined.
type Levels struct{ Def, Rep int }

// Conversion describes what stored values mean, where their physical type does not tell. The zero value
// means that they need at most another physical type.
type Conversion struct {
	// Unsigned is set for unsigned integers. Readers disagree on those that exceed the signed range.
	Unsigned bool
	// From and To are the units of a time, if they differ. From is 0 for INT96.
	From, To time.Duration
}

// IsFloat reports whether the physical type is FLOAT or DOUBLE.
func (d ColumnDescriptor) IsFloat() bool { return d.Type == Float || d.Type == Double }

// Width returns the size of a PLAIN value in bytes, or 0 for BOOLEAN and BYTE_ARRAY.
func (d ColumnDescriptor) Width() int {
	switch d.Type {
	case Int32, Float:
		return 4
	case Int64, Double:
		return 8
	case Int96:
		return 12
	case FixedLenByteArray:
		return d.TypeLength
	default:
		return 0
	}
}

// Page is a page of a column chunk. Its slices alias the chunk's bytes.
type Page struct {
	Header *PageHeader
	Raw    []byte // header and body
	Body   []byte // as stored
	// Content, if not nil, is the output of the codec for Body, without the levels of a v2 page. Decompress then uses it.
	Content []byte
}

// IsV2 reports whether p is a v2 data page.
func (p *Page) IsV2() bool { return p.Header.DataV2 != nil }

// NumValues returns the number of values in a data page, including nulls and empty lists.
func (p *Page) NumValues() int {
	if p.IsV2() {
		return int(p.Header.DataV2.NumValues)
	}
	return int(p.Header.Data.NumValues)
}

// Encoding returns the value encoding of a data page.
func (p *Page) Encoding() Encoding {
	if p.IsV2() {
		return p.Header.DataV2.Encoding
	}
	return p.Header.Data.Encoding
}

// Statistics returns the statistics in a data page's header, or nil.
func (p *Page) Statistics() *Statistics {
	if p.IsV2() {
		return p.Header.DataV2.Statistics
	}
	return p.Header.Data.Statistics
}

// Chunk is a column chunk split into pages.
type Chunk struct {
	Codec      Codec
	Dictionary *Page
	Pages      []Page
}

// ParseChunk splits the bytes of a column chunk into pages without decompressing them. It verifies
// any checksums and checks the total value count against m. The result aliases b.
func ParseChunk(b []byte, m *ColumnMetaData, desc ColumnDescriptor) (*Chunk, error) {
	c := &Chunk{Codec: m.Codec}
	for off := 0; off < len(b); {
		p, err := ParsePage(b[off:])
		if err != nil {
			return nil, fmt.Errorf("page at byte %d: %w", off, err)
		}
		off += len(p.Raw)

		if err := c.Add(p, desc); err != nil {
			return nil, err
		}
	}

	var values int64
	for i := range c.Pages {
		values += int64(c.Pages[i].NumValues())
	}
	if values != m.NumValues {
		return nil, fmt.Errorf("%w: value count is %d in the pages but %d in the column metadata", ErrCorrupt, values, m.NumValues)
	}
	return c, nil
}

// Add validates a page and appends it to the chunk.
func (c *Chunk) Add(p Page, desc ColumnDescriptor) error {
	switch p.Header.Type {
	case DictionaryPage:
		if c.Dictionary != nil || len(c.Pages) > 0 {
			return fmt.Errorf("%w: dictionary page is not the first page", ErrCorrupt)
		}
		c.Dictionary = &p
		return checkDictionaryPage(&p)
	case IndexPage:
		return nil
	default:
		c.Pages = append(c.Pages, p)
		return checkDataPage(&p, desc, c.Dictionary != nil)
	}
}

// ParsePage parses the page at the start of b, and verifies its checksum.
func ParsePage(b []byte) (Page, error) {
	h, n, err := ReadPageHeader(b)
	if err != nil {
		return Page{}, fmt.Errorf("parse page: %w", err)
	}
	if h.Compressed < 0 || h.Uncompressed < 0 || int(h.Compressed) > len(b)-n {
		return Page{}, fmt.Errorf("%w: invalid page size (compressed %d, available %d)", ErrCorrupt, h.Compressed, len(b)-n)
	}
	if h.Compressed > maxMovedPageBytes {
		return Page{}, &UnsupportedError{Rule: RulePageTooLarge, Detail: fmt.Sprintf("%d bytes", h.Compressed)}
	}

	end := n + int(h.Compressed)
	p := Page{Header: h, Raw: b[:end:end], Body: b[n:end:end]}
	if h.CRC != nil && crc32.ChecksumIEEE(p.Body) != uint32(*h.CRC) {
		return Page{}, ErrChecksum
	}

	data := h.Data != nil
	v2 := h.DataV2 != nil
	dict := h.Dictionary != nil
	switch {
	case h.Type == DataPage && data && !v2 && !dict,
		h.Type == DataPageV2 && v2 && !data && !dict,
		h.Type == DictionaryPage && dict && !data && !v2,
		h.Type == IndexPage:
		return p, nil
	}
	return Page{}, fmt.Errorf("%w: invalid page header of type %d", ErrCorrupt, h.Type) // The format has no other pages.
}

func checkDictionaryPage(p *Page) error {
	d := p.Header.Dictionary
	if d.NumValues < 0 {
		return fmt.Errorf("%w: negative dictionary entry count %d", ErrCorrupt, d.NumValues)
	}
	if d.Encoding != Plain && d.Encoding != PlainDictionary {
		return &UnsupportedError{Rule: RuleValues, Detail: fmt.Sprintf("dictionary page encoding %s", d.Encoding)}
	}
	return nil
}

func checkDataPage(p *Page, desc ColumnDescriptor, hasDictionary bool) error {
	if p.NumValues() < 0 {
		return fmt.Errorf("%w: negative page value count %d", ErrCorrupt, p.NumValues())
	}

	if d := p.Header.Data; d != nil {
		if (desc.MaxRep > 0 && d.Repetition != RLE) || (desc.MaxDef > 0 && d.Definition != RLE) {
			return &UnsupportedError{Rule: RuleLevels, Detail: fmt.Sprintf("encodings %s and %s", d.Repetition, d.Definition)}
		}
	}

	if d := p.Header.DataV2; d != nil {
		rep := int64(d.RepetitionLength)
		def := int64(d.DefinitionLength)
		switch {
		case rep < 0 || def < 0 || rep+def > int64(len(p.Body)) || rep+def > int64(p.Header.Uncompressed):
			return fmt.Errorf("%w: level lengths %d and %d do not fit page size %d", ErrCorrupt, rep, def, len(p.Body))
		case d.IsUncompressed() && p.Header.Compressed != p.Header.Uncompressed:
			return fmt.Errorf("%w: compressed size %d, uncompressed size %d", ErrMislabeledCompression, p.Header.Compressed, p.Header.Uncompressed)
		case d.NumRows < 0 || d.NumNulls < 0 || d.NumRows > d.NumValues || d.NumNulls > d.NumValues:
			return fmt.Errorf("%w: row count %d or null count %d is invalid for value count %d", ErrCorrupt, d.NumRows, d.NumNulls, d.NumValues)
		case desc.MaxRep == 0 && d.NumRows != d.NumValues:
			return fmt.Errorf("%w: row count %d differs from value count %d in a non-repeated column", ErrCorrupt, d.NumRows, d.NumValues)
		}
	}

	return checkEncoding(p.Encoding(), desc, hasDictionary)
}

// checkEncoding checks that e is valid for the column's physical type (Encodings.md). Moved values
// are not interpreted, so they need no further checks.
func checkEncoding(e Encoding, desc ColumnDescriptor, hasDictionary bool) error {
	supported := false
	switch e {
	case Plain:
		supported = true
	case PlainDictionary, RLEDictionary:
		if !hasDictionary {
			return fmt.Errorf("%w: dictionary-encoded page without a dictionary page", ErrCorrupt)
		}
		supported = desc.Type != Boolean
	case RLE:
		supported = desc.Type == Boolean
	case DeltaBinaryPacked:
		supported = desc.Type == Int32 || desc.Type == Int64
	case DeltaLengthByteArray:
		supported = desc.Type == ByteArray
	case DeltaByteArray:
		supported = desc.Type == ByteArray || desc.Type == FixedLenByteArray
	case ByteStreamSplit:
		supported = desc.Type != Boolean && desc.Type != ByteArray && desc.Type != Int96
	}
	if !supported {
		return &UnsupportedError{Rule: RuleValues, Detail: fmt.Sprintf("encoding %s for physical type %s", e, desc.Type)}
	}
	return nil
}

// PageParts holds the sections of a data page: the levels, without length prefixes, and the values.
type PageParts struct {
	Rep, Def, Values []byte
}

// AppendLevels appends the levels to dst with length prefixes, as v1 pages store them.
func AppendLevels(dst []byte, parts PageParts, desc ColumnDescriptor) []byte {
	if desc.MaxRep > 0 {
		dst = append(binary.LittleEndian.AppendUint32(dst, uint32(len(parts.Rep))), parts.Rep...)
	}
	if desc.MaxDef > 0 {
		dst = append(binary.LittleEndian.AppendUint32(dst, uint32(len(parts.Def))), parts.Def...)
	}
	return dst
}

// Decompress returns the decompressed body of a page. For a v2 page it returns the levels
// separately; for a v1 page, levels is nil. The results alias the page or next, which is the buffer
// to pass to the next call. The caller must have limited the page's uncompressed size.
func (p *Page) Decompress(c Codec, pool *CodecPool, buf []byte) (levels, plain, next []byte, err error) {
	d := p.Header.DataV2
	if d != nil {
		levels = p.Body[:d.RepetitionLength+d.DefinitionLength]
	}
	body := p.Body[len(levels):]
	size := int(p.Header.Uncompressed) - len(levels)
	if d != nil && (d.IsUncompressed() || (size == 0 && len(body) == 0)) {
		c = Uncompressed
	}

	if c != Uncompressed && p.Content != nil && len(p.Content) == size {
		return levels, p.Content, buf, nil
	}

	if plain, err = pool.Decode(c, buf, body, size); err != nil {
		return nil, nil, buf, fmt.Errorf("split page: %w", err)
	}
	if c != Uncompressed && cap(plain) >= cap(buf) { // Uncompressed data aliases the chunk.
		buf = plain
	}
	return levels, plain, buf, nil
}

// SplitPage decompresses a data page and splits it into sections. It uses buf as Decompress does.
func SplitPage(p *Page, c Codec, desc ColumnDescriptor, pool *CodecPool, buf []byte) (parts PageParts, next []byte, err error) {
	levels, raw, buf, err := p.Decompress(c, pool, buf)
	if err != nil {
		return parts, buf, err
	}
	if d := p.Header.DataV2; d != nil {
		return PageParts{Rep: levels[:d.RepetitionLength], Def: levels[d.RepetitionLength:], Values: raw}, buf, nil
	}

	if desc.MaxRep > 0 {
		if parts.Rep, raw, err = CutLengthPrefixed(raw); err != nil {
			return PageParts{}, buf, err
		}
	}
	if desc.MaxDef > 0 {
		if parts.Def, raw, err = CutLengthPrefixed(raw); err != nil {
			return PageParts{}, buf, err
		}
	}
	parts.Values = raw
	return parts, buf, nil
}

// CutLengthPrefixed splits off a section with a 4-byte length prefix, such as levels or RLE
// booleans.
func CutLengthPrefixed(b []byte) (value, rest []byte, err error) {
	if len(b) < 4 || uint64(binary.LittleEndian.Uint32(b)) > uint64(len(b)-4) {
		return nil, nil, fmt.Errorf("%w: levels or values extend past the end of the page", ErrCorrupt)
	}
	n := int(binary.LittleEndian.Uint32(b))
	return b[4 : 4+n], b[4+n:], nil
}

// CountRows returns the number of rows that start in a page of a repeated column, given its repetition levels.
// It also reports whether the page starts at a row boundary, which only v2 pages must.
func CountRows(p *Page, rep []byte, desc ColumnDescriptor) (rows int, startsRow bool, err error) {
	rows, first, err := CountRLE(rep, BitWidth(uint32(desc.MaxRep)), p.NumValues(), 0)
	if err != nil {
		return 0, false, fmt.Errorf("repetition levels: %w", err)
	}
	if d := p.Header.DataV2; d != nil && (int(d.NumRows) != rows || first != 0) {
		return 0, false, fmt.Errorf("%w: page header (row count %d) does not match the repetition levels (row count %d)", ErrCorrupt, d.NumRows, rows)
	}
	return rows, first == 0, nil
}
