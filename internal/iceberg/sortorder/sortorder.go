// Package sortorder decides in which order a table's rows are written, and measures how much its data
// files overlap in that order. It does no I/O. Package rowsort sorts the rows.
package sortorder

import (
	"fmt"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/property"
	"compactor/internal/parquet/rowsort"
)

// Values of Request.Strategy.
const (
	// StrategyAuto sorts if the table has a sort order, and otherwise keeps the order that its files have.
	StrategyAuto = "auto"
	// StrategyBinpack keeps rows in the order of the input files.
	StrategyBinpack = "binpack"
	// StrategySort sorts, and skips a table that has no sort order.
	StrategySort = "sort"
	// StrategyZOrder and StrategyHilbert cluster by the columns of ClusterBy.
	StrategyZOrder  = rowsort.ZOrder
	StrategyHilbert = rowsort.Hilbert
)

// Request selects a sort order. The zero value selects that of the table.
type Request struct {
	// Strategy is a Strategy constant. The default is StrategyAuto.
	Strategy string
	// SortBy overrides the table's sort order. ClusterBy is a comma-separated list of clustering columns.
	SortBy, ClusterBy string
}

// Sorting is the sort order of a group's rows. It spans all outputs, so each output begins where the
// previous output ends. The zero value keeps the input order.
type Sorting struct {
	rowsort.Order
	// ID identifies the table's sort order with exactly these keys, or is 0 if there is none.
	ID int
}

// Same reports whether s and o have the same keys and the same ID.
func (s Sorting) Same(o Sorting) bool { return s.ID == o.ID && s.Equal(o.Order) }

// FieldIDs returns the columns by which rows are sorted or clustered.
func (s Sorting) FieldIDs() (ids []int) {
	for _, key := range s.Keys {
		ids = append(ids, key.FieldID)
		if key.Curve != nil {
			for _, column := range key.Curve.Keys {
				ids = append(ids, column.FieldID)
			}
		}
	}
	return ids
}

// Ranges returns the values that a data file covers: in the sort order, or in each clustering column. It
// returns nil if s has no keys. The file must have been read with its bounds.
func (s Sorting) Ranges(meta table.Metadata, df iceberg.DataFile) []rowsort.Range {
	if len(s.Keys) == 0 {
		return nil
	}
	orders := s.overlapOrders()
	out := make([]rowsort.Range, len(orders))
	for i, order := range orders {
		out[i] = order.Range(df, func(k rowsort.Key) int { return property.BoundsLength(meta.Properties(), k.Name) })
	}
	return out
}

// overlapOrders returns the orders to measure: the sort order, or one per clustering column.
func (s Sorting) overlapOrders() []rowsort.Order {
	if len(s.Keys) == 0 || s.Keys[0].Curve == nil {
		return []rowsort.Order{s.Order}
	}
	var out []rowsort.Order
	for _, k := range s.Keys[0].Curve.Keys {
		out = append(out, rowsort.Order{Keys: []rowsort.Key{k}})
	}
	return out
}

// Resolve returns the sort order for the outputs, or a reason to skip the table.
//
// A coldfront.sort-key is mandatory, with nulls last, because ColdFront's readers rely on it. An
// Iceberg sort order is advisory: StrategyBinpack overrides it and marks the outputs as unsorted.
func Resolve(tbl *table.Table, o Request) (Sorting, string) {
	schema := tbl.Schema()
	tableOrder := tbl.SortOrder()
	requested := o.SortBy
	key := tbl.Properties()[property.ColdFrontSortKey]
	var (
		order rowsort.Order
		err   error
	)
	switch {
	case key != "":
		return coldFrontSorting(tbl, o)
	case o.Strategy == StrategyBinpack:
		return Sorting{}, ""
	case o.ClusterBy != "":
		if order, err = rowsort.Parse(o.ClusterBy, schema); err != nil {
			return Sorting{}, fmt.Sprintf("cluster by %q: %v", o.ClusterBy, err)
		}
		curve := o.Strategy
		if curve != StrategyZOrder {
			curve = StrategyHilbert
		}
		return Sorting{Order: rowsort.NewCurveOrder(curve, order)}, ""
	case o.Strategy == StrategyZOrder, o.Strategy == StrategyHilbert:
		return Sorting{}, fmt.Sprintf("strategy %s: no columns to cluster by were given (compact --cluster-by)", o.Strategy)
	case requested != "":
		if order, err = rowsort.Parse(requested, schema); err != nil {
			return Sorting{}, fmt.Sprintf("sort by %q: %v", requested, err)
		}
	case tableOrder.Len() > 0:
		if order, err = rowsort.FromTable(tableOrder, schema); err != nil {
			return Sorting{}, fmt.Sprintf("sort order %d: %v; strategy binpack rewrites the files unsorted", tableOrder.OrderID(), err)
		}
	case o.Strategy == StrategySort:
		return Sorting{}, "strategy sort: the table has no sort order; specify one with compact --sort-order"
	default:
		return Sorting{}, ""
	}
	return Sorting{Order: order, ID: findOrder(tbl, order)}, ""
}

