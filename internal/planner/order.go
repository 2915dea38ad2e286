package planner

import (
	"fmt"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/parquet/rowsort"
)

// Sorting is the sort order of a group's rows. It spans all outputs, so each output begins where the
// previous output ends. The zero value keeps the input order.
type Sorting struct {
	rowsort.Order
	// ID identifies the table's sort order with exactly these keys, or is 0 if there is none.
	ID int
}

// resolveSorting returns the sort order for the outputs, or a reason to skip the table.
//
// A coldfront.sort-key is mandatory, with nulls last, because ColdFront's readers rely on it. An
// Iceberg sort order is advisory: StrategyBinpack overrides it and marks the outputs as unsorted.
func resolveSorting(tbl *table.Table, o Options) (Sorting, string) {
	schema, tableOrder := tbl.Schema(), tbl.SortOrder()
	requested, key := o.SortBy, tbl.Properties()[sortKeyProperty]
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
		return Sorting{}, fmt.Sprintf("strategy %s: no columns to cluster by were given (--cluster-by)", o.Strategy)
	case requested != "":
		if order, err = rowsort.Parse(requested, schema); err != nil {
			return Sorting{}, fmt.Sprintf("sort by %q: %v", requested, err)
		}
	case tableOrder.Len() > 0:
		if order, err = rowsort.FromTable(tableOrder, schema); err != nil {
			return Sorting{}, fmt.Sprintf("sort order %d: %v; strategy binpack rewrites the files unsorted", tableOrder.OrderID(), err)
		}
	case o.Strategy == StrategySort:
		return Sorting{}, "strategy sort: the table has no sort order; specify one with --sort-order"
	default:
		return Sorting{}, ""
	}
	return Sorting{Order: order, ID: findOrder(tbl, order)}, ""
}

func coldFrontSorting(tbl *table.Table, o Options) (Sorting, string) {
	key := tbl.Properties()[sortKeyProperty]
	if o.Strategy == StrategyBinpack {
		return Sorting{}, fmt.Sprintf("%s is %q: strategy binpack would lose that order", sortKeyProperty, key)
	}
	order, err := coldFrontOrder(tbl, key)
	if err != nil {
		return Sorting{}, fmt.Sprintf("%s is %q: %v", sortKeyProperty, key, err)
	}

	if o.ClusterBy != "" {
		return Sorting{}, fmt.Sprintf("%s is %q: clustering by %q would lose that order", sortKeyProperty, key, o.ClusterBy)
	}
	if o.SortBy != "" {
		other, err := rowsort.Parse(o.SortBy, tbl.Schema())
		if err != nil || !other.Equal(order) {
			return Sorting{}, fmt.Sprintf("%s is %q, which is %s: sorting by %q would lose that order", sortKeyProperty, key, order, o.SortBy)
		}
	}
	return Sorting{Order: order, ID: findOrder(tbl, order)}, ""
}

// coldFrontOrder parses coldfront.sort-key: column names, comma-separated and never quoted. Readers
// rely on the first column, so it must exist. A later column that was dropped ends the key.
func coldFrontOrder(tbl *table.Table, property string) (rowsort.Order, error) {
	var fields []table.SortField
	for name := range strings.SplitSeq(property, ",") {
		id, found := findColumn(tbl, strings.TrimSpace(name))
		if !found {
			if len(fields) == 0 {
				return rowsort.Order{}, fmt.Errorf("%w: there is no column %q", rowsort.ErrUnsupported, strings.TrimSpace(name))
			}
			break
		}
		fields = append(fields, table.SortField{
			SourceIDs: []int{id}, Transform: iceberg.IdentityTransform{}, Direction: table.SortASC, NullOrder: table.NullsLast,
		})
	}

	order, err := table.NewSortOrder(1, fields)
	if err != nil {
		return rowsort.Order{}, fmt.Errorf("%w: %w", rowsort.ErrUnsupported, err)
	}
	return rowsort.FromTable(order, tbl.Schema())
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
			newest, id = old.ID, field.ID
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

func (s Sorting) equal(o Sorting) bool { return s.ID == o.ID && s.Equal(o.Order) }

// WriteOrder returns the order in which g's rows are written. Rows that span partitions are ordered
// by partition first.
func (g Group) WriteOrder(tbl *table.Table) (rowsort.Order, error) {
	if !NeedsFanout(tbl, g) {
		return g.Sorting.Order, nil
	}

	var out rowsort.Order
	spec := tbl.Spec()
	for _, field := range spec.Fields() {
		if field.Transform.String() == "void" {
			continue
		}
		key, err := rowsort.NewKey(tbl.Schema(), field.SourceID(), field.Transform)
		if err != nil {
			return out, fmt.Errorf("partition field %s: %w", field.Name, err)
		}
		out.Keys = append(out.Keys, key)
	}
	out.Keys = append(out.Keys, g.Sorting.Keys...)
	return out, nil
}
