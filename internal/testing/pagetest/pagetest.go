// Package pagetest generates the contents of Parquet pages for the tests of compression.
package pagetest

import (
	"encoding/binary"
	"math/rand/v2"
)

// Numbers returns n PLAIN values of 64 bits.
func Numbers(n int, value func(i int) uint64) (page []byte) {
	for i := range n {
		page = binary.LittleEndian.AppendUint64(page, value(i))
	}
	return page
}

// Random returns a few bytes of levels, followed by stretches of numbers of different kinds. A stretch has anything from one
// number to several zstd blocks.
func Random(random *rand.Rand) []byte {
	page := Numbers(3, func(int) uint64 { return random.Uint64() })[:1+random.IntN(20)]
	for range random.IntN(12) {
		n := 1 + random.IntN(1<<random.IntN(16))
		base := random.Uint64()
		mask := uint64(1)<<random.IntN(64) - 1

		switch random.IntN(5) {
		case 0:
			page = append(page, Numbers(n, func(int) uint64 { return base })...)
		case 1: // Only the low bits vary.
			page = append(page, Numbers(n, func(int) uint64 { return base ^ random.Uint64()&mask })...)
		case 2: // Only the high bits vary.
			page = append(page, Numbers(n, func(int) uint64 { return base ^ random.Uint64()&^mask })...)
		case 3:
			run := 1 + random.IntN(40)
			page = append(page, Numbers(n, func(i int) uint64 { return base + uint64(i/run)*mask })...)
		default: // Earlier bytes recur, at any alignment.
			from := random.IntN(len(page))
			page = append(page, page[from:min(len(page), from+8*n)]...)
		}
	}
	return page
}
