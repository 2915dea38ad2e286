package config

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Amoro and OLake keep a table's retention in table properties of their own. Such a property is the owner's retention
// wherever it keeps more than the catalog-wide default. It never keeps less, because it was not written for compactor.

// foreignProperty is a table property of Amoro or OLake that corresponds to a policy key.
type foreignProperty struct {
	name, key string
	// assign stores the value in p. If the meaning of the value is unclear, it stores the most that the value could
	// keep, and returns an error.
	assign func(p *Policy, raw string) error
}

// foreignPropertyFor returns the foreign property in props that corresponds to a policy key.
func foreignPropertyFor(key string, props map[string]string) (_ foreignProperty, found bool) {
	for _, f := range []foreignProperty{
		{name: "snapshot.keep.duration", key: "expire.older_than", assign: func(p *Policy, raw string) (err error) {
			p.Expire.OlderThan, err = parseForeignDuration(raw)
			return err
		}},
		// Older releases of Amoro have this property instead.
		{name: "snapshot.base.keep.minutes", key: "expire.older_than", assign: func(p *Policy, raw string) (err error) {
			p.Expire.OlderThan, err = parseForeignMinutes(raw)
			return err
		}},
		{name: "snapshot.keep.min-count", key: "expire.retain_last", assign: func(p *Policy, raw string) (err error) {
			p.Expire.RetainLast, err = parseForeignCount(raw)
			return err
		}},
		{name: "clean-orphan-file.min-existing-time-minutes", key: "orphans.older_than", assign: func(p *Policy, raw string) error {
			age, err := parseForeignMinutes(raw)
			p.Orphans.OlderThan = Duration(age)
			return err
		}},
	} {
		if _, isSet := props[f.name]; isSet && f.key == key {
			return f, true
		}
	}
	return foreignProperty{}, false
}

// addForeignRetention adds to t, the result of policyOfProperties, the foreign properties that keep more than p does. A
// property of Iceberg or compactor for the same key takes precedence. It returns a violation for each foreign property
// that could keep more, but whose meaning is unclear.
func (t *TablePolicy) addForeignRetention(props map[string]string, p Policy) (unclear Violations) {
	for _, k := range policyKeys() {
		f, isSet := foreignPropertyFor(k.name, props)
		if !isSet {
			continue
		}
		if _, _, hasOwn := k.property(props); hasOwn {
			continue
		}

		from := Origin{Kind: FromTableProperty, Name: f.name}
		foreign := TablePolicy{Policy: t.Policy, Set: map[string]Origin{k.name: from}}
		err := f.assign(&foreign.Policy, props[f.name])
		if !foreign.retainsMore(k, p) {
			continue
		}
		if err != nil {
			unclear.add(k.name, from, "%v", err)
			continue
		}
		t.Policy = foreign.Policy
		t.Set[k.name] = from
	}
	return unclear
}

// ForeignRetention describes each setting of a step that comes from a table property of Amoro or OLake. applied is the
// result of PolicyFor, with any changes that the command has made to it.
func (c *Config) ForeignRetention(table string, props map[string]string, step string, applied Policy) (notes []string) {
	resolved, origins, _ := c.resolve(table, props)
	for _, k := range policyKeys() {
		f, isSet := foreignPropertyFor(k.name, props)
		if !isSet || !appliesTo(step, k.name) || origins[k.name] != (Origin{Kind: FromTableProperty, Name: f.name}) {
			continue
		}
		if value := formatValue(k.field(&applied)); value == formatValue(k.field(&resolved)) {
			notes = append(notes, fmt.Sprintf("%s raises %s to %s", origins[k.name], k.name, value))
		}
	}
	return notes
}

// foreignDuration matches a number with an optional unit, such as "720min" or "30 days".
var foreignDuration = regexp.MustCompile(`^(\d+(?:\.\d+)?)\s*(\pL*)$`)

// parseForeignDuration parses a duration of Amoro or OLake. With an error, it returns the most that raw could mean.
func parseForeignDuration(raw string) (Retention, error) {
	const advice = "use a number and one of the units d, h, min or s, such as 30d"
	if err := checkPropertySize(raw); err != nil {
		return maxRetention, err
	}

	match := foreignDuration.FindStringSubmatch(strings.ToLower(strings.TrimSpace(raw)))
	if match == nil {
		// Neither tool accepts a value such as 1d12h, but its meaning is clear.
		if r, err := parseRetention(raw); err == nil {
			return min(r, maxRetention), nil
		}
		return maxRetention, fmt.Errorf("%q is not a duration: %s", raw, advice)
	}

	n, _ := strconv.ParseFloat(match[1], 64) // A number that is too large becomes infinity.
	switch match[2] {
	case "":
		return retentionOf(n, day), fmt.Errorf("%q needs a unit: use %[2]smin if Amoro maintained the table, or %[2]sd if OLake did", raw, match[1])
	case "d", "day", "days":
		return retentionOf(n, day), nil
	case "h", "hour", "hours":
		return retentionOf(n, time.Hour), nil
	case "min", "minute", "minutes":
		return retentionOf(n, time.Minute), nil
	case "s", "sec", "secs", "second", "seconds":
		return retentionOf(n, time.Second), nil
	case "ms", "milli", "millis", "millisecond", "milliseconds":
		return retentionOf(n, time.Millisecond), nil
	case "µs", "micro", "micros", "microsecond", "microseconds":
		return retentionOf(n, time.Microsecond), nil
	case "ns", "nano", "nanos", "nanosecond", "nanoseconds":
		return retentionOf(n, time.Nanosecond), nil
	}
	return retentionOf(n, time.Duration(maxRetention)), fmt.Errorf("%q has an unknown unit: %s", raw, advice)
}

// parseForeignMinutes parses a number of minutes. With an error, it returns the longest retention.
func parseForeignMinutes(raw string) (Retention, error) {
	n, err := parseForeignNumber(raw)
	return retentionOf(float64(n), time.Minute), err
}

// parseForeignCount parses a number of snapshots. With an error, it returns the largest count.
func parseForeignCount(raw string) (int, error) {
	n, err := parseForeignNumber(raw)
	return int(min(n, math.MaxInt32)), err
}

// parseForeignNumber parses a whole number. A negative number is an error, because it may have been meant as "no limit".
// With an error, it returns the largest number.
func parseForeignNumber(raw string) (int64, error) {
	if err := checkPropertySize(raw); err != nil {
		return math.MaxInt64, err
	}
	n, err := strconv.ParseInt(strings.TrimSpace(raw), 10, 64)
	if err != nil || n < 0 {
		return math.MaxInt64, fmt.Errorf("%q is not a whole number of 0 or more", raw)
	}
	return n, nil
}
