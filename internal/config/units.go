package config

import (
	"cmp"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// day is always 24 hours. Daylight saving time does not affect ages.
const day = 24 * time.Hour

// Duration is a non-negative duration. Its syntax is Go's, with optional leading days: 7d, 168h,
// 1d12h, 1m30s. Minutes may also be written as min.
type Duration time.Duration

// minuteUnit matches min, but not the start of mins, which would turn into milliseconds.
var minuteUnit = regexp.MustCompile(`min(\d|$)`)

// ParseDuration parses a Duration. Days must be whole, and every number except 0 needs a unit.
func ParseDuration(raw string) (Duration, error) {
	s := strings.TrimSpace(raw)
	if s == "0" {
		return 0, nil
	}
	if s != "" && strings.Trim(s, "0123456789.") == "" {
		return 0, fmt.Errorf("%q needs a unit: d, h, min, s or ms", raw)
	}

	var total time.Duration
	if head, rest, found := strings.Cut(s, "d"); found {
		days, err := strconv.ParseUint(head, 10, 32)
		if err != nil {
			return 0, invalidDurationError(raw)
		}
		if days > uint64(math.MaxInt64/int64(day)) {
			return 0, fmt.Errorf("%q is too long", raw)
		}
		total = time.Duration(days) * day
		s = cmp.Or(rest, "0")
	}

	if s == "" || s[0] == '-' || s[0] == '+' {
		return 0, invalidDurationError(raw)
	}
	rest, err := time.ParseDuration(minuteUnit.ReplaceAllString(s, "m$1"))
	if err != nil {
		return 0, invalidDurationError(raw)
	}
	if total > math.MaxInt64-rest {
		return 0, fmt.Errorf("%q is too long", raw)
	}
	return Duration(total + rest), nil
}

func invalidDurationError(raw string) error {
	return fmt.Errorf("%q is not a duration: use a value such as 7d, 168h, 1d12h or 30s", raw)
}

// String formats d in a form that ParseDuration accepts.
func (d Duration) String() string {
	days, rest := time.Duration(d)/day, time.Duration(d)%day
	raw := strings.NewReplacer("h0m0s", "h", "h0m", "h", "m0s", "m").Replace(rest.String())
	switch {
	case days == 0:
		return raw
	case rest == 0:
		raw = ""
	}
	return fmt.Sprintf("%dd%s", days, raw)
}

// Retention is a Duration for which snapshots or files are kept. A value such as 3m is invalid,
// because its author may have meant months.
type Retention Duration

var bareMinutes = regexp.MustCompile(`^(\d*\.?\d+)[mM]$`)

func parseRetention(raw string) (Retention, error) {
	if match := bareMinutes.FindStringSubmatch(strings.TrimSpace(raw)); match != nil {
		if n, _ := strconv.ParseFloat(match[1], 64); n > 0 {
			return 0, fmt.Errorf("%q has an ambiguous unit: use %smin for minutes, or %.0fd for months", raw, match[1], math.Ceil(30*n))
		}
	}
	d, err := ParseDuration(raw)
	return Retention(d), err
}

// maxRetention is 100 years. It replaces the larger values of table properties, which conventionally mean "forever".
const maxRetention = Retention(36500 * day)

// retentionOf returns n times unit, but at most maxRetention. It rounds a fraction up, so 1.5 days become 2 days.
func retentionOf(n float64, unit time.Duration) Retention {
	if n >= float64(time.Duration(maxRetention)/unit) {
		return maxRetention
	}
	return Retention(time.Duration(math.Ceil(n)) * unit)
}

// String formats r in a form that is valid for a Retention.
func (r Retention) String() string {
	return bareMinutes.ReplaceAllString(Duration(r).String(), "${1}min")
}

// Size is a number of bytes. It is written as a plain number of bytes or with a unit: kB, MB, GB,
// TB are powers of 1000, KiB, MiB, GiB, TiB powers of 1024.
type Size int64

type sizeUnit struct {
	name  string
	bytes int64
}

// sizeUnits lists the units, powers of 1024 before powers of 1000.
func sizeUnits() []sizeUnit {
	return []sizeUnit{
		{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10},
		{"TB", 1e12}, {"GB", 1e9}, {"MB", 1e6}, {"kB", 1e3}, {"B", 1},
	}
}

// maxNumberLength limits the number of digits in a size.
const maxNumberLength = 32

// ParseSize parses a Size. Units are case-insensitive. A unit without a B, as in 128M, is ambiguous
// and therefore invalid.
func ParseSize(raw string) (Size, error) {
	s := strings.TrimSpace(raw)
	unit := strings.TrimLeft(s, "0123456789.")
	number := strings.TrimSuffix(s, unit)
	if number == "" || len(number) > maxNumberLength {
		return 0, fmt.Errorf("%q is not a size: use a number of bytes or a value such as 128MiB", raw)
	}

	factor, err := unitBytes(raw, strings.TrimSpace(unit))
	if err != nil {
		return 0, err
	}
	value, ok := new(big.Rat).SetString(number)
	if !ok {
		return 0, fmt.Errorf("%q is not a size: %q is not a number", raw, number)
	}

	value.Mul(value, new(big.Rat).SetInt64(factor))
	if !value.IsInt() {
		return 0, fmt.Errorf("%q is not a whole number of bytes", raw)
	}
	if !value.Num().IsInt64() {
		return 0, fmt.Errorf("%q is too large: the maximum is %d bytes", raw, int64(math.MaxInt64))
	}
	return Size(value.Num().Int64()), nil
}

func unitBytes(raw, unit string) (int64, error) {
	for _, u := range sizeUnits() {
		if strings.EqualFold(u.name, cmp.Or(unit, "B")) {
			return u.bytes, nil
		}
	}
	if upper := strings.ToUpper(unit); len(unit) == 1 && strings.ContainsAny(upper, "KMGT") {
		return 0, fmt.Errorf("%q has an ambiguous unit: use %sB (powers of 1000) or %siB (powers of 1024)", raw, upper, upper)
	}
	return 0, fmt.Errorf("%q has the unknown unit %q: use kB, MB, GB, TB, KiB, MiB, GiB or TiB", raw, unit)
}

// String formats s in the largest unit that divides it exactly. ParseSize accepts the result.
func (s Size) String() string {
	if s == 0 {
		return "0"
	}
	largest := sizeUnit{bytes: 1}
	for _, u := range sizeUnits() {
		if u.bytes > largest.bytes && int64(s)%u.bytes == 0 {
			largest = u
		}
	}
	return strconv.FormatInt(int64(s)/largest.bytes, 10) + largest.name
}
