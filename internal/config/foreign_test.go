package config

import (
	"maps"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const keepDuration, keepCount = "snapshot.keep.duration", "snapshot.keep.min-count"

func TestForeignRetention_OnlyRaisesTheDefault(t *testing.T) {
	c := mustLoad(t, yamlSource(minimalYAML))
	for _, property := range []struct {
		name, key string
		want      map[string]string // by value; empty if the default stays
	}{
		{keepDuration, "expire.older_than", map[string]string{
			"30d": "30d", " 30 Days ": "30d", "240h": "10d", "10080min": "7d", "864000 s": "10d", "864000000ms": "10d",
			"864000000000µs": "10d", "7.5d": "8d", "7d12h": "7d12h", strings.Repeat("9", 30) + "d": "36500d",
			"720min": "", "5d": "", "1d12h": "", "0": "", "5": "", "0m": "",
		}},
		{"snapshot.base.keep.minutes", "expire.older_than", map[string]string{"43200": "30d", "720": ""}},
		{keepCount, "expire.retain_last", map[string]string{"10": "10", " 30 ": "30", "99999999999": "2147483647", "1": "", "0": ""}},
		{"clean-orphan-file.min-existing-time-minutes", "orphans.older_than", map[string]string{"10080": "7d", "2880": ""}},
	} {
		for value, want := range property.want {
			props := map[string]string{property.name: value}
			require.NoError(t, c.CheckTable("a.b", props, ""), props)

			p := c.PolicyFor("a.b", props)
			notes := c.ForeignRetention("a.b", props, sectionOf(property.key), p)
			if want == "" {
				assert.Equal(t, c.PolicyEntries("a.b", nil), c.PolicyEntries("a.b", props), props)
				assert.Empty(t, notes, props)
				continue
			}
			origin := Origin{Kind: FromTableProperty, Name: property.name}
			assert.Contains(t, c.PolicyEntries("a.b", props), Entry{Key: property.key, Value: want, Origin: origin}, props)
			assert.Equal(t, []string{origin.String() + " raises " + property.key + " to " + want}, notes)
		}
	}
}

func TestForeignRetention_Precedence(t *testing.T) {
	const variable = "COMPACTOR_DEFAULTS_EXPIRE_OLDER_THAN"
	for name, c := range map[string]struct {
		yaml, flag, variable string
		own                  map[string]string
		want                 string
		isNoted              bool // as a shortened retention
	}{
		"a shorter default":     {yaml: "defaults: {expire: {older_than: 1d}}", want: "30d"},
		"a longer default":      {yaml: "defaults: {expire: {older_than: 90d}}", want: "90d"},
		"a shorter variable":    {variable: "1d", want: "30d"},
		"a longer variable":     {variable: "90d", want: "90d"},
		"a flag":                {flag: "1d", want: "1d", isNoted: true},
		"an entry":              {yaml: "tables: [{match: a.*, expire: {older_than: 1d}}]", want: "1d", isNoted: true},
		"an entry of other key": {yaml: "tables: [{match: a.*, expire: {retain_last: 2}}]", want: "30d"},
		"Iceberg's property":    {own: map[string]string{"history.expire.max-snapshot-age-ms": "86400000"}, want: "1d"},
		"compactor's property":  {own: map[string]string{"compactor.expire.older-than": "1d"}, want: "1d"},
		"Amoro's older name":    {own: map[string]string{"snapshot.base.keep.minutes": "129600"}, want: "30d"},
	} {
		t.Run(name, func(t *testing.T) {
			s := yamlSource(minimalYAML + c.yaml)
			if c.flag != "" {
				s.Flags = map[string]string{"defaults.expire.older_than": c.flag}
			}
			if c.variable != "" {
				s.Env = fakeEnv(map[string]string{variable: c.variable})
			}
			cfg := mustLoad(t, s)
			props := map[string]string{keepDuration: "30d"}
			maps.Copy(props, c.own)

			p := cfg.PolicyFor("a.b", props)
			assert.Equal(t, c.want, p.Expire.OlderThan.String())
			assert.Equal(t, c.isNoted, len(cfg.ShortenedRetention("a.b", props, "expire", p)) > 0)

			// Without its unit, the value stops the step exactly where it would have counted.
			props[keepDuration] = "30"
			assert.Equal(t, c.want == "30d", cfg.CheckTable("a.b", props, "expire") != nil)
		})
	}
}

func TestForeignRetention_UnclearValueStopsOnlyItsStep(t *testing.T) {
	c := mustLoad(t, yamlSource(minimalYAML))
	for _, property := range []struct{ name, value, step, want string }{
		{keepDuration, "6", "expire", "use 6min if Amoro maintained the table, or 6d if OLake did"},
		{keepDuration, "3m", "expire", "unknown unit"},
		{keepDuration, "2 weeks", "expire", "unknown unit"},
		{keepDuration, "forever", "expire", "not a duration"},
		{keepDuration, "-1", "expire", "not a duration"},
		{keepDuration, "", "expire", "not a duration"},
		{keepDuration, strings.Repeat("1", 1<<20), "expire", "the value"},
		{keepCount, "ten", "expire", "not a whole number"},
		{keepCount, "-1", "expire", "not a whole number"},
		{"clean-orphan-file.min-existing-time-minutes", "7d", "orphans", "not a whole number"},
	} {
		props := map[string]string{property.name: property.value}
		assert.Equal(t, c.PolicyFor("a.b", nil), c.PolicyFor("a.b", props))
		for step := range strings.FieldsSeq(everyStep) {
			err := c.CheckTable("a.b", props, step)
			if step != property.step {
				require.NoError(t, err, step)
				continue
			}
			require.ErrorContains(t, err, "table property "+property.name)
			require.ErrorContains(t, err, property.want)
		}
	}
}
