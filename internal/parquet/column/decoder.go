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

	contents   Contents     // nil unless decodeRun has opened them
	stored     parquet.Page // the data page that is being read
	reader     pageReader
	page       Vector // the current batch of the reader's page
	dictionary *pool  // nil until a page needs it

	maxPageBytes int64 // see Options.MaxInputPageBytes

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
func (d *decoder) start(desc parquet.ColumnDescriptor, in Input, o Options) {
	d.desc = desc
	d.in = in
	d.codecs = o.Codecs
	d.maxPageBytes = o.InputPageLimit()
	d.dictionary = nil
}

// release drops all references to the input.
func (d *decoder) release() {
	d.in = Input{}
	d.stored = parquet.Page{}
	d.reader = pageReader{}
	d.page.dictionary = nil
	d.pageValues.stored.data, d.dictionaryValues.stored.data = nil, nil
}

// decodeAll calls visit with the selected rows of each page that has any, as decodePage does.
func (d *decoder) decodeAll(desc parquet.ColumnDescriptor, in Input, o Options, visit func(*Vector) error) error {
	return d.decodeRun(desc, in.allPages(), o, visit)
}

// decodeRun is like decodeAll for some of the pages.
func (d *decoder) decodeRun(desc parquet.ColumnDescriptor, run pageRun, o Options, visit func(*Vector) error) error {
	in := run.in
	d.start(desc, in, o)
	if in.Source == nil {
		return d.generateMissing(visit)
	}

	if in.OpenContents != nil && run.from == 0 && run.to == len(in.Source.pageRows) {
		d.contents = in.OpenContents()
		defer d.closeContents()
	}

	for n := run.from; n < run.to; n++ {
		page := in.Source.Chunk.Pages[n]
		if d.contents != nil {
			stored, content := d.contents.Next()
			page = withContent(page, stored, content)
		}
		rows := in.Source.pageRows[n]
		if in.Rows.count(rows.from, rows.to) == 0 {
			continue
		}
		if err := d.decodePage(page, rows, visit); err != nil {
			return err
		}
	}
	return nil
}

