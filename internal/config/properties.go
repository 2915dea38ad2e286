package config

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"compactor/internal/limits"
)

// hiveProperty matches the table properties of Hive's own compactor: the thresholds of Hive 4 for Iceberg tables, and
// the settings that Hive passes to its compaction jobs.
var hiveProperty = regexp.MustCompile(`^compactor\.(threshold|worker|hive|mapred|mapreduce|tez)\.`)

// unknownProperties returns the table properties that look like settings, but have no effect. A compactor.*
// property whose purpose is unclear could govern any deletion.
func unknownProperties(props map[string]string) (unknown []ignoredSetting) {
	known := []string{propertyName(keyDisabled)}
	for _, k := range policyKeys() {
		known = append(known, propertyName(k.name))
	}

	var examined int64
	for _, name := range slices.Sorted(maps.Keys(props)) {
		if slices.Contains(known, name) || hiveProperty.MatchString(name) {
			continue
		}

		var keys []string
		var advice string
		if rest, isOurs := cutProgramName(name); isOurs {
			examined++
			if err := limits.UnknownProperties().Check(examined); err != nil { // The others could stand for any key.
				v := Violation{Origin: Origin{Kind: FromTableProperty, Name: name}, Message: err.Error()}
				return append(unknown, ignoredSetting{Violation: v, keys: []string{keyDeletions, keyBookmarks}})
			}
			keys = keysOfProperty(rest)
			if len(keys) == 0 && !strings.HasPrefix(strings.ToLower(name), propertyName("")) {
				continue // Neither the prefix nor the rest is ours.
			}
			if len(keys) == 0 {
				keys = []string{keyDeletions}
			}
			advice = didYouMean("", propertyName(rest), known)
			if namesTTL(rest) {
				advice = ttlAdvice
			}
			if advice == "" && retentionWords.MatchString(squash(rest)) {
				advice = "; did you mean " + propertyName("expire.older_than") + "?"
			}
		} else if meant, key := misspelledRetention(name, props); meant != "" {
			keys = []string{key}
			advice = "; did you mean " + meant + "?"
		} else {
			continue
		}
		v := Violation{Origin: Origin{Kind: FromTableProperty, Name: name}, Message: "unknown property" + advice}
		unknown = append(unknown, ignoredSetting{Violation: v, keys: keys})
	}
	return unknown
}

// keysOfProperty returns the policy keys that an unknown property may stand for, given its name without "compactor.".
// They may include whole sections. The result is empty if the name gives no clue.
func keysOfProperty(name string) []string {
	if strings.Contains(squash(name), "bookmark") { // Any step's commit would drop the bookmark.
		return []string{keyBookmarks}
	}
	if namesTTL(name) {
		return []string{keyDeletions}
	}
	spellings := policySpellings()
	if keys := resembling(name, spellings); len(keys) > 0 {
		return keys
	}

	section, rest, _ := strings.Cut(strings.ToLower(name), ".")
	isSection := spellings[section+".enabled"] != nil
	switch {
	case isSection && section != "orphans" && retentionWords.MatchString(squash(rest)):
		return []string{section, "expire"}
	case isSection:
		return []string{section}
	case retentionWords.MatchString(squash(name)):
		return []string{keyDeletions}
	}
	return nil
}

// misspelledRetention recognizes a property without compactor's prefix that was meant to retain data. It returns the
// correct name and a policy key that governs the same steps. meant is empty for other properties, and if the table also
// has the correct one.
func misspelledRetention(name string, props map[string]string) (meant, key string) {
	const maxAge, minSnapshots = "history.expire.max-snapshot-age-ms", "history.expire.min-snapshots-to-keep"
	switch text := squash(name); {
	case isTypoOf(name, "gc.enabled", 1) && normalizeWord(props[name]) != "true":
		meant, key = "gc.enabled", keyDeletions
	case strings.HasPrefix(text, "historyexpiremaxsnapshot"), isTypoOf(name, maxAge, 2), strings.Index(text, "maxsnapshotage") > 0:
		meant, key = maxAge, "expire.older_than"
	case strings.HasPrefix(text, "historyexpireminsnapshot"), isTypoOf(name, minSnapshots, 2), strings.Index(text, "minsnapshotstokeep") > 0:
		meant, key = minSnapshots, "expire.retain_last"
	case strings.HasPrefix(text, "expire"), strings.HasPrefix(text, "orphans"):
		for _, k := range policyKeys() {
			if text == squash(k.name) && protects(k.name, props[name]) {
				meant, key = propertyName(k.name), k.name
			}
		}
	}

	if _, isSet := props[meant]; isSet {
		return "", ""
	}
	return meant, key
}
