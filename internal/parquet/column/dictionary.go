package column

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"math/rand/v2"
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
	// A rough estimate rules a dictionary out if the chunk would be clearLoss times as large with it. That estimate
	// compresses only roughIndexBytes of the indices.
	clearLoss       = 1.12
	roughIndexBytes = 16 << 10
	// minFullUses is how often the entries of a dictionary that fills up must be used on average.
	minFullUses      = 1.5
	gatherBatchSlots = 1 << 10

	// One in sampleStride values is sampled for repetitions, if there are at least minSampledValues.
	sampleStride     = 16
	minSampledValues = 16 << 10
	// Values are nearly unique if there are fewer pairs of equal ones than this part of their number.
	maxUniquePairsPercent = 10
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
	if indexed := d.indexLeading(v, maxBytes); indexed.Len() == v.Len() {
		return indexed
	}
	return nil
}

// indexLeading is like index, but returns the leading rows whose values fit. If those are not all rows, the
// dictionary must be reset before the next call.
func (d *dictionary) indexLeading(v *Vector, maxBytes int) *Vector {
	entries := d.values.len()
	d.slots = resize(d.slots, len(v.slots))
	index := d.indexPooled
	if 2*v.values.len() > len(v.slots) && v.values.width > 0 {
		index = d.indexScattered
	}
	n := index(v, maxBytes)

	if n < len(v.slots) {
		for n > 0 && !v.startsRow(n) {
			n--
		}
		for _, slot := range d.slots[:n] {
			entries = max(entries, presence(slot)*int(slot+1))
		}
		d.values.truncate(entries)
	}
	return &Vector{desc: v.desc, values: &d.values, slots: d.slots[:n], rep: v.rep[:min(n, len(v.rep))], hasNulls: v.hasNulls}
}

