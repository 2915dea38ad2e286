package config

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"compactor/internal/limits"
)

// Disabled reports whether maintenance is disabled for a table. The last matching entry that sets
// "disabled" takes precedence over the compactor.disabled property.
func (c *Config) Disabled(table string, props map[string]string) bool {
	disabled, _ := c.disabledBy(table, props)
	return disabled
}

// disabledBy is like Disabled but also returns the origin of the setting.
func (c *Config) disabledBy(table string, props map[string]string) (disabled bool, origin Origin) {
	if raw, set := props[propertyName(keyDisabled)]; set {
		_ = parseInto(&disabled, raw) // CheckTable reports invalid values.
		origin = Origin{Kind: FromTableProperty, Name: propertyName(keyDisabled)}
	}
	for _, t := range c.Tables {
		if o, set := t.Set[keyDisabled]; set && c.Matches(t.Match, table) {
			disabled = t.Disabled
			origin = o
		}
	}
	return disabled, origin
}

// PolicyFor returns the effective policy of namespace.table. In order of precedence, values come from
// flags, the environment, matching table entries (last first), table properties, the file's defaults
// section and built-in defaults. A flag that enables a step counts as a default. Invalid properties are
// ignored; CheckTable reports them.
func (c *Config) PolicyFor(table string, props map[string]string) Policy {
	p, _, _ := c.resolve(table, props)
	return p
}

// IsSet reports whether a key of a table's policy, such as "expire.use_trash", has another source than its built-in default.
func (c *Config) IsSet(table string, props map[string]string, key string) bool {
	return c.OriginFor(table, props, key).Kind != FromDefault
}

// OriginFor returns the source of a key of a table's policy, such as "expire.use_trash".
func (c *Config) OriginFor(table string, props map[string]string, key string) Origin {
	_, origins, _ := c.resolve(table, props)
	return origins[key]
}

// SetForTable describes the table property or tables entry that decides a key of a table's policy, or returns "".
func (c *Config) SetForTable(table string, props map[string]string, key string) string {
	_, origins, _ := c.resolve(table, props)
	if origin := origins[key]; origin.Kind != FromDefault && origin != c.origins["defaults."+key] {
		return origin.String()
	}
	return ""
}

// CheckTable validates a table's properties and the resulting policy. The error is a Violations. A
// step must not run after an error, because the invalid property may have been meant to retain data.
//
// If part is not empty, only that policy section (such as "expire") or key is checked. An unknown
// property belongs to the keys that it resembles, or else to the section that it names, or else to the
// sections that delete. A likely misspelling of compactor.disabled or compactor.bookmark-keys belongs to every section.
func (c *Config) CheckTable(table string, props map[string]string, part string) error {
	p, origins, v := c.resolve(table, props)
	irrelevant := func(violation Violation) bool { return violation.Key != "" && !appliesTo(part, violation.Key) }
	v = slices.DeleteFunc(v, irrelevant)
	if _, origin := c.disabledBy(table, props); origin.Kind == FromTableProperty && appliesTo(part, keyDisabled) {
		if err := parseInto(new(bool), props[origin.Name]); err != nil {
			v.add("", origin, "%v", err)
		}
	}

	for _, property := range unknownProperties(props) {
		if slices.ContainsFunc(property.keys, func(key string) bool { return appliesTo(part, key) }) {
			v = append(v, property.Violation)
		}
	}

	if len(v) == 0 {
		checkPolicy(&v, "", p, origins)
	}
	return slices.DeleteFunc(v, irrelevant).orNil()
}

// appliesTo reports whether key is relevant to part, which is a section, a key, or empty for the
// whole policy. keyDisabled, keyExternal and keyBookmarks apply to every section.
func appliesTo(part, key string) bool {
	if key == keyBranch && (part == "compact" || part == "manifests") {
		return true
	}
	if key == "expire.stream_max_age" && (part == "compact" || part == "orphans") {
		return true
	}
	if key == keyGracePeriod && part == "expire" {
		return true
	}
	if key == keyDeletions && (part == sectionTTL || part == "expire" || part == "orphans") {
		return true
	}
	appliesToAllSections := (key == keyDisabled || key == keyExternal || key == keyBookmarks) && !strings.Contains(part, ".")
	return part == "" || appliesToAllSections || key == part || strings.HasPrefix(key, part+".")
}

