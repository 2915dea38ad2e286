package config

import (
	"slices"
	"strings"
)

// The ttl section removes rows, so no default, variable, flag, table property or wildcard can apply it to a table that the
// operator has not named.

const (
	sectionTTL   = "ttl"
	keyTTLColumn = "ttl.column"
	keyTTLAge    = "ttl.older_than"

	ttlAdvice = "; ttl is valid only in an entry under tables that names one table"
)

// ttlKeys returns the keys of a policy that only an entry of the tables section has.
func ttlKeys() []*key {
	return []*key{
		{name: keyTTLColumn, defDoc: "required", doc: "Date or timestamp column by whose hour, day, month, year or identity the table is partitioned."},
		{name: keyTTLAge, defDoc: "required", low: "1d", high: "36500d", doc: "Drop the partitions whose rows are all older than this."},
		{name: "ttl.move_branches", isList: true, defDoc: "none",
			doc: "Branches that move with main and lose the old rows too, if they point at its head. List the branches that your jobs publish."},
	}
}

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
	if !isGiven(keyTTLColumn) || !isGiven(keyTTLAge) {
		v.add(e.origin.Name+"."+sectionTTL, e.origin, "needs both column and older_than, such as {column: event_time, older_than: 30d}")
	}
}
