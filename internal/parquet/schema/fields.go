package schema

import (
	"slices"
	"strings"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
)

// emitter builds the output schema elements and leaf columns of one top-level field.
type emitter struct {
	field Field
	path  []string
}

// emitMissing emits a field that the file lacks. The ancestor is the innermost enclosing group that
// the file has, or nil for a top-level field.
func (e *emitter) emitMissing(f iceberg.NestedField, ancestor *node) error {
	if err := checkMissingField(f); err != nil {
		return err
	}
	err := e.emit(f, nil, ancestor)
	if n := len(e.field.Columns); f.InitialDefault != nil && n > 0 {
		e.field.Columns[n-1].defaulted = true // checkMissingField allows defaults only on primitives.
	}
	return err
}

// emit emits the field f, which the file stores as n. Names, annotations and struct field order
// come from the table. Physical types, repetition and nesting come from the file, because the pages
// depend on them. If n is nil, the field gets its default representation.
func (e *emitter) emit(f iceberg.NestedField, n, ancestor *node) error {
	rep := parquet.Optional
	if n != nil {
		rep = n.repetition()
	} else if f.Required {
		rep = parquet.Required
	}
	if rep == parquet.Repeated {
		return &parquet.UnsupportedError{Rule: RulePhysical, Detail: f.Name}
	}

	var fields []iceberg.NestedField
	el := parquet.SchemaElement{Name: f.Name, NumChildren: 1}
	middle := "" // the repeated group of a list or map
	switch t := f.Type.(type) {
	case *iceberg.StructType:
		fields, el.NumChildren = t.FieldList, int32(len(t.FieldList))
	case *iceberg.ListType:
		fields, middle = []iceberg.NestedField{t.ElementField()}, "list"
		el.Converted, el.Logical.Kind = new(parquet.ConvertedList), parquet.LogicalList
	case *iceberg.MapType:
		fields, middle = []iceberg.NestedField{t.KeyField(), t.ValueField()}, "key_value"
		el.Converted, el.Logical.Kind = new(parquet.ConvertedMap), parquet.LogicalMap
	default:
		return e.emitLeaf(f, rep, n, ancestor)
	}
	children, err := n.matchChildren(f, el.Logical.Kind, fields)
	if err != nil {
		return err
	}

	e.addElement(el, rep, f.ID)
	defer func(outer []string) { e.path = outer }(e.path)
	e.path = append(e.path, f.Name)
	if middle != "" {
		e.addElement(parquet.SchemaElement{Name: middle, NumChildren: int32(len(fields))}, parquet.Repeated, -1)
		e.path = append(e.path, middle)
	}

	for i, field := range fields {
		if n != nil && children[i] == nil {
			err = e.emitMissing(field, n)
		} else {
			err = e.emit(field, children[i], ancestor)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// matchChildren returns the node for each of fields, with nil for a field that the file lacks.
// Lists and maps must have the three-level structure of LogicalTypes.md. The legacy structures of
// its backward-compatibility rules are unsupported.
func (n *node) matchChildren(f iceberg.NestedField, kind parquet.LogicalKind, fields []iceberg.NestedField) ([]*node, error) {
	out := make([]*node, len(fields))
	unsupported := &parquet.UnsupportedError{Rule: RulePhysical, Detail: f.Name}
	switch {
	case n == nil && len(fields) == 0:
		return nil, &parquet.UnsupportedError{Rule: RuleType, Detail: f.Name}
	case n == nil:
		return out, nil
	case n.isLeaf() || len(fields) == 0 || (kind != parquet.LogicalNone && !n.isAnnotatedAs(kind)):
		return nil, unsupported
	case kind == parquet.LogicalNone:
		for i, field := range fields {
			out[i] = n.child(field.ID)
		}
		return out, n.checkChildIDs()
	}

	mid := n.children[0]
	legacy := kind == parquet.LogicalList && (mid.element.Name == "array" || strings.HasSuffix(mid.element.Name, "_tuple"))
	if legacy || len(n.children) != 1 || mid.isLeaf() || mid.repetition() != parquet.Repeated || len(mid.children) != len(fields) {
		return nil, unsupported
	}
	for i, field := range fields {
		if mid.children[i].id() != field.ID {
			return nil, unsupported
		}
	}
	return mid.children, nil
}

func (e *emitter) addElement(el parquet.SchemaElement, rep parquet.Repetition, id int) {
	el.Repetition = &rep
	if id >= 0 {
		el.FieldID = new(int32(id))
	}
	e.field.Elements = append(e.field.Elements, el)
}

// emitLeaf emits a primitive column.
func (e *emitter) emitLeaf(f iceberg.NestedField, rep parquet.Repetition, n, ancestor *node) error {
	c := Column{ID: f.ID, Source: -1, field: f, Path: append(slices.Clone(e.path), f.Name)}
	repr, stored, err := chooseRepresentation(f, n)
	if err != nil {
		return err
	}
	if n != nil {
		c.Source, c.ConvertFrom = n.column, stored
	} else if ancestor != nil {
		c.Source, c.Ancestor = ancestor.leaves()[0].column, &parquet.Levels{Def: ancestor.def, Rep: ancestor.rep}
	}

	decimal := repr.logical.Kind == parquet.LogicalDecimal
	c.Descriptor = parquet.ColumnDescriptor{Type: repr.typ, TypeLength: int(repr.length), SignedBytes: decimal && repr.typ >= parquet.ByteArray}
	el := parquet.SchemaElement{Name: f.Name, Type: &repr.typ, TypeLength: repr.length, Converted: repr.converted, Logical: repr.logical}
	if decimal {
		el.Precision, el.Scale = repr.logical.Precision, repr.logical.Scale
	}
	e.addElement(el, rep, f.ID)
	e.field.Columns = append(e.field.Columns, c)
	return nil
}
