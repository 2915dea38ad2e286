package column

import (
	"bytes"
	"fmt"

	"compactor/internal/parquet"
)

// missingRowsPerPage is the number of rows that are generated at a time for a missing column.
const missingRowsPerPage = 64 << 10

// maxExcerptPercent is the part of the rows above which copying all values beats picking the used ones.
const maxExcerptPercent = 80

// decoder converts the pages of one input at a time to vectors in the output's representation. The
// zero value is ready for start. It reuses its memory, so a vector is valid until the next call.
type decoder struct {
	desc   parquet.ColumnDescriptor // in the output
	in     Input
	codecs *parquet.CodecPool

	page       Vector
	dictionary *pool // nil until a page needs it

	pageBytes, dictionaryBytes   []byte // decompressed
	pageValues, dictionaryValues storedValues
	filled                       pool
	levels, indices              []uint32
	values                       parquet.ValueCodec
}

// storedValues holds the values of a page before and after type conversion.
type storedValues struct {
	stored    pool // aliases the page
	converted pool
}

// start prepares for the pages of an input.
func (d *decoder) start(desc parquet.ColumnDescriptor, in Input, codecs *parquet.CodecPool) {
	d.desc = desc
	d.in = in
	d.codecs = codecs
	d.dictionary = nil
}

// release drops all references to the input.
func (d *decoder) release() {
	d.in = Input{}
	d.page.dictionary = nil
	d.pageValues.stored.data, d.dictionaryValues.stored.data = nil, nil
}

// decodeAll calls visit with the selected rows of each page that has any.
func (d *decoder) decodeAll(desc parquet.ColumnDescriptor, in Input, codecs *parquet.CodecPool, visit func(*Vector) error) error {
	return d.decodeRun(desc, in.allPages(), codecs, visit)
}

// decodeRun is like decodeAll for some of the pages.
func (d *decoder) decodeRun(desc parquet.ColumnDescriptor, run pageRun, codecs *parquet.CodecPool, visit func(*Vector) error) error {
	in := run.in
	d.start(desc, in, codecs)
	if in.Source == nil {
		return d.generateMissing(visit)
	}

	for n := run.from; n < run.to; n++ {
		if rows := in.Source.pageRows[n]; in.Rows.count(rows.from, rows.to) == 0 {
			continue
		}
		page, err := d.decodePage(n)
		if err != nil {
			return err
		}
		if err := visit(page); err != nil {
			return err
		}
	}
	return nil
}

// generateMissing produces the rows of a column that the file lacks. All levels are 0, which makes
// the top-level field null.
func (d *decoder) generateMissing(visit func(*Vector) error) error {
	for from := d.in.Rows.From; from < d.in.Rows.To; from += missingRowsPerPage {
		rows := rowRange{from: from, to: min(from+missingRowsPerPage, d.in.Rows.To)}
		page := d.newPage()
		page.slots = resize(page.slots, int(rows.to-rows.from))
		page.hasNulls = true
		for i := range page.slots {
			page.slots[i] = nullSlot
		}
		if d.desc.MaxRep > 0 {
			page.rep = append(page.rep, make([]byte, len(page.slots))...)
		}

		if err := d.in.Transform.apply(page, rows.from, &d.filled); err != nil {
			return err
		}
		if d.in.Rows.apply(page, rows); len(page.slots) == 0 {
			continue
		}
		if err := visit(page); err != nil {
			return err
		}
	}
	return nil
}

// newPage returns an empty vector with an empty pool.
func (d *decoder) newPage() *Vector {
	d.pageValues.converted.reset(d.desc)
	d.page = Vector{desc: d.desc, values: &d.pageValues.converted, slots: d.page.slots[:0], rep: d.page.rep[:0]}
	return &d.page
}

