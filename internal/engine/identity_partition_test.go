package engine

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"

	"compactor/internal/planner"
)

// A file that was imported from Hive lacks its partition columns. The outputs must store them, because the
// partition spec may change.
func TestPartitionValue_FillsColumnOfAnyType(t *testing.T) {
	p := iceberg.PrimitiveTypes
	for _, c := range []struct {
		typ   iceberg.Type
		value any
		json  string
	}{
		{p.String, "P0", `"P0"`},
		{p.Binary, []byte("01"), `"MDE="`},
		{iceberg.FixedTypeOf(2), []byte{0, 0xff}, `"AP8="`},
		{p.UUID, uuid.UUID{15: 1}, `"00000000-0000-0000-0000-000000000001"`},
		{p.Time, iceberg.Time(1_500_000), `"00:00:01.5"`},
		{p.Timestamp, iceberg.Timestamp(-1), `"1969-12-31 23:59:59.999999"`},
		{p.TimestampTz, iceberg.Timestamp(7), `"1970-01-01 00:00:00.000007Z"`},
	} {
		t.Run(c.typ.String(), func(t *testing.T) {
			fields := partitionedSchema.Fields()
			fields[2].Type, fields[2].Required = c.typ, true
			e := newFixture(t, iceberg.NewSchema(0, fields...), identitySpecOnP(), nil)
			var want []string
			for i := range 6 {
				e.addExternalFile(map[string]int{"id": 1, "s": 2}, map[int]any{1000: c.value}, fmt.Sprintf(`{"id":%d}`, i))
				want = append(want, fmt.Sprintf(`{"id":%d,"p":%s}`, i, c.json))
			}
			e.evolveSpec(specEvolutions["unpartitioned"])

			e.compact(planner.Options{}, Options{})
			assert.Equal(t, e.expectedRows(1, want...), e.rows())
		})
	}
}
