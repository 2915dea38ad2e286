// Package shredding converts the columns of a variant from one shredding to another.
//
// A writer may store the frequent parts of a variant in typed columns, which can differ from file to
// file (VariantShredding.md in parquet-format). An output has one shredding, so the values of other inputs
// are assembled and shredded again. A value keeps its exact type: it moves to a typed column only if that
// has the same type.
package shredding

import (
	"reflect"
	"slices"

	"compactor/internal/parquet"
)

// RuleLayout applies to a variant whose columns do not follow the specification.
const RuleLayout parquet.Rule = "unsupported variant layout"

// Layout is the shredding of a variant. It is immutable.
type Layout struct {
	elements []parquet.SchemaElement // without field IDs
	root     *parquet.Node           // its levels are 0
	metadata *parquet.Node
	group    *group
	columns  int

	isComplete bool
}

// group is a pair of the columns value and typed_value, either of which may be absent. It holds the variant
// itself, a field of an object or an element of an array.
type group struct {
	name         string
	value, typed *parquet.Node

	// What typed holds.
	primitive primitive
	element   *group
	fields    []*group
}

// Unshredded returns the layout that has only metadata and a value.
func Unshredded() *Layout {
	layout, _ := Parse(groupNode("", parquet.Required, binaryNode("metadata", parquet.Required), binaryNode("value", parquet.Required)))
	return layout
}

func binaryNode(name string, r parquet.Repetition) *parquet.Node {
	return &parquet.Node{SchemaElement: &parquet.SchemaElement{Name: name, Repetition: &r, Type: new(parquet.ByteArray)}}
}

func groupNode(name string, r parquet.Repetition, children ...*parquet.Node) *parquet.Node {
	return &parquet.Node{SchemaElement: &parquet.SchemaElement{Name: name, Repetition: &r, NumChildren: int32(len(children))}, Children: children}
}

// Parse returns the layout of a variant's group. The error is a parquet.UnsupportedError.
func Parse(n *parquet.Node) (_ *Layout, err error) {
	l := &Layout{elements: appendElements(nil, n), isComplete: true}
	l.elements[0] = parquet.SchemaElement{NumChildren: n.NumChildren}
	if l.root, err = parquet.NewTree(l.elements); err != nil {
		return nil, err
	}

	l.columns = len(l.root.Leaves())
	l.metadata = childNamed(l.root, "metadata")
	l.group = l.parseGroup(l.root)
	if l.group == nil || !isBinary(l.metadata) {
		return nil, &parquet.UnsupportedError{Rule: RuleLayout, Detail: "column " + n.Name}
	}
	return l, nil
}

// appendElements appends a subtree in a form that does not depend on its writer.
func appendElements(out []parquet.SchemaElement, n *parquet.Node) []parquet.SchemaElement {
	el := parquet.SchemaElement{Name: n.Name, Type: n.Type, NumChildren: n.NumChildren, Repetition: new(parquet.Required), Logical: n.Annotation()}
	if n.Repetition != nil {
		el.Repetition = n.Repetition
	}
	if n.IsLeaf() && *n.Type == parquet.FixedLenByteArray {
		el.TypeLength = n.TypeLength
	}
	switch el.Logical.Kind {
	case parquet.LogicalDecimal:
		el.Converted = new(parquet.ConvertedDecimal)
		el.SetDecimal()
	case parquet.LogicalString:
		el.Converted = new(parquet.ConvertedUTF8)
	case parquet.LogicalList:
		el.Converted = new(parquet.ConvertedList)
	}

	out = append(out, el)
	for _, c := range n.Children {
		out = appendElements(out, c)
	}
	return out
}

func childNamed(n *parquet.Node, name string) *parquet.Node {
	if i := slices.IndexFunc(n.Children, func(c *parquet.Node) bool { return c.Name == name }); i >= 0 {
		return n.Children[i]
	}
	return nil
}

func isBinary(n *parquet.Node) bool {
	return n != nil && n.IsLeaf() && *n.Type == parquet.ByteArray && !n.IsRepeated()
}

// parseGroup returns nil if n is not a valid group.
func (l *Layout) parseGroup(n *parquet.Node) *group {
	g := &group{name: n.Name, value: childNamed(n, "value"), typed: childNamed(n, "typed_value")}
	known := slices.DeleteFunc([]*parquet.Node{g.value, g.typed}, func(c *parquet.Node) bool { return c == nil })
	if n == l.root {
		known = append(known, l.metadata)
	}
	isEmpty := g.value == nil && g.typed == nil
	hasInvalidValue := g.value != nil && !isBinary(g.value)
	if len(known) != len(n.Children) || isEmpty || hasInvalidValue {
		return nil
	}

	// The value must be able to hold whatever the typed column cannot, and only the root always has one.
	canBeAbsent := g.value != nil && (g.value.IsOptional() || (n == l.root && g.typed == nil))
	l.isComplete = l.isComplete && canBeAbsent && !n.IsOptional() && (g.typed == nil || g.typed.IsOptional())
	if g.typed != nil && (g.typed.IsRepeated() || !l.parseTyped(g)) {
		return nil
	}
	return g
}

func (l *Layout) parseTyped(g *group) (ok bool) {
	switch typed := g.typed; {
	case typed.IsLeaf():
		g.primitive, ok = primitiveOf(typed.SchemaElement)
		l.isComplete = l.isComplete && (g.primitive != decimal16 || *typed.Type == parquet.FixedLenByteArray)
		return ok
	case typed.Logical.Kind == parquet.LogicalList:
		list := typed.Children[0]
		if len(typed.Children) == 1 && list.IsRepeated() && len(list.Children) == 1 && !list.Children[0].IsRepeated() {
			g.element = l.parseGroup(list.Children[0])
		}
		return g.element != nil
	default:
		for _, c := range typed.Children {
			field := l.parseGroup(c)
			if field == nil || c.IsRepeated() || g.field(c.Name) != nil {
				return false
			}
			g.fields = append(g.fields, field)
		}
		return true
	}
}

// field returns the shredded field of an object with the given name, or nil.
func (g *group) field(name string) *group {
	if i := slices.IndexFunc(g.fields, func(f *group) bool { return f.name == name }); i >= 0 {
		return g.fields[i]
	}
	return nil
}

// Root returns the variant's group. It must not be modified.
func (l *Layout) Root() *parquet.Node { return l.root }

// Columns returns the number of leaf columns.
func (l *Layout) Columns() int { return l.columns }

// MetadataColumn returns the number of the metadata among the leaf columns.
func (l *Layout) MetadataColumn() int { return l.metadata.Column }

// IsComplete reports whether the layout can store every variant, which an output requires.
func (l *Layout) IsComplete() bool { return l.isComplete }

// IsShredded reports whether the layout has typed columns.
func (l *Layout) IsShredded() bool { return l.group.typed != nil }

// Equal reports whether two layouts have the same columns.
func (l *Layout) Equal(other *Layout) bool {
	return l == other || reflect.DeepEqual(l.elements, other.elements)
}
