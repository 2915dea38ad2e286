package column

import (
	"bytes"
	"fmt"
	"slices"

	"compactor/internal/parquet"
)

// maxPageSlots limits the values and nulls in a page of more than one row.
const maxPageSlots = 1 << 20

// encoder divides vectors into pages and encodes them.
type encoder struct {
	desc      parquet.ColumnDescriptor
	opts      Options
	decisions *Decisions
	chunk     *chunkWriter
	page      *pageBuffers

	dictionary       *dictionary
	indexWidth       uint // of the last page of indices
	dictionaryClosed bool
	needsDictionary  bool // fail with errNoDictionary instead of starting a chunk without one
}

// pageBuffers is the scratch memory for encoding a page.
type pageBuffers struct {
	present, distinct, levels []uint32
	seen                      []bool
	values                    pool
	rep, def, packed          []byte
	codec                     parquet.ValueCodec
}

// withoutNulls returns the slots that have values. The result is valid until the next call.
func (b *pageBuffers) withoutNulls(slots []uint32, hasNulls bool) []uint32 {
	if !hasNulls {
		return slots
	}

	present := resize(b.present, len(slots))
	n := 0
	for _, slot := range slots {
		present[n] = slot
		n += presence(slot)
	}
	b.present = present
	return present[:n]
}

func newEncoder(chunk *chunkWriter) *encoder {
	chunk.scratch.dictionary.reset(chunk.desc)
	return &encoder{
		desc: chunk.desc, opts: chunk.opts, decisions: chunk.decisions, chunk: chunk, page: &chunk.scratch.page,
		dictionary: &chunk.scratch.dictionary, dictionaryClosed: chunk.desc.Type == parquet.Boolean,
	}
}

// closeDictionary ends dictionary encoding for the rest of the chunk. The format allows resuming
// it, but other writers never do. Spark 4.0's vectorized reader would treat the earlier values in
// the same batch as indices and silently return wrong rows.
func (e *encoder) closeDictionary() { e.dictionaryClosed = true }

// encode appends the rows of v, which must all be complete, to the chunk.
func (e *encoder) encode(v *Vector) error {
	if len(v.slots) == 0 {
		return nil
	}

	encoding := e.valueEncoding(v)
	indexed, err := e.tryDictionary(v, encoding)
	if err != nil {
		return err
	}
	if e.needsDictionary && e.dictionary.values.len() == 0 {
		return errNoDictionary
	}
	if indexed == nil {
		return e.writePages(v, 0, encoding)
	}
	if err := e.writePages(indexed, 0, parquet.RLEDictionary); err != nil {
		return err
	}
	return e.writePages(v, indexed.Len(), encoding)
}

// writePages appends the slots of v to the chunk, starting at the given slot.
func (e *encoder) writePages(v *Vector, from int, encoding parquet.Encoding) error {
	for from < len(v.slots) {
		to, size := e.pageEnd(v, from, encoding)
		if size-e.opts.PageBytes > maxPendingBytes { // One row can repeat a long dictionary entry.
			return &parquet.UnsupportedError{Rule: parquet.RulePageTooLarge, Detail: fmt.Sprintf("%d bytes", size)}
		}
		if err := e.chunk.writePage(e.encodePage(v, from, to, encoding)); err != nil {
			return err
		}
		from = to
	}
	return nil
}

// finish writes the dictionary, which is complete only now, and returns the chunk.
func (e *encoder) finish() (*Output, error) {
	if values := &e.dictionary.values; values.len() > 0 {
		if err := e.chunk.writeDictionary(values); err != nil {
			return nil, err
		}
	}
	return e.chunk.finish(), nil
}

// valueEncoding returns the encoding for pages without a dictionary.
func (e *encoder) valueEncoding(v *Vector) parquet.Encoding {
	switch {
	case e.opts.Encoding != nil:
		return *e.opts.Encoding
	case !e.opts.allowedEncodings().Has(v.encoding):
		return parquet.Plain
	case v.encoding == parquet.RLE && !e.opts.V2:
		return parquet.Plain // Other writers use RLE for Booleans only in v2 pages.
	case v.encoding == parquet.DeltaByteArray && e.desc.Type == parquet.FixedLenByteArray:
		return parquet.Plain // arrow-go cannot read this combination.
	default:
		return v.encoding
	}
}

