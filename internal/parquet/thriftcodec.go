package parquet

import (
	"encoding/binary"
	"reflect"
	"strconv"
	"strings"
	"unsafe"
)

// thriftCodec encodes and decodes a Go type in the compact protocol. Struct tags specify each
// field's ID in parquet.thrift, followed by options:
//
//	unread   the field is encoded, but skipped when decoding
//	union    the field is a union: a member ID, or a struct whose first field is the member ID
//	if=Name  the field is encoded only if the field Name is nonzero
//
// Fields of union members have IDs of the form member.field. Nil pointers are omitted.
//
// Fields are accessed through unsafe offsets, because reflect.Value takes up to twice as long and
// this code runs for every column and page. The offsets come from the Go type, never from the
// input.
type thriftCodec struct {
	typ     reflect.Type
	wire    thriftType // 0 for a pointer
	union   bool
	elem    *thriftCodec   // element codec of a pointer or list
	members []thriftFields // by union member ID; a plain struct is member 0
}

// thriftFields holds the fields of a struct, indexed by ID.
type thriftFields [16]thriftField

type thriftField struct {
	codec      *thriftCodec // nil for an unknown field
	offset     uintptr
	skipOnRead bool
	condition  *thriftField // the field named by the if= option
}

var thriftTypes = map[reflect.Kind]thriftType{
	reflect.Bool: thriftTrue, reflect.Int8: thriftByte, reflect.Int16: thriftI16, reflect.Int32: thriftI32, reflect.Int64: thriftI64,
	reflect.Uint32: thriftI32, reflect.String: thriftBinary, reflect.Slice: thriftList, reflect.Struct: thriftStruct,
}

func newThriftCodec(t reflect.Type, union bool) *thriftCodec {
	c := &thriftCodec{typ: t, wire: thriftTypes[t.Kind()]}
	switch {
	case t == reflect.TypeFor[[]byte]():
		c.wire = thriftBinary
	case t.Kind() == reflect.Pointer, t.Kind() == reflect.Slice:
		c.elem = newThriftCodec(t.Elem(), union)
	case union:
		c.wire, c.union = thriftStruct, true
	}

	for i := 0; t.Kind() == reflect.Struct && i < t.NumField(); i++ {
		c.addField(t.Field(i))
	}
	return c
}

func (c *thriftCodec) addField(f reflect.StructField) {
	ids, options, _ := strings.Cut(f.Tag.Get("thrift"), ",")
	field := thriftField{
		codec: newThriftCodec(f.Type, strings.Contains(options, "union")), offset: f.Offset, skipOnRead: strings.Contains(options, "unread"),
	}
	if _, name, ok := strings.Cut(options, "if="); ok {
		other, _ := c.typ.FieldByName(name)
		field.condition = &thriftField{codec: newThriftCodec(other.Type, false), offset: other.Offset}
	}

	for id := range strings.FieldsSeq(ids) {
		member, inner, found := strings.Cut(id, ".")
		if !found {
			member, inner = "0", id
		}
		m, _ := strconv.Atoi(member)
		n, _ := strconv.Atoi(inner)
		c.members = append(c.members, make([]thriftFields, max(0, m+1-len(c.members)))...)
		c.members[m][n] = field
	}
}

// fields returns the fields of a union member. An unknown member has no fields.
func (c *thriftCodec) fields(member int16) *thriftFields {
	if member < 0 || int(member) >= len(c.members) {
		return &thriftFields{}
	}
	return &c.members[member]
}

// decodeThrift decodes a struct and returns the number of bytes read. Byte slices in v alias b.
func decodeThrift[T any](c *thriftCodec, b []byte, v *T) (int, error) {
	r := &thriftReader{buf: b}
	c.read(r, thriftStruct, unsafe.Pointer(v))
	return r.pos, r.err
}

// read reads a value that is stored as type t.
func (c *thriftCodec) read(r *thriftReader, t thriftType, p unsafe.Pointer) {
	switch {
	case c.wire == 0:
		v := reflect.New(c.elem.typ).UnsafePointer()
		*(*unsafe.Pointer)(p) = v
		c.elem.read(r, t, v)
		return
	case c.wire == thriftTrue && t == thriftFalse:
		*(*bool)(p) = false
		return
	case !r.expect(t, c.wire):
		return
	}

	switch c.wire {
	case thriftTrue:
		*(*bool)(p) = true
	case thriftByte:
		*(*byte)(p) = r.byte()
	case thriftI16:
		*(*int16)(p) = int16(r.zigzag(16))
	case thriftI32:
		*(*int32)(p) = int32(r.zigzag(32))
	case thriftI64:
		*(*int64)(p) = r.zigzag(64)
	case thriftList:
		c.readList(r, p)
	case thriftBinary:
		if c.typ.Kind() == reflect.String {
			*(*string)(p) = string(r.bytes())
		} else {
			*(*[]byte)(p) = r.bytes()
		}
	case thriftStruct:
		if !c.union {
			c.fields(0).read(r, p)
			return
		}
		for id, t, ok := r.field(0); ok; id, t, ok = r.field(id) {
			*(*int16)(p) = id
			if r.expect(t, thriftStruct) {
				c.fields(id).read(r, p)
			}
		}
	}
}

