package rowsort

import (
	"encoding/binary"
	"slices"
	"sync"
)

// Keys holds the concatenated sort keys of rows. The zero value is empty.
type Keys struct {
	Bytes []byte
	Ends  []int // end of each row's key in Bytes
}

// Add appends the key of a row.
func (k *Keys) Add(encode Encoder, row int) {
	k.Bytes = encode(k.Bytes, row)
	k.Ends = append(k.Ends, len(k.Bytes))
}

// AddAll appends the keys of parts, in order. It copies each part on its own goroutine.
func (k *Keys) AddAll(parts []Keys) {
	size, rows := len(k.Bytes), len(k.Ends)
	for _, part := range parts {
		k.Bytes = slices.Grow(k.Bytes, len(part.Bytes))[:len(k.Bytes)+len(part.Bytes)]
		k.Ends = slices.Grow(k.Ends, len(part.Ends))[:len(k.Ends)+len(part.Ends)]
	}

	var copying sync.WaitGroup
	for _, part := range parts {
		start, ends := size, k.Ends[rows:]
		copying.Go(func() {
			copy(k.Bytes[start:], part.Bytes)
			for i, end := range part.Ends {
				ends[i] = start + end
			}
		})
		size += len(part.Bytes)
		rows += len(part.Ends)
	}
	copying.Wait()
}

// Reset removes all keys but retains the memory.
func (k *Keys) Reset() {
	k.Bytes = k.Bytes[:0]
	k.Ends = k.Ends[:0]
}

// concatenate returns an Encoder that applies the encoders in order.
func concatenate(encoders []Encoder) Encoder {
	if len(encoders) == 1 {
		return encoders[0]
	}
	return func(buf []byte, row int) []byte {
		for _, encode := range encoders {
			buf = encode(buf, row)
		}
		return buf
	}
}

// At returns the key of a row.
func (k *Keys) At(row int) []byte {
	start := 0
	if row > 0 {
		start = k.Ends[row-1]
	}
	return k.Bytes[start:k.Ends[row]]
}

// Prefix returns the first eight bytes of a key as a zero-padded integer, which decides most comparisons.
func Prefix(key []byte) uint64 {
	if len(key) >= 8 {
		return binary.BigEndian.Uint64(key)
	}
	var prefix uint64
	for i, b := range key {
		prefix |= uint64(b) << (56 - 8*i)
	}
	return prefix
}
