package rowsort

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// ErrUnsupported means that a sort order is invalid or cannot be applied to its columns.
var ErrUnsupported = errors.New("unsupported sort order")

// Key is one column of an order.
type Key struct {
	// FieldID identifies the source column, and Name is its dotted name.
	FieldID int
	Name    string
	// Transform is applied to values before they are compared.
	Transform iceberg.Transform
	// Descending and NullsFirst are independent of each other.
	Descending, NullsFirst bool
	// Curve is set for a multi-column key. The other fields are then unused.
	Curve *Curve

	source iceberg.Type
}

// Order is a list of keys, most significant first. The zero value keeps rows in their input order.
// An Order is safe for concurrent use.
type Order struct{ Keys []Key }

// FromTable binds a table's sort order to a schema. The error wraps ErrUnsupported if the order
// cannot be applied.
func FromTable(order table.SortOrder, schema *iceberg.Schema) (Order, error) {
	var out Order
	for _, field := range order.Fields() {
		if len(field.SourceIDs) != 1 {
			return Order{}, fmt.Errorf("%w: transform %s takes %d columns", ErrUnsupported, field.Transform, len(field.SourceIDs))
		}
		key, err := NewKey(schema, field.SourceID(), field.Transform)
		if err != nil {
			return Order{}, err
		}
		key.Descending = field.Direction == table.SortDESC
		key.NullsFirst = field.NullOrder == table.NullsFirst
		out.Keys = append(out.Keys, key)
	}
	return out, nil
}

// NewKey returns an ascending, nulls-first key. The error wraps ErrUnsupported if the column does
// not exist, or if its type or the transform is not sortable.
func NewKey(schema *iceberg.Schema, id int, transform iceberg.Transform) (Key, error) {
	field, found := schema.FindFieldByID(id)
	if !found {
		return Key{}, fmt.Errorf("%w: the schema has no column with ID %d", ErrUnsupported, id)
	}
	name, _ := schema.FindColumnName(id)
	if FieldPath(schema.Fields(), id) == nil {
		return Key{}, fmt.Errorf("%w: column %s is inside a list or a map", ErrUnsupported, name)
	}
	if !IsSortable(field.Type) {
		return Key{}, fmt.Errorf("%w: column %s has type %s, which is not sortable", ErrUnsupported, name, field.Type)
	}

	switch transform.(type) {
	case iceberg.UnknownTransform, *iceberg.UnknownTransform:
		return Key{}, fmt.Errorf("%w: unknown transform %s", ErrUnsupported, transform)
	}
	if !transform.CanTransform(field.Type) {
		return Key{}, fmt.Errorf("%w: transform %s cannot be applied to column %s of type %s", ErrUnsupported, transform, name, field.Type)
	}

	return Key{FieldID: id, Name: name, Transform: transform, NullsFirst: true, source: field.Type}, nil
}

// IsSortable reports whether this package defines an order for values of type t. It does for all primitive
// types except the variant, geospatial and unknown types.
func IsSortable(t iceberg.Type) bool {
	switch t.(type) {
	case iceberg.BooleanType, iceberg.Int32Type, iceberg.Int64Type, iceberg.Float32Type, iceberg.Float64Type,
		iceberg.DecimalType, iceberg.DateType, iceberg.TimeType, iceberg.TimestampType, iceberg.TimestampTzType,
		iceberg.TimestampNsType, iceberg.TimestampTzNsType, iceberg.StringType, iceberg.UUIDType, iceberg.FixedType, iceberg.BinaryType:
		return true
	}
	return false
}

// FieldPath returns the structs that contain a field, followed by the field. It returns nil if there is
// no such field outside lists and maps.
func FieldPath(fields []iceberg.NestedField, id int) []iceberg.NestedField {
	for _, f := range fields {
		if f.ID == id {
			return []iceberg.NestedField{f}
		}
		if st, ok := f.Type.(*iceberg.StructType); ok {
			if rest := FieldPath(st.FieldList, id); rest != nil {
				return append([]iceberg.NestedField{f}, rest...)
			}
		}
	}
	return nil
}

// IsIdentity reports whether the key uses the identity transform.
func (k Key) IsIdentity() bool {
	switch k.Transform.(type) {
	case iceberg.IdentityTransform, *iceberg.IdentityTransform:
		return true
	}
	return false
}

func (k Key) equal(o Key) bool {
	return k.Curve.equal(o.Curve) && k.FieldID == o.FieldID && k.Transform.String() == o.Transform.String() &&
		k.Descending == o.Descending && k.NullsFirst == o.NullsFirst
}

// Equal reports whether two orders have the same keys.
func (o Order) Equal(other Order) bool { return slices.EqualFunc(o.Keys, other.Keys, Key.equal) }

// String formats the order in the syntax that Parse accepts.
func (o Order) String() string {
	parts := make([]string, 0, len(o.Keys))
	for _, k := range o.Keys {
		parts = append(parts, k.String())
	}
	return strings.Join(parts, ", ")
}

// expression formats the key without its direction and null order.
func (k Key) expression() string {
	s := quote(k.Name)
	if k.IsIdentity() {
		return s
	}

	name, width, hasWidth := strings.Cut(strings.TrimSuffix(k.Transform.String(), "]"), "[")
	if hasWidth {
		s = width + ", " + s
	}
	return name + "(" + s + ")"
}

// String formats the key in the syntax that Parse accepts.
func (k Key) String() string {
	if k.Curve != nil {
		return k.Curve.String()
	}

	s := k.expression()
	if k.Descending {
		s += " desc"
	} else {
		s += " asc"
	}
	if k.NullsFirst {
		return s + " nulls first"
	}
	return s + " nulls last"
}
