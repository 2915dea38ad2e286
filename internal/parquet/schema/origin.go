package schema

import (
	"reflect"

	"compactor/internal/parquet"
)

// Origin describes how to produce an output column from an input file.
type Origin struct {
	// Source is the leaf column to read, -1 for none.
	Source int
	// Levels maps input definition levels to output definition levels. It is nil if they are equal.
	Levels []int16
	// Ancestor is the input's Column.Ancestor.
	Ancestor *parquet.Levels
	// Converted indicates that the values need conversion to the output's type.
	Converted bool
	// Default is the PLAIN value for a missing column, or nil for null.
	Default []byte
}

// IsMovable reports whether the column's pages are valid in the output without re-encoding.
func (o Origin) IsMovable() bool {
	return o.Source >= 0 && o.Levels == nil && o.Ancestor == nil && !o.Converted
}

// Origins returns the origin of each column of s in a file with the schema other. It returns a
// parquet.UnsupportedError if a field cannot be converted to the output's representation.
func (s *Schema) Origins(other *Schema) ([]Origin, error) {
	var out []Origin
	for i := range s.Fields {
		origins, err := s.Fields[i].origins(&other.Fields[i])
		if err != nil {
			return nil, err
		}
		out = append(out, origins...)
	}
	return out, nil
}

func (f *Field) origins(o *Field) ([]Origin, error) {
	incompatible := &parquet.UnsupportedError{Rule: RuleIncompatible, Detail: f.Elements[0].Name}
	identical := reflect.DeepEqual(f.Elements, o.Elements)
	if len(f.Elements) != len(o.Elements) || len(f.Columns) != len(o.Columns) {
		return nil, incompatible
	}

	var levels [][]int16
	if !identical {
		var ok bool
		if levels, ok = mapLevels(f.Elements, o.Elements); !ok {
			return nil, incompatible
		}
	}

	out := make([]Origin, 0, len(f.Columns))
	for i, c := range o.Columns {
		to := f.Columns[i].Descriptor
		origin := Origin{
			Source: c.Source, Ancestor: c.Ancestor,
			Converted: c.ConvertFrom != nil || c.Descriptor.Type != to.Type || c.Descriptor.TypeLength != to.TypeLength,
		}
		if !identical {
			origin.Levels = levels[i]
		}
		if c.defaulted {
			var err error
			if origin.Default, err = defaultValue(c.field, to); err != nil {
				return nil, err
			}
		}
		out = append(out, origin)
	}
	return out, nil
}

// mapLevels returns, for each leaf, the mapping from input to output definition levels. It returns
// false if the fields are incompatible. Only two differences are allowed: a required input may be
// optional in the output, and decimals may have different physical types.
func mapLevels(to, from []parquet.SchemaElement) ([][]int16, bool) {
	a, errA := buildSubtree(to)
	b, errB := buildSubtree(from)
	if errA != nil || errB != nil {
		return nil, false
	}
	var out [][]int16
	ok := mapNodeLevels(a, b, []int16{0}, &out)
	return out, ok
}

// mapNodeLevels walks both trees and appends each leaf's mapping to out. The levels argument is the
// parent's mapping.
func mapNodeLevels(to, from *node, levels []int16, out *[][]int16) bool {
	a, b := *to.element, *from.element
	if to.isLeaf() != from.isLeaf() || len(to.children) != len(from.children) || to.id() != from.id() {
		return false
	}
	if to.isLeaf() && a.Logical.Kind == parquet.LogicalDecimal && b.Logical == a.Logical {
		b.Type, b.TypeLength = a.Type, a.TypeLength
	}

	rep, inFile := to.repetition(), from.repetition()
	switch {
	case rep == inFile:
		if rep != parquet.Required {
			levels = append(levels[:len(levels):len(levels)], levels[len(levels)-1]+1)
		}
	case rep == parquet.Optional && inFile == parquet.Required:
		// A required field is defined whenever its parent is.
		levels = append(levels[:len(levels)-1:len(levels)-1], levels[len(levels)-1]+1)
		b.Repetition = a.Repetition
	default:
		return false
	}
	if !reflect.DeepEqual(a, b) {
		return false
	}

	if to.isLeaf() {
		if len(levels) == to.def+1 && levels[to.def] == int16(to.def) {
			levels = nil // identity mapping
		}
		*out = append(*out, levels)
		return true
	}
	for i := range to.children {
		if !mapNodeLevels(to.children[i], from.children[i], levels, out) {
			return false
		}
	}
	return true
}