// decodePage returns the selected rows of data page n.
func (d *decoder) decodePage(n int) (*Vector, error) {
	source := d.in.Source
	page := d.newPage()
	p := &source.Chunk.Pages[n]
	rows := source.pageRows[n]
	parts, buffer, err := parquet.SplitPage(p, source.Chunk.Codec, source.desc, d.codecs, d.pageBytes)
	if err != nil {
		return nil, err
	}
	d.pageBytes = buffer

	if err := d.decodeRepetition(parts.Rep, p.NumValues(), rows); err != nil {
		return nil, err
	}
	if t := d.in.Transform; t != nil && t.Ancestor != nil {
		err = d.decodeAncestor(parts.Def, p.NumValues(), *t.Ancestor)
		if rows.continued && (len(page.slots) == 0 || page.startsRow(0)) {
			rows = rowRange{from: rows.from + 1, to: rows.to} // Only the sibling's first row continued.
		}
	} else {
		err = d.decodeSlots(p, parts)
	}
	if err != nil {
		return nil, err
	}

	if err := d.in.Transform.apply(page, rows.from, &d.filled); err != nil {
		return nil, err
	}
	stored := len(page.slots)
	d.in.Rows.apply(page, rows)
	page.isExcerpt = d.isExcerpt(page, stored)
	return page, nil
}

// isExcerpt reports whether the selected rows leave much of a page's pool unused, given its number of stored slots.
// The result is the same for all pages of an input that share the dictionary.
func (d *decoder) isExcerpt(page *Vector, stored int) bool {
	values := page.values.len()
	if page.dictionary == nil {
		return values > 0 && 100*len(page.slots) < maxExcerptPercent*max(stored, values)
	}
	rows := d.in.Rows.To - d.in.Rows.From
	return 100*rows < maxExcerptPercent*d.in.Source.rows && int64(len(page.values.data)) > rows
}

// decodeLevels decodes n levels into d.levels and returns how many equal the maximum.
func (d *decoder) decodeLevels(encoded []byte, n, maxLevel int) (atMax int, err error) {
	limit := uint32(maxLevel)
	if d.levels, err = parquet.DecodeRLE(d.levels[:0], encoded, parquet.BitWidth(limit), n); err != nil {
		return 0, err
	}

	for _, level := range d.levels {
		if level > limit {
			return 0, fmt.Errorf("%w: level %d exceeds the maximum %d", parquet.ErrCorrupt, level, limit)
		}
		if level == limit {
			atMax++
		}
	}
	return atMax, nil
}

// decodeRepetition sets the page's repetition levels and checks that they describe rows.
func (d *decoder) decodeRepetition(encoded []byte, n int, rows rowRange) error {
	maxRep := d.in.Source.desc.MaxRep
	if maxRep == 0 {
		return nil
	}
	if _, err := d.decodeLevels(encoded, n, maxRep); err != nil {
		return fmt.Errorf("repetition levels: %w", err)
	}

	rep := resize(d.page.rep, n)
	for i, level := range d.levels {
		rep[i] = byte(level)
	}
	d.page.rep = rep

	if rep[0] != 0 && !rows.continued {
		return fmt.Errorf("%w: column chunk starts in the middle of a row", parquet.ErrCorrupt)
	}
	if found := 1 + int64(bytes.Count(rep[1:], []byte{0})); found != rows.to-rows.from {
		return fmt.Errorf("%w: row count is %d in the pages but %d in the row group", parquet.ErrCorrupt, found, rows.to-rows.from)
	}
	return nil
}

// decodeSlots sets the page's slots and values.
func (d *decoder) decodeSlots(p *parquet.Page, parts parquet.PageParts) (err error) {
	n := p.NumValues()
	maxDef := uint32(d.in.Source.desc.MaxDef)
	present := n
	if maxDef > 0 && !parquet.IsConstantRLE(parts.Def, parquet.BitWidth(maxDef), n, maxDef) {
		if present, err = d.decodeLevels(parts.Def, n, int(maxDef)); err != nil {
			return fmt.Errorf("definition levels: %w", err)
		}
	}

	switch {
	case present == 0: // Some writers omit even the header of an empty stream.
	case p.Encoding().IsDictionary():
		err = d.decodeIndices(parts.Values, present)
	default:
		err = d.decodeValues(parts.Values, p.Encoding(), present)
	}
	if err != nil || present == n {
		return err
	}

	// Insert the nulls. The padding lets the loop read ahead instead of branching on each level.
	d.indices = append(append(d.indices[:0], d.page.slots...), 0)
	slots := resize(d.page.slots, n)
	indices := d.indices
	next := 0
	for i, level := range d.levels {
		slot := indices[next]
		if level != maxDef {
			slot = nullSlot | level
		}
		slots[i] = slot
		next += presence(slot)
	}
	d.page.slots = slots
	d.page.hasNulls = true
	return nil
}

