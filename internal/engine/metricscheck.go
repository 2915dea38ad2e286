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

// metricsCheck compares the manifest entries of a group's outputs with those of the inputs that kept all their
// rows. It is safe for concurrent use.
type metricsCheck struct {
	mu           sync.Mutex
	columns      []columnMetrics
	inputs       int // that were compared
	isSuspicious bool
}

// columnMetrics holds what the outputs record about a top-level column, and what the inputs have matched.
type columnMetrics struct {
	iceberg.NestedField

	lower, upper any   // normalized; nil unless all outputs with values have exact bounds
	nulls        int64 // of the outputs, minus those of the inputs so far
	hasNulls     bool  // every file has a null count
}

// findSuspicious reports, for each result, whether its manifest entries contradict those of its inputs without
// deleted rows. That is no proof: an input's bounds may be wider than necessary, and its counts wrong.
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
			if e := planned.Snapshot.ByPath[f.Data.FilePath()]; !res.lostRows[e.Path()] {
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

// exactBound returns a normalized bound of a type that writers neither truncate nor disagree on, or nil.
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

func (c *metricsCheck) hasOtherNulls() bool {
	return slices.ContainsFunc(c.columns, func(m columnMetrics) bool { return m.hasNulls && m.nulls != 0 })
}
