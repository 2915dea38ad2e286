package filter

import (
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// valueRange is what metadata says about the values of one field in a file or a manifest. The zero value
// says nothing, and so admits every predicate.
type valueRange struct {
	lower, upper any // normalized, or nil if unknown; they exclude nulls and NaNs

	noNulls, onlyNulls bool
	noNaNs, onlyNaNs   bool
}

// ranges returns the range of the field with an ID and a current type.
type ranges func(id int, typ iceberg.Type) valueRange

// columnRanges returns the ranges of a file's column metrics.
func columnRanges(df iceberg.DataFile) ranges {
	valueCounts := df.ValueCounts()
	nullCounts := df.NullValueCounts()
	nanCounts := df.NaNValueCounts()
	lower, upper := df.LowerBoundValues(), df.UpperBoundValues()

	return func(id int, typ iceberg.Type) valueRange {
		r := decodeRange(typ, lower[id], upper[id])
		values := valueCounts[id]
		if nulls, known := nullCounts[id]; known {
			r.noNulls = nulls == 0
			r.onlyNulls = values > 0 && nulls == values
		}
		if nans, known := nanCounts[id]; known {
			r.noNaNs = nans == 0
			r.onlyNaNs = values > 0 && nans == values
		}
		return r
	}
}

// partitionRanges returns the ranges of a file's partition values.
func partitionRanges(df iceberg.DataFile) ranges {
	return func(id int, _ iceberg.Type) valueRange {
		stored := df.Partition()[id]
		switch value := scalar.Normalize(stored); {
		case stored == nil:
			return valueRange{onlyNulls: true, noNaNs: true}
		case isNaN(value):
			return valueRange{noNulls: true, onlyNaNs: true}
		default:
			return valueRange{lower: value, upper: value, noNulls: true, noNaNs: true}
		}
	}
}

// summaryRanges returns the ranges of a manifest's partition summaries. A summary without bounds says
// nothing, because some writers omit the bounds of values that exist.
func summaryRanges(m iceberg.ManifestFile, spec iceberg.PartitionSpec) ranges {
	summaries := m.Partitions()
	return func(id int, typ iceberg.Type) (r valueRange) {
		if len(summaries) != spec.NumFields() {
			return r
		}
		for i, s := range summaries {
			if spec.Field(i).FieldID == id && s.LowerBound != nil && s.UpperBound != nil {
				r = decodeRange(typ, *s.LowerBound, *s.UpperBound)
				r.noNulls = !s.ContainsNull
				r.noNaNs = s.ContainsNaN != nil && !*s.ContainsNaN
			}
		}
		return r
	}
}

// decodeRange ignores bounds that do not form an interval. Old writers record NaN, and Iceberg Java orders
// UUIDs as signed numbers.
func decodeRange(typ iceberg.Type, lower, upper []byte) valueRange {
	r := valueRange{lower: decodeBound(typ, lower), upper: decodeBound(typ, upper)}
	if order, known := compare(r.lower, r.upper); isNaN(r.lower) || isNaN(r.upper) || (known && order > 0) {
		return valueRange{}
	}
	return r
}

// decodeBound returns a bound in the field's current type, to which it may have been promoted since, or nil.
func decodeBound(typ iceberg.Type, bound []byte) any {
	if bound == nil {
		return nil
	}
	value := scalar.DecodeBound(typ, bound)

	const day = 24 * time.Hour
	switch wasDate := len(bound) == 4; {
	case wasDate && typ == iceberg.PrimitiveTypes.Timestamp:
		return value.(int64) * day.Microseconds()
	case wasDate && typ == iceberg.PrimitiveTypes.TimestampNs:
		return value.(int64) * day.Nanoseconds()
	default:
		return value
	}
}

// admits reports whether a value in the range may satisfy a predicate with the given normalized operands. As in
// Iceberg's expressions, null satisfies the negated predicates.
func (r valueRange) admits(op iceberg.Operation, operands []any) bool {
	switch op {
	case iceberg.OpIsNull:
		return !r.noNulls
	case iceberg.OpNotNull:
		return !r.onlyNulls
	case iceberg.OpIsNan:
		return !r.noNaNs && !r.onlyNulls
	case iceberg.OpNotNan:
		return !r.onlyNaNs
	case iceberg.OpNEQ, iceberg.OpNotIn:
		return !slices.ContainsFunc(operands, r.hasOnly)
	case iceberg.OpNotStartsWith:
		return !r.truncateLike(operands[0]).hasOnly(operands[0])
	}

	if r.onlyNulls || r.onlyNaNs {
		return false
	}
	switch op {
	case iceberg.OpLT, iceberg.OpLTEQ:
		order, known := compare(r.lower, operands[0])
		return !known || order < 0 || (order == 0 && op == iceberg.OpLTEQ)
	case iceberg.OpGT, iceberg.OpGTEQ:
		order, known := compare(r.upper, operands[0])
		return !known || order > 0 || (order == 0 && op == iceberg.OpGTEQ)
	case iceberg.OpEQ, iceberg.OpIn:
		return slices.ContainsFunc(operands, r.mayContain)
	case iceberg.OpStartsWith:
		return r.truncateLike(operands[0]).mayContain(operands[0])
	default:
		return true
	}
}

func (r valueRange) mayContain(value any) bool {
	below, _ := compare(r.lower, value)
	above, _ := compare(r.upper, value)
	return below <= 0 && above >= 0
}

// hasOnly reports whether every row is known to have value.
func (r valueRange) hasOnly(value any) bool {
	below, hasLower := compare(r.lower, value)
	above, hasUpper := compare(r.upper, value)
	_, isFloat := value.(float64)
	return hasLower && hasUpper && below == 0 && above == 0 && r.noNulls && (r.noNaNs || !isFloat)
}

// truncateLike returns the range of the values' first bytes, as many as prefix has.
func (r valueRange) truncateLike(prefix any) valueRange {
	text, _ := prefix.(string)
	for _, bound := range []*any{&r.lower, &r.upper} {
		if s, isString := (*bound).(string); isString {
			*bound = s[:min(len(s), len(text))]
		}
	}
	return r
}

// compare orders two normalized values as SQL does, in which both zeros are equal. It returns 0 and false if
// a value is missing, or if corrupt metadata has given it another type.
func compare(a, b any) (order int, known bool) {
	switch {
	case a == nil || reflect.TypeOf(a) != reflect.TypeOf(b):
		return 0, false
	case a == b:
		return 0, true
	default:
		return scalar.Compare(a, b), true
	}
}

func isNaN(value any) bool {
	f, isFloat := value.(float64)
	return isFloat && math.IsNaN(f)
}
