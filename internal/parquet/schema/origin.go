package schema

import (
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
	"compactor/internal/parquet/shredding"
	"compactor/internal/scalar"
)

// RuleNullability means that the files of an output disagree on what Keep.Required keeps.
const RuleNullability parquet.Rule = "files differ in which columns are required"

// Origin describes how to produce an output column from an input file.
type Origin struct {
	// Source is the leaf column to read, or -1 for none.
	Source int
	// Levels maps input definition levels to output definition levels. It is nil if they are equal. An
	// element is negative for a null in a required field.
	Levels []int16
	// Ancestor is set for a missing nested column. It holds the levels of the innermost enclosing
	// group that the file has. Source is then another column of that group.
	Ancestor *parquet.Levels
	// Converted indicates that the values need conversion to the output's type, as Conversion describes.
	Converted  bool
	Conversion parquet.Conversion
	// Default is the PLAIN value for a missing column, or nil for null.
	Default []byte
	// Variant is set for a column of a variant that the file shreds differently. Source is then the
	// variant's first column, and Levels ends at the variant.
	Variant *Variant
}

// IsMovable reports whether the column's pages are valid in the output without re-encoding.
func (o Origin) IsMovable() bool {
	return o.Source >= 0 && o.Levels == nil && o.Ancestor == nil && !o.Converted && o.Variant == nil
}

// Variant describes a variant field, which has several columns.
type Variant struct {
	// Stored is the shredding in the file, or nil if that lacks the field. Output is that of the output.
	Stored, Output *shredding.Layout
	// First is the number of the first column in the output, and Levels are those of the output's group.
	First  int
	Levels parquet.Levels

	stored *parquet.Node
	origin Origin
}

// StoredLevels returns the levels of the variant's group in the file.
func (v *Variant) StoredLevels() parquet.Levels { return v.stored.Levels }

// Origins returns the origin of each column of s in a file with the schema file. constants holds the
// file's identity partition values by source field ID. It returns a parquet.UnsupportedError if a missing
// column has no valid value, or with RuleNullability.
func (s *Schema) Origins(file *Schema, constants map[int]any) ([]Origin, error) {
	if !slices.Equal(s.tightened, file.tightened) {
		if s.loose != nil {
			return nil, &parquet.UnsupportedError{Rule: RuleNullability}
		}
		file = file.loose
	}

	out := make([]Origin, 0, len(s.columns))
	for inputs := file.columns; len(inputs) > 0; {
		c := s.columns[len(out)]
		in := inputs[0]
		if c.variant != nil {
			out = appendVariantOrigins(out, c.variant, inputs)
			inputs = inputs[in.variant.Output.Columns():]
			continue
		}

		o := in.origin
		if o.Source >= 0 && o.Ancestor == nil {
			stored := file.stored[o.Source]
			o.Converted = o.Conversion != parquet.Conversion{} || stored.Type != c.Descriptor.Type || stored.Width() != c.Descriptor.Width()
		}
		if in.missing != nil {
			var err error
			if o.Default, err = c.fillValue(*in.missing, constants); err != nil {
				return nil, err
			}
		}
		out = append(out, o)
		inputs = inputs[1:]
	}
	return out, nil
}

// appendVariantOrigins appends the origins of the columns of an output variant. inputs starts at the
// columns that the file's schema has for it.
func appendVariantOrigins(out []Origin, output *Variant, inputs []Column) []Origin {
	in := inputs[0].variant
	if in.Stored != nil && in.Stored == in.Output && in.Stored.Equal(output.Output) {
		for _, c := range inputs[:in.Output.Columns()] {
			out = append(out, c.origin)
		}
		return out
	}

	o := in.origin
	if in.Stored != nil {
		o.Variant = &Variant{Stored: in.Stored, Output: output.Output, First: output.First, Levels: output.Levels, stored: in.stored}
	}
	for range output.Output.Columns() {
		out = append(out, o)
	}
	return out
}

// fillValue returns the value of a field that a file lacks: its identity partition value, its initial
// default, or nil for null (Iceberg specification, Column Projection).
func (c Column) fillValue(f iceberg.NestedField, constants map[int]any) ([]byte, error) {
	value, isConstant := constants[f.ID]
	if !isConstant {
		var isValid bool
		value, isValid = scalar.FromJSON(f.Type, f.InitialDefault)
		if !isValid {
			return nil, defaultError(f)
		}
	}

	switch plain, ok := c.Encode(value); {
	case value == nil && f.Required:
		return nil, &parquet.UnsupportedError{Rule: RuleRequired, Detail: f.Name}
	case value == nil:
		return nil, nil
	case ok:
		return plain, nil
	case isConstant:
		return nil, &parquet.UnsupportedError{Rule: RuleDefault, Detail: fmt.Sprintf("the partition value %v of column %s is not of type %s", value, f.Name, f.Type)}
	default:
		return nil, defaultError(f)
	}
}

func defaultError(f iceberg.NestedField) error {
	return &parquet.UnsupportedError{Rule: RuleDefault, Detail: fmt.Sprintf("the initial default %v of column %s is invalid or unsupported for type %s", f.InitialDefault, f.Name, f.Type)}
}
