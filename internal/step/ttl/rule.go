package ttl

import (
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/parquet/rowsort"
)

const (
	// zoneMargin is how far the westernmost time zone is behind UTC. A time without a zone may be local time, so it counts
	// as old only once it is old in every zone.
	zoneMargin = 12 * time.Hour
	// maxLead is how far a row's time may be ahead, because of its zone or its writer's clock. A later row is in the future.
	maxLead = 24 * time.Hour
	// maxDelay is how long rows may stay after their partition has become due. They are then overdue.
	maxDelay = 7 * 24 * time.Hour
)

// rule decides which data files of a table have only rows from before a cutoff.
type rule struct {
	columns     []iceberg.NestedField
	calendar    calendar
	now, cutoff time.Time
	// fields has the time fields of each partition spec, by spec ID. They are nil for a spec without any.
	fields map[int32][]timeField
}

// newRule returns the rule of the policy in o, as of now. The error wraps ErrUsage if its columns cannot hold a time, or
// if no partition spec divides the table by that time.
func newRule(meta table.Metadata, o Options, now time.Time) (rule, error) {
	r := rule{now: now, cutoff: now.Add(-o.OlderThan).UTC().Truncate(time.Second), fields: map[int32][]timeField{}}
	for _, name := range o.Columns {
		column, err := rowsort.FindColumn(meta.CurrentSchema(), name)
		if err != nil {
			return r, outcome.Usagef("ttl.column: %w; %s", err, columnAdvice(meta))
		}
		r.columns = append(r.columns, column)
	}

	times, isTime := newTimestamps(r.columns[0])
	unsuitable := slices.IndexFunc(r.columns, func(c iceberg.NestedField) bool { return !canSpell(c.Type) })
	switch {
	case isTime && len(r.columns) == 1:
		r.calendar = times
	case unsuitable < 0:
		r.calendar = spelled{columns: r.columns, name: o.columnName()}
	default:
		return r, outcome.Usagef("ttl.column: %s has type %s, which is unsuitable; %s", o.Columns[unsuitable], r.columns[unsuitable].Type, columnAdvice(meta))
	}
	if !times.hasZone {
		r.cutoff = r.cutoff.Add(-zoneMargin)
	}

	isPartitioned := false
	for _, spec := range meta.PartitionSpecs() {
		fields := r.calendar.timeFields(spec)
		r.fields[int32(spec.ID())] = fields
		isPartitioned = isPartitioned || fields != nil
	}
	if !isPartitioned {
		return r, outcome.Usagef("ttl.column: the table is not partitioned by the time in %s; %s", o.columnName(), columnAdvice(meta))
	}
	return r, nil
}

// columnAdvice names a column that the policy could use, or the alternative if there is none.
func columnAdvice(meta table.Metadata) string {
	schema, spec := meta.CurrentSchema(), meta.PartitionSpec()
	var candidates []string
	for _, f := range spec.Fields() {
		column, _ := schema.FindFieldByID(f.SourceID())
		name, _ := schema.FindColumnName(f.SourceID())
		if times, isTime := newTimestamps(column); isTime && times.timeFields(spec) != nil {
			return "it is partitioned by the time in " + name + ", so set column: " + name
		}
		if _, isIdentity := f.Transform.(iceberg.IdentityTransform); isIdentity && canSpell(column.Type) {
			candidates = append(candidates, name)
		}
	}

	const alternative = "it is not partitioned by time, and ttl removes only whole partitions, so delete old rows with a query engine"
	switch len(candidates) {
	case 0:
		return "as it is, " + alternative
	case 1:
		return "if its partition column " + candidates[0] + " spells a date, set column: " + candidates[0] + "; otherwise " + alternative
	default:
		return "if one of its partition columns (" + strings.Join(candidates, ", ") + ") spells a date, name that column, " +
			"or name the parts as in column: {year: Y, month: M, day: D}; otherwise " + alternative
	}
}

// isSameAs reports whether two rules of one step decide alike.
func (r rule) isSameAs(other rule) bool {
	isSameColumn := func(a, b iceberg.NestedField) bool { return a.Equals(b) }
	return slices.EqualFunc(r.columns, other.columns, isSameColumn) && len(r.fields) == len(other.fields)
}

// datesCurrentSpec reports whether the table's current partition spec has a time field.
func (r rule) datesCurrentSpec(meta table.Metadata) bool {
	return r.fields[int32(meta.DefaultPartitionSpec())] != nil
}

// periodOf returns the period of a partition of a spec. values has the partition's values by field ID.
func (r rule) periodOf(spec int32, values map[int]any) (period, error) {
	if r.fields[spec] == nil {
		return period{}, nil
	}
	return r.calendar.ofPartition(r.fields[spec], values)
}

func (r rule) hasEnded(p period) bool { return p.endsBy(r.cutoff) }

func (r rule) isOverdue(p period) bool { return p.endsBy(r.cutoff.Add(-maxDelay)) }

// isCurrent reports whether p is neither old nor in the future.
func (r rule) isCurrent(p period) bool {
	return p.isKnown && !r.hasEnded(p) && p.start.Before(r.now.Add(maxLead))
}

// oldestOf returns the oldest period that a manifest of a spec can list. lowest has the lower bounds of its partition
// fields, by field ID. The period is unknown if a writer has omitted a bound, and for separate columns, whose bounds need
// not belong to one partition.
func (r rule) oldestOf(spec int32, lowest map[int]any) period {
	lacksBound := slices.ContainsFunc(r.fields[spec], func(f timeField) bool { return lowest[f.id] == nil })
	if lacksBound || len(r.columns) > 1 {
		return period{}
	}
	oldest, _ := r.periodOf(spec, lowest) // The manifest's entries show the error.
	return oldest
}

// mayHaveCurrentTime reports whether a file that stays may have a time that is neither old nor in the future. p is the
// period of its partition.
func (r rule) mayHaveCurrentTime(df iceberg.DataFile, p period) bool {
	if r.fields[df.SpecID()] != nil && !r.hasEnded(p) {
		return r.isCurrent(p)
	}
	_, upper := r.calendar.ofBounds(df)
	return !upper.isKnown || r.isCurrent(upper)
}

// isContradicted reports whether the upper bound of a file admits a row that is not older than the cutoff. A faulty writer,
// or an import with the wrong partition value, puts such a file into an old partition.
func (r rule) isContradicted(df iceberg.DataFile) bool {
	_, upper := r.calendar.ofBounds(df)
	return upper.isKnown && !r.hasEnded(upper)
}
