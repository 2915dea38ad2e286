package schema

import (
	"math"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
)

// ApplyNameMapping assigns field IDs from a name mapping (Iceberg specification, Column
// Projection). It does nothing if the file has any field ID.
//
// Every column must match exactly one mapped field. A rewrite would drop an unmapped column that a
// later mapping could still expose. An error is a parquet.UnsupportedError or wraps
// parquet.ErrCorrupt.
func ApplyNameMapping(footer *parquet.FileMetaData, names iceberg.NameMapping) error {
	for i := 1; i < len(footer.Schema); i++ {
		if footer.Schema[i].FieldID != nil {
			return nil
		}
	}

	root, err := buildTree(footer.Schema)
	if err != nil {
		return err
	}
	return root.assignChildIDs(names)
}

// assignChildIDs assigns field IDs to the children of a struct.
func (n *node) assignChildIDs(fields []iceberg.MappedField) error {
	for _, c := range n.children {
		if err := c.assignID(fields, c.element.Name); err != nil {
			return err
		}
	}
	return nil
}

// assignID gives n the ID that is mapped to name, and recurses into its children. Name mappings
// always use "element", "key" and "value" in lists and maps, regardless of the names in the file.
func (n *node) assignID(fields []iceberg.MappedField, name string) error {
	unmapped := &parquet.UnsupportedError{Rule: RuleNoIDs, Detail: n.element.Name}
	named := func(f iceberg.MappedField) bool { return slices.Contains(f.Names, name) }
	at := slices.IndexFunc(fields, named)
	if at < 0 || slices.ContainsFunc(fields[at+1:], named) {
		return unmapped
	}
	field := fields[at]
	if id := field.ID(); id < 0 || id > math.MaxInt32 {
		return unmapped
	}
	n.element.FieldID = new(int32(field.ID()))

	inner := n.children
	if len(inner) == 1 && inner[0].repetition() == parquet.Repeated {
		inner = inner[0].children
	}
	switch {
	case n.isAnnotatedAs(parquet.LogicalList) && len(inner) == 1:
		return inner[0].assignID(field.Fields, "element")
	case n.isAnnotatedAs(parquet.LogicalMap) && len(inner) == 2:
		if err := inner[0].assignID(field.Fields, "key"); err != nil {
			return err
		}
		return inner[1].assignID(field.Fields, "value")
	default:
		return n.assignChildIDs(field.Fields)
	}
}
