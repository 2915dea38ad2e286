package engine

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"

	"compactor/internal/planner"
)

// The data file has the ids 1 and 2 and does not store the key column p.
func TestEqualityDeletes_ProjectMissingKeyColumns(t *testing.T) {
	const mapping = `[{"field-id":1,"names":["id"]},{"field-id":2,"names":["s"]},{"field-id":3,"names":["p"]}]`

	for name, c := range map[string]struct {
		partitioned, mapped bool
		key                 []int
		deletes, want       []string
	}{
		"null": {
			key: []int{1, 3}, deletes: []string{`{"id":1,"p":null}`, `{"id":2,"p":""}`}, want: []string{`{"id":2}`},
		},
		"name mapping": {
			mapped: true, key: []int{1, 3}, deletes: []string{`{"id":1,"p":null}`, `{"id":2,"p":"a"}`}, want: []string{`{"id":2}`},
		},
		"partition value": {
			partitioned: true, key: []int{1, 3}, deletes: []string{`{"id":1,"p":"P0"}`}, want: []string{`{"id":2,"p":"P0"}`},
		},
		"whole key missing, no match": {
			key: []int{3}, deletes: []string{`{"p":"a"}`}, want: []string{`{"id":1}`, `{"id":2}`},
		},
		"whole key missing, match": {
			key: []int{3}, deletes: []string{`{"p":null}`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			spec, props, columns := *iceberg.UnpartitionedSpec, iceberg.Properties{}, map[string]int{"id": 1, "s": 2}
			var partition map[int]any
			if c.partitioned {
				spec, partition = identitySpecOnP(), map[int]any{1000: "P0"}
			}
			if c.mapped {
				props["schema.name-mapping.default"], columns = mapping, map[string]int{"id": 0, "s": 0}
			}

			e := newFixture(t, partitionedSchema, spec, props)
			e.addExternalFile(columns, partition, `{"id":1}`, `{"id":2}`)
			e.DeleteByColumns(c.key, c.deletes...)
			e.compact(planner.Options{RewriteAll: true}, Options{Verify: true})

			assert.Equal(t, e.expectedRows(1, c.want...), e.rows())
			_, deletes := e.Files()
			assert.Empty(t, deletes)
		})
	}
}
