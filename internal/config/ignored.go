package config

import (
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
		keys := c.keysMissedBy(miss, table, props)
		if slices.ContainsFunc(keys, func(key string) bool { return miss.stops(step, key) }) {
			found = append(found, miss.describe(keys))
		}
	}
	if len(found) == 0 {
		return nil
	}
	return slices.Compact(found) //nolint:wrapcheck // It only removes duplicates.
}
