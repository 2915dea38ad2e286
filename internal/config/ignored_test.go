package config

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

const everyStep = "compact manifests statistics expire orphans"

// stoppedSteps lists the steps that ignored settings stop on a table without properties.
func stoppedSteps(c *Config, table string, misses ...NearMiss) string {
	var stopped []string
	for step := range strings.FieldsSeq(everyStep + " repair restore") {
		if c.CheckIgnored(table, nil, step, misses) != nil {
			stopped = append(stopped, step)
		}
	}
	return strings.Join(stopped, " ")
}

func TestCheckIgnored_NearMissStopsWhatItWouldChange(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string]string{
		"expire: {older_than: 90d}":      "expire",
		"expire: {enabled: false}":       "expire",
		"orphans: {older_than: 30d}":     "orphans",
		"orphans: {grace_period: 30d}":   "expire orphans",
		"disabled: true":                 everyStep,
		"disabled: false":                "",
		"expire: {retain_last: 7}":       "", // The other entry sets the same.
		"compact: {min_input_files: 10}": "",
	} {
		c := mustLoad(t, yamlSource(minimalYAML+"tables: [{match: HR.*, "+settings+"}, {match: hr.*, expire: {retain_last: 7}}]"))
		miss := NearMiss{Pattern: "HR.*", Meant: Reading{Glob: "HR.*"}, Entry: &c.Tables[0]}
		assert.Equal(t, want, stoppedSteps(c, "hr.people", miss), settings)
		assert.Empty(t, stoppedSteps(c, "sales.orders", miss), settings)
	}
}

func TestLooksMisspelled_SparesFutureTables(t *testing.T) {
	t.Parallel()
	for _, pattern := range []string{"slaes.*", "sales.oders_2027_a", "sale.orders*", "sales.orders-2027-a"} {
		assert.True(t, LooksMisspelled(pattern, "sales.orders_2027_a"), pattern)
	}
	for _, pattern := range []string{"future.*", "sales.items", "sales.orders_2028_a", "sales.orders_2027_b", "sales2.*", "sales.orders_2027_a_old"} {
		assert.False(t, LooksMisspelled(pattern, "sales.orders_2027_a"), pattern)
	}
}

func TestCorrectTypo_AcceptsOnlyOneSlip(t *testing.T) {
	t.Parallel()
	const name = "sales.us_orders_2027"
	for pattern, want := range map[string]string{
		"sales.us_odrers_2027": name, "sales.us_oders_2027": name, "sales.us_ordders_2027": name, "slaes.*": "sales.*", "sale.us_*": "sales.us_*",
		"sales.uk_orders_2027": "", "sales.us_orders_2028": "", "sales.us_orders_2072": "", "sales.us_orders_202": "", "sales2.*": "",
		"slaes.us_oders_2027": "", "sales.usorders_2027": "", "sales.us_sredro_2027": "", "slaes.items": "", "": "", name: "",
	} {
		assert.Equal(t, want, CorrectTypo(pattern, name), pattern)
	}
}
