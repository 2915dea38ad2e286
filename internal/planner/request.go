package planner

import (
	"cmp"
	"fmt"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/iceberg/support"
)

// Request is Options as they apply to one version of a table. It tells what to read before calling New.
type Request struct {
	// Given are the options as passed to NewRequest. Options has the table's defaults as well.
	Given, Options Options
	// Sorting is the order of the outputs.
	Sorting sortorder.Sorting
	// Observed has the field ID of each partition's observed order by Entry.Scope, or 0 if it has none. It applies
	// only without Sorting; see Plan.Unobserved.
	Observed map[string]int
	// Modified has the modification times of some data files in the object store, by path; see Plan.Undated. A zero time
	// means that the store could not tell. The map is not modified once it is set.
	Modified map[string]time.Time
	// Where is the parsed Options.Where, or nil if that is empty or invalid.
	Where iceberg.BooleanExpression
	// SkipReason explains why no file of the table can be rewritten, or is empty.
	SkipReason  string
	sortKeySkip bool // SkipReason is about coldfront.sort-key
	// EarlierGroups is the number of groups in earlier batches. It keeps group IDs unique.
	EarlierGroups int
}

// NewRequest applies o to tbl. It fails if the options are invalid for any table. If they do not fit this
// table, it sets SkipReason instead.
func NewRequest(tbl *table.Table, o Options) (Request, error) {
	resolved, err := o.withDefaults(tbl)
	if err != nil {
		return Request{}, fmt.Errorf("plan table: %w", err)
	}

	r := Request{Given: o, Options: resolved}.Reapply(tbl)
	if o.Where == "" {
		return r, nil
	}
	if where, err := filter.Parse(o.Where, tbl.Schema(), resolved.Now); err != nil {
		r.SkipReason = cmp.Or(r.SkipReason, fmt.Sprintf("where %q: %v", o.Where, err))
	} else {
		r.Where = where
	}
	return r, nil
}

// Reapply returns r for a later version of the table, in which its groups are continued. Options keeps its
// values, and Where is nil, because no more files are selected.
func (r Request) Reapply(tbl *table.Table) Request {
	r.Sorting = sortorder.Sorting{}
	r.Where = nil
	r.sortKeySkip = false
	r.SkipReason = support.UnwritableReason(tbl)
	if r.SkipReason == "" {
		r.Sorting, r.SkipReason = sortorder.Resolve(tbl, r.Options.Order())
		r.sortKeySkip = r.SkipReason != "" && tbl.Properties()[property.ColdFrontSortKey] != ""
	}
	return r
}
