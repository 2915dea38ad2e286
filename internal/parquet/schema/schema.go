// Package schema maps the fields of an Iceberg table to the columns of a Parquet file and
// determines their physical representation. Fields are matched by ID (Iceberg specification, Column
// Projection). A file without field IDs first gets them from the table's name mapping.
package schema

import (
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
	"compactor/internal/parquet/shredding"
)

// Reasons why a file's schema is unsupported.
const (
	RuleType        parquet.Rule = "unsupported column type"
	RulePhysical    parquet.Rule = "Parquet type does not match the Iceberg type"
	RuleNoIDs       parquet.Rule = "a column has no field ID, and no name mapping assigns one"
	RuleUnmapped    parquet.Rule = "the name mapping lacks a column"
	RuleOtherCase   parquet.Rule = "the name mapping has a column only in another letter case"
	RuleDuplicateID parquet.Rule = "duplicate field ID"
	RuleDefault     parquet.Rule = "a missing column cannot be filled in"
	RuleRequired    parquet.Rule = "required column is missing"
)

// Column is a leaf of the output.
type Column struct {
	// ID and Type are those of the table's field. Of the columns of a variant, only the metadata has them.
	// The others have -1 and nil.
	ID         int
	Type       iceberg.Type
	Path       []string
	Descriptor parquet.ColumnDescriptor

	origin  Origin               // in the file that the schema was resolved for
	missing *iceberg.NestedField // set if that file lacks the field but not its parent
	variant *Variant
}

// Name returns the path of the column, for messages.
func (c Column) Name() string { return strings.Join(c.Path, ".") }

// Variant returns the variant that the column belongs to, or nil.
func (c Column) Variant() *Variant { return c.variant }

// Schema describes how a file stores a table's fields. It is also the schema of an output that takes
// the pages of that file with as few changes as possible.
type Schema struct {
	keep Keep
	// tightened lists the optional fields that are required in the output. If there are any, loose is the
	// same file's schema without that.
	tightened []int
	loose     *Schema

	elements []parquet.SchemaElement // of the output, in preorder
	columns  []Column
	stored   []parquet.ColumnDescriptor // leaf columns of the file
	sources  []int
}

// New returns the schema of an output with the default representation of each field.
func New(sc *iceberg.Schema) (*Schema, error) {
	s := &Schema{}
	return s, s.addRoot(sc, nil)
}

// Keep selects what an output adopts from its inputs in addition to physical types, so that pages can be moved.
type Keep struct {
	// Required keeps an optional field required. Spark stores the non-null columns of a query that way.
	Required bool
	// Shredding has the complete layouts of the variants that the output shreds, by field ID.
	Shredding map[int]*shredding.Layout
}

// Resolve maps the fields of sc to a file's columns. An error is a parquet.UnsupportedError or
// wraps parquet.ErrCorrupt.
func Resolve(sc *iceberg.Schema, footer *parquet.FileMetaData, keep Keep) (*Schema, error) {
	root, err := parquet.NewTree(footer.Schema)
	if err != nil {
		return nil, err
	}
	if err := checkUniqueIDs(footer.Schema[1:]); err != nil {
		return nil, err
	}

	s := &Schema{keep: keep}
	for _, leaf := range root.Leaves() {
		s.stored = append(s.stored, leaf.Descriptor(leaf.Levels))
	}
	if err := s.checkColumnCount(footer); err != nil {
		return nil, err
	}
	if err := s.addRoot(sc, root); err != nil {
		return nil, err
	}

	for _, c := range s.columns {
		if v := c.variant; v != nil && v.Stored != nil {
			for i := range v.Stored.Columns() {
				s.sources = append(s.sources, v.origin.Source+i)
			}
		} else if c.origin.Source >= 0 {
			s.sources = append(s.sources, c.origin.Source)
		}
	}
	slices.Sort(s.sources)
	s.sources = slices.Compact(s.sources)
	if len(s.tightened) > 0 {
		s.loose, err = Resolve(sc, footer, Keep{Shredding: keep.Shredding})
	}
	return s, err
}

func (s *Schema) addRoot(sc *iceberg.Schema, root *parquet.Node) error {
	s.elements = []parquet.SchemaElement{{Name: "table"}}
	children, err := s.addFields(sc.Fields(), root, place{levels: []int16{0}, isMissing: root == nil})
	s.elements[0].NumChildren = children
	return err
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

func checkUniqueIDs(elements []parquet.SchemaElement) error {
	names := make(map[int32]string)
	for _, e := range elements {
		if e.FieldID == nil || *e.FieldID < 0 {
			continue
		}
		if other, duplicate := names[*e.FieldID]; duplicate {
			return &parquet.UnsupportedError{Rule: RuleDuplicateID, Detail: fmt.Sprintf("columns %s and %s have %d", other, e.Name, *e.FieldID)}
		}
		names[*e.FieldID] = e.Name
	}
	return nil
}

// checkChildIDs returns an UnsupportedError unless every child has a field ID. A child without an ID
// would be mistaken for a dropped column.
func checkChildIDs(n *parquet.Node) error {
	for _, c := range n.Children {
		if c.FieldID == nil || *c.FieldID < 0 {
			return &parquet.UnsupportedError{Rule: RuleNoIDs, Detail: c.Name}
		}
	}
	return nil
}

// childWithID returns nil if there is no such child, or if n is nil.
func childWithID(n *parquet.Node, id int) *parquet.Node {
	if n == nil {
		return nil
	}
	if i := slices.IndexFunc(n.Children, func(c *parquet.Node) bool { return c.FieldID != nil && int(*c.FieldID) == id }); i >= 0 {
		return n.Children[i]
	}
	return nil
}

// Columns returns the leaf columns in output order. The caller must not modify them.
func (s *Schema) Columns() []Column { return s.columns }

// Elements returns the Parquet schema of an output file. The caller must not modify it.
func (s *Schema) Elements() []parquet.SchemaElement { return s.elements }

// Sources returns the numbers of the file's leaf columns that the table's fields need, in order.
func (s *Schema) Sources() []int { return s.sources }

// Stored returns the physical type and the levels of a leaf column of the file.
func (s *Schema) Stored(leaf int) parquet.ColumnDescriptor { return s.stored[leaf] }
