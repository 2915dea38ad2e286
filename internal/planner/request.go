package planner

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/iceberg/support"
)

// Request is the input of New: Options, resolved against one version of a table. Its Sorting and Where also tell the
// caller which column statistics to read before calling New.
type Request struct {
	// Given has the options as they were passed to NewRequest. Options has the same options with defaults filled in.
	Given, Options Options
	// Sorting is the order of the outputs.
	Sorting sortorder.Sorting
	// Observed has the field ID of the column of each partition's observed order, by Entry.Scope. The ID is nil if the
	// partition was examined and shows no order. A partition that was not examined has no element; Plan.Unobserved
	// lists those that the caller should examine. Observed applies only if Sorting has no keys.
	Observed map[string]*int
	// IsEstimate means that the plan is not executed. Orders are then observed only if there is no work without them.
	IsEstimate bool
	// Modified has, by path, the modification times in the object store of the data files whose age the metadata does
	// not tell. Old files are rewritten with fewer deleted rows, and Plan.Undated lists the files for which that
	// matters. A zero time means that the store could not tell. The map is not modified once it is set.
	Modified map[string]time.Time
	// Foreign has, by path, the data and delete files that are in the directory of another table, and a description of
	// that table. They are skipped, because a rewrite would copy that table's rows to where this table's owner can read
	// them. The map is not modified once it is set.
	Foreign map[string]string
	// FindForeign, if not nil, returns the elements of Foreign for some paths. Package tableplan calls it.
	FindForeign ForeignFinder
	// Where is the parsed Options.Where, or nil if that is empty or invalid.
	Where iceberg.BooleanExpression
	// SkipReason explains why no file of the table can be rewritten, or is empty.
	SkipReason string
	// sortKeySkip reports whether SkipReason is set because the order that coldfront.sort-key requires cannot be
	// honored.
	sortKeySkip bool
	// sparesBeam reports whether Options.SpareBeam has turned off Options.ConvertDeletes for this table.
	sparesBeam bool
	// EarlierGroups is the number of groups in earlier batches, if a large table is planned in parts. Group IDs
	// continue after it, so that they are unique.
	EarlierGroups int
}

// ForeignFinder returns those of the paths, which are files of tbl, that belong in Request.Foreign.
type ForeignFinder func(ctx context.Context, tbl *table.Table, paths []string) (map[string]string, error)

// NewRequest resolves o against tbl: it fills in defaults, determines the sort order and parses o.Where. It fails if
// the options are invalid for any table. If they only do not fit this table, it sets SkipReason instead.
func NewRequest(tbl *table.Table, o Options) (Request, error) {
	resolved, err := o.withDefaults(tbl)
	if err != nil {
		return Request{}, fmt.Errorf("plan table: %w", err)
	}

	r := Request{Given: o, Options: resolved}.Reapply(tbl)
	r.spareBeam(tbl)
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

// Reapply returns the request to pass to Refresh for tbl, a later version of the table. It determines Sorting and
// SkipReason again. Options keeps its values, and Where is nil, because Refresh selects no more files.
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
