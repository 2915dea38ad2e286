package ttl

import (
	"time"

	"github.com/apache/iceberg-go"
)

// period is the time that a partition value or a bound stands for, from start to just before end.
type period struct {
	start, end time.Time
	isKnown    bool // false for a null, and for a value such as "unknown"
	// text is the value as the table spells it, and layout its form. They are empty for a date or a timestamp.
	text, layout string
}

func (p period) endsBy(t time.Time) bool { return p.isKnown && !p.end.After(t) }

// timeField is a partition field that is derived from a column of the policy.
type timeField struct {
	id   int
	unit unit // of its values, if the column is a date or a timestamp
}

// calendar tells which time the values of the policy's columns stand for.
type calendar interface {
	// timeFields returns the fields of spec that tell the time, or nil if spec does not divide the table by time.
	timeFields(spec iceberg.PartitionSpec) []timeField
	// ofPartition returns the period of a partition, whose values are given by field ID. It fails if a value looks like a
	// time, but is none.
	ofPartition(fields []timeField, values map[int]any) (period, error)
	// ofBounds returns the periods of a file's bounds. No row of the file is later than upper.
	ofBounds(df iceberg.DataFile) (lower, upper period)
}
