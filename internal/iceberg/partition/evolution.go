package partition

import (
	"slices"

	"github.com/apache/iceberg-go"
)

// Divides reports whether the rows of one partition of the spec from can belong to several partitions of the spec to.
// It is false if to is the same or coarser, such as month(ts) for day(ts), or if it only lacks fields. sc has the types
// of the source columns.
func Divides(from, to iceberg.PartitionSpec, sc *iceberg.Schema) bool {
	for _, field := range to.Fields() {
		_, isKnown := field.Transform.(iceberg.VoidTransform)
		source, _ := sc.FindTypeByID(field.SourceID())
		for _, earlier := range from.Fields() {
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

// determines reports whether values of a type that have the same result of a also have the same result of b.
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
