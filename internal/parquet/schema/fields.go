package schema

import (
	"cmp"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
	"compactor/internal/parquet/shredding"
)

// place is a position in the output schema, together with its counterpart in the file.
type place struct {
	path     []string
	def, rep int // maximum levels in the output
	// levels maps the definition levels of the file to those of the output, down to the innermost group
	// that the file has. An element is negative for a null that the table does not allow.
	levels []int16

	// isMissing is set below that group, which is ancestor unless it is the root.
	isMissing bool
	ancestor  *parquet.Node
}

// enter returns the place of a child. The file stores it with the repetition stored, unless p.isMissing.
func (p place) enter(name string, output, stored parquet.Repetition) place {
	p.path = append(slices.Clip(p.path), name)
	if output != parquet.Required {
		p.def++
	}
	if output == parquet.Repeated {
		p.rep++
	}
	if p.isMissing {
		return p
	}

	// A required child is defined whenever its parent is.
	p.levels = slices.Clone(p.levels)
	switch last := len(p.levels) - 1; {
	case stored == parquet.Required:
		p.levels[last] = int16(p.def)
	case output == parquet.Required:
		p.levels = append(p.levels[:last], -1, int16(p.def))
	default:
		p.levels = append(p.levels, int16(p.def))
	}
	return p
}

// origin returns the origin of a column at p that the file stores as leaf, or lacks.
func (p place) origin(leaf *parquet.Node) Origin {
	o := Origin{Source: -1, Levels: p.levels}
	switch {
	case !p.isMissing:
		o.Source = leaf.Column
	case p.ancestor != nil:
		o.Source = p.ancestor.Column
		o.Ancestor = &p.ancestor.Levels
	}

	for i, level := range p.levels {
		if int(level) != i {
			return o
		}
	}
	o.Levels = nil
	return o
}

// addFields adds the fields of a struct that the file stores as parent, and returns how many it added.
// Names, annotations and order come from the table. Physical types come from the file, so that its pages can
// be moved.
func (s *Schema) addFields(fields []iceberg.NestedField, parent *parquet.Node, at place) (added int32, err error) {
	if !at.isMissing {
		if err := checkChildIDs(parent); err != nil {
			return 0, err
		}
	}

	for _, f := range fields {
		if _, isUnknown := f.Type.(iceberg.UnknownType); isUnknown { // Files do not store it.
			continue
		}
		added++
		if n := childWithID(parent, f.ID); n == nil && !at.isMissing {
			err = s.addMissing(f, parent, at)
		} else if n != nil && n.IsRepeated() {
			err = mismatchError(f)
		} else {
			err = s.addField(f, n, at)
		}
		if err != nil {
			return 0, err
		}
	}
	return added, nil
}

// addMissing adds a field that the file lacks, although it has the parent.
func (s *Schema) addMissing(f iceberg.NestedField, parent *parquet.Node, at place) error {
	at.isMissing = true
	if len(at.path) > 0 {
		at.ancestor = parent
	}
	if err := s.addField(f, nil, at); err != nil {
		return err
	}

	switch _, isNested := f.Type.(iceberg.NestedType); {
	case !isNested && !f.Type.Equals(iceberg.VariantType{}):
		s.columns[len(s.columns)-1].missing = &f // Origins determines its value.
	case f.InitialDefault != nil:
		return defaultError(f)
	case f.Required:
		return &parquet.UnsupportedError{Rule: RuleRequired, Detail: f.Name}
	}
	return nil
}

// addField adds the field f, which the file stores as n, or lacks if that is nil.
func (s *Schema) addField(f iceberg.NestedField, n *parquet.Node, at place) (err error) {
	el := parquet.SchemaElement{Name: f.Name, Repetition: new(parquet.Optional), FieldID: new(int32(f.ID))}

	// The element of a two-level list is the repeated node itself.
	stored := parquet.Required
	if n != nil && n.IsOptional() {
		stored = parquet.Optional
	}
	if !f.Required && s.keep.Required && n != nil && stored == parquet.Required {
		f.Required = true
		s.tightened = append(s.tightened, f.ID)
	}
	if f.Required {
		el.Repetition = new(parquet.Required)
	}
	at = at.enter(f.Name, *el.Repetition, stored)

	switch t := f.Type.(type) {
	case iceberg.VariantType:
		return s.addVariant(f, el, n, at)
	case *iceberg.ListType:
		el.Converted = new(parquet.ConvertedList)
		el.Logical.Kind = parquet.LogicalList
		return s.addRepeated(f, el, n, at)
	case *iceberg.MapType:
		el.Converted = new(parquet.ConvertedMap)
		el.Logical.Kind = parquet.LogicalMap
		return s.addRepeated(f, el, n, at)
	case *iceberg.StructType:
		if n != nil && n.IsLeaf() {
			return mismatchError(f)
		}
		i := len(s.elements)
		s.elements = append(s.elements, el)
		children, err := s.addFields(t.FieldList, n, at)
		s.elements[i].NumChildren = children
		if children == 0 && err == nil {
			return &parquet.UnsupportedError{Rule: RuleType, Detail: f.Name + " has no columns"}
		}
		return err
	default:
		return s.addPrimitive(f, el, n, at)
	}
}

