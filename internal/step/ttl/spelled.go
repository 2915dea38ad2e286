package ttl

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/apache/iceberg-go"

	"compactor/internal/outcome"
	"compactor/internal/scalar"
)

// Tables that come from Hive are partitioned by strings or integers that spell a date. Nothing but the values shows that
// such a column is a time at all, so any value that starts with a digit must be a valid period. That stops customer
// numbers, epoch times, other orders of the parts and other calendars.

// The years of a valid period. neverYear is a common placeholder.
const (
	firstYear = 1970
	lastYear  = 2100
	neverYear = 9999
)

const spellingAdvice = "ttl takes 2027-01-09, 2027/01/09, 20270109, 2027-01 and 2027-01-09-13, in the years 1970 to 2100"

// spelled is the calendar of strings or integers. It has one column that spells the whole period, or else the columns of
// the year, the month, and optionally the day and the hour.
type spelled struct {
	columns []iceberg.NestedField
	name    string // of the columns, for messages
}

// canSpell reports whether a column of the given type can spell a period or a part of it.
func canSpell(typ iceberg.Type) bool {
	switch typ.(type) {
	case iceberg.StringType, iceberg.Int32Type, iceberg.Int64Type:
		return true
	default:
		return false
	}
}

// timeFields returns the identity fields of the first columns. Of separate columns, a spec needs the year and the month.
func (c spelled) timeFields(spec iceberg.PartitionSpec) (fields []timeField) {
	for _, column := range c.columns {
		id, isField := identityField(spec, column.ID)
		if !isField {
			break
		}
		fields = append(fields, timeField{id: id})
	}
	if len(fields) < min(len(c.columns), 2) {
		return nil
	}
	return fields
}

func identityField(spec iceberg.PartitionSpec, columnID int) (fieldID int, isField bool) {
	for _, f := range spec.Fields() {
		if _, isIdentity := f.Transform.(iceberg.IdentityTransform); isIdentity && f.SourceID() == columnID {
			return f.FieldID, true
		}
	}
	return 0, false
}

func (c spelled) ofPartition(fields []timeField, values map[int]any) (period, error) {
	parts := make([]string, len(fields))
	for i, f := range fields {
		parts[i] = textOf(scalar.Normalize(values[f.id]))
	}

	p, isValid := c.parse(parts)
	if isValid {
		return p, nil
	}
	advice := spellingAdvice + ", or separate columns as in column: {year: Y, month: M, day: D}"
	if len(c.columns) > 1 {
		advice = "check the roles of the columns; years must be from 1970 to 2100"
	}
	return period{}, outcome.Usagef("ttl.column: %s has the value %.40q, which is no valid period, so nothing is dropped; %s; "+
		"if only that value is wrong, update or delete its rows with a query engine", c.name, p.text, advice)
}

// ofBounds returns the periods of the bounds, if they spell one. Bounds may be truncated, so others are no evidence.
func (c spelled) ofBounds(df iceberg.DataFile) (lower, upper period) {
	var lowParts, highParts []string
	for i, column := range c.columns {
		lowBound, highBound := scalar.BoundsOf(df, column.ID)
		if lowBound == nil || highBound == nil {
			return period{}, period{}
		}
		low := textOf(scalar.DecodeBound(column.Type, lowBound))
		high := textOf(scalar.DecodeBound(column.Type, highBound))

		// As strings, the month 9 sorts after 12, but no number that sorts before 12 is larger. Once a part differs within the
		// file, the later parts bound nothing.
		isOrdered := i == 0 || column.Type != iceberg.PrimitiveTypes.String || len(high) == 2
		if low == high || isOrdered {
			lowParts = append(lowParts, low)
			highParts = append(highParts, high)
		}
		if low != high {
			break
		}
	}
	lower, _ = c.parse(lowParts)
	upper, _ = c.parse(highParts)
	return lower, upper
}

// parse returns the period that the values of the first columns spell. A value that does not start with a digit is
// valid, but has no known period.
func (c spelled) parse(parts []string) (p period, isValid bool) {
	if len(c.columns) == 1 {
		p, isValid = parseWhole(parts[0])
	} else {
		p, isValid = parseParts(parts)
	}
	p.text = strings.Join(parts, "/")
	return p, isValid
}