func (fields *thriftFields) read(r *thriftReader, p unsafe.Pointer) {
	for id, t, ok := r.field(0); ok; id, t, ok = r.field(id) {
		if f := &fields[uint16(id)%16]; uint16(id) < 16 && f.codec != nil && (!f.skipOnRead || r.readsAll) {
			f.codec.read(r, t, unsafe.Add(p, f.offset))
		} else {
			r.skip(t, false, maxThriftDepth)
		}
	}
}

// readList decodes a list. It grows the slice incrementally, because the declared length is
// untrusted.
func (c *thriftCodec) readList(r *thriftReader, p unsafe.Pointer) {
	const batchSize = 64
	t, n := r.listHeader()
	if t == thriftFalse {
		t = thriftTrue // Either type denotes a list of booleans.
	}
	if n == 0 || !r.expect(t, c.elem.wire) {
		return
	}

	list := reflect.NewAt(c.typ, p).Elem()
	for n > 0 && r.err == nil {
		at, growBy := list.Len(), min(n, batchSize)
		list.Grow(growBy)
		list.SetLen(at + growBy)
		for i := range growBy {
			elemType := t
			if t == thriftTrue && thriftType(r.byte()) != thriftTrue {
				elemType = thriftFalse
			}
			c.elem.read(r, elemType, c.elem.at(list.UnsafePointer(), at+i))
		}
		n -= growBy
	}
}

// at returns a pointer to element i of an array.
func (c *thriftCodec) at(first unsafe.Pointer, i int) unsafe.Pointer {
	return unsafe.Add(first, i*int(c.typ.Size()))
}

// appendThrift appends the encoding of the struct v to b.
func appendThrift[T any](c *thriftCodec, b []byte, v *T) []byte {
	return c.append(b, unsafe.Pointer(v))
}

func (c *thriftCodec) append(b []byte, p unsafe.Pointer) []byte {
	switch c.wire {
	case thriftTrue:
		return append(b, byte(boolType(p)))
	case thriftByte:
		return append(b, *(*byte)(p))
	case thriftI16:
		return binary.AppendVarint(b, int64(*(*int16)(p)))
	case thriftI32:
		return binary.AppendVarint(b, int64(*(*int32)(p)))
	case thriftI64:
		return binary.AppendVarint(b, *(*int64)(p))
	case thriftBinary:
		s := *(*string)(p) // A slice header starts with the layout of a string header.
		return append(binary.AppendUvarint(b, uint64(len(s))), s...)
	case thriftList:
		return c.appendList(b, p)
	}

	if !c.union {
		return c.fields(0).append(b, p)
	}
	member := *(*int16)(p)
	b = c.fields(member).append(appendFieldHeader(b, 0, member, thriftStruct), p)
	return append(b, byte(thriftStop))
}

func (c *thriftCodec) appendList(b []byte, p unsafe.Pointer) []byte {
	list := reflect.NewAt(c.typ, p).Elem()
	b = appendListHeader(b, list.Len(), c.elem.wire)
	for i := range list.Len() {
		b = c.elem.append(b, c.elem.at(list.UnsafePointer(), i))
	}
	return b
}

func appendListHeader(b []byte, n int, t thriftType) []byte {
	if n < 15 {
		return append(b, byte(n)<<4|byte(t))
	}
	return binary.AppendUvarint(append(b, 0xf0|byte(t)), uint64(n))
}

func (fields *thriftFields) append(b []byte, p unsafe.Pointer) []byte {
	last := int16(0)
	for i := range fields {
		f := &fields[i]
		if f.codec == nil || (f.condition != nil && f.condition.isZero(p)) {
			continue
		}
		c, v, id := f.codec, unsafe.Add(p, f.offset), int16(i)
		if c.wire == 0 {
			if c, v = c.elem, *(*unsafe.Pointer)(v); v == nil {
				continue
			}
		}

		if c.wire == thriftTrue {
			b = appendFieldHeader(b, last, id, boolType(v))
		} else {
			b = c.append(appendFieldHeader(b, last, id, c.wire), v)
		}
		last = id
	}
	return append(b, byte(thriftStop))
}

// isZero reports whether the field is zero or nil in the struct at p.
func (f *thriftField) isZero(p unsafe.Pointer) bool {
	switch v := unsafe.Add(p, f.offset); f.codec.wire {
	case thriftI32:
		return *(*int32)(v) == 0
	case thriftStruct: // a union
		return *(*int16)(v) == 0
	default:
		return *(*unsafe.Pointer)(v) == nil
	}
}

func boolType(p unsafe.Pointer) thriftType {
	if *(*bool)(p) {
		return thriftTrue
	}
	return thriftFalse
}

// appendFieldHeader appends a field header, given the previous field's ID.
func appendFieldHeader(b []byte, last, id int16, t thriftType) []byte {
	if delta := id - last; delta <= 15 {
		return append(b, byte(delta)<<4|byte(t))
	}
	return binary.AppendVarint(append(b, byte(t)), int64(id))
}
