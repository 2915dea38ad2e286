package schema

import (
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
	"compactor/internal/scalar"
)

// representation is a way to store an Iceberg type in Parquet (Iceberg specification, Appendix A).
type representation struct {
	typ    parquet.Type
	length int32 // for FIXED_LEN_BYTE_ARRAY; otherwise 0
	// logical and converted are the annotations of the output.
	logical   parquet.LogicalType
	converted *int32
}

// primitiveRepresentations lists the types that have no parameters.
var primitiveRepresentations = map[iceberg.Type]representation{
	iceberg.BooleanType{}:       {typ: parquet.Boolean},
	iceberg.Int32Type{}:         {typ: parquet.Int32, logical: signedInteger(32), converted: new(parquet.ConvertedInt32)},
	iceberg.Int64Type{}:         {typ: parquet.Int64, logical: signedInteger(64), converted: new(parquet.ConvertedInt64)},
	iceberg.Float32Type{}:       {typ: parquet.Float},
	iceberg.Float64Type{}:       {typ: parquet.Double},
	iceberg.DateType{}:          {typ: parquet.Int32, logical: parquet.LogicalType{Kind: parquet.LogicalDate}, converted: new(parquet.ConvertedDate)},
	iceberg.TimeType{}:          {typ: parquet.Int64, logical: parquet.LogicalType{Kind: parquet.LogicalTime, Unit: parquet.Micros}},
	iceberg.TimestampType{}:     {typ: parquet.Int64, logical: timestamp(parquet.Micros, false)},
	iceberg.TimestampTzType{}:   {typ: parquet.Int64, logical: timestamp(parquet.Micros, true), converted: new(parquet.ConvertedTimestampMicros)},
	iceberg.TimestampNsType{}:   {typ: parquet.Int64, logical: timestamp(parquet.Nanos, false)},
	iceberg.TimestampTzNsType{}: {typ: parquet.Int64, logical: timestamp(parquet.Nanos, true)},
	iceberg.StringType{}:        {typ: parquet.ByteArray, logical: parquet.LogicalType{Kind: parquet.LogicalString}, converted: new(parquet.ConvertedUTF8)},
	iceberg.BinaryType{}:        {typ: parquet.ByteArray},
	iceberg.UnknownType{}:       {typ: parquet.Int32, logical: parquet.LogicalType{Kind: parquet.LogicalNull}}, // in a list or a map
	iceberg.UUIDType{}:          {typ: parquet.FixedLenByteArray, length: 16, logical: parquet.LogicalType{Kind: parquet.LogicalUUID}},
}

func signedInteger(bits int8) parquet.LogicalType {
	return parquet.LogicalType{Kind: parquet.LogicalInteger, BitWidth: bits, Signed: true}
}

func timestamp(unit parquet.TimeUnit, utc bool) parquet.LogicalType {
	return parquet.LogicalType{Kind: parquet.LogicalTimestamp, Unit: unit, UTC: utc}
}

// edgeAlgorithms are the names of EdgeInterpolationAlgorithm in parquet.thrift, in order.
var edgeAlgorithms = []string{"spherical", "vincenty", "thomas", "andoyer", "karney"}

func geospatial(kind parquet.LogicalKind, crs string, algorithm int) []representation {
	if crs == "OGC:CRS84" { // The default.
		crs = ""
	}
	return []representation{{typ: parquet.ByteArray, logical: parquet.LogicalType{Kind: kind, CRS: crs, Algorithm: int32(max(0, algorithm))}}}
}

// representationsOf returns the representations of t. The first is the default.
func representationsOf(t iceberg.Type) []representation {
	switch t := t.(type) {
	case iceberg.FixedType:
		return []representation{{typ: parquet.FixedLenByteArray, length: int32(t.Len())}}
	case iceberg.GeometryType:
		return geospatial(parquet.LogicalGeometry, t.CRS(), 0)
	case iceberg.GeographyType:
		return geospatial(parquet.LogicalGeography, t.CRS(), slices.Index(edgeAlgorithms, t.Algorithm()))
	case iceberg.DecimalType:
		repr := representation{
			typ: parquet.FixedLenByteArray, length: int32(scalar.DecimalBytes(t)), converted: new(parquet.ConvertedDecimal),
			logical: parquet.LogicalType{Kind: parquet.LogicalDecimal, Precision: int32(t.Precision()), Scale: int32(t.Scale())},
		}
		reprs := []representation{repr}
		repr.length = 0
		repr.typ = parquet.Int32
		if t.Precision() <= 9 {
			reprs = append(reprs, repr)
		}
		repr.typ = parquet.Int64
		if t.Precision() <= 18 {
			reprs = append(reprs, repr)
		}
		return reprs
	}
	if repr, known := primitiveRepresentations[t]; known {
		return []representation{repr}
	}
	return nil
}

