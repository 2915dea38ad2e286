package datafile

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	arrowparquet "github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
)

const (
	julianEpoch   = 2440588 // the Julian day of 1970-01-01
	nanosPerDay   = 86_400_000_000_000
	microsPerDay  = nanosPerDay / nanosPerMicro
	nanosPerMicro = 1000
	maxMicroDays  = math.MaxInt64/microsPerDay - 1
)

// timestampColumn is a timestamp column whose stored type differs from the table's. It holds either
// INT96 values (a Julian day and nanoseconds within that day), as Hive, Impala and older Spark
// versions write, or nanoseconds where the table has microseconds.
//
// INT96 values are rounded down to microseconds and interpreted as UTC. This matches Iceberg Java's
// reader, so query results do not change. Nanoseconds are converted only if no precision is lost;
// otherwise the file group fails.
//
// A column may also differ only in whether it is marked as adjusted to UTC, as all timestamps of
// ClickHouse are. Iceberg Java ignores the mark, so the values stay and the annotation is replaced.
type timestampColumn struct {
	column int // leaf index in the file
	name   string
	nanos  bool // the table's type has nanosecond precision
	utc    bool // the table's type has a time zone

	keptUnit parquet.TimeUnit // the stored unit if only the annotation changes, otherwise 0
}

// unit returns the column's time unit after conversion.
func (c timestampColumn) unit() parquet.TimeUnit {
	switch {
	case c.keptUnit != 0:
		return c.keptUnit
	case c.nanos:
		return parquet.Nanos
	default:
		return parquet.Micros
	}
}

// arrowType returns the column's Arrow type after conversion.
func (c timestampColumn) arrowType() arrow.DataType {
	units := map[parquet.TimeUnit]arrow.TimeUnit{parquet.Millis: arrow.Millisecond, parquet.Micros: arrow.Microsecond, parquet.Nanos: arrow.Nanosecond}
	return &arrow.TimestampType{Unit: units[c.unit()]}
}

// timestampAnnotation returns the unit of a column and whether it is adjusted to UTC. The unit is 0
// if the column is not annotated as a timestamp.
func timestampAnnotation(column *schema.Column) (unit parquet.TimeUnit, utc bool) {
	logical, ok := column.LogicalType().(schema.TimestampLogicalType)
	if p, pointer := column.LogicalType().(*schema.TimestampLogicalType); pointer {
		logical, ok = *p, true
	}
	if !ok {
		return 0, false
	}

	units := map[schema.TimeUnitType]parquet.TimeUnit{
		schema.TimeUnitMillis: parquet.Millis, schema.TimeUnitMicros: parquet.Micros, schema.TimeUnitNanos: parquet.Nanos,
	}
	return units[logical.TimeUnit()], logical.IsAdjustedToUTC()
}

func hasNanoseconds(column *schema.Column) bool {
	unit, _ := timestampAnnotation(column)
	return unit == parquet.Nanos
}

// fromInt96 converts an INT96 timestamp to the table's unit.
func (c timestampColumn) fromInt96(v arrowparquet.Int96) (int64, error) {
	nanos := int64(binary.LittleEndian.Uint64(v[:8]))
	days := int64(int32(binary.LittleEndian.Uint32(v[8:]))) - julianEpoch
	if nanos < 0 || nanos >= nanosPerDay {
		return 0, fmt.Errorf("%w: an INT96 timestamp has an invalid time of day (%d ns)", ErrUnsupported, nanos)
	}

	if c.nanos {
		ts, err := v.ToTimestamp()
		if err != nil {
			return 0, fmt.Errorf("%w: an INT96 timestamp is out of range: %w", ErrUnsupported, err)
		}
		return int64(ts), nil
	}

	if days > maxMicroDays || days < -maxMicroDays {
		return 0, fmt.Errorf("%w: an INT96 timestamp is %d days from 1970, which is out of range for microseconds", ErrUnsupported, days)
	}
	return days*microsPerDay + nanos/nanosPerMicro, nil
}

