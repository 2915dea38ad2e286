package column

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"slices"

	"compactor/internal/parquet"
)

const (
	// A dictionary is used without a trial if its entries are used this many times on average.
	frequentUses = 16
	// sampleBytes limits the uncompressed size of the dictionary's sample in a trial.
	sampleBytes = 64 << 10
	// dictionaryAllowance is how much larger a chunk may be with a dictionary, which is faster to
	// write and to filter.
	dictionaryAllowance = 1.05
	gatherBatchSlots    = 1 << 10
)

// dictionary holds the distinct values of an output chunk, in order of first use. It receives only
// values that a slot refers to, so deleted rows leave no trace. Values are compared as bytes, which
// preserves NaN payloads and the sign of zero.
type dictionary struct {
	values pool
	table  numberTable
	seed   maphash.Seed

	translated []uint32 // by index in the input pool: the dictionary index plus 1, or 0
	slots      []uint32
	batch      pageBuffers
}

func (d *dictionary) reset(desc parquet.ColumnDescriptor) {
	d.values.reset(desc)
	d.table.reset()
	d.seed = maphash.MakeSeed()
}

// index returns the rows of v with the dictionary as their pool, valid until the next call. It
// returns nil once the dictionary exceeds maxBytes.
func (d *dictionary) index(v *Vector, maxBytes int) *Vector {
	d.slots = resize(d.slots, len(v.slots))
	index := d.indexPooled
	if 2*v.values.len() > len(v.slots) && v.values.width > 0 {
		index = d.indexScattered
	}
	if !index(v, maxBytes) {
		return nil
	}
	return &Vector{desc: v.desc, values: &d.values, slots: d.slots, rep: v.rep, hasNulls: v.hasNulls}
}

// indexPooled hashes each pooled value only once, unless v uses a small part of its pool.
func (d *dictionary) indexPooled(v *Vector, maxBytes int) bool {
	d.translated = d.translated[:0]
	if v.values.len() <= 4*len(v.slots) {
		d.translated = resize(d.translated, v.values.len())
		clear(d.translated)
	}

	in, out := v.slots, d.slots
	for {
		n := translateKnown(out, in, d.translated)
		if n == len(in) {
			return true
		}

		slot := in[n]
		out[n] = d.lookupOrAdd(v.values.value(slot))
		if len(d.values.data) > maxBytes {
			return false
		}
		if int(slot) < len(d.translated) {
			d.translated[slot] = out[n] + 1
		}
		in = in[n+1:]
		out = out[n+1:]
	}
}

// translateKnown translates slots up to the first value that is not in the dictionary yet, and
// returns their number. It is separate because a loop without calls keeps its state in registers.
func translateKnown(out, in, translated []uint32) int {
	out = out[:len(in)]
	for i, slot := range in {
		switch {
		case int(slot) < len(translated) && translated[slot] != 0:
			out[i] = translated[slot] - 1
		case slot >= nullSlot:
			out[i] = slot
		default:
			return i
		}
	}
	return len(in)
}

// indexScattered hashes the value of every slot. It gathers the values in batches first, which
// overlaps the cache misses in a large pool.
func (d *dictionary) indexScattered(v *Vector, maxBytes int) bool {
	out := d.slots[:0]
	for batch := range slices.Chunk(v.slots, gatherBatchSlots) {
		d.batch.values.gather(v.values, d.batch.withoutNulls(batch, v.hasNulls))
		values, width := d.batch.values.data, v.values.width
		for _, slot := range batch {
			if slot < nullSlot {
				slot = d.lookupOrAdd(values[:width])
				values = values[width:]
			}
			out = append(out, slot)
		}
		if len(d.values.data) > maxBytes {
			return false
		}
	}
	return true
}

// lookupOrAdd returns the index of a value, adding it if necessary.
func (d *dictionary) lookupOrAdd(value []byte) uint32 {
	var key uint64
	exact := true
	switch d.values.width {
	case 4:
		key = uint64(binary.LittleEndian.Uint32(value))
	case 8:
		key = binary.LittleEndian.Uint64(value)
	default:
		key = maphash.Bytes(d.seed, value)
		exact = false
	}

	for ; ; key++ { // After a hash collision, try the next key.
		index, known := d.table.lookupOrAdd(key, uint32(d.table.used))
		if !known {
			d.values.add(value)
			return index
		}
		if exact || bytes.Equal(value, d.values.value(index)) {
			return index
		}
	}
}

// tryDictionary returns v in dictionary encoding. It returns nil and closes the dictionary if that
// is full or takes more space than the alternative encoding.
func (e *encoder) tryDictionary(v *Vector, alternative parquet.Encoding) (*Vector, error) {
	if e.dictionaryClosed {
		return nil, nil
	}

	// The chunk's first rows decide, unless a recent chunk has.
	entries := e.dictionary.values.len()
	use, decided := true, true
	if entries == 0 {
		use, decided = e.hints.useDictionary.get()
	}

	// Rows that share few pooled values are cheap to index, and show that a hint is outdated.
	var indexed *Vector
	if use || !decided || frequentUses*v.values.len() <= len(v.slots) {
		indexed = e.dictionary.index(v, e.opts.DictionaryBytes)
	}

	switch distinct := e.dictionary.values.len(); {
	case distinct == 0: // Skipped, or all rows are null.
		use = false
	case indexed == nil:
		use = false
		if entries == 0 {
			e.hints.useDictionary.set(false)
		}
	case frequentUses*distinct <= len(e.page.withoutNulls(v.slots, v.hasNulls)):
		use = true
	case !decided:
		var err error
		if use, err = e.dictionaryPaysOff(indexed, alternative); err != nil {
			return nil, err
		}
		e.hints.useDictionary.set(use)
	}

	if !use {
		e.dictionary.values.truncate(entries)
		e.closeDictionary()
		return nil, nil
	}
	return indexed, nil
}

// dictionaryPaysOff compresses samples in both encodings and extrapolates. Uncompressed sizes
// are misleading: PLAIN integers compress well, and bit-packed indices hardly at all.
func (e *encoder) dictionaryPaysOff(indexed *Vector, alternative parquet.Encoding) (bool, error) {
	entries := indexed.values
	present := e.page.withoutNulls(indexed.slots, indexed.hasNulls)
	if entries.len() == len(present) {
		return false, nil
	}

	// Sample the last page. The first is not typical, because its indices are mostly consecutive.
	start := len(present) - 1
	for size := 0; start > 0 && size < e.opts.PageBytes && len(present)-start < e.opts.PageRows; start-- {
		size += entries.plainSize(present[start])
	}
	sample := present[start:]
	pages := float64(len(present)) / float64(len(sample))
	entrySample := entries.data[:min(len(entries.data), sampleBytes)]
	e.page.values.gather(entries, sample)

	var saved float64
	for _, part := range []struct {
		bytes  []byte
		weight float64
	}{
		{e.page.codec.Encode(e.page.values.data, alternative, e.desc), dictionaryAllowance * pages},
		{e.encodeIndices(sample), -pages},
		{entrySample, -float64(len(entries.data)) / float64(len(entrySample))},
	} {
		compressed, err := e.opts.Codecs.Encode(e.opts.Codec, e.chunk.scratch.compressed[:0], part.bytes)
		if err != nil {
			return false, err
		}
		saved += part.weight * float64(len(compressed))
	}
	return saved >= 0, nil
}
