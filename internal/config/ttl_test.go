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
	require.Equal(t, TTL{Enabled: true, Column: TimeColumn{Name: "ts"}, OlderThan: Retention(day), MoveBranches: "x,y"}, cfg.PolicyFor("a.b*", nil).TTL)

	properties := map[string]string{"compactor.ttl.column": "ts", "compactor.ttl.older-than": "1d"}
	require.Zero(t, cfg.PolicyFor("a.bc", properties).TTL)
	require.ErrorContains(t, cfg.CheckTable("a.b*", properties, "ttl"), "ttl is valid only in an entry")
}

func TestTTL_ColumnRoles(t *testing.T) {
	load := func(column string) (*Config, error) {
		return loadPolicies("tables: [{match: a.b, ttl: {column: " + column + ", older_than: 30d}}]")
	}
	for column, want := range map[string]string{
		"{year: y}":                       "needs year and month",
		"{month: m, day: d}":              "needs year and month",
		"{year: y, month: m, hour: h}":    "and day if it has hour",
		"{year: y, month: m, day: m}":     "names a column twice",
		"{year: y, month: m, day: }":      "day has no value",
		"{year: y, month: m, minute: mi}": `"minute" is not one of`,
		"{year: y, month: [m]}":           "must be a string",
		"{}":                              "needs year and month",
		"[y, m]":                          "must be a single value",
	} {
		_, err := load(column)
		require.ErrorContains(t, err, want, column)
	}

	cfg, err := load("{day: d, year: y, month: m}")
	require.NoError(t, err)
	column := cfg.PolicyFor("a.b", nil).TTL.Column
	require.Equal(t, []string{"y", "m", "d"}, column.Names())
	require.Equal(t, "{year: y, month: m, day: d}", column.String())
}

func TestTTL_OffWinsOverEveryEntry(t *testing.T) {
	const on, off = "{match: a.b, ttl: {column: ts, older_than: 30d}}", "{match: a.b, ttl: {enabled: false}}"
	for _, entries := range []string{off, on + ", " + off, off + ", " + on, "{match: a.b, ttl: {column: ts, older_than: 30d, enabled: false}}"} {
		cfg, err := loadPolicies("tables: [" + entries + "]")
		require.NoError(t, err)
		require.Zero(t, cfg.PolicyFor("a.b", nil).TTL, entries)
	}
	_, err := loadPolicies("tables: [{match: a.b, ttl: {enabled: true}}]")
	require.ErrorContains(t, err, "needs both")
}

func TestTTL_MoveBranchesTakesGlobs(t *testing.T) {
	policy := TTL{MoveBranches: "staging,audit_*"}
	for branch, want := range map[string]bool{"staging": true, "audit_0": true, "audit_a/b": true, "staging2": false, "backup": false} {
		require.Equal(t, want, policy.MayMove(branch), branch)
	}
	_, err := loadPolicies("tables: [{match: a.b, ttl: {column: ts, older_than: 30d, move_branches: ['audit_[']}}]")
	require.ErrorContains(t, err, "is not a glob")
}
