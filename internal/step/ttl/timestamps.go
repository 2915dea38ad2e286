package ttl

import (
	"math"
	"time"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// unit is the unit in which a partition field or a column counts time since 1970.
type unit int

const (
	nanos unit = iota
	micros
	hours
	days
	months
	years
)

// period returns the period with the number n.
func (u unit) period(n int64) period {
	p := period{isKnown: true}
	switch u {
	case nanos:
		p.start = time.Unix(0, n).UTC()
		p.end = p.start.Add(time.Nanosecond)
	case micros:
		p.start = time.UnixMicro(n).UTC()
		p.end = p.start.Add(time.Microsecond)
	case hours:
		p.start = time.Unix(n*3600, 0).UTC()
		p.end = p.start.Add(time.Hour)
	case days:
		p.start = time.Unix(n*86400, 0).UTC()
		p.end = p.start.AddDate(0, 0, 1)
	case months:
		p.start = time.Date(1970, time.Month(n+1), 1, 0, 0, 0, 0, time.UTC)
		p.end = p.start.AddDate(0, 1, 0)
	default:
		p.start = time.Date(1970+int(n), 1, 1, 0, 0, 0, 0, time.UTC)
		p.end = p.start.AddDate(1, 0, 0)
	}
	return p
}

// timestamps is the calendar of a column whose type is a date or a timestamp.
type timestamps struct {
	column  iceberg.NestedField
	unit    unit // of the column's values
	hasZone bool // the values are instants
}

// newTimestamps returns the calendar of a column. isTime is false if the column is neither a date nor a timestamp.
func newTimestamps(column iceberg.NestedField) (_ timestamps, isTime bool) {
	c := timestamps{column: column}
	switch column.Type.(type) {
	case iceberg.DateType:
		c.unit = days
	case iceberg.TimestampType:
		c.unit = micros
	case iceberg.TimestampNsType:
		c.unit = nanos
	case iceberg.TimestampTzType:
		c.unit = micros
		c.hasZone = true
	case iceberg.TimestampTzNsType:
		c.unit = nanos
		c.hasZone = true
	default:
		return c, false
	}
	return c, true
}

func (c timestamps) timeFields(spec iceberg.PartitionSpec) (fields []timeField) {
	for _, f := range spec.Fields() {
		if u, isTime := c.unitOf(f.Transform); isTime && f.SourceID() == c.column.ID {
			fields = append(fields, timeField{f.FieldID, u})
		}
	}
	return fields
}

// unitOf returns the unit of a transform's result. isTime is false for other transforms, such as bucket and void.
func (c timestamps) unitOf(transform iceberg.Transform) (_ unit, isTime bool) {
	switch transform.(type) {
	case iceberg.IdentityTransform:
		return c.unit, true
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

// ofPartition returns the period of the field that ends first.
func (timestamps) ofPartition(fields []timeField, values map[int]any) (finest period, _ error) {
	for _, f := range fields {
		n, isTime := scalar.Normalize(values[f.id]).(int64)
		if !isTime {
			continue
		}
		if p := f.unit.period(n); !finest.endsBy(p.end) {
			finest = p
		}
	}
	return finest, nil
}

func (c timestamps) ofBounds(df iceberg.DataFile) (lower, upper period) {
	low, high := scalar.BoundsOf(df, c.column.ID)
	return c.ofBound(low), c.ofBound(high)
}

// ofBound returns the period of an encoded bound. An invalid bound admits any row.
func (c timestamps) ofBound(bound []byte) period {
	n, isValid := scalar.DecodeBound(c.column.Type, bound).(int64)
	switch {
	case bound == nil:
		return period{}
	case !isValid:
		return micros.period(math.MaxInt64)
	case len(bound) == 4: // The column is a date, or was promoted from a date.
		return days.period(n)
	default:
		return c.unit.period(n)
	}
}
