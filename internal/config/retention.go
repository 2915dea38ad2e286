package config

import (
	"fmt"
	"slices"
)

// retainsMore reports whether t sets a key to a value that keeps snapshots or files longer than p does.
func (t *TablePolicy) retainsMore(k *key, p Policy) bool {
	if _, set := t.Set[k.name]; !set {
		return false
	}
	switch k.name {
	case "expire.enabled":
		return !t.Expire.Enabled && p.Expire.Enabled
	case "expire.older_than":
		return t.Expire.OlderThan > p.Expire.OlderThan
	case "expire.retain_last":
		return t.Expire.RetainLast > max(1, p.Expire.RetainLast)
	case "expire.stream_max_age":
		return t.Expire.StreamMaxAge > p.Expire.StreamMaxAge
	case "expire.harmless_summary_keys":
		own := t.Expire.HarmlessSummaryKeyList()
		return slices.ContainsFunc(p.Expire.HarmlessSummaryKeyList(), func(name string) bool { return !slices.Contains(own, name) })
	case "expire.allow_flink_v3_upsert":
		return !t.Expire.AllowFlinkV3Upsert && p.Expire.AllowFlinkV3Upsert
	case "expire.keep_files":
		return t.Expire.KeepFiles && !p.Expire.KeepFiles
	case "expire.use_trash":
		return t.Expire.UseTrash && !p.Expire.UseTrash
	case keyGracePeriod:
		return t.Orphans.GracePeriod > p.Orphans.GracePeriod
	case "orphans.enabled":
		return !t.Orphans.Enabled && p.Orphans.Enabled
	case "orphans.older_than":
		return t.Orphans.OlderThan > p.Orphans.OlderThan
	}
	return false
}

// ShortenedRetention describes each setting of a step that retains less than the table's properties
// specify. applied is the result of PolicyFor, with any changes that the command has made to it.
func (c *Config) ShortenedRetention(table string, props map[string]string, step string, applied Policy) (notes []string) {
	resolved, origins, _ := c.resolve(table, props)
	owner, _ := policyOfProperties(props)
	_ = owner.addForeignRetention(props, applied) // CheckTable reports the violations.
	for _, k := range policyKeys() {
		if !appliesTo(step, k.name) || !owner.retainsMore(k, applied) {
			continue
		}

		value := formatValue(k.field(&applied))
		source := origins[k.name].String()
		if value != formatValue(k.field(&resolved)) {
			source = "the command line"
		}
		effect := "shortens the table's own retention"
		if k.name == step+".enabled" {
			effect = "runs a step that the table disables"
		}
		notes = append(notes, fmt.Sprintf("%s %s: %s is %s instead of %s (%s)",
			source, effect, k.name, value, formatValue(k.field(&owner.Policy)), owner.Set[k.name]))
	}
	return notes
}
