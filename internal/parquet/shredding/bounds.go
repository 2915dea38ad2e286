package shredding

import (
	"fmt"
	"slices"

	"github.com/apache/arrow-go/v18/parquet/variant"
	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
)

// Field is a shredded primitive outside arrays: the variant itself, or a field of an object at any depth.
type Field struct {
	// Path is the normalized JSON path, such as $['location']['latitude'].
	Path string
	// Typed is the column for the values of the shredded type, and Untyped is the column for all others.
	Typed, Untyped *parquet.Node

	primitive primitive
}

// Fields returns the fields of a complete layout that can have bounds.
func (l *Layout) Fields() []Field { return l.group.appendFields(nil, nil) }

func (g *group) appendFields(out []Field, path []string) []Field {
	if g.typed != nil && g.typed.IsLeaf() {
		return append(out, Field{Path: iceberg.NormalizeVariantPath(path), Typed: g.typed, Untyped: g.value, primitive: g.primitive})
	}
	for _, field := range g.fields {
		out = field.appendFields(out, append(slices.Clip(path), field.name))
	}
	return out
}

// IsNull reports whether an encoded value is the variant null.
func IsNull(encoded []byte) bool { return len(encoded) == 1 && encoded[0] == null.header() }

// Bound is a lower or upper bound of a field, as a PLAIN value of its typed column.
type Bound struct {
	Field Field
	Value []byte
}

// EncodeBounds returns the metadata and the value of an object that maps paths to bounds (Iceberg
// specification, Bounds for Variant).
func EncodeBounds(bounds []Bound) ([]byte, error) {
	var b variant.Builder
	var entries []variant.FieldEntry
	for _, bound := range bounds {
		f := bound.Field
		entries = append(entries, b.NextField(0, f.Path))
		encoded, err := f.primitive.appendEncoded(nil, bound.Value, f.Typed.SchemaElement)
		if err == nil {
			err = b.UnsafeAppendEncoded(encoded)
		}
		if err != nil {
			return nil, fmt.Errorf("encode the bound of %s: %w", f.Path, err)
		}
	}

	if err := b.FinishObject(0, entries); err != nil {
		return nil, fmt.Errorf("encode variant bounds: %w", err)
	}
	object, err := b.Build()
	if err != nil {
		return nil, fmt.Errorf("encode the paths of variant bounds: %w", err)
	}
	return slices.Concat(object.Metadata().Bytes(), object.Bytes()), nil
}
