package snapshot

// bitSet is a set of small numbers. Every batch tests every file of the table against its sets, for which
// maps are too slow.
type bitSet []uint64

func (s *bitSet) add(n uint32) {
	if missing := int(n/64) + 1 - len(*s); missing > 0 {
		*s = append(*s, make(bitSet, missing)...)
	}
	(*s)[n/64] |= 1 << (n % 64)
}

func (s *bitSet) has(n uint32) bool { return int(n/64) < len(*s) && (*s)[n/64]&(1<<(n%64)) != 0 }
