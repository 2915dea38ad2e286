package config

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func loadPolicies(yaml string, env ...string) (*Config, error) {
	src := Source{Path: "compactor.yaml", CatalogOptional: true, ReadFile: func(string) ([]byte, error) { return []byte(yaml), nil }}
	for _, name := range env {
		src.Environ = append(src.Environ, name+"=30d")
		src.Env = func(wanted string) (string, bool) { return "30d", wanted == name }
	}
	return Load(src)
}

func TestTTL_NeedsAnEntryThatNamesTheTable(t *testing.T) {
	const ttl = "ttl: {column: ts, older_than: 30d}"
	for yaml, want := range map[string]string{
		"defaults: {" + ttl + "}":                 "ttl is valid only in an entry",
		ttl:                                       "ttl is valid only in an entry",
		"tables: [{match: a.*, " + ttl + "}]":     "has a wildcard",
		"tables: [{match: 'a.b?', " + ttl + "}]":  "has a wildcard",
		"tables: [{match: 'a.[b]', " + ttl + "}]": "has a wildcard",
		"tables: [{match: a.b, ttl: {column: ts}}, {match: a.b, ttl: {older_than: 30d}}]": "needs both",
		"tables: [{match: a.b, ttl: {move_branches: [x]}}]":                               "needs both",
		"tables: [{match: a.b, ttl: {column: ts, older_than: 23h}}]":                      "1d",
		"tables: [{match: a.b, ttl: {column: ts, older_than: 0}}]":                        "1d",
		"tables: [{match: a.b, ttl: {column: ts, older_than: 3m}}]":                       "ambiguous",
		"tables: [{match: a.b, ttl: {column: '', older_than: 30d}}]":                      "has no value",
		"tables: [{match: a.b, ttl: 30d}]":                                                "must be a mapping",
		"tables: [{match: a.b, ttl: {}}]":                                                 "must be a mapping",
		"tables: [{match: a.b, ttl: }]":                                                   "must be a mapping",
	} {
		_, err := loadPolicies(yaml)
		require.ErrorContains(t, err, want, yaml)
	}
	_, err := loadPolicies("tables: [{match: a.b, ttl: {column: ts, older_than: 1y}}]")
	require.Len(t, err, 1)
	for _, name := range []string{"COMPACTOR_DEFAULTS_TTL_OLDER_THAN", "COMPACTOR_TTL_OLDER_THAN"} {
		_, err := loadPolicies("", name)
		require.ErrorContains(t, err, "ttl is valid only in an entry")
	}

	cfg, err := loadPolicies(`tables: [{match: 'a."b*"', ttl: {column: ts, older_than: 1d, move_branches: [x, y]}}]`)
	require.NoError(t, err)
	require.Equal(t, TTL{Enabled: true, Column: "ts", OlderThan: Retention(day), MoveBranches: "x,y"}, cfg.PolicyFor("a.b*", nil).TTL)

	properties := map[string]string{"compactor.ttl.column": "ts", "compactor.ttl.older-than": "1d"}
	require.Zero(t, cfg.PolicyFor("a.bc", properties).TTL)
	require.ErrorContains(t, cfg.CheckTable("a.b*", properties, "ttl"), "ttl is valid only in an entry")
}
