package audit

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"math/big"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/parquet-go/bitpack/unsafecast"
	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/format"
)

// kind determines how the values of a column are represented and ordered.
type kind int

const (
	integers     kind = iota // numbers; also Booleans and decimals of up to eight bytes
	floats                   // numbers in the form of floatKey
	byteStrings              // ordered as unsigned bytes
	wideDecimals             // big-endian two's complement of any length
)

func kindOf(e *element) kind {
	_, isDecimal := e.decimalScale()
	switch t := e.Type.V; {
	case t == format.Float || t == format.Double:
		return floats
	case t == format.Boolean || t == format.Int32 || t == format.Int64:
		return integers
	case !isDecimal:
		return byteStrings
	case t == format.FixedLenByteArray && e.Length <= 8:
		return integers
	default:
		return wideDecimals
	}
}

// completeLogicalType derives the logical type from the converted type, which is all that some writers record.
func (e *element) completeLogicalType() {
	if e.Logical.Value != nil || !e.Converted.Valid {
		return
	}

	millis := format.TimeUnit{Value: &format.MilliSeconds{}}
	micros := format.TimeUnit{Value: &format.MicroSeconds{}}
	switch c := e.Converted.V; c {
	case deprecated.UTF8:
		e.Logical.Value = &format.StringType{}
	case deprecated.List:
		e.Logical.Value = &format.ListType{}
	case deprecated.Map, deprecated.MapKeyValue:
		e.Logical.Value = &format.MapType{}
	case deprecated.Decimal:
		e.Logical.Value = &format.DecimalType{Scale: e.Scale}
	case deprecated.Date:
		e.Logical.Value = &format.DateType{}
	case deprecated.TimeMillis:
		e.Logical.Value = &format.TimeType{IsAdjustedToUTC: true, Unit: millis}
	case deprecated.TimeMicros:
		e.Logical.Value = &format.TimeType{IsAdjustedToUTC: true, Unit: micros}
	case deprecated.TimestampMillis:
		e.Logical.Value = &format.TimestampType{IsAdjustedToUTC: true, Unit: millis}
	case deprecated.TimestampMicros:
		e.Logical.Value = &format.TimestampType{IsAdjustedToUTC: true, Unit: micros}
	case deprecated.Uint8, deprecated.Uint16, deprecated.Uint32, deprecated.Uint64:
		e.Logical.Value = &format.IntType{BitWidth: 8 << (c - deprecated.Uint8)}
	case deprecated.Int8, deprecated.Int16, deprecated.Int32, deprecated.Int64:
		e.Logical.Value = &format.IntType{BitWidth: 8 << (c - deprecated.Int8), IsSigned: true}
	}
}

func (e *element) decimalScale() (scale int, isDecimal bool) {
	if d, ok := e.Logical.Value.(*format.DecimalType); ok {
		return int(d.Scale), true
	}
	return 0, false
}

// timeUnit returns the unit of a date, time or timestamp column, and otherwise 0.
func (e *element) timeUnit() time.Duration {
	var unit format.TimeUnit
	switch t := e.Logical.Value.(type) {
	case *format.TimestampType:
		unit = t.Unit
	case *format.TimeType:
		unit = t.Unit
	case *format.DateType:
		return day
	}

	if unit.Value == nil {
		return 0
	}
	return unit.Value.Duration()
}

const day = 24 * time.Hour

// hasKindOrder reports whether the order that the column's type defines is that of its kind.
func (e *element) hasKindOrder() bool {
	switch t := e.Logical.Value.(type) {
	case *format.IntType:
		return t.IsSigned
	case *format.Float16Type, *format.GeometryType, *format.GeographyType:
		return false
	}
	isInterval := e.Converted.Valid && e.Converted.V == deprecated.Interval // It has no logical type.
	return e.Type.V != format.Int96 && !isInterval
}

// width returns the size of a value in bytes, or 0 if it varies. A decoded Boolean takes one byte.
func (e *element) width() int {
	switch e.Type.V {
	case format.Boolean:
		return 1
	case format.Int32, format.Float:
		return 4
	case format.Int64, format.Double:
		return 8
	case format.Int96:
		return 12
	case format.FixedLenByteArray:
		return int(e.Length)
	default:
		return 0
	}
}

