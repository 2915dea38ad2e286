package parquet

import "fmt"

// maxDepth limits the nesting depth of a schema.
const maxDepth = 64

// Node is an element of a schema tree.
type Node struct {
	*SchemaElement
	Levels // the maximum levels, including this element

	Children []*Node
	Column   int // number of the first leaf column at or below this element
}

// NewTree converts a flattened schema to a tree and returns its root. The nodes point into elements.
func NewTree(elements []SchemaElement) (*Node, error) {
	if len(elements) == 0 {
		return nil, fmt.Errorf("%w: empty schema", ErrCorrupt)
	}

	root := &Node{SchemaElement: &elements[0]}
	b := treeBuilder{rest: elements[1:]}
	if err := b.readChildren(root, maxDepth); err != nil {
		return nil, err
	}
	if len(b.rest) > 0 {
		return nil, fmt.Errorf("%w: schema has elements outside its root (%d)", ErrCorrupt, len(b.rest))
	}
	return root, nil
}

// IsLeaf reports whether the element is a column.
func (e *SchemaElement) IsLeaf() bool { return e.Type != nil && e.NumChildren == 0 }

// IsOptional reports whether the element can be null.
func (e *SchemaElement) IsOptional() bool { return e.Repetition != nil && *e.Repetition == Optional }

// IsRepeated reports whether the element can occur any number of times.
func (e *SchemaElement) IsRepeated() bool { return e.Repetition != nil && *e.Repetition == Repeated }

// Descriptor describes a leaf with the given maximum levels.
func (e *SchemaElement) Descriptor(levels Levels) ColumnDescriptor {
	kind := e.Annotation().Kind
	return ColumnDescriptor{
		Type: *e.Type, TypeLength: int(e.TypeLength), MaxDef: levels.Def, MaxRep: levels.Rep,
		SignedBytes: kind == LogicalDecimal && *e.Type >= ByteArray,
		Unordered:   kind == LogicalGeometry || kind == LogicalGeography, Planar: kind == LogicalGeometry,
	}
}

// Leaves returns the columns at or below n.
func (n *Node) Leaves() (out []*Node) {
	if n.IsLeaf() {
		return []*Node{n}
	}
	for _, c := range n.Children {
		out = append(out, c.Leaves()...)
	}
	return out
}

type treeBuilder struct {
	rest   []SchemaElement
	leaves int
}

func (b *treeBuilder) readChildren(parent *Node, depth int) error {
	if depth == 0 {
		return fmt.Errorf("%w: schema is nested too deeply", ErrCorrupt)
	}
	for range parent.NumChildren {
		if len(b.rest) == 0 {
			return fmt.Errorf("%w: truncated schema", ErrCorrupt)
		}
		n := &Node{SchemaElement: &b.rest[0], Levels: parent.Levels, Column: b.leaves}
		b.rest = b.rest[1:]
		parent.Children = append(parent.Children, n)

		switch {
		case n.IsRepeated():
			n.Def++
			n.Rep++
		case n.IsOptional():
			n.Def++
		case n.Repetition != nil && *n.Repetition != Required:
			return fmt.Errorf("%w: invalid repetition type %d", ErrCorrupt, *n.Repetition)
		}

		switch {
		case n.IsLeaf() && (*n.Type < Boolean || *n.Type > FixedLenByteArray || (*n.Type == FixedLenByteArray && n.TypeLength <= 0)):
			return fmt.Errorf("%w: column %s has an invalid physical type", ErrCorrupt, n.Name)
		case n.IsLeaf():
			b.leaves++
		case n.Type != nil:
			return fmt.Errorf("%w: primitive schema element has children", ErrCorrupt)
		case n.NumChildren <= 0:
			return fmt.Errorf("%w: schema group has no children", ErrCorrupt)
		default:
			if err := b.readChildren(n, depth-1); err != nil {
				return err
			}
		}
	}
	return nil
}
