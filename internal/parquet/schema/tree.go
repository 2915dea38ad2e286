package schema

import (
	"fmt"

	"compactor/internal/parquet"
)

// maxDepth limits the nesting depth of a schema.
const maxDepth = 64

// node is an element of a Parquet schema tree.
type node struct {
	element  *parquet.SchemaElement
	children []*node
	column   int // leaf column number, or -1 for a group
	def, rep int // maximum levels, including this element
}

func (n *node) isLeaf() bool { return n.element.Type != nil }

func (n *node) id() int {
	if n.element.FieldID == nil {
		return -1
	}
	return int(*n.element.FieldID)
}

func (n *node) repetition() parquet.Repetition {
	if n.element.Repetition == nil {
		return parquet.Required
	}
	return *n.element.Repetition
}

// child returns the child with the given field ID, or nil.
func (n *node) child(id int) *node {
	for _, c := range n.children {
		if c.id() == id {
			return c
		}
	}
	return nil
}

// checkChildIDs returns an UnsupportedError unless every child has a unique field ID. A child
// without an ID would be mistaken for a dropped column.
func (n *node) checkChildIDs() error {
	seen := make(map[int]bool)
	for _, c := range n.children {
		if c.id() < 0 || seen[c.id()] {
			return &parquet.UnsupportedError{Rule: RuleNoIDs, Detail: c.element.Name}
		}
		seen[c.id()] = true
	}
	return nil
}

// buildTree converts a flattened schema to a tree and returns its root. Field IDs
// must be unique across the entire schema.
func buildTree(elements []parquet.SchemaElement) (*node, error) {
	b := treeBuilder{elements: elements, ids: make(map[int]bool)}
	if len(elements) == 0 {
		return nil, fmt.Errorf("%w: empty schema", parquet.ErrCorrupt)
	}

	root := &node{element: &elements[0], column: -1}
	b.pos = 1
	if err := b.readChildren(root, maxDepth); err != nil {
		return nil, err
	}
	if b.pos != len(elements) {
		return nil, fmt.Errorf("%w: schema has elements outside its root (%d)", parquet.ErrCorrupt, len(elements)-b.pos)
	}
	return root, nil
}

// buildSubtree converts the elements of a single field to a tree.
func buildSubtree(elements []parquet.SchemaElement) (*node, error) {
	root, err := buildTree(append([]parquet.SchemaElement{{NumChildren: 1}}, elements...))
	if err != nil {
		return nil, err
	}
	return root.children[0], nil
}

// leaves returns the leaf columns of the subtree rooted at n.
func (n *node) leaves() (out []*node) {
	if n.isLeaf() {
		return []*node{n}
	}
	for _, c := range n.children {
		out = append(out, c.leaves()...)
	}
	return out
}

type treeBuilder struct {
	elements    []parquet.SchemaElement
	pos, leaves int
	ids         map[int]bool
}

func (b *treeBuilder) readChildren(parent *node, depth int) error {
	if depth == 0 {
		return fmt.Errorf("%w: schema is nested too deeply", parquet.ErrCorrupt)
	}
	for range parent.element.NumChildren {
		if b.pos >= len(b.elements) {
			return fmt.Errorf("%w: truncated schema", parquet.ErrCorrupt)
		}
		n := &node{element: &b.elements[b.pos], column: -1, def: parent.def, rep: parent.rep}
		b.pos++
		if id := n.id(); id >= 0 && b.ids[id] {
			return &parquet.UnsupportedError{Rule: RuleDuplicateID, Detail: n.element.Name}
		}
		b.ids[n.id()] = true

		switch n.repetition() {
		case parquet.Required:
		case parquet.Optional:
			n.def++
		case parquet.Repeated:
			n.def++
			n.rep++
		default:
			return fmt.Errorf("%w: invalid repetition type %d", parquet.ErrCorrupt, n.repetition())
		}

		parent.children = append(parent.children, n)
		if n.isLeaf() {
			n.column = b.leaves
			b.leaves++
			if n.element.NumChildren > 0 {
				return fmt.Errorf("%w: primitive schema element has children", parquet.ErrCorrupt)
			}
			continue
		}
		if n.element.NumChildren <= 0 {
			return fmt.Errorf("%w: schema group has no children", parquet.ErrCorrupt)
		}
		if err := b.readChildren(n, depth-1); err != nil {
			return err
		}
	}
	return nil
}

// isAnnotatedAs reports whether a group is annotated as kind, which must be LIST or MAP.
func (n *node) isAnnotatedAs(kind parquet.LogicalKind) bool {
	switch {
	case n.element.Logical.Kind == kind:
		return true
	case kind == parquet.LogicalList:
		return hasConvertedType(n, parquet.ConvertedList)
	default:
		return hasConvertedType(n, parquet.ConvertedMap) || hasConvertedType(n, parquet.ConvertedMapKeyValue)
	}
}

func hasConvertedType(n *node, converted int32) bool {
	return n.element.Converted != nil && *n.element.Converted == converted
}
