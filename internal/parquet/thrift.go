package parquet

import (
	"encoding/binary"
	"fmt"
)

// thriftType is a field or element type of the compact protocol.
type thriftType byte

// The types of the compact protocol. A boolean field carries its value in its type; an element of a
// list of booleans is a byte.
const (
	thriftStop   thriftType = 0
	thriftTrue   thriftType = 1
	thriftFalse  thriftType = 2
	thriftByte   thriftType = 3
	thriftI16    thriftType = 4
	thriftI32    thriftType = 5
	thriftI64    thriftType = 6
	thriftDouble thriftType = 7
	thriftBinary thriftType = 8
	thriftList   thriftType = 9
	thriftSet    thriftType = 10
	thriftMap    thriftType = 11
	thriftStruct thriftType = 12
)

// maxThriftDepth limits the nesting of structs. Parquet needs six levels.
const maxThriftDepth = 32

// thriftReader decodes the Thrift compact protocol. After the first error, which wraps ErrCorrupt,
// all methods return zero values. Returned slices alias buf.
type thriftReader struct {
	buf []byte
	pos int
	err error

	readsAll bool // including the fields that are tagged unread
}

func (r *thriftReader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf("%w at byte %d: %s", ErrCorrupt, r.pos, fmt.Sprintf(format, args...))
	}
}

// field reads a field header, given the previous field's ID or 0 for the first field. It returns
// false at the end of the struct.
func (r *thriftReader) field(last int16) (id int16, t thriftType, ok bool) {
	header := r.byte()
	if t = thriftType(header & 0x0f); t == thriftStop {
		return 0, t, false
	}
	if delta := int16(header >> 4); delta != 0 {
		return last + delta, t, true
	}
	return int16(r.zigzag(16)), t, r.err == nil
}

// expect fails the read if a known field has the wrong type, and reports whether reading can
// continue.
func (r *thriftReader) expect(got, want thriftType) bool {
	if got != want {
		r.fail("Thrift type is %d, expected %d", got, want)
	}
	return r.err == nil
}

// bytes reads a byte string, which is never nil unless there is an error.
func (r *thriftReader) bytes() []byte { return r.take(r.uvarint()) }

func (r *thriftReader) take(n uint64) []byte {
	if r.err == nil && n > uint64(len(r.buf)-r.pos) {
		r.fail("length %d exceeds remaining input size %d", n, len(r.buf)-r.pos)
	}
	if r.err != nil {
		return nil
	}
	start := r.pos
	r.pos += int(n)
	return r.buf[start:r.pos:r.pos]
}

// listHeader reads the element type and the count of a list or set.
func (r *thriftReader) listHeader() (thriftType, int) {
	header := r.byte()
	n := uint64(header >> 4)
	if n == 15 {
		n = r.uvarint()
	}
	return thriftType(header & 0x0f), r.count(n)
}

// count validates an element count against the remaining input. Each element takes at least a byte.
func (r *thriftReader) count(n uint64) int {
	if r.err == nil && n > uint64(len(r.buf)-r.pos) {
		r.fail("element count %d exceeds remaining input size %d", n, len(r.buf)-r.pos)
	}
	if r.err != nil {
		return 0
	}
	return int(n)
}

// skip discards a field value or a collection element.
func (r *thriftReader) skip(t thriftType, element bool, depth int) {
	if depth == 0 {
		r.fail("Thrift value is nested too deeply")
	}
	if r.err != nil {
		return
	}

	switch t {
	case thriftTrue, thriftFalse:
		if element {
			r.byte()
		}
	case thriftByte:
		r.byte()
	case thriftI16, thriftI32, thriftI64:
		r.uvarint()
	case thriftDouble:
		r.take(8)
	case thriftBinary:
		r.bytes()
	case thriftList, thriftSet:
		inner, n := r.listHeader()
		for i := 0; i < n && r.err == nil; i++ {
			r.skip(inner, true, depth-1)
		}
	case thriftMap:
		n := r.count(r.uvarint())
		if n == 0 {
			return
		}
		kinds := r.byte()
		for i := 0; i < n && r.err == nil; i++ {
			r.skip(thriftType(kinds>>4), true, depth-1)
			r.skip(thriftType(kinds&0x0f), true, depth-1)
		}
	case thriftStruct:
		for id, t, ok := r.field(0); ok; id, t, ok = r.field(id) {
			r.skip(t, false, depth-1)
		}
	default:
		r.fail("unknown type %d", t)
	}
}

func (r *thriftReader) byte() byte {
	if r.err != nil || r.pos >= len(r.buf) {
		r.fail("unexpected end of input")
		return 0
	}
	r.pos++
	return r.buf[r.pos-1]
}

func (r *thriftReader) uvarint() uint64 {
	if r.err != nil {
		return 0
	}
	v, n := binary.Uvarint(r.buf[r.pos:])
	if n <= 0 {
		r.fail("invalid varint")
		return 0
	}
	r.pos += n
	return v
}

// zigzag reads a zigzag varint that must fit in the given number of bits.
func (r *thriftReader) zigzag(bits int) int64 {
	u := r.uvarint()
	v := int64(u>>1) ^ -int64(u&1)
	if unused := 64 - bits; v<<unused>>unused != v {
		r.fail("integer %d overflows %d bits", v, bits)
	}
	return v
}
