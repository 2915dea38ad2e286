package shredding

import (
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/parquet/variant"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
)

// Columns holds the rows of a variant.
type Columns struct {
	Layout *Layout
	// Levels are those at which the variant's group is defined.
	Levels  parquet.Levels
	Vectors []*column.Vector // by leaf column of the layout
}

// Convert appends the rows of from to the vectors of to, whose layout must be complete. levels maps the
// definition levels above the variant as column.Transform does. An error wraps parquet.ErrCorrupt.
func Convert(from, to Columns, levels []int16) (err error) {
	defer func() {
		if p := recover(); p != nil { // A column is too short, or arrow-go met an invalid value.
			err = fmt.Errorf("%w: invalid variant: %v", parquet.ErrCorrupt, p)
		}
	}()

	r, w := &reader{Columns: from, next: make([]int, len(from.Vectors))}, writer{to}
	for metadata := from.Layout.metadata; r.next[metadata.Column] < from.Vectors[metadata.Column].Len(); {
		entry := r.peek(metadata)
		if entry.Def < from.Levels.Def {
			def, err := column.MapLevel(levels, entry.Def)
			if err != nil {
				return err
			}
			r.skip(from.Layout.root)
			w.addNulls(to.Layout.root, entry.Rep, def)
			continue
		}

		r.skip(metadata)
		value, err := r.assemble(entry.Value)
		if err == nil {
			to.Vectors[to.Layout.metadata.Column].AddValue(entry.Rep, value.Metadata().Bytes())
			err = w.addGroup(to.Layout.group, &value, entry.Rep)
		}
		if err != nil {
			return fmt.Errorf("%w: invalid variant: %w", parquet.ErrCorrupt, err)
		}
	}

	for i, v := range from.Vectors {
		if r.next[i] != v.Len() {
			return fmt.Errorf("%w: the columns of a variant have different lengths", parquet.ErrCorrupt)
		}
	}
	return nil
}

// reader assembles variants from their columns.
type reader struct {
	Columns

	next    []int // the first unread entry of each column
	builder *variant.Builder
	scratch []byte
}

// peek returns the next entry of the first column at or below n. At the end, its levels are zero.
func (r *reader) peek(n *parquet.Node) column.Entry {
	if v := r.Vectors[n.Column]; r.next[n.Column] < v.Len() {
		return v.Entry(r.next[n.Column])
	}
	return column.Entry{}
}

func (r *reader) isDefined(n *parquet.Node) bool {
	return n != nil && r.peek(n).Def >= r.Levels.Def+n.Def
}

// skip consumes the single entry that each column at or below an absent, empty or primitive node has.
func (r *reader) skip(n *parquet.Node) {
	if n == nil {
		return
	}
	if n.IsLeaf() {
		r.next[n.Column]++
	}
	for _, c := range n.Children {
		r.skip(c)
	}
}

//nolint:wrapcheck // Convert wraps the errors of arrow-go.
func (r *reader) assemble(encodedMetadata []byte) (variant.Value, error) {
	metadata, err := variant.NewMetadata(encodedMetadata)
	if err != nil {
		return variant.Value{}, err
	}

	// Existing names keep their IDs, so encoded values can be copied.
	r.builder = variant.NewBuilderFromMeta(metadata)
	if err := r.readGroup(r.Layout.group, metadata); err != nil {
		return variant.Value{}, err
	}
	return r.builder.Build()
}

// readGroup appends the value of a group, which is null if the group has none.
//
//nolint:wrapcheck // Convert wraps the errors of arrow-go.
func (r *reader) readGroup(g *group, metadata variant.Metadata) (err error) {
	encoded := []byte{null.header()}
	hasValue := r.isDefined(g.value)
	if hasValue {
		encoded = r.peek(g.value).Value
	}
	r.skip(g.value)

	switch {
	case !r.isDefined(g.typed):
		r.skip(g.typed)
		return r.builder.UnsafeAppendEncoded(encoded)
	case g.fields != nil && hasValue:
		others, err := variant.NewWithMetadata(metadata, encoded)
		if err != nil {
			return err
		}
		return r.readObject(g, others.Value().(variant.ObjectValue), metadata)
	case g.fields != nil:
		return r.readObject(g, variant.ObjectValue{}, metadata)
	case hasValue:
		return fmt.Errorf("%s has both a value and a typed value", g.name)
	case g.element != nil:
		return r.readArray(g, metadata)
	}

	if r.scratch, err = g.primitive.appendEncoded(r.scratch[:0], r.peek(g.typed).Value, g.typed.SchemaElement); err != nil {
		return err
	}
	r.skip(g.typed)
	return r.builder.UnsafeAppendEncoded(r.scratch)
}

