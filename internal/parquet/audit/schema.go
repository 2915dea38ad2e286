package audit

import (
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/parquet-go/parquet-go/format"
)

// maxDepth limits the nesting of a schema, so that a level fits in a byte.
const maxDepth = 255

// node is an element of a file's schema.
type node struct {
	*element

	path     string
	children []*node
	def, rep uint8 // maximum levels, including this element
	leaf     int   // number of the first column at or below this element
	leaves   int   // number of those columns
	kind     kind  // of a leaf
}

func (f *File) buildTree() error {
	if len(f.footer.Schema) == 0 {
		return corruptf("the footer has no schema")
	}
	f.root = &node{element: &f.footer.Schema[0]}
	if _, err := f.addChildren(f.root, f.footer.Schema[1:], 0); err != nil {
		return err
	}

	f.hasOwnIDs = slices.ContainsFunc(f.footer.Schema[1:], func(e element) bool { return e.FieldID.Valid })
	if !f.hasOwnIDs {
		f.root.applyNameMapping(f.opts.NameMapping)
	}
	return nil
}

// addChildren consumes the descendants of parent and returns the remaining elements.
func (f *File) addChildren(parent *node, elements []element, depth int) (_ []element, err error) {
	for range parent.Children {
		if len(elements) == 0 || depth == maxDepth {
			return nil, corruptf("invalid schema")
		}
		n := &node{element: &elements[0], def: parent.def, rep: parent.rep, leaf: len(f.leaves)}
		n.completeLogicalType()
		n.path = strings.TrimPrefix(parent.path+"."+n.Name, ".")
		elements = elements[1:]
		if n.Repetition != format.Required {
			n.def++
		}
		if n.Repetition == format.Repeated {
			n.rep++
		}

		if n.isLeaf() {
			n.kind = kindOf(n.element)
			f.leaves = append(f.leaves, n)
		} else if elements, err = f.addChildren(n, elements, depth+1); err != nil {
			return nil, err
		}
		n.leaves = len(f.leaves) - n.leaf
		if n.leaves == 0 {
			return nil, corruptf("group %s has no columns", n.path)
		}
		parent.children = append(parent.children, n)
	}
	return elements, nil
}

func (n *node) isLeaf() bool { return n.Children == 0 && n.Type.Valid }

func (n *node) childWithID(id int) *node {
	return n.findChild(func(c *node) bool { return c.FieldID.Valid && int(c.FieldID.V) == id })
}

func (n *node) childNamed(name string) *node {
	return n.findChild(func(c *node) bool { return c.Name == name })
}

func (n *node) findChild(matches func(*node) bool) *node {
	if i := slices.IndexFunc(n.children, matches); i >= 0 {
		return n.children[i]
	}
	return nil
}

// repeatedChild returns the only child of a list or map, or nil if n is neither.
func (n *node) repeatedChild() *node {
	if len(n.children) != 1 || n.children[0].Repetition != format.Repeated {
		return nil
	}
	return n.children[0]
}

// listElement returns the element of a list, by the backward-compatibility rules of LogicalTypes.md.
func (n *node) listElement() *node {
	repeated := n.repeatedChild()
	if len(repeated.children) != 1 || repeated.repeatedChild() != nil || repeated.Name == "array" || repeated.Name == n.Name+"_tuple" {
		return repeated
	}
	return repeated.children[0]
}

func (n *node) isList() bool {
	_, annotated := n.Logical.Value.(*format.ListType)
	return annotated && n.repeatedChild() != nil
}

func (n *node) isMap() bool {
	_, annotated := n.Logical.Value.(*format.MapType)
	return annotated && n.repeatedChild() != nil && len(n.children[0].children) == 2
}

// applyNameMapping assigns field IDs to the descendants of n.
func (n *node) applyNameMapping(fields []iceberg.MappedField) {
	children := n.children
	names := []string(nil)
	switch {
	case n.isList():
		children = []*node{n.listElement()}
		names = []string{"element"}
	case n.isMap():
		children = n.children[0].children
		names = []string{"key", "value"}
	}

	for i, c := range children {
		name := c.Name
		if names != nil {
			name = names[i]
		}
		if at := slices.IndexFunc(fields, func(f iceberg.MappedField) bool { return slices.Contains(f.Names, name) }); at >= 0 && fields[at].FieldID != nil {
			c.FieldID.Set(int32(*fields[at].FieldID))
			c.applyNameMapping(fields[at].Fields)
		}
	}
}

// projection tells how a file stores a primitive or variant field of the table.
type projection struct {
	field iceberg.NestedField // with its qualified name
	// stored is the field's column or variant group. It is nil if the file lacks the field.
	stored *node
	// parent is the innermost enclosing group that the file has, if stored is nil. The root counts as one.
	parent *node
	// takesDefault is set if parent is the missing field's own parent.
	takesDefault bool
	// steps has the definition level at which each part of the field's path exists, whether it is optional
	// or not. Their number at a null therefore does not depend on the file.
	steps []uint8
}

// project returns the projections of fields, which are the children of parent.
func project(fields []iceberg.NestedField, parent *node, prefix string, steps []uint8) (out []projection, err error) {
	for _, field := range fields {
		n := parent.childWithID(field.ID)
		field.Name = prefix + field.Name
		if n == nil {
			out = append(out, projectMissing(field, projection{parent: parent, takesDefault: true, steps: steps})...)
			continue
		}

		projected, err := projectStored(field, n, steps)
		if err != nil {
			return nil, err
		}
		out = append(out, projected...)
	}
	return out, nil
}

func projectStored(field iceberg.NestedField, n *node, steps []uint8) (out []projection, err error) {
	steps = append(slices.Clip(steps), n.def)
	var inner []*node
	switch t := field.Type.(type) {
	case iceberg.UnknownType:
		return nil, nil
	case *iceberg.StructType:
		if !n.isLeaf() {
			return project(t.FieldList, n, field.Name+".", steps)
		}
	case *iceberg.ListType:
		if n.isList() {
			inner = []*node{n.listElement()}
		}
	case *iceberg.MapType:
		if n.isMap() {
			inner = n.children[0].children
		}
	default:
		if _, isVariant := t.(iceberg.VariantType); isVariant != n.isLeaf() {
			return []projection{{field: field, stored: n, steps: steps}}, nil
		}
	}
	if inner == nil {
		return nil, unsupportedf("column %s is not stored as %s", field.Name, field.Type.Type())
	}

	for i, child := range field.Type.(iceberg.NestedType).Fields() {
		child.Name = field.Name + "." + child.Name
		projected, err := projectStored(child, inner[i], append(steps, n.children[0].def))
		if err != nil {
			return nil, err
		}
		out = append(out, projected...)
	}
	return out, nil
}

func projectMissing(field iceberg.NestedField, p projection) (out []projection) {
	switch t := field.Type.(type) {
	case iceberg.UnknownType:
		return nil
	case iceberg.NestedType:
		p.takesDefault = false
		for _, child := range t.Fields() {
			child.Name = field.Name + "." + child.Name
			out = append(out, projectMissing(child, p)...)
		}
		return out
	default:
		p.field = field
		return []projection{p}
	}
}

// depth returns how many parts of the field's path exist at a definition level.
func (p *projection) depth(def uint8) (n int) {
	for n < len(p.steps) && p.steps[n] <= def {
		n++
	}
	return n
}
