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

// Origin describes how to produce an output column from an input file. In the common case, only Source is set, and the
// column is taken as it is. The other fields cover schema evolution:
//
//	The file                                      Fields
//	stores the field as required, or as optional  Source, Levels
//	has a narrower type                           Source, Converted, Conversion
//	lacks a top-level field                       Default; Source is -1
//	lacks a nested field                          Source (a sibling, for the nulls and lists around it), Ancestor, Default
//	shreds a variant differently                  Source, Variant
type Origin struct {
	// Source is the index of the file's leaf column to read, or -1 for none.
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

// Variant describes a variant field. Its shredding layout decides how many columns it has.
type Variant struct {
	// Stored is the layout in the input file, or nil if the file lacks the field.
	Stored *shredding.Layout
	// Output is the layout in the output.
	Output *shredding.Layout
	// First is the index of the variant's first column in the output.
	First int
	// Levels are the levels of the variant's group in the output.
	Levels parquet.Levels

	stored *parquet.Node // the variant's group in the input file
	origin Origin        // of that group as a whole
}

// StoredLevels returns the levels of the variant's group in the file.
func (v *Variant) StoredLevels() parquet.Levels { return v.stored.Levels }

// Origins returns the origin of each column of the output schema s, for an input file. file is the result of Resolve for
// that file and the same table schema. constants holds the file's identity partition values by source field ID.
//
// It returns a parquet.UnsupportedError if a missing column has no valid value, or if the output requires a field that the
// file does not (RuleNullability).
func (s *Schema) Origins(file *Schema, constants map[int]any) ([]Origin, error) {
	// Both schemas must keep the same optional fields required. If the output keeps none, the file need not either.
	if !slices.Equal(s.tightened, file.tightened) {
		if len(s.tightened) > 0 {
			return nil, &parquet.UnsupportedError{Rule: RuleNullability}
		}
		file = file.loose // The same file, resolved without Keep.Required.
	}

	// The schemas list the same fields in the same order, but a variant may have another number of columns in each.
	origins := make([]Origin, 0, len(s.columns))
	inputs := file.columns
	for len(inputs) > 0 {
		input := inputs[0]
		output := s.columns[len(origins)]

		if output.variant != nil {
			width := input.variant.Output.Columns()
			origins = append(origins, variantOrigins(output.variant, inputs[:width])...)
			inputs = inputs[width:]
			continue
		}

		origin, err := originOf(output, input, file, constants)
		if err != nil {
			return nil, err
		}
		origins = append(origins, origin)
		inputs = inputs[1:]
	}
	return origins, nil
}

// originOf returns the origin of an output column that is not part of a variant. input is the same field's column in
// file, the schema of an input file.
func originOf(output, input Column, file *Schema, constants map[int]any) (Origin, error) {
	origin := input.origin

	hasValues := origin.Source >= 0 && origin.Ancestor == nil
	if hasValues {
		stored := file.stored[origin.Source]
		isSameType := stored.Type == output.Descriptor.Type && stored.Width() == output.Descriptor.Width()
		origin.Converted = !isSameType || origin.Conversion != parquet.Conversion{}
	}

	var err error
	if input.missing != nil {
		origin.Default, err = output.fillValue(*input.missing, constants)
	}
	return origin, err
}

// variantOrigins returns the origins of the columns of an output variant. inputs has the columns of the same variant in
// the schema of an input file.
func variantOrigins(output *Variant, inputs []Column) []Origin {
	input := inputs[0].variant

	// If the file has the layout of the output, each column is taken as it is. In the file's own schema, Output is the
	// same pointer as Stored if their layouts are equal.
	keepsLayout := input.Stored != nil && input.Stored == input.Output && input.Stored.Equal(output.Output)
	if keepsLayout {
		origins := make([]Origin, len(inputs))
		for i, c := range inputs {
			origins[i] = c.origin
		}
		return origins
	}

	// Otherwise all columns have one origin: the whole variant, which is shredded again, or null if the file lacks it.
	origin := input.origin
	if input.Stored != nil {
		origin.Variant = &Variant{Stored: input.Stored, Output: output.Output, First: output.First, Levels: output.Levels, stored: input.stored}
	}
	return slices.Repeat([]Origin{origin}, output.Output.Columns())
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

	if value == nil {
		if f.Required {
			return nil, &parquet.UnsupportedError{Rule: RuleRequired, Detail: f.Name}
		}
		return nil, nil
	}

	plain, fitsType := c.Encode(value)
	switch {
	case fitsType:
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
