package config

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"compactor/internal/textfmt"
)

// The ttl section removes rows, so no default, variable, flag, table property or wildcard can apply it to a table that the
// operator has not named.

const (
	sectionTTL   = "ttl"
	keyTTLSwitch = "ttl.enabled"
	keyTTLColumn = "ttl.column"
	keyTTLAge    = "ttl.older_than"

	ttlAdvice = "; ttl is valid only in an entry under tables that names one table"
)

// ttlKeys returns the keys of a policy that only an entry of the tables section has.
func ttlKeys() []*key {
	return []*key{
		{name: keyTTLColumn, defDoc: "required",
			doc: "Column by whose time the table is partitioned: a date, a timestamp, or a string or integer that spells a date. Name separate columns as in `{year: y, month: m, day: d, hour: h}`."},
		{name: keyTTLAge, defDoc: "required", low: "1d", high: "36500d", doc: "Drop the partitions whose rows are all older than this."},
		{name: "ttl.allow_empty", def: "false", doc: "Let a run drop the last rows of a table that gets rows less often than `ttl.older_than`."},
		{name: "ttl.move_branches", isList: true, defDoc: "none", validate: checkBranchGlobs,
			doc: "Names or globs of the branches that move with main and lose the old rows too, if they point at its head. List the branches that your jobs publish."},
		{name: keyTTLSwitch, defDoc: "true", doc: "`false` states that the table has no time to live, whatever other entries say."},
	}
}

// TimeColumn is the value of ttl.column. It has either a Name, or the names of the columns that hold the parts of a date.
type TimeColumn struct {
	Name                   string
	Year, Month, Day, Hour string
}

// dateRoles are the keys of a TimeColumn's mapping, in the order of Names.
func dateRoles() []string { return []string{"year", "month", "day", "hour"} }

// Names returns the one column, or else those of the year, the month, and optionally the day and the hour.
func (c TimeColumn) Names() []string {
	return slices.DeleteFunc([]string{c.Name, c.Year, c.Month, c.Day, c.Hour}, func(name string) bool { return name == "" })
}

// String returns the value in the syntax of the configuration.
func (c TimeColumn) String() string {
	if c.Year == "" {
		return c.Name
	}
	var pairs []string
	for i, name := range c.Names() {
		pairs = append(pairs, dateRoles()[i]+": "+name)
	}
	return "{" + strings.Join(pairs, ", ") + "}"
}

// set assigns a single value, or a mapping of roles to columns.
func (c *TimeColumn) set(s setting) error {
	if s.props == nil {
		*c = TimeColumn{Name: s.raw}
		return nil
	}

	for _, role := range slices.Sorted(maps.Keys(s.props)) {
		if !slices.Contains(dateRoles(), role) {
			return fmt.Errorf("%q is not one of %s", role, strings.Join(dateRoles(), ", "))
		}
		if strings.TrimSpace(s.props[role]) == "" {
			return fmt.Errorf("%s has no value: name a column, or remove the key", role)
		}
	}
	*c = TimeColumn{Year: s.props["year"], Month: s.props["month"], Day: s.props["day"], Hour: s.props["hour"]}
	if c.Year == "" || c.Month == "" || (c.Hour != "" && c.Day == "") {
		return errors.New("needs year and month, and day if it has hour, such as {year: y, month: m, day: d}")
	}
	if distinct := slices.Compact(slices.Sorted(maps.Values(s.props))); len(distinct) < len(s.props) {
		return errors.New("names a column twice")
	}
	return nil
}

// MayMove reports whether MoveBranches matches a branch.
func (t TTL) MayMove(branch string) bool {
	return slices.ContainsFunc(textfmt.SplitList(t.MoveBranches), func(glob string) bool { return glob == branch || MatchTable(glob, branch) })
}

func checkBranchGlobs(raw string) error {
	for _, glob := range textfmt.SplitList(raw) {
		if _, err := path.Match(toPathPattern(glob), ""); err != nil {
			return fmt.Errorf("%q is not a glob: %w", glob, err)
		}
	}
	return nil
}

// turnsOffTTL reports whether the entry states that its table has no time to live.
func (t *TablePolicy) turnsOffTTL() bool {
	_, isSet := t.Set[keyTTLSwitch]
	return isSet && !t.TTL.Enabled
}

// hasTTL reports whether the entry gives its table a time to live.
func (t *TablePolicy) hasTTL() bool { return t.TTL.Column != (TimeColumn{}) && !t.turnsOffTTL() }

// entryPolicyKeys returns the keys of a policy that an entry of the tables section can set.
func entryPolicyKeys() []*key { return slices.Concat(policyKeys(), ttlKeys()) }

// namesTTL reports whether the name of an unknown key or property has ttl as one of its words.
func namesTTL(name string) bool {
	isSeparator := func(r rune) bool { return strings.ContainsRune("._-", r) }
	return slices.Contains(strings.FieldsFunc(strings.ToLower(name), isSeparator), sectionTTL)
}

// checkTTL validates the ttl section of an entry as a whole. t has the valid values of e.
func checkTTL(v *Violations, e tableEntry, t TablePolicy) {
	isGiven := func(key string) bool {
		_, found := e.settings[key]
		return found
	}
	if !slices.ContainsFunc(ttlKeys(), func(k *key) bool { return isGiven(k.name) }) {
		return
	}
	if IsGlob(t.Match) {
		v.add(e.origin.Name+".match", t.Set[keyMatch], "%q has a wildcard, but ttl removes rows; write one entry for each table", t.Match)
	}
	isComplete := isGiven(keyTTLColumn) && isGiven(keyTTLAge)
	if !isComplete && !t.turnsOffTTL() {
		v.add(e.origin.Name+"."+sectionTTL, e.origin, "needs both column and older_than, such as {column: event_time, older_than: 30d}")
	}
}