func mismatchError(f iceberg.NestedField) error {
	return &parquet.UnsupportedError{Rule: RulePhysical, Detail: "column " + f.Name + " is not stored as " + f.Type.Type()}
}

// addRepeated adds a list or a map with the three levels of LogicalTypes.md.
func (s *Schema) addRepeated(f iceberg.NestedField, el parquet.SchemaElement, n *parquet.Node, at place) error {
	fields := f.Type.(iceberg.NestedType).Fields()
	children := make([]*parquet.Node, len(fields))
	if n != nil {
		children = repeatedChildren(n)
		hasOtherID := func(c *parquet.Node, f iceberg.NestedField) bool { return c.FieldID != nil && int(*c.FieldID) != f.ID }
		if n.Annotation().Kind != el.Logical.Kind || len(children) != len(fields) || hasOtherID(children[0], fields[0]) {
			return mismatchError(f)
		}
	}

	middle := parquet.SchemaElement{Name: "list", Repetition: new(parquet.Repeated), NumChildren: int32(len(fields))}
	el.NumChildren = 1
	if el.Logical.Kind == parquet.LogicalMap {
		middle.Name = "key_value"
	}
	s.elements = append(s.elements, el, middle)

	for i, field := range fields {
		if err := s.addField(field, children[i], at.enter(middle.Name, parquet.Repeated, parquet.Repeated)); err != nil {
			return err
		}
	}
	return nil
}

// repeatedChildren returns the element of a list or the key and value of a map, and otherwise nil. It
// follows the backward-compatibility rules of LogicalTypes.md.
func repeatedChildren(n *parquet.Node) []*parquet.Node {
	if len(n.Children) != 1 || !n.Children[0].IsRepeated() {
		return nil
	}

	middle := n.Children[0]
	hasRepeatedChild := slices.ContainsFunc(middle.Children, (*parquet.Node).IsRepeated)
	switch n.Annotation().Kind {
	case parquet.LogicalList:
		isTuple := strings.TrimSuffix(middle.Name, "_tuple") == n.Name && middle.Name != n.Name
		if len(middle.Children) != 1 || hasRepeatedChild || middle.Name == "array" || isTuple {
			return n.Children
		}
		return middle.Children
	case parquet.LogicalMap:
		if !hasRepeatedChild {
			return middle.Children
		}
	}
	return nil
}

func (s *Schema) addPrimitive(f iceberg.NestedField, el parquet.SchemaElement, n *parquet.Node, at place) error {
	repr, conversion, err := chooseRepresentation(f, n)
	if err != nil {
		return err
	}

	el.Type = &repr.typ
	el.TypeLength = repr.length
	el.Converted = repr.converted
	el.Logical = repr.logical
	el.SetDecimal()
	c := Column{ID: f.ID, Type: f.Type, Path: at.path, Descriptor: el.Descriptor(parquet.Levels{Def: at.def, Rep: at.rep}), origin: at.origin(n)}
	c.origin.Conversion = conversion
	s.elements = append(s.elements, el)
	s.columns = append(s.columns, c)
	return nil
}

// addVariant adds a variant. It is unshredded unless Keep.Shredding has a layout for it.
func (s *Schema) addVariant(f iceberg.NestedField, el parquet.SchemaElement, n *parquet.Node, at place) (err error) {
	layout := cmp.Or(s.keep.Shredding[f.ID], shredding.Unshredded())
	v := &Variant{Output: layout, First: len(s.columns), Levels: parquet.Levels{Def: at.def, Rep: at.rep}, origin: at.origin(n)}
	if n != nil {
		if v.Stored, err = shredding.Parse(n); err != nil {
			return err
		}
		v.stored = n
		if v.Stored.Equal(v.Output) {
			v.Output = v.Stored
		}
	}

	root := v.Output.Root()
	el.NumChildren = root.NumChildren
	el.Logical = parquet.LogicalType{Kind: parquet.LogicalVariant, Version: 1}
	s.elements = append(s.elements, el)
	s.addVariantChildren(v, root, at)

	// Iceberg Java takes the counts of a variant from its metadata.
	counted := &s.columns[v.First+v.Output.MetadataColumn()]
	counted.ID = f.ID
	counted.Type = f.Type
	return nil
}

func (s *Schema) addVariantChildren(v *Variant, group *parquet.Node, at place) {
	for _, n := range group.Children {
		s.elements = append(s.elements, *n.SchemaElement)
		inner := at.enter(n.Name, *n.Repetition, *n.Repetition)
		if !n.IsLeaf() {
			s.addVariantChildren(v, n, inner)
			continue
		}

		c := Column{ID: -1, Path: inner.path, Descriptor: n.Descriptor(parquet.Levels{Def: inner.def, Rep: inner.rep}), variant: v}
		c.origin = inner.origin(&parquet.Node{Column: v.origin.Source + n.Column})
		s.columns = append(s.columns, c)
	}
}