func coldFrontSorting(tbl *table.Table, o Request) (Sorting, string) {
	key := tbl.Properties()[property.ColdFrontSortKey]
	if o.Strategy == StrategyBinpack {
		return Sorting{}, fmt.Sprintf("%s is %q: strategy binpack would lose that order", property.ColdFrontSortKey, key)
	}
	order, err := coldFrontOrder(tbl, key)
	if err != nil {
		return Sorting{}, fmt.Sprintf("%s is %q: %v", property.ColdFrontSortKey, key, err)
	}

	if o.ClusterBy != "" {
		return Sorting{}, fmt.Sprintf("%s is %q: clustering by %q would lose that order", property.ColdFrontSortKey, key, o.ClusterBy)
	}
	if o.SortBy != "" {
		other, err := rowsort.Parse(o.SortBy, tbl.Schema())
		if err != nil || !other.Equal(order) {
			return Sorting{}, fmt.Sprintf("%s is %q, which is %s: sorting by %q would lose that order", property.ColdFrontSortKey, key, order, o.SortBy)
		}
	}
	return Sorting{Order: order, ID: findOrder(tbl, order)}, ""
}

// coldFrontOrder parses coldfront.sort-key: column names, comma-separated and never quoted. Readers
// rely on the first column, so it must exist. A later column that was dropped ends the key.
func coldFrontOrder(tbl *table.Table, property string) (rowsort.Order, error) {
	var order rowsort.Order
	for name := range strings.SplitSeq(property, ",") {
		id, found := findColumn(tbl, strings.TrimSpace(name))
		if !found {
			if len(order.Keys) == 0 {
				return rowsort.Order{}, fmt.Errorf("%w: there is no column %q", rowsort.ErrUnsupported, strings.TrimSpace(name))
			}
			break
		}
		key, err := rowsort.NewKey(tbl.Schema(), id, iceberg.IdentityTransform{})
		if err != nil {
			return rowsort.Order{}, err
		}
		key.NullsFirst = false
		order.Keys = append(order.Keys, key)
	}
	return order, nil
}

// findColumn finds a column by its current name, or else in the newest schema that has the name.
// Renaming a column does not update coldfront.sort-key.
func findColumn(tbl *table.Table, name string) (id int, found bool) {
	if field, ok := tbl.Schema().FindFieldByName(name); ok {
		return field.ID, true
	}

	newest := -1
	for _, old := range tbl.Metadata().Schemas() {
		if field, ok := old.FindFieldByName(name); ok && old.ID > newest {
			newest = old.ID
			id = field.ID
		}
	}
	_, found = tbl.Schema().FindFieldByID(id)
	return id, found
}

// findOrder finds the table's sort order that has exactly the given keys.
func findOrder(tbl *table.Table, order rowsort.Order) int {
	for _, known := range append([]table.SortOrder{tbl.SortOrder()}, tbl.Metadata().SortOrders()...) {
		same, err := rowsort.FromTable(known, tbl.Schema())
		if err == nil && known.Len() > 0 && same.Equal(order) {
			return known.OrderID()
		}
	}
	return table.UnsortedSortOrderID
}

// ByColumn returns the ascending order of one column. It has no keys if the column is missing or not sortable.
func ByColumn(schema *iceberg.Schema, fieldID int) Sorting {
	key, err := rowsort.NewKey(schema, fieldID, iceberg.IdentityTransform{})
	if err != nil {
		return Sorting{}
	}
	return Sorting{Order: rowsort.Order{Keys: []rowsort.Key{key}}}
}
