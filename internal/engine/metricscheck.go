package engine

import (
	"context"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
	"compactor/internal/scalar"
)

// metricsCheck looks for changed values in a rewritten group without reading any data. It compares the bounds and null
// counts in the manifest entries of the outputs with those of the inputs that have no deleted rows. It is safe for
// concurrent use.
type metricsCheck struct {
	mu           sync.Mutex
	columns      []columnMetrics
	inputs       int  // number of inputs that were compared
	isSuspicious bool // the bounds of an input reach beyond those of the outputs
}

// columnMetrics holds the combined bounds and null count of a top-level column in a group's outputs, with which
// metricsCheck compares each input.
type columnMetrics struct {
	iceberg.NestedField

	// lower and upper are the lowest and the highest bound of the outputs, decoded for scalar.Compare. They are nil
	// unless all outputs with values in the column have exact bounds.
	lower, upper any
	// nulls is the null count of the outputs, minus that of the inputs compared so far. It should end at 0 if no row
	// was deleted.
	nulls int64
	// hasNulls reports whether every file so far has a null count for the column. If not, nulls means nothing.
	hasNulls bool
}

// findSuspicious reports, for each result, whether the column metrics of its outputs contradict those of its inputs.
// They do if the bounds of an input without deleted rows reach beyond those of the outputs, or if no row was deleted
// and the null counts differ. Only top-level primitive columns are compared, and bounds only for integers, decimals,
// dates and times.
//
// That is no proof of an error, because an input's bounds may be wider than necessary, and its counts wrong. The caller
// therefore verifies the values of such a group.
func findSuspicious(ctx context.Context, tbl *table.Table, planned *planner.Plan, results []Result) ([]bool, error) {
	var inputs []*snapshot.Entry
	checks := make([]*metricsCheck, len(results))
	byInput := make(map[*snapshot.Entry]*metricsCheck)
	fields := tbl.Schema().Fields()
	for i, res := range results {
		if res.Err != nil {
			continue
		}
		checks[i] = newMetricsCheck(fields, res.Outputs)
		for _, f := range res.Group.Files {
			if e := planned.Snapshot.ByPath[f.Data.FilePath()]; !res.hasDeletedRows[e.Path()] {
				inputs = append(inputs, e)
				byInput[e] = checks[i]
			}
		}
	}

	err := snapshot.ForEachMetrics(ctx, tbl, inputs, func(e *snapshot.Entry, df iceberg.DataFile) {
		byInput[e].addInput(df)
	})

	suspicious := make([]bool, len(results))
	for i, c := range checks {
		suspicious[i] = c != nil && (c.isSuspicious || (c.inputs == len(results[i].Group.Files) && c.hasOtherNulls()))
	}
	return suspicious, err
}

// newMetricsCheck combines the bounds and null counts of outputs for each primitive column in fields. A column gets no
// bounds if any output has values in it but no exact bounds.
func newMetricsCheck(fields []iceberg.NestedField, outputs []iceberg.DataFile) *metricsCheck {
	c := &metricsCheck{}
	for _, f := range fields {
		if _, isPrimitive := f.Type.(iceberg.PrimitiveType); isPrimitive {
			c.columns = append(c.columns, columnMetrics{NestedField: f, hasNulls: true})
		}
	}

	isUnbounded := make(map[int]bool)
	for _, df := range outputs {
		lower := df.LowerBoundValues()
		upper := df.UpperBoundValues()
		nulls := df.NullValueCounts()
		for i := range c.columns {
			m := &c.columns[i]
			n, isCounted := nulls[m.ID]
			m.nulls += n
			m.hasNulls = m.hasNulls && isCounted
			if low, high := exactBound(m.Type, lower[m.ID]), exactBound(m.Type, upper[m.ID]); low == nil || high == nil {
				isUnbounded[i] = isUnbounded[i] || n < df.Count()
			} else {
				m.widen(low, high)
			}
		}
	}
	for i := range c.columns {
		if isUnbounded[i] {
			c.columns[i].lower, c.columns[i].upper = nil, nil
		}
	}
	return c
}

// exactBound decodes a manifest bound of type t for scalar.Compare. It returns nil if the bound is missing, or if
// writers may truncate or disagree on the bounds of that type, as for strings and floats.
func exactBound(t iceberg.Type, bound []byte) any {
	switch t.(type) {
	case iceberg.Int32Type, iceberg.Int64Type, iceberg.DecimalType, iceberg.DateType, iceberg.TimeType,
		iceberg.TimestampType, iceberg.TimestampTzType, iceberg.TimestampNsType, iceberg.TimestampTzNsType:
		if len(bound) > 0 {
			return scalar.DecodeBound(t, bound)
		}
	}
	return nil
}

// widen extends the bounds to low and high, and reports whether that changed them.
func (m *columnMetrics) widen(low, high any) (changed bool) {
	if m.lower == nil || scalar.Compare(low, m.lower) < 0 {
		m.lower = low
		changed = true
	}
	if scalar.Compare(high, m.upper) > 0 {
		m.upper = high
		changed = true
	}
	return changed
}

// addInput compares an input that has no deleted rows with the outputs. All of its values must be in the outputs, so
// the group is suspicious if its bounds reach beyond theirs. It also subtracts the input's null counts from those of
// the outputs, so that hasOtherNulls can detect a difference.
func (c *metricsCheck) addInput(df iceberg.DataFile) {
	lower := df.LowerBoundValues()
	upper := df.UpperBoundValues()
	nulls := df.NullValueCounts()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inputs++
	for i := range c.columns {
		m := &c.columns[i]
		n, isCounted := nulls[m.ID]
		m.nulls -= n
		m.hasNulls = m.hasNulls && isCounted && n >= 0
		if low, high := exactBound(m.Type, lower[m.ID]), exactBound(m.Type, upper[m.ID]); m.lower != nil && low != nil && high != nil && m.widen(low, high) {
			c.isSuspicious = true
		}
	}
}

// hasOtherNulls reports whether any column has a different number of nulls in the outputs than in the inputs. It
// ignores columns for which some file has no null count. The result is meaningful only once every input of the group
// has been added.
func (c *metricsCheck) hasOtherNulls() bool {
	return slices.ContainsFunc(c.columns, func(m columnMetrics) bool { return m.hasNulls && m.nulls != 0 })
}
