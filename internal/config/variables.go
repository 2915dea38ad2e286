package config

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

const (
	configVariable = envPrefix + "CONFIG"

	flagConfig = "--config"
	flagDryRun = "--dry-run"
)

// serviceVariable matches the variables that Kubernetes sets for a Service, whose name may start with "compactor". See
// https://kubernetes.io/docs/concepts/services-networking/service/#environment-variables.
var serviceVariable = regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?)?)$`)

// checksumVariable matches the variables with which a deployment restarts a job after its configuration has changed.
var checksumVariable = regexp.MustCompile(`_(HASH|CHECKSUM|SHA\d*)$`)

// deletionFlags returns the flags without a key that limit what is deleted, or select where.
func deletionFlags() []string {
	return []string{flagConfig, flagDryRun, "--dsn", "--exclude", "--max-deletes", "--snapshot-id", "--table"}
}

// variableNames returns the sorted names in the environment, except for those of Kubernetes Services.
func (m *merger) variableNames() (names []string) {
	for _, pair := range m.src.Environ {
		if name, _, _ := strings.Cut(pair, "="); !serviceVariable.MatchString(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// checkVariables finds the variables that look like settings but have no effect. Variables that resemble no key or flag
// belong to scripts or other programs.
func (m *merger) checkVariables() {
	known := []string{configVariable, envPrefix + "COMPLETION_TIMEOUT", envPrefix + "TEMP_SIZE"}
	for name := range m.known {
		known = append(known, envName(name))
	}

	for _, name := range m.variableNames() {
		s, hasValue := m.env(name)
		rest, isOurs := cutProgramName(name)
		switch {
		case !hasValue || !isOurs || slices.Contains(known, name) || checksumVariable.MatchString(name):
		case strings.HasPrefix(name, envPrefix+"DEFAULTS_TTL"), strings.HasPrefix(name, envPrefix+"TTL_"):
			m.violations.add("", s.origin, "unknown variable%s", ttlAdvice)
		case strings.HasPrefix(name, envPrefix+"DEFAULTS_"):
			m.violations.add("", s.origin, "unknown variable%s", didYouMean("", name, known))
		default:
			m.checkUnknownVariable(s, m.settingsResembling(rest))
		}
	}
	m.checkEmptyVariables()
}

// checkEmptyVariables finds the variables that a template may have left empty, so that a shorter retention applies.
func (m *merger) checkEmptyVariables() {
	check := func(name, key string) {
		if raw, set := m.src.Env(name); set && raw == "" {
			m.ignore(Violation{Origin: Origin{Kind: FromEnvironment, Name: name}, Message: "is empty; give it a value, or unset it"}, "", key)
		}
	}

	if m.cfg.Path == "" {
		check(configVariable, keyDeletions)
	}
	for _, k := range policyKeys() {
		name := "defaults." + k.name
		origin := m.cfg.origins[name].Kind
		fileApplies := origin == FromFile && governsDeletion(k.name)
		if origin != FromFlag && (isRetention(k.name) || fileApplies) {
			check(envName(name), k.name)
		}
	}
}

// settingsResembling returns the keys and flags that a variable may stand for, given its name without the prefix.
// Policy keys lack "defaults.", and flags start with "--".
func (m *merger) settingsResembling(text string) []string {
	spellings := policySpellings()
	for name := range m.known {
		if !strings.HasPrefix(name, "defaults.") {
			spellings[name] = []string{name, strings.TrimPrefix(name, "storage.")}
		}
	}
	for _, flag := range slices.AppendSeq(deletionFlags(), maps.Keys(m.src.CommandFlags)) {
		spellings[flag] = []string{flag}
	}
	for name, ways := range map[string][]string{
		keyCatalogName:       {"catalog"},
		keyCatalogWarehouse:  {"warehouse"},
		"orphans.max_ratio":  {"max-orphan-ratio"},
		"orphans.older_than": {"orphan-age"},
		flagConfig:           {"conf", "config-file", "config-path"},
	} {
		spellings[name] = append(spellings[name], ways...)
	}
	if names := resembling(text, spellings); len(names) > 0 {
		return names
	}

	// A longer name can still say what it is for, as in EXCLUDE_TABLES or RETENTION_DAYS.
	switch text := squash(text); {
	case strings.Contains(text, "dryrun"):
		return []string{flagDryRun}
	case strings.HasPrefix(text, "exclu"):
		return []string{"--exclude"}
	case strings.HasPrefix(text, "orphan"):
		return []string{"orphans.older_than"}
	case strings.HasPrefix(text, "trash"):
		return []string{keyGracePeriod}
	case retentionWords.MatchString(text):
		return []string{"expire.older_than"}
	}
	return nil
}

// checkUnknownVariable reports a variable that resembles the given keys and flags. It stops the steps that they govern.
// Otherwise it is only a warning.
func (m *merger) checkUnknownVariable(variable setting, resembled []string) {
	var keys, advice []string
	for _, name := range resembled {
		isFlag := strings.HasPrefix(name, "--")
		key := name
		if m.known[name] == nil {
			key = "defaults." + name
		}

		// A script or a template may have passed the variable's value on.
		if isFlag && m.flagHasValue(name, variable.raw) {
			return
		}
		if l := m.explicit[key]; l != nil && l.raw == variable.raw {
			continue
		}

		switch {
		case name == flagDryRun && normalizeWord(variable.raw) == "false":
		case name == flagDryRun && m.src.CommandFlags[name] != nil: // The user expects no write at all.
			m.violations.add("", variable.origin, "no variable requests a dry run; pass --dry-run, or unset the variable")
			return
		case slices.Contains(deletionFlags(), name), slices.Contains([]string{keyCatalogType, keyCatalogName, keyCatalogURI, keyCatalogWarehouse}, name):
			keys = append(keys, keyDeletions)
		case protects(name, variable.raw):
			keys = append(keys, name)
		}

		switch {
		case isFlag:
			advice = append(advice, "the flag "+name)
		case name == keyDisabled:
			advice = append(advice, "a tables entry with disabled: true")
		default:
			advice = append(advice, envName(key))
		}
	}
	if len(advice) == 0 {
		return
	}

	slices.Sort(advice)
	v := Violation{Origin: variable.origin, Message: "unknown variable is ignored; did you mean " + strings.Join(advice, " or ") + "?"}
	if len(keys) > 0 {
		m.ignore(v, "", keys...)
	} else {
		m.file.warnings = append(m.file.warnings, v)
	}
}

// flagHasValue reports whether the command line already has the effect that a variable for the flag would have.
func (m *merger) flagHasValue(flag, raw string) bool {
	words := func(values ...string) (out []string) {
		for word := range strings.FieldsFuncSeq(strings.Join(values, ","), func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
			out = append(out, normalizeWord(word))
		}
		return out
	}
	given := words(m.src.CommandFlags[flag]...)

	switch flag {
	case flagDryRun:
		return slices.Contains(given, "true")
	case flagConfig:
		return m.src.Path != "" || m.cfg.Path == raw
	}
	isMissing := func(word string) bool { return word != flag && !slices.Contains(given, word) }
	return !slices.ContainsFunc(words(raw), isMissing)
}
