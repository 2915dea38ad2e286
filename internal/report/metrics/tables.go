package metrics

import (
	"maps"
	"slices"
)

// maxTables limits the number of values of the table label.
const maxTables = 50

// Gone reports whether a command has shown that a table was dropped or is excluded. Nil means that the
// command has shown this for no table, for example because it failed to start.
type Gone func(table string) bool

// setTables sets a metric with a table label. verdicts has the values that the command has determined,
// where 0 removes the series. Any other table keeps its earlier value until it is gone, so that a command
// does not clear the alert of a table that it has not examined.
func (c *collector) setTables(name string, earlier published, verdicts map[string]float64, gone Gone) {
	// Earlier tables come first, so that the limit does not end an alert.
	var tables []string
	values := map[string]float64{}
	for _, m := range earlier[name].GetMetric() {
		table := labelOf(m, "table")
		tables = append(tables, table)
		values[table] = m.GetGauge().GetValue()
	}
	tables = append(tables, slices.Sorted(maps.Keys(verdicts))...)
	maps.Copy(values, verdicts)

	named := map[string]bool{}
	for _, table := range tables {
		if values[table] == 0 || len(named) == maxTables || (gone != nil && gone(table)) {
			continue
		}
		named[table] = true
		c.set(name, values[table], table)
	}
}
