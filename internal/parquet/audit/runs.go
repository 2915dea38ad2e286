package audit

import (
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/parquet-go/parquet-go/encoding/rle"
)

// groupValues is the number of values that are bit-packed together.
const groupValues = 8

// runReader decodes a stream of the RLE/bit-packing hybrid a part at a time. A copy continues independently.
type runReader[T uint8 | int32] struct {
	width  int
	decode func(e *rle.Encoding, dst []T, src []byte) ([]T, error)

	src   []byte // starts with a run
	taken uint64 // how much of that run's length has been cut off
	uncut int    // values

	// ahead has the values that were decoded with the rest of their group, and not returned yet.
	ahead       [groupValues]T
	aheadValues int
}

// newLevelReader returns a reader for n levels.
func newLevelReader(src []byte, maxLevel uint8, n int) runReader[uint8] {
	return runReader[uint8]{width: bits.Len8(maxLevel), decode: (*rle.Encoding).DecodeLevels, src: src, uncut: n}
}

// newIndexReader returns a reader for n dictionary indices. The first byte is their width.
func newIndexReader(src []byte, n int) (runReader[int32], error) {
	if len(src) == 0 || src[0] > 32 {
		return runReader[int32]{}, corruptf("dictionary-encoded page has no valid bit width")
	}
	return runReader[int32]{width: int(src[0]), decode: (*rle.Encoding).DecodeInt32, src: src[1:], uncut: n}, nil
}

// read returns the next n values, in the memory of dst if possible.
func (r *runReader[T]) read(dst []T, n int) ([]T, error) {
	if r.width == 0 { // parquet-go would leave bit-packed runs undefined.
		dst = resize(dst, n)
		clear(dst)
		return dst, nil
	}

	runs, count, err := r.cut(n - r.aheadValues)
	if err != nil {
		return nil, err
	}
	if dst, err = r.decode(&rle.Encoding{BitWidth: r.width}, dst, runs); err != nil {
		return nil, corruptf("%w", err)
	}
	dst = slices.Insert(dst[:count], 0, r.ahead[:r.aheadValues]...)
	r.aheadValues = copy(r.ahead[:], dst[n:])
	return dst[:n], nil
}

// cut returns complete runs for the next n values. They have count values, which are at most seven more. parquet-go
// decodes every run that it is given, however long, and rejects a last run whose padding is missing.
func (r *runReader[T]) cut(n int) (runs []byte, count int, err error) {
	whole := 0 // the leading bytes of src, whose runs need no change
	for count < n {
		header, size := binary.Uvarint(r.src[whole:])
		if size <= 0 {
			return nil, 0, errShortPage
		}

		// The length of a bit-packed run counts groups.
		body := r.src[whole+size:]
		isPacked := header & 1
		length := min(header>>1-r.taken, uint64(n-count))
		values := int(length)
		bodySize := (r.width + 7) / 8
		needed := bodySize
		if isPacked == 1 {
			body = body[min(len(body), int(r.taken)*r.width):]
			length = min(length, uint64(n-count+groupValues-1)/groupValues)
			values = min(groupValues*int(length), r.uncut)
			bodySize = int(length) * r.width
			needed = (values*r.width + 7) / 8
		}
		switch {
		case length == 0:
			return nil, 0, corruptf("empty run of levels or indices")
		case len(body) < needed:
			return nil, 0, errShortPage
		}

		count += values
		r.uncut -= values
		if length == header>>1 && len(body) >= bodySize {
			whole += size + bodySize
			continue
		}

		// Write a part of the run as a run of its own.
		runs = binary.AppendUvarint(append(runs, r.src[:whole]...), length<<1|isPacked)
		runs = append(append(runs, body[:needed]...), make([]byte, bodySize-needed)...)
		r.src = r.src[whole:]
		whole = 0
		r.taken += length
		if r.taken == header>>1 {
			r.src = body[min(len(body), bodySize):]
			r.taken = 0
		}
	}

	if runs == nil {
		runs = r.src[:whole]
	} else {
		runs = append(runs, r.src[:whole]...)
	}
	r.src = r.src[whole:]
	return runs, count, nil
}
