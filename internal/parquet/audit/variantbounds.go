package audit

import (
	"bytes"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/parquet-go/parquet-go/variant"
)

// compareVariantBounds compares the entry's bounds for a variant with its typed columns (Iceberg
// specification, Bounds for Variant).
func (c *fileCheck) compareVariantBounds(p projection) {
	lower := parseVariantBounds(c.entry.File.LowerBoundValues()[p.field.ID])
	upper := parseVariantBounds(c.entry.File.UpperBoundValues()[p.field.ID])

	var visit func(group *node, names []string)
	visit = func(group *node, names []string) {
		typed := group.childNamed("typed_value")
		if typed == nil || typed.isList() {
			return
		}
		for _, field := range typed.children {
			visit(field, append(slices.Clip(names), field.Name))
		}

		s := c.columns[typed.leaf].summary
		path := iceberg.NormalizeVariantPath(names)
		if typed.isLeaf() && s.hasBounds() && (typed.compareVariant(lower[path], s.min) > 0 || typed.compareVariant(upper[path], s.max) < 0) {
			c.add(Mismatch{Subject: Index, Detail: "bounds for column " + p.field.Name, HidesRows: true})
		}
	}
	visit(p.stored, nil)
}

// variantPrimitive is a variant value that is neither an object nor an array. The zero value is null.
type variantPrimitive struct {
	id      variant.PrimitiveType
	payload []byte
}

// parseVariantBounds returns the primitive fields of an object that follows its metadata. It stops where
// the object is malformed.
func parseVariantBounds(raw []byte) (bounds map[string]variantPrimitive) {
	if len(raw) == 0 {
		return nil
	}
	defer func() { _ = recover() }() // An offset is out of range.

	size := 1 + int(raw[0]>>6)
	count := littleEndianAt(raw[1:], size, 0)
	end := 1 + (count+2)*size + littleEndianAt(raw[1:], size, count+1)
	p := variantParser{metadata: raw[:end:end]}

	bounds = make(map[string]variantPrimitive)
	unnamed := end // Names that overlap could take far more memory than the metadata.
	p.forEachField(slices.Clip(raw[end:]), func(name, value []byte) {
		unnamed -= len(name)
		if unnamed >= 0 && variant.BasicType(value[0]&3) < variant.BasicObject {
			bounds[string(name)] = parsePrimitive(value)
		}
	})
	return bounds
}

// compareVariant compares a primitive with a value of a typed column. It returns 0 if they are not
// comparable. That includes UUIDs, on whose order writers disagree.
func (n *node) compareVariant(p variantPrimitive, v value) int {
	id, known := shreddedType(n)
	scale, isDecimal := n.decimalScale()
	plain := p.payload
	switch {
	case id == variant.PrimitiveTrue && (p.id == variant.PrimitiveTrue || p.id == variant.PrimitiveFalse):
		return n.kind.compare(value{number: int64(variant.PrimitiveFalse - p.id)}, v)
	case !known || p.id != id || id == variant.PrimitiveUUID || (isDecimal && int(plain[0]) != scale):
		return 0
	case n.kind == byteStrings:
		return bytes.Compare(plain, v.bytes)
	case n.kind == floats:
		bound, _ := n.parseValue(plain)
		if isNaNKey(bound.number) || floatOf(bound.number) == floatOf(v.number) { // The sign of zero does not count.
			return 0
		}
		return n.kind.compare(bound, v)
	case isDecimal:
		plain = plain[1:]
	}

	bigEndian := slices.Clone(plain)
	slices.Reverse(bigEndian)
	_, low := toInt128(bigEndian)
	return n.kind.compare(value{number: int64(low), bytes: bigEndian}, v)
}
