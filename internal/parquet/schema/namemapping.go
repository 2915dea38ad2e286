package schema

import (
	"cmp"
	"math"
	"slices"
	"strings"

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

	root, err := parquet.NewTree(footer.Schema)
	if err != nil {
		return err
	}
	return assignChildIDs(root, names)
}

// assignChildIDs assigns field IDs to the children of a struct.
func assignChildIDs(n *parquet.Node, fields []iceberg.MappedField) error {
	for _, c := range n.Children {
		if err := assignID(c, fields, c.Name); err != nil {
			return err
		}
	}
	return nil
}

// assignID gives n the ID that is mapped to name, and recurses into its children. Name mappings
// always use "element", "key" and "value" in lists and maps, regardless of the names in the file.
func assignID(n *parquet.Node, fields []iceberg.MappedField, name string) error {
	noID := &parquet.UnsupportedError{Rule: RuleNoIDs, Detail: n.Name}
	named := func(f iceberg.MappedField) bool { return slices.Contains(f.Names, name) }
	at := slices.IndexFunc(fields, named)
	if at < 0 {
		return &parquet.UnsupportedError{Rule: ruleForUnmapped(fields, name), Detail: n.Name}
	}
	if slices.ContainsFunc(fields[at+1:], named) {
		return noID
	}
	field := fields[at]
	if id := field.ID(); id < 0 || id > math.MaxInt32 {
		return noID
	}
	n.FieldID = new(int32(field.ID()))

	switch inner := repeatedChildren(n); {
	case len(inner) == 1 && n.Annotation().Kind == parquet.LogicalList:
		return assignID(inner[0], field.Fields, "element")
	case len(inner) == 2:
		return cmp.Or(assignID(inner[0], field.Fields, "key"), assignID(inner[1], field.Fields, "value"))
	case len(field.Fields) == 0 && slices.ContainsFunc(n.Children, func(c *parquet.Node) bool { return c.Name == "metadata" }):
		return nil // The columns of a variant have no IDs.
	default:
		return assignChildIDs(n, field.Fields)
	}
}

// ruleForUnmapped returns the rule for a name that none of the fields has.
func ruleForUnmapped(fields []iceberg.MappedField, name string) parquet.Rule {
	for _, f := range fields {
		if slices.ContainsFunc(f.Names, func(mapped string) bool { return strings.EqualFold(mapped, name) }) {
			return RuleOtherCase
		}
	}
	return RuleUnmapped
}