// chooseRepresentation returns the output representation of f, which the file stores as n, and how to
// interpret the stored values. It keeps the stored physical type if the specification allows that.
func chooseRepresentation(f iceberg.NestedField, n *parquet.Node) (representation, parquet.Conversion, error) {
	reprs := representationsOf(f.Type)
	if len(reprs) == 0 {
		return representation{}, parquet.Conversion{}, &parquet.UnsupportedError{Rule: RuleType, Detail: fmt.Sprintf("%s %s", f.Name, f.Type)}
	}
	if n == nil {
		return reprs[0], parquet.Conversion{}, nil
	}

	conversion, ok := conversionTo(reprs[0], n.SchemaElement)
	if !ok {
		return representation{}, conversion, &parquet.UnsupportedError{Rule: RulePhysical, Detail: fmt.Sprintf("column %s is not stored as %s", f.Name, f.Type)}
	}
	isStored := func(r representation) bool { return r.typ == *n.Type && (r.length == 0 || r.length == n.TypeLength) }
	return reprs[max(0, slices.IndexFunc(reprs, isStored))], conversion, nil
}

// conversionTo reports whether a column can be read as the type that want represents. It accepts type
// promotion (Iceberg specification, Schema Evolution), and what Iceberg Java reads in imported files.
func conversionTo(want representation, el *parquet.SchemaElement) (c parquet.Conversion, ok bool) {
	if el.Type == nil {
		return c, false
	}
	stored := *el.Type
	annotation := el.Annotation()
	isAnnotated := func(kinds ...parquet.LogicalKind) bool { return slices.Contains(kinds, annotation.Kind) }

	switch kind := want.logical.Kind; {
	case annotation.Kind == parquet.LogicalNull: // It has no values.
		return c, true
	case kind == parquet.LogicalInteger:
		c.Unsigned = annotation.Kind == parquet.LogicalInteger && !annotation.Signed && annotation.BitWidth >= 32
		return c, (stored == parquet.Int32 || stored == want.typ) && isAnnotated(parquet.LogicalNone, parquet.LogicalInteger)
	case kind == parquet.LogicalDate:
		return c, stored == parquet.Int32 && isAnnotated(parquet.LogicalDate)
	case kind == parquet.LogicalTime || kind == parquet.LogicalTimestamp:
		return timeConversion(want.logical, stored, annotation)
	case kind == parquet.LogicalDecimal:
		fits := annotation.Scale == want.logical.Scale && annotation.Precision > 0 && annotation.Precision <= want.logical.Precision
		return c, isAnnotated(parquet.LogicalDecimal) && fits &&
			slices.Contains([]parquet.Type{parquet.Int32, parquet.Int64, parquet.ByteArray, parquet.FixedLenByteArray}, stored)
	case kind == parquet.LogicalGeometry || kind == parquet.LogicalGeography:
		return c, stored == parquet.ByteArray && isAnnotated(parquet.LogicalNone, kind)
	case want.typ == parquet.ByteArray || want.typ == parquet.FixedLenByteArray:
		hasLength := stored == parquet.ByteArray || (stored == parquet.FixedLenByteArray && (want.length == 0 || want.length == el.TypeLength))
		isText := isAnnotated(parquet.LogicalString, parquet.LogicalEnum, parquet.LogicalJSON)
		return c, hasLength && (isAnnotated(parquet.LogicalNone) || (isText && want.length == 0) || (isAnnotated(parquet.LogicalUUID) && want.length > 0))
	default:
		return c, (stored == want.typ || (stored == parquet.Float && want.typ == parquet.Double)) && isAnnotated(parquet.LogicalNone)
	}
}

// timeConversion is conversionTo for times and timestamps. Like Iceberg Java, it ignores whether a column
// is marked as adjusted to UTC.
func timeConversion(want parquet.LogicalType, stored parquet.Type, annotation parquet.LogicalType) (c parquet.Conversion, ok bool) {
	c.To = want.Unit.Duration()
	isTimestamp := want.Kind == parquet.LogicalTimestamp
	switch {
	case stored == parquet.Int96:
		return c, isTimestamp
	case annotation.Kind == parquet.LogicalDate:
		c.From = 24 * time.Hour
		return c, isTimestamp && !want.UTC && stored == parquet.Int32
	}

	ok = annotation.Kind == want.Kind && annotation.Unit.Duration() > 0 && (stored == parquet.Int32 || stored == parquet.Int64)
	c.From = annotation.Unit.Duration()
	if c.From == c.To {
		c = parquet.Conversion{}
	}
	return c, ok
}
