package engine

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
)

func TestPartitionValue_SkipsUnfillableColumn(t *testing.T) {
	t.Run("required column", func(t *testing.T) {
		fields := append([]iceberg.NestedField(nil), partitionedSchema.Fields()...)
		fields[2].Required = true
		e := newFixture(t, iceberg.NewSchema(0, fields...), identitySpecOnP(), nil)
		for i := range 6 {
			e.addExternalFile(map[string]int{"id": 1, "s": 2}, map[int]any{1000: "P0"}, fmt.Sprintf(`{"id":%d}`, i))
		}

		e.requireGroupSkipped("a required column cannot be filled in")
	})

	t.Run("unconvertible type", func(t *testing.T) {
		sc := iceberg.NewSchema(0, partitionedSchema.Fields()[0], partitionedSchema.Fields()[1],
			iceberg.NestedField{ID: 3, Name: "p", Type: iceberg.PrimitiveTypes.Timestamp})
		e := newFixture(t, sc, identitySpecOnP(), nil)
		for i := range 6 {
			e.addExternalFile(map[string]int{"id": 1, "s": 2}, map[int]any{1000: iceberg.Timestamp(7)}, fmt.Sprintf(`{"id":%d}`, i))
		}

		e.requireGroupSkipped(" to timestamp")
	})
}