// resolve returns a table's policy, the origin of each key, and the violations in its properties.
func (c *Config) resolve(table string, props map[string]string) (Policy, map[string]Origin, Violations) {
	p := c.Defaults
	origins := map[string]Origin{}
	owner, invalid := policyOfProperties(props)
	unclear := owner.addForeignRetention(props, c.Defaults)
	for _, k := range policyKeys() {
		o := c.origins["defaults."+k.name]
		switch {
		case o.Kind == FromEnvironment && owner.retainsMore(k, p):
			o = Origin{} // A variable applies to the whole catalog, so it yields like any default.
		case o.Kind == FromFlag && enablesStep(&p, k.name):
			o = Origin{Name: "from " + o.String()} // A table can opt out of the step.
		case o.Kind == FromFlag:
			delete(owner.Set, k.name)
			invalid = slices.DeleteFunc(invalid, func(v Violation) bool { return v.Key == k.name })
		}
		origins[k.name] = o
	}

	applyTablePolicy(&p, origins, owner)
	p.Compact.dropLimitsOfOtherTarget(origins)
	bookmarkKeys := slices.Concat(c.Defaults.BookmarkKeyList(), owner.BookmarkKeyList())
	isTTLOff := false
	for _, t := range c.Tables {
		if c.Matches(t.Match, table) {
			applyTablePolicy(&p, origins, t)
			isTTLOff = isTTLOff || t.turnsOffTTL()
			bookmarkKeys = append(bookmarkKeys, t.BookmarkKeyList()...)
		}
	}

	// The meaning of another tool's property does not matter if a flag or an entry decides its key.
	for _, v := range unclear {
		if o := origins[v.Key]; o == c.origins["defaults."+v.Key] && o.Kind != FromFlag {
			invalid = append(invalid, v)
		}
	}

	if isTTLOff {
		p.TTL = TTL{}
	}
	p.TTL.Enabled = p.TTL.Column != (TimeColumn{})

	// Bookmark keys add up instead of overriding each other, because a key that is left out makes its job duplicate rows.
	slices.Sort(bookmarkKeys)
	p.BookmarkKeys = strings.Join(slices.Compact(bookmarkKeys), ", ")
	return p, origins, invalid
}

// Switch returns the setting that enables a step, or nil if the step has none.
func (p *Policy) Switch(step string) *bool {
	enabled, _ := fieldOf(p, step+".enabled").(*bool)
	return enabled
}

// enablesStep reports whether a key is the switch of a step, and is true in p.
func enablesStep(p *Policy, key string) bool {
	return strings.HasSuffix(key, ".enabled") && formatValue(fieldOf(p, key)) == "true"
}

// OptOut describes the table property or tables entry that disables a step for a table, or returns "".
func (c *Config) OptOut(table string, props map[string]string, step string) string {
	key := step + ".enabled"
	decisive, _ := policyOfProperties(props)
	for _, t := range c.Tables {
		if _, set := t.Set[key]; set && c.Matches(t.Match, table) {
			decisive = t
		}
	}

	if origin, set := decisive.Set[key]; set && !enablesStep(&decisive.Policy, key) {
		return origin.String()
	}
	return ""
}

// policyOfProperties returns the settings in a table's properties. Only the valid ones are in owner.Set.
func policyOfProperties(props map[string]string) (owner TablePolicy, invalid Violations) {
	owner.Set = map[string]Origin{}
	for _, k := range policyKeys() {
		name, raw, ok := k.property(props)
		if !ok || k.operatorOnly {
			continue
		}
		from := Origin{Kind: FromTableProperty, Name: name}
		if err := k.assignProperty(&owner.Policy, name, raw); err != nil {
			invalid.add(k.name, from, "%v", err)
			continue
		}
		owner.Set[k.name] = from
	}
	return owner, invalid
}

// dropLimitsOfOtherTarget resets the sizes of the defaults section that contradict a table's own
// target size. They were chosen for another target, and would make every compaction of the table fail.
func (c *Compact) dropLimitsOfOtherTarget(origins map[string]Origin) {
	if origins[keyTargetFileSize].Kind != FromTableProperty {
		return
	}
	if origins[keyMinFileSize].Kind == FromFile && c.MinFileSize > c.TargetFileSize {
		c.MinFileSize = 0
		origins[keyMinFileSize] = Origin{}
	}
	if origins[keyMaxFileSize].Kind == FromFile && c.MaxFileSize < c.TargetFileSize {
		c.MaxFileSize = 0
		origins[keyMaxFileSize] = Origin{}
	}
	if origins[keyMaxGroupSize].Kind == FromFile && c.MaxFileGroupSize < c.TargetFileSize {
		c.MaxFileGroupSize = c.TargetFileSize
		origins[keyMaxGroupSize] = origins[keyTargetFileSize]
	}
}

