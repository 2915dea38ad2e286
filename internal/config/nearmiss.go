package config

import (
	"fmt"
	"slices"
	"strings"
)

// NearMiss is a pattern that matches no table, but was probably meant for one.
type NearMiss struct {
	Kind    MissKind
	Pattern string
	Meant   Reading
	Example string       // a table that Meant matches
	Entry   *TablePolicy // nil for an exclusion
}

// MissKind is the reason to believe that a pattern was meant for a table.
type MissKind int

// The kinds of NearMiss. A table that does not exist yet can explain the last two as well, so they stop only deletions,
// and only those that the pattern would prevent.
const (
	OtherSyntax MissKind = iota // the pattern matches in another case or syntax; see Config.Readings
	Typo                        // see CorrectTypo
	Renamed                     // the pattern is the table's earlier name
)

// stops reports whether a step must not run on a table that lacks key, one of the results of keysMissedBy.
func (n NearMiss) stops(step, key string) bool {
	if n.Kind != OtherSyntax && (key == keyDisabled || key == keyBookmarks) {
		key = keyDeletions
	}
	return appliesTo(step, key)
}

// mayBeCorrect reports whether the pattern is an entry that could name the tables of another catalog, or future tables.
// If several catalogs share the configuration, the operator can then neither correct nor remove the entry.
func (n NearMiss) mayBeCorrect() bool {
	return n.Entry != nil && (n.Kind != OtherSyntax || n.Meant.OmitsCatalog)
}

// describe explains the miss and the ways to resolve it. keys is the result of keysMissedBy.
func (n NearMiss) describe(keys []string) string {
	source := "--exclude"
	if n.Entry != nil {
		source = n.Entry.Origin.String()
	}
	text := fmt.Sprintf("%s: %q matches no table, but resembles %s; write namespace.table as the catalog spells it, or remove the pattern", source, n.Pattern, n.Example)
	if n.Kind == Renamed {
		text = fmt.Sprintf("%s: %q matches no table, but is the earlier name of %s; write the new name, or remove the entry", source, n.Pattern, n.Example)
	}
	if !n.mayBeCorrect() {
		return text
	}

	owner := "each table that it resembles"
	switch {
	case n.Kind == Renamed || !IsGlob(n.Meant.Glob):
		owner = n.Example
	case MatchTable(n.Meant.Glob, n.Example):
		owner = n.Meant.Glob
	}
	text = fmt.Sprintf("%s; if the entry is meant for another table, give %s its own entry that sets %s", text, owner, strings.Join(keys, " and "))
	if slices.Contains(keys, keyDisabled) {
		text += " (disabled: false)"
	}
	if slices.Contains(keys, sectionTTL) {
		text += " (ttl: {enabled: false} if it has none)"
	}
	return text + " as the first entry, so that it overrides no other"
}

// WouldKeepMore reports whether the pattern of miss would prevent a deletion if it matched the table. The pattern must
// look like a misspelling of the table's name; see LooksMisspelled. It ignores miss.Meant.
func (c *Config) WouldKeepMore(miss NearMiss, table string, props map[string]string) bool {
	miss.Meant = Reading{Glob: respell(miss.Pattern, table)}
	return slices.ContainsFunc(c.keysMissedBy(miss, table, props), func(key string) bool { return key != sectionTTL })
}

// IsSettled reports whether the table's own entries set every key with which the entry of miss governs deletions. The
// miss then stops no step of the table, whatever the flags and table properties are.
func (c *Config) IsSettled(miss NearMiss, table string) bool {
	return len(c.unsettledKeys(miss, table)) == 0
}

// unsettledKeys returns the keys with which the pattern of miss governs deletions, except for those that an entry of the
// table's own sets. Whoever has set a key for the table did not mean to set it again under another name. An entry is the
// table's own if it has no wildcard, or if it is the corrected pattern, as logs.* is for log.*.
func (c *Config) unsettledKeys(miss NearMiss, table string) []string {
	if miss.Entry == nil {
		return []string{keyDisabled}
	}
	keys := miss.Entry.deletionKeys()
	if !miss.mayBeCorrect() {
		return keys
	}

	for _, entry := range c.Tables {
		isCorrection := miss.Kind != Renamed && entry.Match == miss.Meant.Glob
		isOwn := isCorrection || !IsGlob(entry.Match)
		if isOwn && c.Matches(entry.Match, table) {
			keys = slices.DeleteFunc(keys, entry.decides)
		}
	}
	return keys
}

// decides reports whether the entry sets one of the results of deletionKeys.
func (t *TablePolicy) decides(key string) bool {
	if key == sectionTTL {
		return t.hasTTL() || t.turnsOffTTL()
	}
	_, isSet := t.Set[key]
	return isSet
}

// keysMissedBy returns the keys that govern deletions, and that would get another value if the pattern of miss matched
// the table. Unless the kind is OtherSyntax, that value must keep more snapshots or files, or be a time to live.
func (c *Config) keysMissedBy(miss NearMiss, table string, props map[string]string) (keys []string) {
	unsettled := c.unsettledKeys(miss, table)
	if miss.Entry == nil {
		return unsettled
	}

	p, origins, _ := c.resolve(table, props)
	corrected := p
	applyTablePolicy(&corrected, origins, *miss.Entry)
	enabled := p
	enabled.Expire.Enabled, enabled.Orphans.Enabled = true, true // A command can run a step that the policy does not enable.

	if slices.Contains(unsettled, keyDisabled) {
		keys = append(keys, keyDisabled)
	}
	if slices.Contains(unsettled, sectionTTL) && corrected.TTL != p.TTL {
		keys = append(keys, sectionTTL)
	}
	for _, k := range policyKeys() {
		if !slices.Contains(unsettled, k.name) {
			continue
		}
		// An entry that disables a step also stops "expire --all", which runs where the step is merely not enabled.
		optsOut := strings.HasSuffix(k.name, ".enabled") && !enablesStep(&miss.Entry.Policy, k.name)
		isChanged := optsOut || formatValue(k.field(&corrected)) != formatValue(k.field(&p))
		keepsMore := k.name == keyBookmarks || miss.Entry.retainsMore(k, enabled)
		if isChanged && (keepsMore || miss.Kind == OtherSyntax) {
			keys = append(keys, k.name)
		}
	}
	return keys
}

// deletionKeys returns the keys with which the entry has a say in what is deleted, in no particular order.
func (t *TablePolicy) deletionKeys() (keys []string) {
	if t.Disabled {
		keys = append(keys, keyDisabled)
	}
	if t.hasTTL() {
		keys = append(keys, sectionTTL)
	}
	for key := range t.Set {
		if key != keyDisabled && (governsDeletion(key) || key == keyBookmarks) {
			keys = append(keys, key)
		}
	}
	return keys
}

// NamedEntries returns the entries of the tables section that have no wildcard, and that have a say in what is deleted.
func (c *Config) NamedEntries() (entries []*TablePolicy) {
	for i, entry := range c.Tables {
		if len(entry.deletionKeys()) > 0 && !IsGlob(entry.Match) {
			entries = append(entries, &c.Tables[i])
		}
	}
	return entries
}

// CheckMissedTTL returns an IgnoredError if one of misses has a time to live that was probably meant for the table.
func (c *Config) CheckMissedTTL(table string, props map[string]string, misses []NearMiss) error {
	var found IgnoredError
	for _, miss := range misses {
		if miss.Meant.Matches(table) && slices.Contains(c.keysMissedBy(miss, table, props), sectionTTL) {
			found = append(found, miss.describe([]string{sectionTTL}))
		}
	}
	if len(found) == 0 {
		return nil
	}
	return found
}