// parseWhole parses the value of a single column. Six or ten bare digits are invalid, because they could also be a year
// of two digits with a day, or epoch seconds.
func parseWhole(text string) (_ period, isValid bool) {
	if !startsWithDigit(text) {
		return period{}, true
	}
	for _, form := range []struct {
		layout string
		parts  int
	}{{"2006-01-02", 3}, {"2006/01/02", 3}, {"20060102", 3}, {"2006-01", 2}, {"2006-01-02-15", 4}} {
		if len(text) != len(form.layout) {
			continue
		}
		if start, err := time.Parse(form.layout, text); err == nil && isValidYear(start.Year()) {
			p := periodFrom(start, form.parts)
			p.layout = form.layout
			return p, true
		}
	}
	return period{}, false
}

// parseParts parses a year, followed by up to three of its month, day and hour.
func parseParts(parts []string) (_ period, isValid bool) {
	numbers := []int{2000, 1, 1, 0} // A part without a number must not make the others invalid.
	for i, text := range parts {
		if !startsWithDigit(text) {
			continue
		}
		n, err := strconv.ParseUint(text, 10, 16)
		if err != nil {
			return period{}, false
		}
		numbers[i] = int(n)
	}

	// time.Date moves an impossible date, such as February 30, to another one.
	start := time.Date(numbers[0], time.Month(numbers[1]), numbers[2], numbers[3], 0, 0, 0, time.UTC)
	exists := slices.Equal(numbers, []int{start.Year(), int(start.Month()), start.Day(), start.Hour()})
	if !exists || !isValidYear(start.Year()) {
		return period{}, false
	}
	if slices.ContainsFunc(parts, func(text string) bool { return !startsWithDigit(text) }) {
		return period{}, true
	}
	return periodFrom(start, len(parts)), true
}

// periodFrom returns the year, month, day or hour that begins at start, for a value of one to four parts.
func periodFrom(start time.Time, parts int) period {
	ends := []time.Time{start.AddDate(1, 0, 0), start.AddDate(0, 1, 0), start.AddDate(0, 0, 1), start.Add(time.Hour)}
	return period{start: start, end: ends[parts-1], isKnown: true}
}

func isValidYear(year int) bool { return (year >= firstYear && year <= lastYear) || year == neverYear }

func startsWithDigit(text string) bool {
	first, _ := utf8.DecodeRuneInString(text)
	return unicode.IsDigit(first)
}

// textOf returns a normalized string or integer as text, and "" for a null.
func textOf(value any) string {
	if value == nil {
		return ""
	}
	return fmt.Sprint(value)
}

// spellings collects the partition values of a table, to tell whether they are periods of one form.
type spellings struct {
	err   error  // the first problem
	first period // with a known period
	// words has up to two different values that are no period, such as "unknown".
	words []string
}

// add takes the results of calendar.ofPartition.
func (s *spellings) add(p period, err error) {
	isWord := !p.isKnown && strings.Trim(p.text, "/") != ""
	switch {
	case s.err != nil:
	case err != nil:
		s.err = err
	case isWord && len(s.words) < 2 && !slices.Contains(s.words, p.text):
		s.words = append(s.words, p.text)
	case p.isKnown && !s.first.isKnown:
		s.first = p
	case p.isKnown && p.layout != s.first.layout:
		s.err = outcome.Usagef("ttl.column: the values %q and %q have different forms, so nothing is dropped; rewrite the partitions of one form with a query engine",
			s.first.text, p.text)
	}
}

// checkHasPeriod fails if the column has several values, but no period. A policy for it would never drop anything.
func (s *spellings) checkHasPeriod() error {
	if s.first.isKnown || len(s.words) < 2 {
		return nil
	}
	return outcome.Usagef("ttl.column: no partition is a period; the values include %.40q and %.40q; %s; if the table has no dated rows at times, set ttl.allow_empty",
		s.words[0], s.words[1], spellingAdvice)
}