// fromNanos converts nanoseconds to microseconds. It fails if precision would be lost.
func (timestampColumn) fromNanos(v int64) (int64, error) {
	if v%nanosPerMicro != 0 {
		return 0, fmt.Errorf("%w: timestamp %d ns would lose precision as whole microseconds", ErrUnsupported, v)
	}
	return v / nanosPerMicro, nil
}

// findTimestampColumns returns the timestamp columns of a file that need conversion.
func findTimestampColumns(footer *metadata.FileMetaData, stored fileSchema) (out []timestampColumn) {
	for i, id := range stored.leaves {
		field, known := stored.table[id]
		if !known {
			continue
		}

		ts := timestampColumn{column: i, name: field.Name}
		switch field.Type.(type) {
		case iceberg.TimestampType:
		case iceberg.TimestampTzType:
			ts.utc = true
		case iceberg.TimestampNsType:
			ts.nanos = true
		case iceberg.TimestampTzNsType:
			ts.nanos, ts.utc = true, true
		default:
			continue
		}

		column := footer.Schema.Column(i)
		unit, utc := timestampAnnotation(column)
		sameResolution := unit != 0 && (unit == parquet.Nanos) == ts.nanos
		switch {
		case column.PhysicalType() == arrowparquet.Types.Int96, unit == parquet.Nanos && !ts.nanos:
			out = append(out, ts)
		case sameResolution && utc != ts.utc:
			ts.keptUnit = unit
			out = append(out, ts)
		}
	}
	return out
}

// target returns a columnTarget that re-encodes the column as INT64 in the table's unit.
func (c timestampColumn) target() columnTarget {
	return columnTarget{typ: parquet.Int64, toPlain: func(e parquet.Encoding, values []byte, n int) ([]byte, error) {
		switch e {
		case parquet.DeltaBinaryPacked:
			numbers, _, err := parquet.DecodeDelta(nil, values, n, parquet.Int64Bits)
			if err != nil {
				return nil, err
			}
			values = make([]byte, 0, 8*n)
			for _, v := range numbers {
				values = binary.LittleEndian.AppendUint64(values, uint64(v))
			}
		case parquet.ByteStreamSplit:
			streams := values
			values = make([]byte, len(streams))
			for i := range values {
				values[i] = streams[i%8*n+i/8]
			}
		}
		return c.convert(values, n)
	}}
}

// convert converts n PLAIN-encoded INT96 or INT64 values to the table's unit.
func (c timestampColumn) convert(values []byte, n int) ([]byte, error) {
	out := make([]byte, 0, 8*n)
	width := len(values) / max(1, n)
	if width*n != len(values) || n > 0 && width != 8 && width != 12 {
		return nil, fmt.Errorf("timestamp count %d does not match data length %d", n, len(values))
	}

	for value := range slices.Chunk(values, max(1, width)) {
		var ts int64
		var err error
		if width == 12 {
			ts, err = c.fromInt96(arrowparquet.Int96(value))
		} else {
			ts, err = c.fromNanos(int64(binary.LittleEndian.Uint64(value)))
		}
		if err != nil {
			return nil, err
		}
		out = binary.LittleEndian.AppendUint64(out, uint64(ts))
	}
	return out, nil
}

// annotate sets the column's converted type in the footer's schema.
func (c timestampColumn) annotate(footer *parquet.FileMetaData) error {
	leaves := leafElements(footer.Schema)
	if c.column >= len(leaves) {
		return fmt.Errorf("%w: timestamp column is out of range (column count %d)", ErrUnreadable, len(leaves))
	}

	element, long := &footer.Schema[leaves[c.column]], parquet.Int64
	element.Type, element.Converted = &long, nil
	element.Logical = parquet.LogicalType{Kind: parquet.LogicalTimestamp, UTC: c.utc, Unit: c.unit()}
	return nil
}

// leafElements returns the indexes of the schema elements that are leaf columns.
func leafElements(elements []parquet.SchemaElement) []int {
	var out []int
	for i, e := range elements {
		if e.Type != nil {
			out = append(out, i)
		}
	}
	return out
}
