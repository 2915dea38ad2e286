package parquet

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"

	"github.com/parquet-go/bitpack"
)

const (
	deltaBlockValues   = 128 // block size when encoding, as in most writers
	miniblocksPerBlock = 4
	miniblockValues    = deltaBlockValues / miniblocksPerBlock

	maxDeltaWidth = 64 // maximum bit width of a delta

	// maxDeltaBlockValues limits the block size when decoding, so that bit counts cannot overflow.
	// Real writers use far smaller blocks.
	maxDeltaBlockValues = 1 << 20
)

// IntBits is the width of an integer type. Delta arithmetic wraps around at this width.
type IntBits uint

// The sizes of Parquet's integers.
const (
	Int32Bits IntBits = 32
	Int64Bits IntBits = 64
)

// wrap truncates v to the width b and sign-extends the result.
func (b IntBits) wrap(v int64) int64 {
	if b == Int32Bits {
		return int64(int32(v))
	}
	return v
}

// deltaHeader is the header of a DELTA_BINARY_PACKED stream.
type deltaHeader struct {
	miniblocks, values int // miniblocks per block and values per miniblock
	first              int64
}

func readDeltaHeader(b []byte, n int, size IntBits) (deltaHeader, []byte, error) {
	var fields [3]uint64
	for i := range fields {
		v, k := binary.Uvarint(b)
		if k <= 0 {
			return deltaHeader{}, nil, fmt.Errorf("%w: invalid delta header", ErrCorrupt)
		}
		fields[i] = v
		b = b[k:]
	}

	block := fields[0]
	miniblockCount := fields[1]
	total := fields[2]
	first, k := binary.Varint(b)
	switch {
	case k <= 0:
		return deltaHeader{}, nil, fmt.Errorf("%w: delta header has no first value", ErrCorrupt)
	case total != uint64(n):
		return deltaHeader{}, nil, fmt.Errorf("%w: delta value count is %d, expected %d", ErrCorrupt, total, n)
	case block == 0 || block > maxDeltaBlockValues || miniblockCount == 0 || block%miniblockCount != 0 || block/miniblockCount%32 != 0:
		return deltaHeader{}, nil, fmt.Errorf("%w: invalid delta block size %d or miniblock count %d", ErrCorrupt, block, miniblockCount)
	case size.wrap(first) != first:
		return deltaHeader{}, nil, fmt.Errorf("%w: first value %d overflows %d bits", ErrCorrupt, first, size)
	}
	return deltaHeader{miniblocks: int(miniblockCount), values: int(block / miniblockCount), first: first}, b[k:], nil
}

// DecodeDelta appends the n integers of a DELTA_BINARY_PACKED stream to dst and returns the
// remaining bytes. It fails if the stream's value count is not n. It never allocates for more than
// n values, and returns dst even on error.
func DecodeDelta(dst []int64, b []byte, n int, size IntBits) (values []int64, rest []byte, err error) {
	if n < 0 {
		return dst, nil, fmt.Errorf("%w: negative value count %d", ErrCorrupt, n)
	}
	h, b, err := readDeltaHeader(b, n, size)
	if err != nil || n == 0 {
		return dst, b, err
	}

	start := len(dst)
	dst = slices.Grow(dst, n)[:start+n]
	dst[start] = h.first
	if b, err = h.decodeBlocks(dst[start:], b, size); err != nil {
		return dst[:start], nil, err
	}
	return dst, b, nil
}

// decodeBlocks fills out[1:], given the first value in out[0], and returns the remaining bytes.
func (h deltaHeader) decodeBlocks(out []int64, b []byte, size IntBits) ([]byte, error) {
	last := out[0]
	for out = out[1:]; len(out) > 0; {
		minDelta, k := binary.Varint(b)
		if k <= 0 || len(b)-k < h.miniblocks {
			return nil, fmt.Errorf("%w: invalid delta block header (values remaining: %d)", ErrCorrupt, len(out))
		}
		widths := b[k : k+h.miniblocks]
		b = b[k+h.miniblocks:]

		for _, width := range widths {
			// Unused miniblocks have no data, regardless of their declared bit width.
			miniblock := out[:min(len(out), h.values)]
			if len(miniblock) == 0 {
				break
			}

			// DuckDB computes INT32 deltas in 64 bits, so they may be 33 bits wide. The values are
			// correct after wrapping.
			if width > maxDeltaWidth || (len(miniblock)*int(width)+7)/8 > len(b) {
				return nil, fmt.Errorf("%w: invalid miniblock (value count %d, bit width %d, size %d)", ErrCorrupt, len(miniblock), width, len(b))
			}
			if width == 0 {
				clear(miniblock)
			} else {
				unpack(miniblock, b, uint(width))
			}
			for i, d := range miniblock {
				last = size.wrap(last + minDelta + d)
				miniblock[i] = last
			}

			// Some writers omit the padding of the last miniblock.
			b = b[min(len(b), h.values*int(width)/8):]
			out = out[len(miniblock):]
		}
	}
	return b, nil
}

// EncodeDelta appends values to dst as DELTA_BINARY_PACKED. They must fit in size bits.
func EncodeDelta(dst []byte, values []int64, size IntBits) []byte {
	for _, v := range []int{deltaBlockValues, miniblocksPerBlock, len(values)} {
		dst = binary.AppendUvarint(dst, uint64(v))
	}
	if len(values) == 0 {
		return binary.AppendVarint(dst, 0)
	}

	last := values[0]
	dst = binary.AppendVarint(dst, last)
	var deltas [deltaBlockValues]int64
	for values = values[1:]; len(values) > 0; {
		n := min(len(values), deltaBlockValues)
		for i, v := range values[:n] {
			deltas[i] = size.wrap(v - last)
			last = v
		}
		dst = appendDeltaBlock(dst, deltas[:n])
		values = values[n:]
	}
	return dst
}

// appendDeltaBlock appends one block, storing each delta relative to the minimum delta.
func appendDeltaBlock(dst []byte, deltas []int64) []byte {
	minDelta := slices.Min(deltas)
	dst = binary.AppendVarint(dst, minDelta)

	start := len(dst)
	dst = append(dst, make([]byte, miniblocksPerBlock)...)
	for mini := 0; mini*miniblockValues < len(deltas); mini++ {
		var miniblock [miniblockValues]int64 // The last miniblock is padded with zeros.
		var all uint64
		for i, d := range deltas[mini*miniblockValues : min(len(deltas), (mini+1)*miniblockValues)] {
			miniblock[i] = d - minDelta
			all |= uint64(miniblock[i])
		}
		width := bits.Len64(all)
		dst[start+mini] = byte(width)
		if width > 0 {
			end := len(dst)
			dst = append(dst, make([]byte, miniblockValues*width/8)...)
			bitpack.Pack(dst[end:], miniblock[:], uint(width))
		}
	}
	return dst
}