// applyTablePolicy applies a table entry or table properties to p. Values from flags and the environment are preserved.
func applyTablePolicy(p *Policy, origins map[string]Origin, t TablePolicy) {
	original := *p
	copyKey := func(k *key, from *Policy) {
		reflect.ValueOf(k.field(p)).Elem().Set(reflect.ValueOf(k.field(from)).Elem())
	}

	for _, k := range entryPolicyKeys() {
		o, set := t.Set[k.name]
		if !set || origins[k.name].Kind > FromFile {
			continue
		}
		copyKey(k, &t.Policy)
		origins[k.name] = o
	}

	p.Compact.reconcileLayout(func(key string) bool { return t.Set[key].Kind > FromDefault })
	for _, k := range policyKeys() {
		if origins[k.name].Kind > FromFile {
			copyKey(k, &original)
		}
	}
	p.Compact.reconcileLayoutOverrides(origins, "")
}

// reconcileLayout treats the strategy, sort order and clustering columns as a single choice. When a
// source of higher precedence sets some of them, as reported by set, conflicting values are reset.
func (c *Compact) reconcileLayout(set func(key string) bool) {
	sortOrderSet := set(keySortOrder)
	clusterBySet := set(keyClusterBy)
	strategySet := set(keyStrategy)
	strategyAllowsSort := slices.Contains([]string{"auto", "sort"}, c.Strategy)
	strategyAllowsClustering := slices.Contains([]string{"auto", "zorder", "hilbert"}, c.Strategy)

	if !sortOrderSet && (clusterBySet || (strategySet && !strategyAllowsSort)) {
		c.SortOrder = ""
	}
	if !clusterBySet && (sortOrderSet || (strategySet && !strategyAllowsClustering)) {
		c.ClusterBy = ""
	}
	contradictsStrategy := (sortOrderSet && !strategyAllowsSort) || (clusterBySet && !strategyAllowsClustering)
	if !strategySet && contradictsStrategy {
		c.Strategy = "auto"
	}
}

// reconcileLayoutOverrides calls reconcileLayout for the environment and then for flags.
func (c *Compact) reconcileLayoutOverrides(origins map[string]Origin, prefix string) {
	for _, kind := range []OriginKind{FromEnvironment, FromFlag} {
		c.reconcileLayout(func(key string) bool { return origins[prefix+key].Kind >= kind })
	}
}

// property returns the table property for the key. A compactor.* property overrides Iceberg's.
func (k *key) property(props map[string]string) (name, raw string, ok bool) {
	for _, name := range append([]string{propertyName(k.name)}, k.properties...) {
		if raw, ok := props[name]; ok {
			return name, raw, true
		}
	}
	return "", "", false
}

// assignProperty stores a property in p and validates it. Iceberg's own properties have no limits in
// Iceberg Java, so a positive value outside the key's range is valid too.
func (k *key) assignProperty(p *Policy, name, raw string) error {
	if err := checkPropertySize(raw); err != nil {
		return err
	}

	isIcebergs := name != propertyName(k.name)
	if isIcebergs && k.unit == "ms" {
		n, err := strconv.ParseInt(strings.TrimSpace(raw), 10, 64)
		if err != nil || n < 0 {
			return fmt.Errorf("%q is not a number of milliseconds", raw)
		}
		return parseInto(k.field(p), retentionOf(float64(n), time.Millisecond).String())
	}
	if n, err := strconv.ParseInt(raw, 10, 64); isIcebergs && err == nil && n > 0 {
		if low, ok := k.parseBound(k.low); ok && float64(n) < low {
			raw = k.low
		}
		if high, ok := k.parseBound(k.high); ok && float64(n) > high {
			raw = k.high
		}
	}

	if err := parseInto(k.field(p), raw); err != nil {
		return err
	}
	return k.check(k.field(p))
}

// checkPropertySize returns an error if the value of a table property is too long to be a setting.
func checkPropertySize(raw string) error {
	if err := limits.PropertySetting().Check(int64(len(raw))); err != nil {
		return fmt.Errorf("the value %w", err)
	}
	return nil
}

func tableEntryKeys() []*key {
	return append([]*key{{name: keyMatch}, {name: keyDisabled}}, entryPolicyKeys()...)
}

func (m *merger) mergeTables() {
	for _, e := range m.file.tables {
		t := TablePolicy{Origin: e.origin, Set: map[string]Origin{}}
		for _, k := range tableEntryKeys() {
			s, given := e.settings[k.name]
			if !given {
				continue
			}
			if err := s.assign(k.field(&t)); err != nil {
				m.violations.add(s.origin.Name, s.origin, "%v", err)
				continue
			}
			t.Set[k.name] = s.origin
		}
		checkTTL(&m.violations, e, t)
		m.cfg.Tables = append(m.cfg.Tables, t)
	}
}
