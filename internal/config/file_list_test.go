package config

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFile_ListEqualsCommaSeparatedValue(t *testing.T) {
	for key, elements := range map[string]string{
		"catalog.uri":                           "thrift://a:9083,thrift://b:9083",
		"defaults.bookmark_keys":                "a,b",
		"defaults.statistics.columns":           "region,customer",
		"defaults.compact.sort_order":           "ts desc,bucket(16,id)",
		"defaults.compact.cluster_by":           "region,ts",
		"defaults.expire.harmless_summary_keys": "ticket,author",
		"defaults.expire.locations":             "s3://a/t,s3://b/t",
	} {
		f, violations := parseFile("c.yaml", []byte(key+": ["+strings.ReplaceAll(elements, ",", ", ")+"]"))
		require.Empty(t, violations, key)
		require.Equal(t, elements, f.settings[key].raw, key)
	}

	f, violations := parseFile("c.yaml", []byte("tables:\n- match: a.b\n  bookmark_keys:\n  - a\n  - b\n"))
	require.Empty(t, violations)
	require.Equal(t, "a,b", f.tables[0].settings[keyBookmarks].raw)
}

func TestFile_InvalidLists(t *testing.T) {
	for text, want := range map[string]string{
		"defaults.branch: [a, b]":                    "must be a single value",
		"defaults.bookmark_keys: [a, [b]]":           "each element",
		"defaults.bookmark_keys: [a, null]":          "each element",
		"defaults.bookmark_keys: [a, flink.job-id]":  "belongs to Flink",
		"defaults.expire.locations: [s3://a/t, b/t]": "is not a location",
	} {
		_, violations := parseFile("c.yaml", []byte(text))
		require.ErrorContains(t, violations.orNil(), want, text)
	}
}
