package ttl

import (
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/scalar"
)

// zoneMargin is how far the westernmost time zone is behind UTC. A date or a timestamp without a zone may be local
// time, so it counts as old only once it is old in every zone.
const zoneMargin = 12 * time.Hour

// period is the unit in which a partition field or a column counts time since 1970.
type period int

const (
	nanos period = iota
	micros
	hours
	days
	months
	years
)

// of returns the number of the period that contains t.
func (p period) of(t time.Time) int64 {
	switch t = t.UTC(); p {
	case nanos:
		return t.UnixNano()
	case micros:
		return t.UnixMicro()
	case hours:
		return t.Truncate(time.Hour).Unix() / 3600
	case days:
		return t.Truncate(24*time.Hour).Unix() / 86400
	case months:
		return years.of(t)*12 + int64(t.Month()) - 1
	default:
		return int64(t.Year()) - 1970
	}
}

// start returns the first instant of the period with the number n.
func (p period) start(n int64) time.Time {
	switch p {
	case nanos:
		return time.Unix(0, n)
	case micros:
		return time.UnixMicro(n)
	case hours:
		return time.Unix(n*3600, 0)
	case days:
		return time.Unix(n*86400, 0)
	case months:
		return time.Date(1970, time.Month(n+1), 1, 0, 0, 0, 0, time.UTC)
	default:
		return time.Date(1970+int(n), 1, 1, 0, 0, 0, 0, time.UTC)
	}
}

// timeField is a partition field that is derived from the policy's column.
type timeField struct {
	id     int
	period period
}

// rule decides which data files of a table have only rows from before a cutoff.
type rule struct {
	column iceberg.NestedField
	unit   period // of the column's values
	cutoff time.Time
	// fields has the time fields of each partition spec, by spec ID. A spec without any is absent.
	fields map[int32][]timeField
}

// newRule returns the rule for the rows of the named column that are from before limit. The error wraps ErrUsage if the
// column has another type than a date or a timestamp, or if no partition spec divides it by time.
func newRule(meta table.Metadata, column string, limit time.Time) (r rule, err error) {
	if r.column, err = rowsort.FindColumn(meta.CurrentSchema(), column); err != nil {
		return r, outcome.Usagef("ttl.column: %w; %s", err, columnAdvice(meta))
	}

	unit, hasZone, isTime := unitOf(r.column.Type)
	if !isTime {
		return r, outcome.Usagef("ttl.column: %s has type %s, not a date or a timestamp; %s", column, r.column.Type, columnAdvice(meta))
	}
	r.unit = unit
	r.cutoff = limit.UTC().Truncate(time.Second)
	if !hasZone {
		r.cutoff = r.cutoff.Add(-zoneMargin)
	}

	r.fields = map[int32][]timeField{}
	for _, spec := range meta.PartitionSpecs() {
		for _, f := range spec.Fields() {
			if p, isTime := r.periodOf(f.Transform); isTime && f.SourceID() == r.column.ID {
				r.fields[int32(spec.ID())] = append(r.fields[int32(spec.ID())], timeField{f.FieldID, p})
			}
		}
	}
	if len(r.fields) == 0 {
		return r, outcome.Usagef("ttl.column: the table is not partitioned by the hour, day, month, year or identity of %s; %s", column, columnAdvice(meta))
	}
	return r, nil
}

// columnAdvice names a column that the policy could use, or the alternative if there is none.
func columnAdvice(meta table.Metadata) string {
	schema, spec := meta.CurrentSchema(), meta.PartitionSpec()
	for _, f := range spec.Fields() {
		typ, _ := schema.FindTypeByID(f.SourceID())
		_, _, isTimeColumn := unitOf(typ)
		if _, isTimeField := (rule{}).periodOf(f.Transform); isTimeColumn && isTimeField {
			name, _ := schema.FindColumnName(f.SourceID())
			return "the table is partitioned by the time in " + name
		}
	}
	return "ttl removes only whole partitions, so delete old rows with a query engine"
}

// unitOf returns the unit of a column's values, and whether they are instants. isTime is false for other types.
func unitOf(typ iceberg.Type) (unit period, hasZone, isTime bool) {
	switch typ.(type) {
	case iceberg.DateType:
		return days, false, true
	case iceberg.TimestampType:
		return micros, false, true
	case iceberg.TimestampNsType:
		return nanos, false, true
	case iceberg.TimestampTzType:
		return micros, true, true
	case iceberg.TimestampTzNsType:
		return nanos, true, true
	default:
		return 0, false, false
	}
}

// periodOf returns the unit of a transform's result. isTime is false for other transforms, such as bucket and void.
func (r rule) periodOf(transform iceberg.Transform) (_ period, isTime bool) {
	switch transform.(type) {
	case iceberg.IdentityTransform:
		return r.unit, true
	case iceberg.HourTransform:
		return hours, true
	case iceberg.DayTransform:
		return days, true
	case iceberg.MonthTransform:
		return months, true
	case iceberg.YearTransform:
		return years, true
	default:
		return 0, false
	}
}

// hasEnded reports whether a partition of a spec ends no later than the cutoff, and if so, returns that end. values has
// the partition's values by field ID. A null has no end.
func (r rule) hasEnded(spec int32, values map[int]any) (end time.Time, hasEnded bool) {
	for _, f := range r.fields[spec] {
		if n, isTime := scalar.Normalize(values[f.id]).(int64); isTime && n < f.period.of(r.cutoff) {
			return f.period.start(n + 1), true
		}
	}
	return end, false
}

// mayHaveEnded reports whether a manifest of a spec can list a partition that has ended. lowest has the lower bounds of its
// partition fields, by field ID. Some writers omit them.
func (r rule) mayHaveEnded(spec int32, lowest map[int]any) bool {
	for _, f := range r.fields[spec] {
		if lowest[f.id] == nil {
			return true
		}
	}
	_, hasEnded := r.hasEnded(spec, lowest)
	return hasEnded
}

// mayHaveNewTime reports whether a file that stays may have a time that is not old. It is false in the null partition, and for
// a file of a spec without a time field whose bound is old.
func (r rule) mayHaveNewTime(df iceberg.DataFile) bool {
	if fields := r.fields[df.SpecID()]; fields != nil {
		return df.Partition()[fields[0].id] != nil
	}
	_, bound := scalar.BoundsOf(df, r.column.ID)
	return bound == nil || r.isContradicted(df)
}

// isContradicted reports whether the upper bound of a file admits a row that is not older than the cutoff. A faulty writer,
// or an import with the wrong partition value, puts such a file into an old partition.
func (r rule) isContradicted(df iceberg.DataFile) bool {
	_, bound := scalar.BoundsOf(df, r.column.ID)
	if bound == nil {
		return false
	}
	unit := r.unit
	if len(bound) == 4 { // The column was promoted from a date.
		unit = days
	}
	upper, isValid := scalar.DecodeBound(r.column.Type, bound).(int64)
	return !isValid || upper >= unit.of(r.cutoff)
}
