package column

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	"compactor/internal/parquet"
)

// minIndexedBytes is the size of a vector's values below which a dictionary is not worth building.
const minIndexedBytes = 1 << 10

// segmentFrameBytes is how much is compressed at a time. The encoder is slow on input that exceeds its window.
const segmentFrameBytes = 1 << 20

// Segment holds the same rows of several columns, for a temporary file. Unlike column chunks, it has no pages or
// statistics and is compressed as a whole, so a few rows of many columns cost little.
//
// Each column is a segmentHeader, the repetition levels, a code for each slot in RLE, and the pool. The code of a
// null is its definition level. That of a value is the maximum level, plus the index if the pool is a dictionary.
type Segment struct {
	Data []byte
	// Uncompressed is the size of Data after decompression.
	Uncompressed int
}

// segmentHeader holds the counts of one column, which are stored as varints.
type segmentHeader struct {
	slots, values, maxCode, codeBytes, valueBytes int
}

func (h *segmentHeader) fields() [5]*int {
	return [...]*int{&h.slots, &h.values, &h.maxCode, &h.codeBytes, &h.valueBytes}
}

// NewSegment serializes vectors, each of which has its decisions. It also returns their total Size after Segment.AppendTo.
func NewSegment(vectors []*Vector, decisions []Decisions, o Options) (s Segment, size int64, err error) {
	scratch := o.Buffers.get()
	defer o.Buffers.put(scratch)

	raw := scratch.body[:0]
	for i, v := range vectors {
		h := segmentHeader{slots: len(v.slots), maxCode: v.desc.MaxDef}
		values := &scratch.page.values
		if indexed := scratch.dictionary.indexRepeated(v, &decisions[i], o); indexed != nil {
			v = indexed
			values = indexed.values
			h.maxCode += values.len()
		} else {
			values.gather(v.values, scratch.page.withoutNulls(v.slots, v.hasNulls))
		}

		codes := scratch.page.encodeCodes(v, uint32(h.maxCode))
		h.values = values.len()
		h.codeBytes = len(codes)
		h.valueBytes = len(values.data)
		for _, field := range h.fields() {
			raw = binary.AppendUvarint(raw, uint64(*field))
		}
		raw = append(append(append(raw, v.rep...), codes...), values.data...)

		size += int64(slotBytes*(h.slots+bytes.Count(v.rep, []byte{0})) + len(v.rep) + h.valueBytes)
		if values.width == 0 {
			size += int64(offsetBytes * h.values)
		}
	}

	scratch.body = raw
	scratch.compressed = scratch.compressed[:0]
	for frame := range slices.Chunk(raw, segmentFrameBytes) {
		if scratch.compressed, err = o.Codecs.Encode(parquet.Zstd, scratch.compressed, frame); err != nil {
			return s, 0, err
		}
	}
	return Segment{Data: bytes.Clone(scratch.compressed), Uncompressed: len(raw)}, size, nil
}

// indexRepeated is like index, but returns nil unless a new dictionary halves the size of the values.
func (d *dictionary) indexRepeated(v *Vector, decisions *Decisions, o Options) *Vector {
	plain := v.plainBytes()
	if plain < minIndexedBytes || v.desc.Type == parquet.Boolean {
		return nil
	}

	limit := plain / 2
	if mayFail := len(v.values.data) > limit; mayFail {
		if use, known := decisions.useDictionary.get(); known && !use {
			return nil
		}
		limit = min(limit, o.DictionaryBytes)
	}
	d.reset(v.desc)
	indexed := d.index(v, limit)
	decisions.useDictionary.set(indexed != nil)
	return indexed
}

// encodeCodes returns the codes of a segment's column, which are valid until the next call. A column without nulls
// or a dictionary needs none.
func (b *pageBuffers) encodeCodes(v *Vector, maxCode uint32) []byte {
	maxDef := uint32(v.desc.MaxDef)
	if maxCode == maxDef && !v.hasNulls {
		return nil
	}

	codes := resize(b.levels, len(v.slots))
	for i, slot := range v.slots {
		codes[i] = min(slot^nullSlot, maxDef+slot, maxCode) // The first is small for a null, the second for a value.
	}
	b.levels = codes
	b.packed = parquet.EncodeRLE(b.packed[:0], codes, parquet.BitWidth(maxCode))
	return b.packed
}

// AppendTo appends the rows from the given one on to the vectors of the same columns. rows is the number of rows in
// the segment. The caller must have checked that the segment is what NewSegment returned. AppendTo does not use the
// vectors until awaitTurn has succeeded.
func (s Segment) AppendTo(vectors []*Vector, from, rows int64, o Options, awaitTurn func() error) error {
	scratch := o.Buffers.get()
	defer o.Buffers.put(scratch)

	d := &scratch.decoder
	raw, err := o.Codecs.Decode(parquet.Zstd, d.pageBytes, s.Data, s.Uncompressed)
	if err != nil {
		return err
	}
	if cap(raw) > cap(d.pageBytes) {
		d.pageBytes = raw
	}

	for _, v := range vectors {
		d.desc = v.desc
		if raw, err = d.decodeSegmentColumn(raw); err != nil {
			return err
		}
		Selection{From: from, To: rows}.apply(&d.page, rowRange{to: rows})
		if err := awaitTurn(); err != nil {
			return err
		}
		if err := v.append(&d.page, &scratch.used, math.MaxInt64); err != nil {
			return err
		}
	}
	return nil
}

// decodeSegmentColumn sets the page to the first column in raw, and returns the other columns.
func (d *decoder) decodeSegmentColumn(raw []byte) (rest []byte, err error) {
	var h segmentHeader
	for _, field := range h.fields() {
		number, n := binary.Uvarint(raw)
		*field = int(number)
		raw = raw[n:]
	}

	page := d.newPage()
	if d.desc.MaxRep > 0 {
		page.rep = append(page.rep, raw[:h.slots]...)
		raw = raw[h.slots:]
	}
	codes, raw := raw[:h.codeBytes], raw[h.codeBytes:]
	page.values = &d.pageValues.stored
	page.values.reset(d.desc)
	if err := page.values.parse(raw[:h.valueBytes], h.values); err != nil {
		return nil, err
	}
	if len(codes) == 0 {
		page.slots = consecutiveSlots(page.slots, h.slots)
		return raw[h.valueBytes:], nil
	}

	if page.slots, err = parquet.DecodeRLE(page.slots, codes, parquet.BitWidth(uint32(h.maxCode)), h.slots); err != nil {
		return nil, err
	}
	slots := page.slots
	maxDef := uint32(d.desc.MaxDef)
	isIndexed := h.maxCode > d.desc.MaxDef
	var next uint32
	for i, code := range slots {
		switch {
		case code < maxDef:
			slots[i] = nullSlot | code
			page.hasNulls = true
		case isIndexed:
			slots[i] = code - maxDef
		default:
			slots[i] = next
			next++
		}
	}
	return raw[h.valueBytes:], nil
}