// presence returns 1 for a slot with a value and 0 for a null.
func presence(slot uint32) int { return int(^slot >> 31) }

// decodeIndices decodes n dictionary indices. The first byte is their bit width.
func (d *decoder) decodeIndices(encoded []byte, n int) (err error) {
	if len(encoded) == 0 {
		return fmt.Errorf("%w: dictionary-encoded page with value count %d has no data", parquet.ErrCorrupt, n)
	}
	if err := d.loadDictionary(); err != nil {
		return fmt.Errorf("read dictionary: %w", err)
	}
	if d.page.slots, err = parquet.DecodeRLE(d.page.slots, encoded[1:], uint(encoded[0]), n); err != nil {
		return err
	}

	count := uint32(d.dictionary.len())
	for _, index := range d.page.slots {
		if index >= count {
			return fmt.Errorf("%w: dictionary index %d out of range with length %d", parquet.ErrCorrupt, index, count)
		}
	}
	d.page.values = d.dictionary
	d.page.dictionary = d.in.Source.Chunk.Dictionary
	return nil
}

// loadDictionary decodes the input's dictionary page, once.
func (d *decoder) loadDictionary() (err error) {
	if d.dictionary != nil {
		return nil
	}

	chunk := d.in.Source.Chunk
	var plain []byte
	if _, plain, d.dictionaryBytes, err = chunk.Dictionary.Decompress(chunk.Codec, d.codecs, d.dictionaryBytes); err != nil {
		return err
	}
	d.dictionary, err = d.parseValues(&d.dictionaryValues, plain, int(chunk.Dictionary.Header.Dictionary.NumValues))
	return err
}

// decodeValues decodes n values that do not use the dictionary.
func (d *decoder) decodeValues(encoded []byte, e parquet.Encoding, n int) error {
	stored := d.in.Source.desc
	plain, err := d.values.Decode(encoded, e, stored, n)
	if err != nil {
		return err
	}
	if d.page.values, err = d.parseValues(&d.pageValues, plain, n); err != nil {
		return err
	}
	if stored.Type == d.desc.Type {
		d.page.encoding = e
	}

	d.page.slots = consecutiveSlots(d.page.slots, n)
	return nil
}

// consecutiveSlots returns a slot for each of n values, in the memory of slots if possible.
func consecutiveSlots(slots []uint32, n int) []uint32 {
	slots = resize(slots, n)
	for i := range slots {
		slots[i] = uint32(i)
	}
	return slots
}

// parseValues returns n PLAIN values in the output's physical type, using the memory of dst.
func (d *decoder) parseValues(dst *storedValues, plain []byte, n int) (*pool, error) {
	stored := d.in.Source.desc
	dst.stored.reset(stored)
	if err := dst.stored.parse(plain, n); err != nil {
		return nil, err
	}
	var conversion parquet.Conversion
	if d.in.Transform != nil {
		conversion = d.in.Transform.Conversion
	}
	if stored.Type == d.desc.Type && stored.Width() == d.desc.Width() && conversion == (parquet.Conversion{}) {
		return &dst.stored, nil
	}

	convert, err := newConversion(stored.Type, d.desc, conversion)
	if err != nil {
		return nil, err
	}
	dst.converted.reset(d.desc)
	for i := range uint32(n) {
		value, err := convert(dst.stored.value(i))
		if err != nil {
			return nil, err
		}
		dst.converted.add(value)
	}
	return &dst.converted, nil
}

// decodeAncestor derives the nulls of a missing nested column from the levels of a sibling column.
// It keeps the structure down to their common ancestor and ignores the sibling's values.
func (d *decoder) decodeAncestor(encoded []byte, n int, ancestor parquet.Levels) error {
	if _, err := d.decodeLevels(encoded, n, d.in.Source.desc.MaxDef); err != nil {
		return fmt.Errorf("definition levels: %w", err)
	}

	page := &d.page
	siblingRep := page.rep
	page.rep = page.rep[:0]
	page.hasNulls = true
	for i, level := range d.levels {
		var rep byte
		if len(siblingRep) > 0 {
			rep = siblingRep[i]
		}
		if int(rep) > ancestor.Rep {
			continue
		}

		page.slots = append(page.slots, nullSlot|min(level, uint32(ancestor.Def)))
		if d.desc.MaxRep > 0 {
			page.rep = append(page.rep, rep)
		}
	}
	return nil
}
