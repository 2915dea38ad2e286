package column

import (
	"math/bits"
	"math/rand/v2"
)

// Sizes of a numberTable. They must be powers of two.
const (
	minSlots       = 1 << 9
	maxSparseSlots = 1 << 18
)

// numberTable assigns consecutive indices to distinct numbers. It uses open addressing and is at most half full.
// Lookups dominate dictionary merging, and the built-in map is several times slower. Call reset before the first use.
type numberTable struct {
	numbers []uint64
	slots   []uint32 // an index in numbers plus 1, or 0 if the slot is free
	seed    uint64
}

// lookupOrAdd returns the index of v. A new number gets the next index.
func (t *numberTable) lookupOrAdd(v uint64) (index uint32, known bool) {
	slot := t.find(v)
	if *slot > 0 {
		return *slot - 1, true
	}

	t.numbers = append(t.numbers, v)
	*slot = uint32(len(t.numbers))
	if 2*len(t.numbers) > len(t.slots) {
		t.grow()
	}
	return uint32(len(t.numbers) - 1), false
}

// find returns the slot that refers to v, or the free slot where v belongs. It first tries the low bits of v, so
// a range of IDs or dates has no collisions and takes few cache lines. The later attempts depend on a hash. They
// reach every slot, because the sequence 5i+c has a full period for any odd c.
func (t *numberTable) find(v uint64) *uint32 {
	const multiplier = 0x9e3779b97f4a7c15
	for i := v; ; {
		if slot := &t.slots[i&uint64(len(t.slots)-1)]; *slot == 0 || t.numbers[*slot-1] == v {
			return slot
		}
		high, low := bits.Mul64(v^t.seed, multiplier)
		i = 5*i + (high ^ low | 1)
	}
}

// reset empties the table. It also shrinks it, so that a small dictionary stays in the CPU's cache.
func (t *numberTable) reset() {
	t.numbers = t.numbers[:0]
	t.slots = t.slots[:0]
	t.seed = rand.Uint64() // A crafted file must not be able to force collisions.
	t.grow()
}

func (t *numberTable) grow() {
	// Small tables are kept sparse, because a collision costs a mispredicted branch.
	t.slots = resize(t.slots, max(minSlots, min(8*len(t.slots), maxSparseSlots), 2*len(t.slots)))
	clear(t.slots)
	for i, v := range t.numbers {
		*t.find(v) = uint32(i + 1)
	}
}