// indexPooled hashes each pooled value only once, unless v uses a small part of its pool. It returns the
// number of slots that fit.
func (d *dictionary) indexPooled(v *Vector, maxBytes int) int {
	d.translated = d.translated[:0]
	if v.values.len() <= 4*len(v.slots) {
		d.translated = resize(d.translated, v.values.len())
		clear(d.translated)
	}

	in, out := v.slots, d.slots
	for {
		n := translateKnown(out, in, d.translated)
		if n == len(in) {
			return len(v.slots)
		}

		slot := in[n]
		out[n] = d.lookupOrAdd(v.values.value(slot))
		if len(d.values.data) > maxBytes {
			return len(v.slots) - len(in) + n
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
func (d *dictionary) indexScattered(v *Vector, maxBytes int) int {
	out := d.slots[:0]
	for batch := range slices.Chunk(v.slots, gatherBatchSlots) {
		d.batch.values.gather(v.values, d.batch.withoutNulls(batch, v.hasNulls))
		values, width := d.batch.values.data, v.values.width
		for _, slot := range batch {
			if slot < nullSlot {
				// A known number needs no call, so the lookups overlap too.
				var found uint32
				if number, isNumber := d.asNumber(values); isNumber {
					found = *d.table.find(number)
				}
				slot = found - 1
				if found == 0 {
					slot = d.lookupOrAdd(values[:width])
				}
				values = values[width:]
			}
			out = append(out, slot)
		}
		if len(d.values.data) > maxBytes {
			return len(out) - len(batch)
		}
	}
	return len(out)
}

// asNumber returns the bits of the first value, if the column's values are their own keys in the table.
func (d *dictionary) asNumber(values []byte) (uint64, bool) {
	switch d.values.width {
	case 4:
		return uint64(binary.LittleEndian.Uint32(values)), true
	case 8:
		return binary.LittleEndian.Uint64(values), true
	default:
		return 0, false
	}
}

// lookupOrAdd returns the index of a value, adding it if necessary.
func (d *dictionary) lookupOrAdd(value []byte) uint32 {
	key, exact := d.asNumber(value)
	if !exact {
		key = maphash.Bytes(d.seed, value)
	}

	for ; ; key++ { // After a hash collision, try the next key.
		index, known := d.table.lookupOrAdd(key)
		if !known {
			d.values.add(value)
			return index
		}
		if exact || bytes.Equal(value, d.values.value(index)) {
			return index
		}
	}
}

// tryDictionary returns the leading rows of v in dictionary encoding, and closes the dictionary if it has no room
// for the others. It returns nil and closes the dictionary if that takes more space than the alternative encoding.
func (e *encoder) tryDictionary(v *Vector, alternative parquet.Encoding) (*Vector, error) {
	if e.dictionaryClosed {
		return nil, nil
	}

	// The chunk's first rows decide, unless a recent chunk has.
	entries := e.dictionary.values.len()
	use, decided := true, true
	if entries == 0 {
		use, decided = e.decisions.useDictionary.get()
	}
	if !decided && e.isNearlyUnique(v) {
		use, decided = false, true
		e.decisions.useDictionary.set(false)
	}

	// Rows that share few pooled values are cheap to index, and show that a decision is outdated.
	if decided && !use && frequentUses*v.values.len() > len(v.slots) {
		e.closeDictionary()
		return nil, nil
	}

	indexed := e.dictionary.indexLeading(v, e.opts.DictionaryBytes)
	uses := len(e.page.withoutNulls(indexed.slots, indexed.hasNulls))
	isFull := indexed.Len() < v.Len()
	switch distinct := e.dictionary.values.len(); {
	case isFull && float64(uses) <= minFullUses*float64(distinct-entries):
		use = false
		if entries == 0 {
			e.decisions.useDictionary.set(false)
		}
	case distinct == 0: // All rows are null.
		use = false
	case frequentUses*distinct <= uses:
		use = true
	case !decided:
		var err error
		if use, err = e.dictionaryPaysOff(indexed, alternative); err != nil {
			return nil, err
		}
		e.decisions.useDictionary.set(use)
	}

	if !use || isFull {
		e.closeDictionary()
	}
	if !use {
		e.dictionary.values.truncate(entries)
		return nil, nil
	}
	return indexed, nil
}

// isNearlyUnique samples v with the empty dictionary, which takes far less time and memory than filling that.
func (e *encoder) isNearlyUnique(v *Vector) bool {
	present := e.page.withoutNulls(v.slots, v.hasNulls)
	if len(present) < minSampledValues {
		return false
	}
	defer e.dictionary.reset(e.desc)

	// A fixed stride could miss values that repeat in a cycle.
	random := rand.NewPCG(1, 1)
	var pairs int64
	for i := 0; i < len(present); i += 1 + int(random.Uint64()%(2*sampleStride-1)) {
		entries := e.dictionary.values.len()
		if int(e.dictionary.lookupOrAdd(v.values.value(present[i]))) < entries {
			pairs += sampleStride * sampleStride // Both values had to be sampled.
		}
		if 100*pairs >= maxUniquePairsPercent*int64(len(present)) || len(e.dictionary.values.data) > e.opts.DictionaryBytes {
			return false
		}
	}
	return true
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
	e.page.values.gather(entries, sample)
	values := e.page.codec.Encode(e.page.values.data, alternative, e.desc)
	indices := e.encodeIndices(sample, indexBitWidth(entries.len()))

	// growth estimates the size of the chunk with a dictionary, relative to its size without.
	growth := func(compress func(parquet.Codec, []byte, []byte) ([]byte, error), indexBytes int) (float64, error) {
		var errs []error
		size := func(all []byte, limit int) float64 {
			part := all[:min(len(all), limit)]
			compressed, err := compress(e.opts.Codec, e.chunk.scratch.compressed[:0], part)
			e.chunk.scratch.compressed = compressed
			errs = append(errs, err)
			return float64(len(compressed)) * float64(len(all)) / float64(max(1, len(part)))
		}
		with := pages*size(indices, indexBytes) + size(entries.data, sampleBytes)
		without := pages * size(values, len(values))
		return with / without, errors.Join(errs...)
	}

	// Most candidates lose clearly, which a rough estimate shows for a third of the cost.
	if rough, err := growth(e.opts.Codecs.EncodeRoughly, roughIndexBytes); err != nil || rough > clearLoss {
		return false, err
	}
	exact, err := growth(e.opts.Codecs.Encode, len(indices))
	return exact <= dictionaryAllowance, err
}
