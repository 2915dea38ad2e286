// Package schema maps the fields of an Iceberg table to the columns of a Parquet file and
// determines their physical representation. Fields are matched by ID (Iceberg specification, Column
// Projection). A file without field IDs first gets them from the table's name mapping.
package schema

import (
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
)

// Reasons why a file's schema cannot be spliced.
const (
	RuleType         parquet.Rule = "unsupported column type"
	RulePhysical     parquet.Rule = "Parquet type does not match the Iceberg type"
	RuleNoIDs        parquet.Rule = "columns without field IDs"
	RuleDuplicateID  parquet.Rule = "duplicate field ID"
	RuleDefault      parquet.Rule = "unsupported default value for a missing column"
	RuleRequired     parquet.Rule = "required column is missing"
	RuleIncompatible parquet.Rule = "incompatible column representations across files"
)

// Column is a leaf of the table's schema.
type Column struct {
	ID         int
	Path       []string // in the output
	Descriptor parquet.ColumnDescriptor
	// Source is the number of the leaf column in the file, or -1 if there is none.
	Source int
	// ConvertFrom is the physical type in the file. It is set only if the values need conversion.
	ConvertFrom *parquet.Type
	// Ancestor is set for a missing nested column. It holds the levels of the innermost enclosing
	// group that the file has. Source is then another column of that group.
	Ancestor *parquet.Levels

	field iceberg.NestedField
	// defaulted is set if the initial default applies: the file lacks the field but not its parent.
	defaulted bool
}

// SourceType returns the column's physical type in the file, or false if the file lacks the column.
func (c Column) SourceType() (parquet.Type, bool) {
	switch {
	case c.Source < 0 || c.Ancestor != nil:
		return 0, false
	case c.ConvertFrom != nil:
		return *c.ConvertFrom, true
	default:
		return c.Descriptor.Type, true
	}
}

// Field is a top-level field of the table.
type Field struct {
	// Elements is the field's part of the output schema, in preorder. A field that the file lacks
	// has its default representation.
	Elements []parquet.SchemaElement
	Columns  []Column
}

// Schema describes how a file stores a table's fields, in table schema order.
type Schema struct {
	Fields []Field

	columns []Column                   // leaf columns of all fields
	stored  []parquet.ColumnDescriptor // leaf columns of the file
}

// Resolve maps the fields of sc to a file's columns. An error is a parquet.UnsupportedError or
// wraps parquet.ErrCorrupt.
func Resolve(sc *iceberg.Schema, footer *parquet.FileMetaData) (*Schema, error) {
	root, err := buildTree(footer.Schema)
	if err != nil {
		return nil, err
	}
	s := &Schema{}
	for _, field := range root.children {
		for _, leaf := range field.leaves() {
			s.stored = append(s.stored, parquet.ColumnDescriptor{Type: *leaf.element.Type, TypeLength: int(leaf.element.TypeLength), MaxDef: leaf.def, MaxRep: leaf.rep})
		}
	}
	if err := s.checkColumnCount(footer); err != nil {
		return nil, err
	}
	if err := root.checkChildIDs(); err != nil {
		return nil, err
	}

	for _, f := range sc.Fields() {
		var e emitter
		if n := root.child(f.ID); n != nil {
			err = e.emit(f, n, nil)
		} else {
			err = e.emitMissing(f, nil)
		}
		if err == nil {
			err = s.add(e.field)
		}
		if err != nil {
			return nil, err
		}
	}
	return s, nil
}

// add appends a field and computes the maximum levels of its columns.
func (s *Schema) add(f Field) error {
	n, err := buildSubtree(f.Elements)
	if err != nil {
		return err
	}
	for _, leaf := range n.leaves() {
		d := &f.Columns[leaf.column].Descriptor
		d.MaxDef, d.MaxRep = leaf.def, leaf.rep
	}
	s.Fields = append(s.Fields, f)
	s.columns = append(s.columns, f.Columns...)
	return nil
}

// checkColumnCount checks that each row group has one chunk per leaf column.
func (s *Schema) checkColumnCount(footer *parquet.FileMetaData) error {
	for i := range footer.RowGroups {
		if n := len(footer.RowGroups[i].Columns); n != len(s.stored) {
			return fmt.Errorf("%w: column count is %d in a row group but %d in the schema", parquet.ErrCorrupt, n, len(s.stored))
		}
	}
	return nil
}

// checkMissingField returns an UnsupportedError unless f can be filled with its initial default or
// with null (Iceberg specification, Column Projection).
func checkMissingField(f iceberg.NestedField) error {
	if f.InitialDefault == nil {
		if f.Required {
			return &parquet.UnsupportedError{Rule: RuleRequired, Detail: f.Name}
		}
		return nil
	}

	reprs := representationsOf(f.Type)
	if len(reprs) == 0 {
		return &parquet.UnsupportedError{Rule: RuleDefault, Detail: f.Name}
	}
	_, err := defaultValue(f, parquet.ColumnDescriptor{Type: reprs[0].typ, TypeLength: int(reprs[0].length)})
	return err
}

// Columns returns the leaf columns in output order. The caller must not modify them.
func (s *Schema) Columns() []Column { return s.columns }

// Stored returns the physical type and the levels of a leaf column of the file.
func (s *Schema) Stored(leaf int) parquet.ColumnDescriptor { return s.stored[leaf] }

// Elements returns the Parquet schema of an output file.
func (s *Schema) Elements() []parquet.SchemaElement {
	out := []parquet.SchemaElement{{Name: "table", NumChildren: int32(len(s.Fields))}}
	for _, f := range s.Fields {
		out = append(out, f.Elements...)
	}
	return out
}

// AsOptional returns a copy of s in which every field that is optional in sc is optional. Files
// that store such a field as required can be converted to it. See Origins.
func (s *Schema) AsOptional(sc *iceberg.Schema) (*Schema, error) {
	fields, err := iceberg.IndexByID(sc)
	if err != nil {
		return nil, fmt.Errorf("index schema: %w", err)
	}

	out := &Schema{stored: s.stored}
	for _, f := range s.Fields {
		optional := Field{Elements: slices.Clone(f.Elements), Columns: slices.Clone(f.Columns)}
		for i := range optional.Elements {
			e := &optional.Elements[i]
			if e.FieldID == nil || *e.Repetition != parquet.Required {
				continue
			}
			if field, known := fields[int(*e.FieldID)]; known && !field.Required {
				e.Repetition = new(parquet.Optional)
			}
		}
		if err := out.add(optional); err != nil {
			return nil, err
		}
	}
	return out, nil
}