// values holds the non-null values of a batch or a dictionary.
type values struct {
	count int
	width int      // 0 for byte arrays
	data  []byte   // in PLAIN encoding
	ends  []uint32 // of byte arrays, preceded by the start of the first
	gap   uint32   // bytes before each byte array
	// numbers has an element for each value if the kind is integers or floats. It aliases data or converted.
	numbers, converted []int64
}

// plain returns a value in PLAIN encoding, without a length prefix.
func (v *values) plain(i int) []byte {
	if v.width > 0 {
		return v.data[i*v.width : (i+1)*v.width]
	}
	return v.data[v.ends[i]+v.gap : v.ends[i+1]]
}

// computeNumbers sets numbers from data.
func (v *values) computeNumbers(leaf *node) {
	if leaf.kind != integers && leaf.kind != floats {
		return
	}

	// Memory is little-endian.
	data := v.data[:v.count*v.width]
	if leaf.Type.V == format.Int64 {
		v.numbers = unsafecast.Slice[int64](data)
		return
	}

	v.converted = resize(v.converted, v.count)
	numbers := v.converted
	switch leaf.Type.V {
	case format.Int32:
		for i, n := range unsafecast.Slice[int32](data)[:len(numbers)] {
			numbers[i] = int64(n)
		}
	case format.Float:
		for i, f := range unsafecast.Slice[float32](data)[:len(numbers)] {
			numbers[i] = floatKey(float64(f))
		}
	case format.Double:
		for i, f := range unsafecast.Slice[float64](data)[:len(numbers)] {
			numbers[i] = floatKey(f)
		}
	case format.Boolean:
		for i, b := range data[:len(numbers)] {
			numbers[i] = int64(b)
		}
	default: // A decimal is read together with the bytes that follow it, if there are enough.
		for i := range numbers {
			if rest := data[i*v.width:]; len(rest) >= 8 {
				numbers[i] = int64(binary.BigEndian.Uint64(rest)) >> ((64 - 8*v.width) & 63)
			} else {
				_, low := toInt128(rest[:v.width])
				numbers[i] = int64(low)
			}
		}
	}
	v.numbers = numbers
}

// floatKey maps a number to an integer that has the IEEE 754 total order.
func floatKey(f float64) int64 {
	bits := int64(math.Float64bits(f))
	return bits ^ (bits >> 63 & math.MaxInt64)
}

func floatOf(key int64) float64 {
	return math.Float64frombits(uint64(key ^ (key >> 63 & math.MaxInt64)))
}

// infinityKey is the floatKey of positive infinity.
const infinityKey = 0x7ff << 52

func isNaNKey(key int64) bool { return key > infinityKey || key < ^infinityKey }

// toInt128 decodes a big-endian two's complement integer. It ignores all but the last 16 bytes.
func toInt128(plain []byte) (high int64, low uint64) {
	if n := len(plain); n > 8 && n <= 16 {
		return int64(binary.BigEndian.Uint64(plain)) >> (8 * (16 - n)), binary.BigEndian.Uint64(plain[n-8:])
	}
	if len(plain) > 0 && plain[0] >= 0x80 {
		high = -1
		low = math.MaxUint64
	}
	for _, b := range plain {
		high = high<<8 | int64(low>>56)
		low = low<<8 | uint64(b)
	}
	return high, low
}

// value is a single value. Its kind determines which field is used.
type value struct {
	number int64
	bytes  []byte
}

// at returns a value, which may alias v.
func (v *values) at(k kind, i int) value {
	if k == integers || k == floats {
		return value{number: v.numbers[i]}
	}
	return value{bytes: v.plain(i)}
}

// parseValue decodes a bound, and reports whether it has a valid size.
func (n *node) parseValue(plain []byte) (value, bool) {
	if n.kind == byteStrings || n.kind == wideDecimals { // Even fixed-length bounds may be truncated.
		return value{bytes: plain}, true
	}
	if len(plain) != n.width() {
		return value{}, false
	}
	v := values{count: 1, width: len(plain), data: plain}
	v.computeNumbers(n)
	return v.at(n.kind, 0), true
}

