//go:build interop

package interop

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/apache/iceberg-go"
)

// columnTypes returns the types that random tables use in a format version.
func columnTypes(version int) []iceberg.Type {
	p := iceberg.PrimitiveTypes
	var newer []iceberg.Type
	if version > 2 {
		newer = []iceberg.Type{p.TimestampNs} // DuckDB does not support timestamptz_ns.
	}
	return append(newer,
		p.Bool, p.Int32, p.Int64, p.Float32, p.Float64, p.Date, p.Timestamp, p.TimestampTz, p.String, p.String, p.Binary, p.UUID,
		iceberg.DecimalTypeOf(9, 2), iceberg.DecimalTypeOf(18, 4), iceberg.DecimalTypeOf(38, 10),
		&iceberg.StructType{FieldList: []iceberg.NestedField{{Name: "a", Type: p.Int64}, {Name: "ü b", Type: p.String}}},
		&iceberg.ListType{Element: p.String}, &iceberg.MapType{KeyType: p.String, ValueType: p.Float64},
		&iceberg.ListType{Element: &iceberg.StructType{FieldList: []iceberg.NestedField{{Name: "x", Type: p.Date}}}},
	)
}

// assignFieldIDs returns a copy of typ whose nested fields have unique IDs, starting at *next.
func assignFieldIDs(typ iceberg.Type, next *int) iceberg.Type {
	nextID := func() int { *next++; return *next - 1 }
	switch t := typ.(type) {
	case *iceberg.StructType:
		out := &iceberg.StructType{}
		for _, f := range t.FieldList {
			f.ID = nextID()
			f.Type = assignFieldIDs(f.Type, next)
			out.FieldList = append(out.FieldList, f)
		}
		return out
	case *iceberg.ListType:
		id := nextID()
		return &iceberg.ListType{ElementID: id, Element: assignFieldIDs(t.Element, next)}
	case *iceberg.MapType:
		key, value := nextID(), nextID()
		return &iceberg.MapType{KeyID: key, KeyType: t.KeyType, ValueID: value, ValueType: assignFieldIDs(t.ValueType, next)}
	default:
		return typ
	}
}

// randomValue returns a random value of a type as JSON. Most values come from a small set, so that
// partitions have several rows.
func randomValue(r *rand.Rand, typ iceberg.Type) string {
	if r.IntN(7) == 0 {
		return "null"
	}

	n := r.IntN(5) - 2
	if r.IntN(3) == 0 {
		n = r.IntN(2_000_000) - 1_000_000
	}

	switch t := typ.(type) {
	case iceberg.BooleanType:
		return fmt.Sprint(n%2 == 0)
	case iceberg.Int32Type:
		return fmt.Sprint(n)
	case iceberg.Int64Type:
		return fmt.Sprint(int64(n) * 5_000_000_000)
	case iceberg.Float32Type, iceberg.Float64Type:
		return fmt.Sprintf("%d.25", n)
	case iceberg.DateType:
		return fmt.Sprintf(`"%04d-%02d-%02d"`, 1970+n%60, 1+(n*n)%12, 1+(n*n)%28)
	case iceberg.TimestampType:
		return timestampJSON(n, "")
	case iceberg.TimestampTzType:
		return timestampJSON(n, "Z")
	case iceberg.TimestampNsType:
		return timestampJSON(n, fmt.Sprintf("%03d", n*n%1000))
	case iceberg.StringType:
		return fmt.Sprintf(`"%s%d"`, []string{"", "a/b=", "käse 🧀 ", strings.Repeat("long", 6), "%20"}[r.IntN(5)], n)
	case iceberg.BinaryType:
		return fmt.Sprintf("%q", base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "\xff\x00%d", n)))
	case iceberg.UUIDType:
		return fmt.Sprintf(`"00000000-0000-4000-8000-%012x"`, n&0xffffff)
	case iceberg.DecimalType:
		return fmt.Sprintf(`"%d.%0*d"`, n, t.Scale(), 25)
	default:
		return nestedValue(r, typ)
	}
}

// timestampJSON derives a microsecond timestamp from n. suffix holds further digits or a time zone.
func timestampJSON(n int, suffix string) string {
	return fmt.Sprintf(`"%04d-%02d-%02d %02d:30:59.%06d%s"`, 1970+n%60, 1+(n*n)%12, 1+(n*n)%28, (n*n)%24, (n*n)%1_000_000, suffix)
}

func nestedValue(r *rand.Rand, typ iceberg.Type) string {
	switch t := typ.(type) {
	case *iceberg.StructType:
		var fields []string
		for _, f := range t.FieldList {
			fields = append(fields, fmt.Sprintf("%q:%s", f.Name, randomValue(r, f.Type)))
		}
		return "{" + strings.Join(fields, ",") + "}"
	case *iceberg.ListType:
		var items []string
		for range r.IntN(3) {
			items = append(items, randomValue(r, t.Element))
		}
		return "[" + strings.Join(items, ",") + "]"
	case *iceberg.MapType:
		var items []string
		for i := range r.IntN(3) {
			items = append(items, fmt.Sprintf(`{"key":"k%d","value":%s}`, i, randomValue(r, t.ValueType)))
		}
		return "[" + strings.Join(items, ",") + "]"
	default:
		return "null"
	}
}

// transforms returns the partition transforms to test for a type.
func transforms(typ iceberg.Type) []iceberg.Transform {
	bucket, identity := iceberg.BucketTransform{NumBuckets: 3}, iceberg.IdentityTransform{}
	times := []iceberg.Transform{iceberg.YearTransform{}, iceberg.MonthTransform{}, iceberg.DayTransform{}}
	switch typ.(type) {
	case iceberg.Int32Type, iceberg.Int64Type:
		return []iceberg.Transform{identity, bucket, iceberg.TruncateTransform{Width: 10}}
	case iceberg.DecimalType: // DuckDB fails with an internal error on truncated negative decimals.
		return []iceberg.Transform{identity, bucket}
	case iceberg.StringType:
		return []iceberg.Transform{identity, bucket, iceberg.TruncateTransform{Width: 3}}
	case iceberg.DateType:
		return append(times, identity, bucket)
	case iceberg.TimestampType, iceberg.TimestampTzType, iceberg.TimestampNsType:
		return append(times, iceberg.HourTransform{}, bucket)
	case iceberg.BooleanType:
		return []iceberg.Transform{identity}
	case iceberg.BinaryType: // UUIDs are omitted because DuckDB searches the wrong bucket for them.
		return []iceberg.Transform{bucket}
	default:
		return nil
	}
}
