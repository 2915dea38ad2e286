package config

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestPolicy_DefaultsKeepOwnersRetention(t *testing.T) {
	props := map[string]string{
		"history.expire.max-snapshot-age-ms": "7776000000", "history.expire.min-snapshots-to-keep": "5", "compactor.expire.enabled": "false",
	}
	variables := yamlSource(minimalYAML)
	variables.Env = fakeEnv(map[string]string{"COMPACTOR_DEFAULTS_EXPIRE_ENABLED": "true", "COMPACTOR_DEFAULTS_EXPIRE_OLDER_THAN": "7d"})

	for _, c := range []*Config{mustLoad(t, yamlSource(policiesYAML)), mustLoad(t, variables)} {
		p := c.PolicyFor("other.t", props)
		assert.Equal(t, []any{false, "90d", 5}, []any{p.Expire.Enabled, p.Expire.OlderThan.String(), p.Expire.RetainLast})
		assert.Empty(t, c.ShortenedRetention("other.t", props, "expire", p))
		assert.Equal(t, "7d", c.PolicyFor("other.t", nil).Expire.OlderThan.String())

		// The owner may have meant to retain more.
		require.Error(t, c.CheckTable("other.t", map[string]string{"history.expire.max-snapshot-age-ms": "90 days"}, "expire"))
	}
}

func TestShortenedRetention_NamesFlagAndEntry(t *testing.T) {
	s := yamlSource(policiesYAML)
	s.Flags = map[string]string{"defaults.expire.older_than": "1d"}
	c := mustLoad(t, s)
	props := map[string]string{"history.expire.max-snapshot-age-ms": "7776000000", "history.expire.min-snapshots-to-keep": "5"}

	notes := c.ShortenedRetention("sales.t", props, "expire", c.PolicyFor("sales.t", props))
	require.Len(t, notes, 2)
	assert.Regexp(t, `^flag .* expire.older_than is 1d instead of 90d \(table property history.expire.max-snapshot-age-ms\)$`, notes[0])
	assert.Regexp(t, `^file c.yaml:10 .* expire.retain_last is 3 instead of 5 `, notes[1])
	assert.Empty(t, c.ShortenedRetention("sales.t", props, "orphans", c.PolicyFor("sales.t", props)))
}

func TestShortenedRetention_NamesDisabledStep(t *testing.T) {
	c := mustLoad(t, yamlSource(minimalYAML))
	for _, step := range []string{"expire", "orphans"} {
		props := map[string]string{"compactor." + step + ".enabled": "false"}
		applied := c.PolicyFor("sales.t", props)
		applied.Expire.Enabled = true
		applied.Orphans.Enabled = true

		want := "the command line runs a step that the table disables: " + step + ".enabled is true instead of false (table property compactor." + step + ".enabled)"
		assert.Equal(t, []string{want}, c.ShortenedRetention("sales.t", props, step, applied))
	}
}

func TestRetention_RejectsBareMinutesInEverySource(t *testing.T) {
	resolve := func(source, key, value string) (string, error) {
		section, name, _ := strings.Cut(key, ".")
		policy := fmt.Sprintf("%s: {%s: %s}", section, name, value)
		s := yamlSource(minimalYAML)
		props := map[string]string{}
		switch source {
		case "defaults":
			s = yamlSource(minimalYAML + "defaults: {" + policy + "}")
		case "entry":
			s = yamlSource(minimalYAML + "tables: [{match: a.b, " + policy + "}]")
		case "flag":
			s.Flags = map[string]string{"defaults." + key: value}
		case "variable":
			s.Env = fakeEnv(map[string]string{envName("defaults." + key): value})
		case "property":
			props[propertyName(key)] = value
		}

		c, err := Load(s)
		return formatValue(fieldOf(new(c.PolicyFor("a.b", props)), key)), cmp.Or(err, c.CheckTable("a.b", props, "expire"))
	}

	for _, source := range []string{"defaults", "entry", "flag", "variable", "property"} {
		for _, key := range []string{"expire.older_than", "expire.stream_max_age", keyGracePeriod} {
			for value, want := range map[string]string{"3m": "3min for minutes, or 90d", "3M": "3min for minutes, or 90d", "1.5m": "45d"} {
				_, err := resolve(source, key, value)
				require.ErrorContains(t, err, want, "%s in %s", key, source)
			}
			for value, want := range map[string]string{"3min": "3min", "180000ms": "3min", "1h30m": "1h30m", "1d3m": "1d3m", "3m1s": "3m1s", "0m": "0s"} {
				printed, err := resolve(source, key, value)
				require.NoError(t, err)
				require.Equal(t, want, printed, "%s in %s", key, source)
			}
		}
	}
}

func TestRetention_RejectsEmptyValue(t *testing.T) {
	const defaults, entry = "defaults: {%s}", "tables: [{match: a.b, %s}]"
	load := func(format, policy string) error {
		_, err := Load(yamlSource(minimalYAML + fmt.Sprintf(format, policy)))
		return err
	}

	for _, empty := range []string{"", "null", `""`, "' '"} {
		for _, format := range []string{defaults, entry} {
			for _, key := range []string{"expire.older_than", "expire.retain_last", "expire.keep_files", "orphans.older_than", keyGracePeriod} {
				require.ErrorContains(t, load(format, key+": "+empty), key+": has no value")
			}
			require.NoError(t, load(format, "compact: {where: "+empty+"}, bookmark_keys: "+empty))
		}
		for _, key := range []string{"expire.enabled", "expire.locations"} {
			require.ErrorContains(t, load(entry, key+": "+empty), key+": has no value")
			require.NoError(t, load(defaults, key+": "+empty), "the default deletes the least")
		}
		require.ErrorContains(t, load(entry, "disabled: "+empty), "disabled: has no value")
		require.ErrorContains(t, load(entry, "expire: "+empty), "expire: must be a mapping")
	}
	require.ErrorContains(t, load("tables: [{match: %s, disabled: true}]", ".*"), "a name is empty")
}

func TestRetention_RejectsKeyGivenDottedAndNested(t *testing.T) {
	for _, policy := range []string{
		"defaults: {expire.older_than: 90d, expire: {older_than: 1d}}",
		"defaults: {expire: {older_than: 90d}}\ndefaults.expire: {older_than: 1d}",
		"tables: [{match: a.b, expire: {older_than: 90d}, expire.older_than: 1d}]",
	} {
		_, err := Load(yamlSource(minimalYAML + policy))
		require.ErrorContains(t, err, "expire.older_than: is already set on line")
	}

	c := mustLoad(t, yamlSource(minimalYAML+"defaults: {expire.older_than: 90d, expire: {retain_last: 3}}"))
	require.Equal(t, []any{"90d", 3}, []any{c.Defaults.Expire.OlderThan.String(), c.Defaults.Expire.RetainLast})
}

func TestRetention_AcceptsMinutesAsNumber(t *testing.T) {
	c := mustLoad(t, yamlSource(minimalYAML))
	props := map[string]string{"history.expire.max-snapshot-age-ms": "180000"}
	require.NoError(t, c.CheckTable("a.b", props, "expire"))
	require.EqualValues(t, 3*time.Minute, c.PolicyFor("a.b", props).Expire.OlderThan)

	c, err := c.WithOptions(struct {
		OlderThan time.Duration `key:"defaults.expire.older_than"`
	}{3 * time.Minute})
	require.NoError(t, err)
	require.EqualValues(t, 3*time.Minute, c.PolicyFor("a.b", nil).Expire.OlderThan)
}
