package partition

import (
	"slices"

	"github.com/apache/iceberg-go"
)

// Divides reports whether changing the partition spec splits partitions, as a change from day(ts) to hour(ts) does.
// previous is the old spec, next is the new spec, and schema has the types of their source columns. Moving old files
// to such a spec would multiply them, so the planner leaves them in the previous spec by default.
//
// Divides is false if all rows of an old partition always belong to a single new partition. That holds if the new spec
// is the same, is coarser, such as month(ts) after day(ts), or only lacks some fields.
func Divides(previous, next iceberg.PartitionSpec, schema *iceberg.Schema) bool {
	for _, field := range next.Fields() {
		_, isKnown := field.Transform.(iceberg.VoidTransform)
		source, _ := schema.FindTypeByID(field.SourceID())
		for _, earlier := range previous.Fields() {
			if earlier.SourceID() == field.SourceID() && determines(earlier.Transform, field.Transform, source) {
				isKnown = true
			}
		}
		if !isKnown {
			return true
		}
	}
	return false
}

// determines reports whether the result of transform a determines the result of transform b, for a column of the type
// source. For example, the day of a timestamp determines its month, and bucket[8] determines bucket[4].
func determines(a, b iceberg.Transform, source iceberg.Type) bool {
	switch a := a.(type) {
	case iceberg.IdentityTransform:
		return true
	case iceberg.BucketTransform:
		b, isBucket := b.(iceberg.BucketTransform)
		return isBucket && b.NumBuckets > 0 && a.NumBuckets%b.NumBuckets == 0
	case iceberg.TruncateTransform:
		b, isTruncation := b.(iceberg.TruncateTransform)
		if source == iceberg.PrimitiveTypes.String || source == iceberg.PrimitiveTypes.Binary {
			return isTruncation && b.Width <= a.Width
		}
		return isTruncation && a.Width > 0 && b.Width%a.Width == 0
	case iceberg.DayTransform:
		if source == iceberg.PrimitiveTypes.Date {
			return true
		}
	}

	finestFirst := []iceberg.Transform{iceberg.HourTransform{}, iceberg.DayTransform{}, iceberg.MonthTransform{}, iceberg.YearTransform{}}
	position := slices.IndexFunc(finestFirst, a.Equals)
	return position >= 0 && slices.ContainsFunc(finestFirst[position:], b.Equals)
}
