package column

import (
	"hash/maphash"
	"math/bits"
)

// Sizes of a numberTable. They must be powers of two.
const (
	minSlots       = 1 << 9
	maxSparseSlots = 1 << 15
)

// numberTable maps numbers to dictionary indices. It uses open addressing and is at most half full.
// Lookups dominate dictionary merging, and the built-in map takes twice as long. The zero value is
// empty.
type numberTable struct {
	slots []numberSlot
	spare []numberSlot // memory for the next call of grow
	used  int
	seed  uint64
}

// numberSlot is an entry of a numberTable. It is free if indexPlusOne is 0.
type numberSlot struct {
	number       uint64
	indexPlusOne uint32
}

// lookupOrAdd returns the index of v. A new value gets the given index.
func (t *numberTable) lookupOrAdd(v uint64, index uint32) (at uint32, known bool) {
	if 2*t.used >= len(t.slots) {
		t.grow()
	}
	s := t.find(v)
	if s.indexPlusOne > 0 {
		return s.indexPlusOne - 1, true
	}
	*s = numberSlot{number: v, indexPlusOne: index + 1}
	t.used++
	return index, false
}

// find returns the slot that holds v, or the free slot where v belongs.
func (t *numberTable) find(v uint64) *numberSlot {
	const multiplier = 0x9e3779b97f4a7c15
	high, low := bits.Mul64(v^t.seed, multiplier)
	mask := uint64(len(t.slots) - 1)
	for i := high ^ low; ; i++ {
		if s := &t.slots[i&mask]; s.indexPlusOne == 0 || s.number == v {
			return s
		}
	}
}

// reset empties the table. It also shrinks it, so that a small dictionary stays in the CPU's cache.
func (t *numberTable) reset() {
	t.slots = t.slots[:0]
	t.used = 0
}

func (t *numberTable) grow() {
	old := t.slots
	if len(old) == 0 {
		// A random seed prevents a crafted file from forcing hash collisions.
		t.seed = maphash.Bytes(maphash.MakeSeed(), nil)
	}

	// Small tables are kept sparse, because a collision costs a mispredicted branch.
	t.slots = resize(t.spare, max(minSlots, min(8*len(old), maxSparseSlots), 2*len(old)))
	t.spare = old
	clear(t.slots)
	for _, s := range old {
		if s.indexPlusOne > 0 {
			*t.find(s.number) = s
		}
	}
}
