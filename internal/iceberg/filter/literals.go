package filter

import (
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// intervalUnits are the units of relative times. Each can be abbreviated to its first letter.
var intervalUnits = map[string]time.Duration{"second": time.Second, "minute": time.Minute, "hour": time.Hour, "day": 24 * time.Hour, "week": 7 * 24 * time.Hour}

// parseInterval parses a number followed by a unit.
func parseInterval(input string) (time.Duration, error) {
	unit := strings.TrimLeft(input, "0123456789")
	n, err := strconv.ParseInt(strings.TrimSuffix(input, unit), 10, 64)
	for name, duration := range intervalUnits {
		if err == nil && n <= int64(math.MaxInt64/duration) && slices.Contains([]string{name[:1], name, name + "s"}, strings.ToLower(unit)) {
			return time.Duration(n) * duration, nil
		}
	}
	return 0, fmt.Errorf("%q is not a valid interval: use 3d or INTERVAL 3 DAYS", input)
}

// operand is a value in the type of a column.
type operand struct {
	lit iceberg.Literal
	// roundedDown is set if the value is between lit and the next value of the column's type, such as
	// 1.5 for an integer or noon for a date.
	roundedDown bool
}

func (o operand) isNaN() bool { return isNaN(scalar.Normalize(o.lit.Any())) }

func (o operand) predicate(op iceberg.Operation, ref iceberg.Reference) iceberg.BooleanExpression {
	if o.isNaN() { // In Spark, NaN equals itself and exceeds all numbers. Bounds exclude it.
		switch op {
		case iceberg.OpEQ, iceberg.OpGTEQ:
			return iceberg.IsNaN(ref)
		case iceberg.OpNEQ, iceberg.OpLT:
			return iceberg.NotNaN(ref)
		case iceberg.OpGT:
			return iceberg.AlwaysFalse{}
		default:
			return iceberg.AlwaysTrue{}
		}
	}
	if o.roundedDown {
		switch op {
		case iceberg.OpEQ:
			return iceberg.AlwaysFalse{}
		case iceberg.OpNEQ:
			return iceberg.AlwaysTrue{}
		case iceberg.OpGTEQ:
			op = iceberg.OpGT
		case iceberg.OpLT:
			op = iceberg.OpLTEQ
		}
	}
	return iceberg.LiteralPredicate(op, ref, o.lit)
}

// operand converts a literal to type t.
func (b *binder) operand(v *literal, t iceberg.Type) (o operand, err error) {
	input := v.Text + v.Time
	if v.Now || v.Day {
		at := b.now.UTC()
		if v.Day {
			at = at.Truncate(24 * time.Hour)
		}
		if v.Age != "" {
			age, err := parseInterval(v.Age)
			if err != nil {
				return o, err
			}
			if v.Sign == "-" {
				age = -age
			}
			at = at.Add(age)
		}
		input = at.Format("2006-01-02T15:04:05.999999")
	}

	switch t := t.(type) {
	case iceberg.DateType:
		if v.Text != "" { // Spark casts a string to a date by dropping the time.
			input, _, _ = strings.Cut(strings.Replace(input, " ", "T", 1), "T")
			break
		}
		at, err := parseTime(input)
		if err != nil {
			return o, err
		}
		input = at.UTC().Format(time.DateOnly)
		o.roundedDown = !at.Equal(at.Truncate(24 * time.Hour))
	case iceberg.TimestampType, iceberg.TimestampNsType, iceberg.TimestampTzType, iceberg.TimestampTzNsType:
		at, err := parseTime(input)
		if err != nil {
			return o, err
		}
		input = at.UTC().Format("2006-01-02T15:04:05.999999999")
		if _, zoned := t.(iceberg.TimestampTzType); zoned {
			input = at.UTC().Format("2006-01-02T15:04:05.999999Z07:00")
		} else if _, zoned := t.(iceberg.TimestampTzNsType); zoned {
			input += "Z"
		}
	case iceberg.Int32Type, iceberg.Int64Type:
		input, o.roundedDown = floorToScale(input, 0)
	case iceberg.DecimalType:
		input, o.roundedDown = floorToScale(input, t.Scale())
	default:
		if v.Now || v.Day {
			return o, fmt.Errorf("cannot compare a timestamp with a column of type %s", t)
		}
	}

	if o.lit, err = iceberg.StringLiteral(input).To(t); err != nil {
		return o, fmt.Errorf("%q is not a valid %s", input, t)
	}
	return o, nil
}

// floorToScale rounds a number down to the given decimal places and reports whether that changed it.
// It returns input unchanged if it is not a number or has a huge exponent.
func floorToScale(input string, digits int) (floor string, below bool) {
	if _, exponent, _ := strings.Cut(strings.ToLower(input), "e"); len(exponent) > 3 {
		return input, false
	}
	n, ok := new(big.Rat).SetString(input)
	if !ok {
		return input, false
	}

	unit := new(big.Rat).SetInt(new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(digits)), nil))
	n.Mul(n, unit)
	quotient, rest := new(big.Int).DivMod(n.Num(), n.Denom(), new(big.Int))
	return n.Quo(n.SetInt(quotient), unit).FloatString(digits), rest.Sign() != 0
}

// parseTime parses the timestamp formats that Spark accepts. The default time zone is UTC.
func parseTime(input string) (time.Time, error) {
	iso := strings.Replace(input, " ", "T", 1)
	for _, layout := range []string{"2006-01-02T15:04:05.999999999Z07:00", "2006-01-02T15:04:05.999999999", "2006-01-02T15:04", "2006-01-02"} {
		if at, err := time.Parse(layout, iso); err == nil {
			return at, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is not a valid timestamp: use 2026-12-31, 2026-12-31 23:59:59 or now() - 3d", input)
}
