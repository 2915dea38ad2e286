package parquet

import (
	"fmt"
	"slices"
)

// scanValues is the number of bit-packed values that are unpacked at a time to be counted or searched.
const scanValues = 256

// RLEReader reads a stream of the RLE/bit-packing hybrid a part at a time, because a few bytes can hold any number of
// values. A copy of a reader continues independently. Errors wrap ErrCorrupt, and leave the reader invalid.
type RLEReader struct {
	width  uint
	unread int // values of the stream

	run  rleRun
	at   int    // values of run that were read
	rest []byte // follows run
}

// NewRLEReader returns a reader for the first n values in b, which have the given bit width.
func NewRLEReader(b []byte, width uint, n int) RLEReader {
	r := RLEReader{width: width, unread: n, rest: b}
	if width == 0 {
		r.run.n = n
	}
	return r
}

// Len returns the number of values that are left.
func (r *RLEReader) Len() int { return r.unread }

// available moves to the next run if the current one has ended. It returns how many of the next n values are in the run.
func (r *RLEReader) available(n int) (_ int, err error) {
	if n < 0 || n > r.unread || r.width > maxRLEWidth {
		return 0, fmt.Errorf("%w: invalid RLE value count %d or bit width %d", ErrCorrupt, n, r.width)
	}
	if r.at == r.run.n {
		r.run, r.rest, err = nextRun(r.rest, r.width, r.unread)
		r.at = 0
	}
	return min(n, r.run.n-r.at), err
}

func (r *RLEReader) advance(n int) {
	r.at += n
	r.unread -= n
}

// appendPacked appends the next n values of the current run, which must be bit-packed and have that many.
func (r *RLEReader) appendPacked(dst []uint32, n int) []uint32 {
	// Only groups start at a byte boundary.
	packed := r.run.packed[r.at/groupLength*int(r.width):]
	if skipped := r.at % groupLength; skipped > 0 {
		var group [groupLength]uint32
		end := min(groupLength, skipped+n)
		unpack(group[:end], packed, r.width)
		dst = append(dst, group[skipped:end]...)
		n -= end - skipped
		packed = packed[min(len(packed), int(r.width)):]
	}
	return unpackRLE(dst, packed, r.width, n)
}

// Append appends the next n values to dst. It returns dst even on error.
func (r *RLEReader) Append(dst []uint32, n int) ([]uint32, error) {
	for n != 0 {
		k, err := r.available(n)
		if err != nil {
			return dst, err
		}
		if r.run.packed == nil {
			dst = appendRepeated(dst, r.run.value, k)
		} else {
			dst = r.appendPacked(dst, k)
		}
		r.advance(k)
		n -= k
	}
	return dst, nil
}

// Peek returns the next value without moving past it.
func (r *RLEReader) Peek() (uint32, error) {
	if _, err := r.available(1); err != nil || r.run.packed == nil {
		return r.run.value, err
	}
	var value [1]uint32
	return r.appendPacked(value[:0], 1)[0], nil
}

// Skip moves past n values without decoding them.
func (r *RLEReader) Skip(n int) error {
	for n != 0 {
		k, err := r.available(n)
		if err != nil {
			return err
		}
		r.advance(k)
		n -= k
	}
	return nil
}

// SkipRun moves past n values if they are copies of v in a single RLE run, and reports whether it did. The values may
// all equal v even if it returns false.
func (r *RLEReader) SkipRun(n int, v uint32) bool {
	ahead := *r
	if k, err := ahead.available(n); err != nil || k < n || ahead.run.packed != nil || ahead.run.value != v {
		return false
	}
	ahead.advance(n)
	*r = ahead
	return true
}

// Count moves past n values, and returns how many of them equal want. It does not expand RLE runs.
func (r *RLEReader) Count(n int, want uint32) (equal int, err error) {
	var scratch [scanValues]uint32
	for n != 0 {
		k, err := r.available(n)
		switch {
		case err != nil:
			return 0, err
		case r.run.packed != nil:
			k = min(k, scanValues)
			for _, v := range r.appendPacked(scratch[:0], k) {
				if v == want {
					equal++
				}
			}
		case r.run.value == want:
			equal += k
		}
		r.advance(k)
		n -= k
	}
	return equal, nil
}

// SkipUntil moves to the next value that equals want, or to the end. It does not expand RLE runs.
func (r *RLEReader) SkipUntil(want uint32) error {
	var scratch [scanValues]uint32
	for r.unread > 0 {
		k, err := r.available(r.unread)
		switch {
		case err != nil:
			return err
		case r.run.packed != nil:
			k = min(k, scanValues)
			if i := slices.Index(r.appendPacked(scratch[:0], k), want); i >= 0 {
				r.advance(i)
				return nil
			}
		case r.run.value == want:
			return nil
		}
		r.advance(k)
	}
	return nil
}
