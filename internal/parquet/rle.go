package parquet

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"

	"github.com/parquet-go/bitpack"
)

// maxRLEWidth is the largest bit width that is decoded.
const maxRLEWidth = 32

// BitWidth returns the number of bits needed for values up to maxValue.
func BitWidth(maxValue uint32) uint { return uint(bits.Len32(maxValue)) }

// DecodeRLE decodes n values from the RLE/bit-packing hybrid and appends them to dst. It ignores
// trailing bytes and fails if b has fewer values. It never allocates for more than n values, and
// returns dst even on error.
func DecodeRLE(dst []uint32, b []byte, width uint, n int) ([]uint32, error) {
	r := NewRLEReader(b, width, n)
	return r.Append(dst, n)
}

// rleRun is an RLE or bit-packed run of n values.
type rleRun struct {
	n      int
	value  uint32
	packed []byte // extends to the end of the stream; nil for an RLE run
}

// nextRun reads one run, truncated to limit values, and returns the remaining bytes.
func nextRun(b []byte, width uint, limit int) (r rleRun, rest []byte, err error) {
	header, k := binary.Uvarint(b)
	if width > maxRLEWidth || k <= 0 || header>>1 == 0 {
		return r, nil, fmt.Errorf("%w: invalid RLE run header (values remaining: %d)", ErrCorrupt, limit)
	}
	b = b[k:]

	if header&1 == 0 {
		r.n = int(min(header>>1, uint64(limit)))
		size := int(width+7) / 8
		if len(b) < size {
			return r, nil, fmt.Errorf("%w: RLE run of length %d has no value", ErrCorrupt, r.n)
		}
		for i := range size {
			r.value |= uint32(b[i]) << (8 * i)
		}
		if width < 32 && r.value>>width != 0 {
			return r, nil, fmt.Errorf("%w: RLE value %d exceeds bit width %d", ErrCorrupt, r.value, width)
		}
		return r, b[size:], nil
	}

	groups := header >> 1 // Each group has eight values.
	r.n = limit
	if groups < uint64(limit+7)/8 {
		r.n = int(groups) * 8
	}
	// Some writers omit the padding of the last group.
	if need := (r.n*int(width) + 7) / 8; need > len(b) {
		return r, nil, fmt.Errorf("%w: truncated bit-packed run (value count %d, size %d)", ErrCorrupt, r.n, len(b))
	}
	r.packed = b
	return r, b[min(groups*uint64(width), uint64(len(b))):], nil
}

// unpackRLE appends n bit-packed values to dst. The caller must check that b is long enough.
func unpackRLE(dst []uint32, b []byte, width uint, n int) []uint32 {
	start := len(dst)
	dst = slices.Grow(dst, n)[:start+n]
	unpack(dst[start:], b, width)
	return dst
}

// unpack fills out with unsigned bit-packed values. It requires a positive width and enough input.
func unpack[T uint32 | int64](out []T, b []byte, width uint) {
	const padding = bitpack.PaddingInt64
	// bitpack.Unpack may read past the last value, so the final groups use a padded copy.
	if whole := min(len(out), (len(b)-padding)*8/int(width)&^7); whole > 0 {
		bitpack.Unpack(out[:whole], b, width)
		out = out[whole:]
		b = b[whole/8*int(width):]
	}
	if len(out) > 0 {
		var last [padding + maxDeltaWidth + padding]byte
		copy(last[:], b)
		bitpack.Unpack(out, last[:], width)
	}
}

func appendRepeated(dst []uint32, v uint32, n int) []uint32 {
	start := len(dst)
	dst = slices.Grow(dst, n)[:start+n]
	run := dst[start:]
	for i := range run {
		run[i] = v
	}
	return dst
}

// CountRLE returns how many of the n encoded values equal want, and the first value. It does not
// expand RLE runs.
func CountRLE(b []byte, width uint, n int, want uint32) (equal int, first uint32, err error) {
	r := NewRLEReader(b, width, n)
	if n > 0 {
		if first, err = r.Peek(); err != nil {
			return 0, 0, err
		}
	}
	equal, err = r.Count(n, want)
	return equal, first, err
}

const (
	// groupLength is the number of values that are bit-packed together.
	groupLength = 8
	// minRunBits is the bit-packed size of equal values at which an RLE run is preferred. That is about
	// the size of the run and of the header that follows it.
	minRunBits = 32
	// maxPackedValues is the maximum length of a bit-packed run.
	maxPackedValues = 504 * groupLength
)

// EncodeRLE appends values to dst in the RLE/bit-packing hybrid. They must fit in width bits.
//
// As in parquet-java, an RLE run ends where the value changes, and not at a multiple of eight values.
// The values after a run are then packed the same way wherever they recur, so the codec finds them.
func EncodeRLE(dst []byte, values []uint32, width uint) []byte {
	if width == 0 {
		if len(values) == 0 {
			return dst
		}
		return binary.AppendUvarint(dst, uint64(len(values))<<1)
	}

	minRun := max(2, int((minRunBits+width-1)/width))
	for len(values) > 0 {
		n := runLength(values)
		if n >= minRun {
			dst = AppendRLERun(dst, values[0], width, n)
		} else {
			n = packedLength(values, minRun)
			dst = appendPackedRun(dst, values[:n], width)
		}
		values = values[n:]
	}
	return dst
}

// AppendRLERun appends a single run of n equal values.
func AppendRLERun(dst []byte, v uint32, width uint, n int) []byte {
	dst = binary.AppendUvarint(dst, uint64(n)<<1)
	for k := uint(0); k < width; k += 8 {
		dst = append(dst, byte(v>>k))
	}
	return dst
}

// runLength returns the number of leading values that are equal.
func runLength(values []uint32) int {
	for i, v := range values {
		if v != values[0] {
			return i
		}
	}
	return len(values)
}

// packedLength returns the number of leading values to bit-pack. They end before a group of equal values
// that starts a run of at least minRun.
func packedLength(values []uint32, minRun int) int {
	limit := min(len(values), maxPackedValues)
	for n := groupLength; n+groupLength <= limit; n += groupLength {
		// One branch for the whole group is predictable even if there are few distinct values.
		g := (*[groupLength]uint32)(values[n:])
		differences := (g[0] ^ g[1]) | (g[0] ^ g[2]) | (g[0] ^ g[3]) | (g[0] ^ g[4]) | (g[0] ^ g[5]) | (g[0] ^ g[6]) | (g[0] ^ g[7])
		if differences == 0 && runLength(values[n:min(len(values), n+minRun)]) == minRun {
			return n
		}
	}
	return limit
}

// appendPackedRun appends a bit-packed run. It pads the last group with zeros, which is valid only at the
// end of the values.
func appendPackedRun(dst []byte, values []uint32, width uint) []byte {
	groups := (len(values) + groupLength - 1) / groupLength
	dst = binary.AppendUvarint(dst, uint64(groups)<<1|1)

	start := len(dst)
	dst = append(dst, make([]byte, groups*int(width))...)
	bitpack.Pack(dst[start:], values, width)
	return dst
}