// pageEnd returns the end of the page that starts at a slot, and the approximate size of its
// values. Pages end at row boundaries.
func (e *encoder) pageEnd(v *Vector, from int, encoding parquet.Encoding) (to, size int) {
	width := v.values.width
	if encoding.IsDictionary() {
		width = int(indexBitWidth(v.values.len())+7) / 8
	}
	if e.desc.MaxRep == 0 && width > 0 {
		to = min(len(v.slots), from+max(1, min(e.opts.PageRows, e.opts.PageBytes/width, maxPageSlots)))
		return to, (to - from) * width
	}

	rows := 0
	for i := from; i < len(v.slots); i++ {
		if v.startsRow(i) {
			if full := rows >= e.opts.PageRows || size >= e.opts.PageBytes || i-from >= maxPageSlots; full && rows > 0 {
				return i, size
			}
			rows++
		}
		if slot := v.slots[i]; width > 0 {
			size += width
		} else if slot < nullSlot {
			size += v.values.plainSize(slot)
		}
	}
	return len(v.slots), size
}

// encodePage encodes the slots [from, to). The result is valid until the next call.
func (e *encoder) encodePage(v *Vector, from, to int, encoding parquet.Encoding) encodedPage {
	slots := v.slots[from:to]
	present := e.page.withoutNulls(slots, v.hasNulls)
	nulls := len(slots) - len(present)

	p := encodedPage{encoding: encoding, values: len(slots), rows: len(slots)}
	p.parts.Def = e.encodeDefinition(slots, nulls)
	if e.desc.MaxRep > 0 {
		p.parts.Rep = e.encodeRepetition(v.rep[from:to])
		p.rows = bytes.Count(v.rep[from:to], []byte{0})
	}

	if encoding.IsDictionary() {
		e.widenIndices(present)
		p.parts.Values = e.encodeIndices(present, e.indexWidth)
		p.summary = e.summarizeIndexed(v.values, present, nulls)
	} else {
		e.page.values.gather(v.values, present)
		p.parts.Values = e.page.codec.Encode(e.page.values.data, encoding, e.desc)
		p.summary = e.summarizeValues(&e.page.values, nulls)
	}
	return p
}

// widenIndices sets the bit width for the next page. As in parquet-java, it covers the entries that the chunk has
// used so far. The dictionary already has those of later pages.
func (e *encoder) widenIndices(indices []uint32) {
	e.indexWidth = max(e.indexWidth, 1)
	if len(indices) > 0 && e.indexWidth < indexBitWidth(e.dictionary.values.len()) {
		e.indexWidth = max(e.indexWidth, parquet.BitWidth(slices.Max(indices)))
	}
}

func (e *encoder) encodeIndices(indices []uint32, width uint) []byte {
	e.page.packed = parquet.EncodeRLE(append(e.page.packed[:0], byte(width)), indices, width)
	return e.page.packed
}

// indexBitWidth returns the bit width of indices into a dictionary of n entries. The minimum is 1,
// because some readers do not support a width of 0.
func indexBitWidth(n int) uint { return parquet.BitWidth(uint32(max(1, n-1))) }

func (e *encoder) encodeDefinition(slots []uint32, nulls int) []byte {
	b := e.page
	maxDef := uint32(e.desc.MaxDef)
	switch {
	case maxDef == 0:
		return nil
	case nulls == 0:
		b.def = parquet.AppendRLERun(b.def[:0], maxDef, parquet.BitWidth(maxDef), len(slots))
		return b.def
	}

	levels := resize(b.levels, len(slots))
	for i, slot := range slots {
		levels[i] = min(slot^nullSlot, maxDef) // Flipping the bit makes the slot of a value large.
	}
	b.levels = levels
	b.def = parquet.EncodeRLE(b.def[:0], levels, parquet.BitWidth(maxDef))
	return b.def
}

func (e *encoder) encodeRepetition(rep []byte) []byte {
	b := e.page
	levels := resize(b.levels, len(rep))
	for i, level := range rep {
		levels[i] = uint32(level)
	}
	b.levels = levels
	b.rep = parquet.EncodeRLE(b.rep[:0], levels, parquet.BitWidth(uint32(e.desc.MaxRep)))
	return b.rep
}
