package config

import (
	"fmt"
	"slices"
	"strings"
)

// ignoredSetting is a setting that is present but has no effect, and that may have been meant to keep snapshots or
// files. The steps that it could govern must not run.
type ignoredSetting struct {
	Violation
	keys  []string // the policy keys that it may stand for; see appliesTo
	match string   // the tables that it could govern; empty means all
}

// keyDeletions stands for an unknown key, which could govern any step that deletes.
const keyDeletions = "deletions"

// isRetention reports whether a policy key has values that keep more snapshots or files than its default.
func isRetention(key string) bool {
	return slices.Contains([]string{
		"expire.older_than", "expire.retain_last", "expire.stream_max_age", "expire.keep_files", "expire.use_trash",
		"orphans.older_than", "orphans.max_ratio", keyGracePeriod,
	}, key)
}

// governsDeletion reports whether a policy key has a say in what is deleted.
func governsDeletion(key string) bool {
	return key == keyDisabled || sectionOf(key) == "expire" || sectionOf(key) == "orphans"
}

// protects reports whether the unparsed value of a policy key may keep something that would otherwise be deleted.
func protects(key, raw string) bool {
	switch key {
	case keyDisabled:
		return normalizeWord(raw) != "false"
	case "expire.enabled", "orphans.enabled":
		return normalizeWord(raw) != "true"
	}
	return isRetention(key) || key == keyBookmarks
}

// normalizeWord returns word in lowercase, or "true" or "false" for their common synonyms.
func normalizeWord(word string) string {
	word = strings.ToLower(strings.TrimSpace(word))
	switch word {
	case "1", "yes", "on":
		return "true"
	case "0", "no", "off":
		return "false"
	}
	return word
}

// ignore records a setting that has no effect, and that may stand for keys in the policy of the tables that match.
func (m *merger) ignore(v Violation, match string, keys ...string) {
	m.cfg.ignored = append(m.cfg.ignored, ignoredSetting{Violation: v, keys: keys, match: match})
}

// Ignored describes the variables and files that have no effect, and that therefore stop a step. Warnings contains the
// same strings.
func (c *Config) Ignored() (descriptions []string) {
	for _, s := range c.ignored {
		descriptions = append(descriptions, s.String())
	}
	return slices.Compact(descriptions)
}

// IgnoredError means that a step must not run, because settings that could govern it have no effect.
type IgnoredError []string

func (e IgnoredError) Error() string {
	return "a setting that could govern the step has no effect: " + e.Remedy()
}

// Remedy describes the settings. It is the same for all tables that they stop, so that a report names them once.
func (e IgnoredError) Remedy() string { return strings.Join(e, "\n") }

// CheckIgnored returns an IgnoredError if a step, such as "expire", must not run on a table with the given properties,
// because a variable, a file or one of the patterns in misses could govern it but has no effect. The steps that recover
// a table have no policy, and are never stopped.
func (c *Config) CheckIgnored(table string, props map[string]string, step string, misses []NearMiss) error {
	if strings.Contains(step, ".") || new(Policy).Switch(step) == nil {
		return nil
	}
	governsStep := func(key string) bool { return appliesTo(step, key) }

	var found IgnoredError
	for _, s := range c.ignored {
		if slices.ContainsFunc(s.keys, governsStep) && (s.match == "" || c.Matches(s.match, table)) {
			found = append(found, s.String())
		}
	}
	for _, miss := range misses {
		if !miss.Meant.Matches(table) {
			continue
		}
		keys := c.keysChangedBy(miss.Entry, table, props)
		if miss.Kind != OtherSyntax {
			keys = c.keysKeepingMore(miss.Entry, keys, table, props)
		}
		if slices.ContainsFunc(keys, governsStep) {
			found = append(found, miss.String())
		}
	}
	if len(found) == 0 {
		return nil
	}
	return slices.Compact(found) //nolint:wrapcheck // It only removes duplicates.
}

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

func (n NearMiss) String() string {
	source := "--exclude"
	if n.Entry != nil {
		source = n.Entry.Origin.String()
	}
	if n.Kind == Renamed {
		return fmt.Sprintf("%s: %q matches no table, but is the earlier name of %s; write the new name, or remove the entry", source, n.Pattern, n.Example)
	}
	return fmt.Sprintf("%s: %q matches no table, but resembles %s; write namespace.table as the catalog spells it, or remove the pattern", source, n.Pattern, n.Example)
}

// keysKeepingMore returns those of changed, the result of keysChangedBy, with which entry would keep more snapshots or
// files of the table. A key that governs every step is replaced with keyDeletions.
func (c *Config) keysKeepingMore(entry *TablePolicy, changed []string, table string, props map[string]string) (keys []string) {
	if slices.Contains(changed, keyDisabled) || slices.Contains(changed, keyBookmarks) {
		return []string{keyDeletions}
	}

	p, _, _ := c.resolve(table, props)
	p.Expire.Enabled, p.Orphans.Enabled = true, true // A command can run a step that the policy does not enable.
	for _, k := range policyKeys() {
		if slices.Contains(changed, k.name) && entry.retainsMore(k, p) {
			keys = append(keys, k.name)
		}
	}
	return keys
}

// NamedEntries returns the entries of the tables section that have no wildcard, and that have a say in what is deleted.
func (c *Config) NamedEntries() (entries []*TablePolicy) {
	for i, entry := range c.Tables {
		governs := entry.Disabled
		for key := range entry.Set {
			governs = governs || governsDeletion(key) || key == keyBookmarks
		}
		if governs && !IsGlob(entry.Match) {
			entries = append(entries, &c.Tables[i])
		}
	}
	return entries
}

// keysChangedBy returns the keys that govern deletions, and that would get another value if entry matched the table. A
// nil entry stands for an exclusion.
func (c *Config) keysChangedBy(entry *TablePolicy, table string, props map[string]string) (keys []string) {
	if entry == nil || entry.Disabled {
		return []string{keyDisabled}
	}

	p, origins, _ := c.resolve(table, props)
	corrected := p
	applyTablePolicy(&corrected, origins, *entry)
	for key := range entry.Set {
		if key == keyDisabled || (!governsDeletion(key) && key != keyBookmarks) {
			continue
		}
		// An entry that disables a step also stops "expire --all", which runs where the step is merely not enabled.
		optsOut := strings.HasSuffix(key, ".enabled") && !enablesStep(&entry.Policy, key)
		if optsOut || formatValue(fieldOf(&corrected, key)) != formatValue(fieldOf(&p, key)) {
			keys = append(keys, key)
		}
	}
	return keys
}
