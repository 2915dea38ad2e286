package partition

import (
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestDivides(t *testing.T) {
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "ts", Type: iceberg.PrimitiveTypes.Timestamp},
		iceberg.NestedField{ID: 2, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 3, Name: "name", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 4, Name: "date", Type: iceberg.PrimitiveTypes.Date})
	parse := func(text string) iceberg.PartitionSpec {
		var fields []iceberg.PartitionField
		for i, field := range strings.Fields(text) {
			name, column, _ := strings.Cut(field, ":")
			transform, err := iceberg.ParseTransform(name)
			require.NoError(t, err)
			source, _ := sc.FindFieldByName(column)
			fields = append(fields, iceberg.PartitionField{SourceIDs: []int{source.ID}, FieldID: 1000 + i, Name: field, Transform: transform})
		}
		return iceberg.NewPartitionSpec(fields...)
	}

	for _, c := range []struct {
		from, to string
		want     bool
	}{
		{"day:ts", "hour:ts", true},
		{"day:ts", "month:ts", false},
		{"day:ts", "day:ts bucket[4]:id", true},
		{"day:ts identity:name", "identity:name year:ts", false},
		{"day:ts", "month:ts identity:name", true},
		{"day:ts", "identity:ts", true},
		{"day:ts", "day:date", true},
		{"day:date", "identity:date", false},
		{"", "year:ts", true},
		{"day:ts", "", false},
		{"day:ts", "void:ts void:id", false},
		{"void:ts", "year:ts", true},
		{"identity:id", "bucket[8]:id", false},
		{"bucket[8]:id", "bucket[4]:id", false},
		{"bucket[8]:id", "bucket[6]:id", true},
		{"bucket[4]:id", "bucket[8]:id", true},
		{"truncate[10]:id", "truncate[100]:id", false},
		{"truncate[10]:id", "truncate[15]:id", true},
		{"truncate[100]:id", "truncate[10]:id", true},
		{"truncate[4]:name", "truncate[3]:name", false},
		{"truncate[2]:name", "truncate[4]:name", true},
	} {
		assert.Equal(t, c.want, Divides(parse(c.from), parse(c.to), sc), "%s to %s", c.from, c.to)
	}
}