func (k kind) compare(a, b value) int {
	switch k {
	case byteStrings:
		return bytes.Compare(a.bytes, b.bytes)
	case wideDecimals:
		highA, lowA := toInt128(a.bytes)
		highB, lowB := toInt128(b.bytes)
		return cmp.Or(cmp.Compare(highA, highB), cmp.Compare(lowA, lowB))
	default:
		return cmp.Compare(a.number, b.number)
	}
}

// unitOf returns the unit of a date, time or timestamp type, and otherwise 0.
func unitOf(t iceberg.Type) time.Duration {
	switch t.(type) {
	case iceberg.DateType:
		return day
	case iceberg.TimeType, iceberg.TimestampType, iceberg.TimestampTzType:
		return time.Microsecond
	case iceberg.TimestampNsType, iceberg.TimestampTzNsType:
		return time.Nanosecond
	default:
		return 0
	}
}

// isReadableAs reports whether a column holds values of type t, possibly narrower or in another unit.
func (n *node) isReadableAs(t iceberg.Type) bool {
	scale, isDecimal := n.decimalScale()
	isInteger := n.Type.V == format.Int32 || n.Type.V == format.Int64
	switch t := t.(type) {
	case iceberg.BooleanType:
		return n.Type.V == format.Boolean
	case iceberg.Int32Type, iceberg.Int64Type, iceberg.DateType, iceberg.TimeType:
		return isInteger && !isDecimal
	case iceberg.TimestampType, iceberg.TimestampTzType, iceberg.TimestampNsType, iceberg.TimestampTzNsType:
		return (isInteger && !isDecimal) || n.Type.V == format.Int96
	case iceberg.Float32Type:
		return n.Type.V == format.Float
	case iceberg.Float64Type:
		return n.kind == floats
	case iceberg.DecimalType:
		return isDecimal && scale == t.Scale()
	default:
		return n.kind == byteStrings && n.Type.V != format.Int96
	}
}

// needsRescaling reports whether a column stores times in another unit than type t.
func (n *node) needsRescaling(t iceberg.Type) bool {
	return n.Type.V == format.Int96 || (unitOf(t) != 0 && n.timeUnit() != 0 && n.timeUnit() != unitOf(t))
}

// rescale returns value i of a column in the given unit. It reports false if that loses precision or
// overflows. Like Iceberg Java, it rounds INT96 values down.
func (n *node) rescale(v *values, i int, unit time.Duration) (int64, bool) {
	const julianEpoch = 2440588 // the Julian day of 1970-01-01
	if n.Type.V == format.Int96 {
		plain := v.plain(i)
		nanos := int64(binary.LittleEndian.Uint64(plain))
		days := int64(int32(binary.LittleEndian.Uint32(plain[8:]))) - julianEpoch
		return days*int64(day/unit) + nanos/int64(unit), true
	}

	number := v.numbers[i]
	stored := n.timeUnit()
	if stored < unit {
		return number / int64(unit/stored), number%int64(unit/stored) == 0
	}
	factor := int64(stored / unit)
	return number * factor, number*factor/factor == number
}

// normalize returns a value of a column that needs no rescaling, as package scalar represents type t.
func (n *node) normalize(v value, t iceberg.Type) any {
	switch _, isDecimal := t.(iceberg.DecimalType); {
	case n.kind == wideDecimals:
		high, low := toInt128(v.bytes)
		number := big.NewInt(high)
		return number.Lsh(number, 64).Add(number, new(big.Int).SetUint64(low))
	case isDecimal:
		return big.NewInt(v.number)
	case n.kind == floats:
		return floatOf(v.number)
	case n.kind == byteStrings:
		return string(v.bytes)
	case n.Type.V == format.Boolean:
		return v.number != 0
	default:
		return v.number
	}
}

// resize returns a slice of length n with undefined contents, reusing the memory of s.
func resize[T any](s []T, n int) []T {
	if cap(s) < n {
		return make([]T, n, n+n/4)
	}
	return s[:n]
}