//nolint:wrapcheck // Convert wraps the errors of arrow-go.
func (r *reader) readObject(g *group, others variant.ObjectValue, metadata variant.Metadata) error {
	var fields []variant.FieldEntry
	start := r.builder.Offset()
	for _, field := range g.fields {
		if !r.isDefined(field.value) && !r.isDefined(field.typed) {
			r.skip(field.value)
			r.skip(field.typed)
			continue
		}
		fields = append(fields, r.builder.NextField(start, field.name))
		if err := r.readGroup(field, metadata); err != nil {
			return err
		}
	}

	for name, value := range others.Values() {
		if g.field(name) != nil { // Readers disagree on which of the two counts.
			return fmt.Errorf("field %s is both shredded and not", name)
		}
		fields = append(fields, r.builder.NextField(start, name))
		if err := r.builder.UnsafeAppendEncoded(value.Bytes()); err != nil {
			return err
		}
	}
	return r.builder.FinishObject(start, fields)
}

//nolint:wrapcheck // Convert wraps the errors of arrow-go.
func (r *reader) readArray(g *group, metadata variant.Metadata) error {
	var offsets []int
	start := r.builder.Offset()
	list := g.typed.Children[0]
	if !r.isDefined(list) {
		r.skip(list)
		return r.builder.FinishArray(start, nil)
	}

	for more := true; more; more = r.peek(list).Rep >= r.Levels.Rep+list.Rep {
		offsets = append(offsets, r.builder.NextElement(start))
		if err := r.readGroup(g.element, metadata); err != nil {
			return err
		}
	}
	return r.builder.FinishArray(start, offsets)
}

// writer shreds variants into their columns.
type writer struct{ Columns }

// addNulls adds an entry without a value to each column at or below n.
func (w writer) addNulls(n *parquet.Node, rep, def int) {
	if n.IsLeaf() {
		w.Vectors[n.Column].AddNull(rep, def)
	}
	for _, c := range n.Children {
		w.addNulls(c, rep, def)
	}
}

// addAbsent records that an optional or repeated node is absent from its parent.
func (w writer) addAbsent(n *parquet.Node, rep int) { w.addNulls(n, rep, w.Levels.Def+n.Def-1) }

// addGroup adds a value, or nil for a field that an object lacks.
func (w writer) addGroup(g *group, v *variant.Value, rep int) (err error) {
	var untyped []byte
	switch {
	case v != nil && g.fields != nil && v.Type() == variant.Object:
		untyped, err = w.addObject(g, v, rep)
	case v != nil && g.element != nil && v.Type() == variant.Array:
		err = w.addArray(g, v.Value().(variant.ArrayValue), rep)
	case v != nil && w.tryPrimitive(g, v.Bytes(), rep):
	default:
		if v != nil {
			untyped = v.Bytes()
		}
		if g.typed != nil {
			w.addAbsent(g.typed, rep)
		}
	}

	if untyped == nil {
		w.addAbsent(g.value, rep)
	} else {
		w.Vectors[g.value.Column].AddValue(rep, untyped)
	}
	return err
}

// tryPrimitive adds a value to the typed column, and reports whether it has that column's type.
func (w writer) tryPrimitive(g *group, encoded []byte, rep int) bool {
	if g.typed == nil || !g.typed.IsLeaf() {
		return false
	}
	plain, fits := g.primitive.toPlain(encoded, g.typed.SchemaElement)
	if fits {
		w.Vectors[g.typed.Column].AddValue(rep, plain)
	}
	return fits
}

func (w writer) addArray(g *group, array variant.ArrayValue, rep int) error {
	list := g.typed.Children[0]
	if array.Len() == 0 {
		w.addAbsent(list, rep)
	}
	for element := range array.Values() {
		if err := w.addGroup(g.element, &element, rep); err != nil {
			return err
		}
		rep = w.Levels.Rep + list.Rep
	}
	return nil
}

// addObject adds the shredded fields of an object. It returns an object with the others, or nil.
//
//nolint:wrapcheck // Convert wraps the errors of arrow-go.
func (w writer) addObject(g *group, v *variant.Value, rep int) ([]byte, error) {
	var others *variant.Builder
	var fields []variant.FieldEntry
	shredded := make(map[string]*variant.Value, len(g.fields))
	object := v.Value().(variant.ObjectValue)
	for name, value := range object.Values() {
		if g.field(name) != nil {
			shredded[name] = &value
			continue
		}

		if others == nil {
			others = variant.NewBuilderFromMeta(v.Metadata())
		}
		fields = append(fields, others.NextField(0, name))
		if err := others.UnsafeAppendEncoded(value.Bytes()); err != nil {
			return nil, err
		}
	}

	// The iterator stops without an error at a field ID that the metadata lacks.
	if len(shredded)+len(fields) != int(object.NumElements()) {
		return nil, errors.New("an object has an unknown or repeated field")
	}

	for _, field := range g.fields {
		if err := w.addGroup(field, shredded[field.name], rep); err != nil {
			return nil, err
		}
	}
	if others == nil {
		return nil, nil
	}
	err := others.FinishObject(0, fields)
	return others.BuildWithoutMeta(), err
}