func (d *decoder) closeContents() {
	if d.contents != nil {
		d.contents.Close()
		d.contents = nil
	}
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

// openPage decompresses a data page that has the given rows, and points the reader at its start.
func (d *decoder) openPage(p *parquet.Page, rows rowRange) error {
	source := d.in.Source
	parts, buffer, err := parquet.SplitPage(p, source.Chunk.Codec, source.desc, d.codecs, d.pageBytes)
	d.pageBytes = buffer
	d.reader = newPageReader(p, parts, source.desc, rows)
	return err
}

// decodePage calls visit with the selected rows of a data page that has the given rows, a batch at a time. A batch ends
// within a row only where the page does.
func (d *decoder) decodePage(p parquet.Page, rows rowRange, visit func(*Vector) error) error {
	d.stored = p
	if err := d.openPage(&d.stored, rows); err != nil {
		return err
	}
	if !d.reader.hasNext() {
		return rowCountError(0, rows)
	}

	for d.reader.hasNext() {
		b, err := d.reader.next()
		if err != nil {
			return err
		}

		// The last batch is always decoded, because that confirms the page's row count.
		isSelected := d.in.Rows.count(b.rows.from, b.rows.to) > 0
		if !isSelected && d.reader.hasNext() {
			if err := d.skipBatch(b); err != nil {
				return err
			}
			continue
		}

		page, err := d.decodeBatch(b)
		if err == nil && isSelected {
			err = visit(page)
		}
		if err != nil {
			return err
		}
	}
	return d.reader.finish()
}

func (d *decoder) skipBatch(b batch) error {
	if d.in.Transform.ancestor() != nil { // The sibling's values are never read.
		return d.reader.def.Skip(b.entries)
	}
	return d.reader.skip(b, &d.values, &d.pageValues.stored)
}

// decodeBatch returns the selected rows of a batch.
func (d *decoder) decodeBatch(b batch) (_ *Vector, err error) {
	// Only a long row makes a batch much larger than usual.
	if size := int64(b.entries-batchEntries) * entryBytes; size > d.maxPageBytes {
		return nil, &PageSizeError{Bytes: size}
	}

	page := d.newPage()
	rows := b.rows
	if err := d.decodeRepetition(b); err != nil {
		return nil, err
	}
	if ancestor := d.in.Transform.ancestor(); ancestor != nil {
		err = d.decodeAncestor(b.entries, *ancestor)
		if rows.continued && (len(page.slots) == 0 || page.startsRow(0)) {
			rows = rowRange{from: rows.from + 1, to: rows.to} // Only the sibling's first row continued.
		}
	} else {
		err = d.decodeSlots(b.entries)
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

// decodeLevels decodes the next n levels into d.levels and returns how many equal the maximum.
func (d *decoder) decodeLevels(levels *parquet.RLEReader, n, maxLevel int) (atMax int, err error) {
	limit := uint32(maxLevel)
	if d.levels, err = levels.Append(d.levels[:0], n); err != nil {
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

// decodeRepetition sets the repetition levels of a batch and checks that they describe its rows.
func (d *decoder) decodeRepetition(b batch) error {
	maxRep := d.in.Source.desc.MaxRep
	if maxRep == 0 {
		return nil
	}
	if _, err := d.decodeLevels(&b.rep, b.entries, maxRep); err != nil {
		return fmt.Errorf("repetition levels: %w", err)
	}

	rep := resize(d.page.rep, b.entries)
	for i, level := range d.levels {
		rep[i] = byte(level)
	}
	d.page.rep = rep

	if rep[0] != 0 && !b.rows.continued {
		return fmt.Errorf("%w: column chunk starts in the middle of a row", parquet.ErrCorrupt)
	}
	if found := 1 + int64(bytes.Count(rep[1:], []byte{0})); found != b.rows.to-b.rows.from {
		return rowCountError(found, b.rows)
	}
	return nil
}

// rowCountError describes a page that has found rows in place of the given ones.
func rowCountError(found int64, rows rowRange) error {
	return fmt.Errorf("%w: row count is %d in the pages but %d in the row group", parquet.ErrCorrupt, rows.from+found, rows.to)
}

// decodeSlots sets the slots and values of a batch of n entries.
func (d *decoder) decodeSlots(n int) (err error) {
	maxDef := uint32(d.in.Source.desc.MaxDef)
	present := n
	if !d.reader.def.SkipRun(n, maxDef) {
		if present, err = d.decodeLevels(&d.reader.def, n, int(maxDef)); err != nil {
			return fmt.Errorf("definition levels: %w", err)
		}
	}

	if present > 0 {
		err = d.decodePresent(present)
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

// decodePresent decodes the next n values, and sets a slot for each.
func (d *decoder) decodePresent(n int) error {
	if err := d.reader.start(n, &d.values); err != nil {
		return err
	}
	if d.reader.encoding.IsDictionary() {
		return d.decodeIndices(n)
	}
	return d.decodeValues(n)
}

// decodeIndices decodes n dictionary indices.
func (d *decoder) decodeIndices(n int) (err error) {
	if err := d.loadDictionary(); err != nil {
		return fmt.Errorf("read dictionary: %w", err)
	}
	if d.page.slots, err = d.reader.indices.Append(d.page.slots, n); err != nil {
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
	page := *chunk.Dictionary
	if d.contents != nil {
		var stored []byte
		stored, d.dictionaryBytes = d.contents.AppendDictionary(d.dictionaryBytes[:0])
		page = withContent(page, stored, d.dictionaryBytes)
	}

	var plain []byte
	if _, plain, d.dictionaryBytes, err = page.Decompress(chunk.Codec, d.codecs, d.dictionaryBytes); err != nil {
		return err
	}
	d.dictionaryValues.stored.reset(d.in.Source.desc)
	if err := d.dictionaryValues.stored.parse(plain, int(chunk.Dictionary.Header.Dictionary.NumValues)); err != nil {
		return err
	}
	d.dictionary, err = d.convertValues(&d.dictionaryValues)
	return err
}

// decodeValues decodes n values that do not use the dictionary.
func (d *decoder) decodeValues(n int) (err error) {
	if err := d.reader.readPlain(&d.pageValues.stored, n); err != nil {
		return err
	}
	if d.page.values, err = d.convertValues(&d.pageValues); err != nil {
		return err
	}
	if d.in.Source.desc.Type == d.desc.Type {
		d.page.encoding = d.reader.encoding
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

// convertValues returns the stored values of dst in the output's physical type, using the memory of dst.
func (d *decoder) convertValues(dst *storedValues) (*pool, error) {
	stored := d.in.Source.desc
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
	for i := range uint32(dst.stored.len()) {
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
func (d *decoder) decodeAncestor(n int, ancestor parquet.Levels) error {
	if _, err := d.decodeLevels(&d.reader.def, n, d.in.Source.desc.MaxDef); err != nil {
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
