package shredding

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/apache/arrow-go/v18/parquet/variant"

	"compactor/internal/parquet"
)

const (
	// sampleVariants is the size of a sample, as in Iceberg Java.
	sampleVariants = 100
	// maxSampleSteps bounds the time and memory for a sample. A field takes stepsPerField and the length of its name.
	maxSampleSteps = 1 << 20
	stepsPerField  = 16
	// minFieldPercent is the part of the variants that must have a field with one type for it to be shredded.
	minFieldPercent = 10
	// maxInferredFields and maxInferredDepth limit the size of a layout.
	maxInferredFields = 300
	maxInferredDepth  = 8
)

// Sample infers a layout from variants. The zero value is empty.
type Sample struct {
	root            sampledField
	variants, steps int
}

// sampledField counts the values at one path by type. It ignores nulls and arrays, which have no bounds.
type sampledField struct {
	objects    int
	primitives map[sampledType]int
	fields     map[string]*sampledField
}

type sampledType struct {
	primitive primitive
	scale     byte // of a decimal
}

// IsFull reports whether the sample needs no more variants.
func (s *Sample) IsFull() bool { return s.variants >= sampleVariants || s.steps >= maxSampleSteps }

// Add adds an encoded variant, without retaining it. It leaves the rejection of invalid variants to Convert.
func (s *Sample) Add(metadata, value []byte) {
	defer func() { _ = recover() }() // arrow-go met an invalid value.
	s.variants++
	if v, err := variant.New(metadata, value); err == nil {
		s.count(&s.root, v, 0)
	}
}

func (s *Sample) count(f *sampledField, v variant.Value, depth int) {
	if f.fields == nil {
		f.fields = make(map[string]*sampledField)
		f.primitives = make(map[sampledType]int)
	}
	if t := typeOf(v); t.primitive != null {
		f.primitives[t]++
	}
	if v.Type() != variant.Object || depth == maxInferredDepth {
		return
	}

	f.objects++
	for name, value := range v.Value().(variant.ObjectValue).Values() {
		s.steps += stepsPerField + len(name)
		if s.steps >= maxSampleSteps {
			return
		}
		if f.fields[name] == nil {
			f.fields[strings.Clone(name)] = &sampledField{}
		}
		s.count(f.fields[name], value, depth+1)
	}
}

// decimalPrecisions has the number of digits of each decimal type.
var decimalPrecisions = map[primitive]int32{decimal4: 9, decimal8: 18, decimal16: 38}

// typeOf returns the type of the column that can hold a value, or null if there is none.
func typeOf(v variant.Value) sampledType {
	encoded := v.Bytes()
	switch p := primitive(encoded[0] >> 2); {
	case v.BasicType() == variant.BasicShortString:
		return sampledType{primitive: stringType}
	case v.BasicType() != variant.BasicPrimitive || p > uuid:
		return sampledType{}
	case p == boolFalse:
		return sampledType{primitive: boolTrue}
	case decimalPrecisions[p] == 0:
		return sampledType{primitive: p}
	case int32(encoded[1]) > decimalPrecisions[p]:
		return sampledType{}
	default:
		return sampledType{primitive: p, scale: encoded[1]}
	}
}

// column returns the typed_value column for a type.
func (t sampledType) column() *parquet.Node {
	el := &parquet.SchemaElement{Name: "typed_value", Repetition: new(parquet.Optional)}
	for c, p := range primitives {
		isAlternative := c.logical.BitWidth >= 32 || (p == decimal16 && c.physical == parquet.ByteArray)
		if p == t.primitive && !isAlternative {
			el.Type = &c.physical
			el.Logical = c.logical
		}
	}
	el.Logical.Precision = decimalPrecisions[t.primitive]
	el.Logical.Scale = int32(t.scale)
	if *el.Type == parquet.FixedLenByteArray {
		el.TypeLength = 16
	}
	return &parquet.Node{SchemaElement: el}
}

// Layout returns a complete layout that shreds each frequent field outside arrays as its most frequent type.
func (s *Sample) Layout() (*Layout, error) {
	room := maxInferredFields
	typed := s.typedValue(&s.root, &room)
	if typed == nil {
		return Unshredded(), nil
	}
	return Parse(groupNode("", parquet.Required, binaryNode("metadata", parquet.Required), binaryNode("value", parquet.Optional), typed))
}

// typedValue returns the typed_value of a field, or nil. It takes its primitive columns from room.
func (s *Sample) typedValue(f *sampledField, room *int) *parquet.Node {
	var best sampledType
	for t, n := range f.primitives {
		if cmp.Or(cmp.Compare(n, f.primitives[best]), cmp.Compare(t.primitive, best.primitive), cmp.Compare(t.scale, best.scale)) > 0 {
			best = t
		}
	}
	if *room == 0 || 100*max(f.objects, f.primitives[best]) < minFieldPercent*s.variants {
		return nil
	}
	if f.primitives[best] > f.objects {
		*room--
		return best.column()
	}

	var fields []*parquet.Node
	for _, name := range slices.Sorted(maps.Keys(f.fields)) {
		// Readers may ignore the case of column names, and join them with dots.
		isTaken := slices.ContainsFunc(fields, func(n *parquet.Node) bool { return strings.EqualFold(n.Name, name) })
		if isTaken || name == "" || strings.Contains(name, ".") || !utf8.ValidString(name) {
			continue
		}
		if typed := s.typedValue(f.fields[name], room); typed != nil {
			fields = append(fields, groupNode(name, parquet.Required, binaryNode("value", parquet.Optional), typed))
		}
	}
	if fields == nil {
		return nil
	}
	return groupNode("typed_value", parquet.Optional, fields...)
}
