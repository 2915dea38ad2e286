package audit

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/parquet-go/parquet-go/format"
	"github.com/parquet-go/parquet-go/variant"
	"github.com/zeebo/xxh3"
)

// variantReader hashes the values of a variant column, whether they are shredded or not
// (VariantEncoding.md and VariantShredding.md in parquet-format). The order of an object's fields and the
// dictionary of their names do not affect a hash.
type variantReader struct {
	cursors  []cursor // from the group's first leaf
	first    int
	metadata []byte // of the current variant
	scratch  []byte
}

// hashVariants adds the variants of a row group to c.
func (f *File) hashVariants(ctx context.Context, g *rowGroup, c *columnHasher) error {
	group := c.stored
	cursors, closeAll, err := f.openCursors(g, f.leaves[group.leaf:][:group.leaves])
	if err != nil {
		return err
	}
	defer closeAll()
	r := &variantReader{first: group.leaf, cursors: cursors}

	metadata := group.childNamed("metadata")
	if metadata == nil || !metadata.isLeaf() {
		return unsupportedf("the variant has no metadata")
	}
	for entries := r.cursor(metadata); entries.page != nil && ctx.Err() == nil; {
		c.makeRoom(1)
		if entries.def < group.def {
			if !c.isCopied {
				c.addNull(entries.rep, entries.def)
			}
			if err := r.skip(group); err != nil {
				return err
			}
			continue
		}

		r.metadata, _ = entries.value()
		hash, _, err := r.readGroup(group)
		if err != nil {
			return err
		}
		if !c.isCopied {
			c.add(entries.rep, mix(hash^c.salt))
		}
		if err := entries.advance(); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

func (r *variantReader) cursor(n *node) *cursor { return &r.cursors[n.leaf-r.first] }

// skip consumes the single entry that each leaf of an absent or empty group has.
func (r *variantReader) skip(n *node) error {
	for i := range n.leaves {
		if err := r.cursors[n.leaf-r.first+i].advance(); err != nil {
			return err
		}
	}
	return nil
}

// readGroup consumes a pair of value and typed_value. If both are null, the hash is that of a variant null.
func (r *variantReader) readGroup(group *node) (hash uint64, isPresent bool, err error) {
	encoded := group.childNamed("value")
	typed := group.childNamed("typed_value")
	var untyped variantHash
	if encoded != nil {
		var raw []byte
		raw, isPresent = r.cursor(encoded).value()
		if isPresent {
			untyped = hashEncodedVariant(r.metadata, raw)
		}
		if err := r.skip(encoded); err != nil {
			return 0, false, err
		}
	}
	if !isPresent {
		untyped.hash = hashPrimitive(variant.PrimitiveNull, nil)
	}

	switch {
	case typed == nil:
		return untyped.hash, isPresent, nil
	case r.cursor(typed).def < typed.def:
		return untyped.hash, isPresent, r.skip(typed)
	case typed.isLeaf():
		hash, err = r.readPrimitive(typed)
	case typed.isList():
		hash, err = r.readArray(typed)
	default:
		hash, err = r.readObject(typed, untyped.fields)
	}
	return hash, true, err
}

func (r *variantReader) readArray(list *node) (uint64, error) {
	hash := uint64(emptyArrayHash)
	repeated := list.repeatedChild()
	entries := r.cursor(list)
	if entries.def < repeated.def {
		return hash, r.skip(list)
	}
	for {
		element, _, err := r.readGroup(list.listElement())
		hash = appendElementHash(hash, element)
		if err != nil || entries.rep < repeated.rep {
			return hash, err
		}
	}
}

// readObject consumes the shredded fields of an object. fields is the sum of the hashes of the others.
func (r *variantReader) readObject(object *node, fields uint64) (uint64, error) {
	for _, field := range object.children {
		hash, isPresent, err := r.readGroup(field)
		if err != nil {
			return 0, err
		}
		if isPresent {
			fields += xxh3.HashStringSeed(field.Name, hash)
		}
	}
	return objectHash(fields), nil
}

// primitiveSizes has the size of each primitive's payload. It is -1 if the payload starts with its length.
var primitiveSizes = [...]int{0, 0, 0, 1, 2, 4, 8, 8, 5, 9, 17, 4, 8, 8, 4, -1, -1, 8, 8, 8, 16}

func (r *variantReader) readPrimitive(leaf *node) (uint64, error) {
	payload, _ := r.cursor(leaf).value()
	id, known := shreddedType(leaf)
	switch scale, isDecimal := leaf.decimalScale(); {
	case !known:
		return 0, unsupportedf("the type of shredded column %s", leaf.path)
	case id == variant.PrimitiveTrue && payload[0] == 0:
		id = variant.PrimitiveFalse
	case id == variant.PrimitiveDecimal16:
		high, low := toInt128(payload)
		r.scratch = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(append(r.scratch[:0], byte(scale)), low), uint64(high))
		payload = r.scratch
	case isDecimal:
		r.scratch = append(append(r.scratch[:0], byte(scale)), payload...)
		payload = r.scratch
	}

	if size := primitiveSizes[id]; size >= 0 {
		payload = payload[:size] // Integers are little-endian, so this narrows them.
	}
	return hashPrimitive(id, payload), r.skip(leaf)
}

// shreddedType returns the variant type of a typed_value column.
func shreddedType(leaf *node) (id variant.PrimitiveType, known bool) {
	physical := leaf.Type.V
	if _, isDecimal := leaf.decimalScale(); isDecimal {
		id, known = map[format.Type]variant.PrimitiveType{format.Int32: variant.PrimitiveDecimal4, format.Int64: variant.PrimitiveDecimal8}[physical]
		if !known {
			id = variant.PrimitiveDecimal16
		}
		return id, true
	}

	switch t := leaf.Logical.Value.(type) {
	case *format.IntType:
		id, known = map[int8]variant.PrimitiveType{8: variant.PrimitiveInt8, 16: variant.PrimitiveInt16, 32: variant.PrimitiveInt32, 64: variant.PrimitiveInt64}[t.BitWidth]
		return id, known && t.IsSigned
	case *format.DateType:
		return variant.PrimitiveDate, true
	case *format.TimeType:
		return variant.PrimitiveTime, leaf.timeUnit() == time.Microsecond
	case *format.TimestampType:
		id, known = map[time.Duration]variant.PrimitiveType{time.Microsecond: variant.PrimitiveTimestamp, time.Nanosecond: variant.PrimitiveTimestampNanos}[leaf.timeUnit()]
		if !t.IsAdjustedToUTC {
			id++
		}
		return id, known
	case *format.StringType:
		return variant.PrimitiveString, true
	case *format.UUIDType:
		return variant.PrimitiveUUID, true
	}

	switch physical {
	case format.Boolean:
		return variant.PrimitiveTrue, true
	case format.Int32:
		return variant.PrimitiveInt32, true
	case format.Int64:
		return variant.PrimitiveInt64, true
	case format.Float:
		return variant.PrimitiveFloat, true
	case format.Double:
		return variant.PrimitiveDouble, true
	default:
		return variant.PrimitiveBinary, physical == format.ByteArray
	}
}

const emptyArrayHash = golden

func hashPrimitive(id variant.PrimitiveType, payload []byte) uint64 {
	return xxh3.HashSeed(payload, uint64(id))
}
func appendElementHash(array, element uint64) uint64 { return mix(array*golden + element) }
func objectHash(fields uint64) uint64                { return mix(^fields) }

// variantHash is the hash of an encoded variant.
type variantHash struct {
	hash   uint64
	fields uint64 // the sum of the hashes of an object's fields
}

// maxVariantDepth limits the nesting of a variant that is parsed.
const maxVariantDepth = 1000

// hashEncodedVariant hashes the bytes of a value that is malformed, because a rewrite may copy it.
func hashEncodedVariant(metadata, value []byte) (h variantHash) {
	defer func() {
		if recover() != nil { // An offset is out of range.
			h.hash = xxh3.HashSeed(value, xxh3.Hash(metadata))
			h.fields = h.hash
		}
	}()
	p := variantParser{metadata: metadata[:len(metadata):len(metadata)], budget: len(value)}
	return p.parse(value[:len(value):len(value)], 0)
}

// variantParser hashes an encoded variant. It panics if that is malformed. variant.Decode cannot replace it,
// because that limits neither nesting nor fields that overlap.
type variantParser struct {
	metadata []byte
	budget   int // of values, because offsets can overlap
}

func (p *variantParser) parse(value []byte, depth int) variantHash {
	p.budget--
	if p.budget < 0 || depth > maxVariantDepth {
		panic("the variant is too complex")
	}

	header := int(value[0] >> 2)
	body := value[1:]
	switch variant.BasicType(value[0] & 3) {
	case variant.BasicPrimitive, variant.BasicShortString:
		primitive := parsePrimitive(value)
		return variantHash{hash: hashPrimitive(primitive.id, primitive.payload)}
	case variant.BasicObject:
		var fields uint64
		p.forEachField(value, func(name, field []byte) { fields += xxh3.HashSeed(name, p.parse(field, depth+1).hash) })
		return variantHash{hash: objectHash(fields), fields: fields}
	default:
		countSize := 1 + 3*(header>>2&1)
		offsetSize := 1 + header&3
		count := littleEndianAt(body, countSize, 0)
		offsets := body[countSize:]
		hash := uint64(emptyArrayHash)
		for i, data := 0, offsets[(count+1)*offsetSize:]; i < count; i++ {
			hash = appendElementHash(hash, p.parse(data[littleEndianAt(offsets, offsetSize, i):], depth+1).hash)
		}
		return variantHash{hash: hash}
	}
}

func parsePrimitive(value []byte) variantPrimitive {
	header := int(value[0] >> 2)
	body := value[1:]
	if variant.BasicType(value[0]&3) == variant.BasicShortString {
		return variantPrimitive{variant.PrimitiveString, body[:header]}
	}
	size := primitiveSizes[header]
	if size < 0 {
		size = littleEndianAt(body, 4, 0)
		body = body[4:]
	}
	return variantPrimitive{variant.PrimitiveType(header), body[:size]}
}

// forEachField visits the fields of an object. Each value extends to the end of the object.
func (p *variantParser) forEachField(object []byte, visit func(name, value []byte)) {
	header := int(object[0] >> 2)
	body := object[1:]
	countSize := 1 + 3*(header>>4&1)
	idSize := 1 + header>>2&3
	offsetSize := 1 + header&3
	count := littleEndianAt(body, countSize, 0)
	ids := body[countSize:]
	offsets := ids[count*idSize:]
	for i, data := 0, offsets[(count+1)*offsetSize:]; i < count; i++ {
		visit(p.name(littleEndianAt(ids, idSize, i)), data[littleEndianAt(offsets, offsetSize, i):])
	}
}

// name returns an entry of the metadata's dictionary.
func (p *variantParser) name(id int) []byte {
	size := 1 + int(p.metadata[0]>>6)
	count := littleEndianAt(p.metadata[1:], size, 0)
	rest := p.metadata[1+size:]
	offsets := rest[: (count+1)*size : (count+1)*size]
	names := rest[(count+1)*size:]
	return names[littleEndianAt(offsets, size, id):littleEndianAt(offsets, size, id+1)]
}

// littleEndianAt returns element i of an array of unsigned integers with the given size.
func littleEndianAt(array []byte, size, i int) (n int) {
	for shift, b := range array[i*size : (i+1)*size] {
		n |= int(b) << (8 * shift)
	}
	return n
}
