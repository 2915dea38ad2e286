package schema

import (
	"fmt"

	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
)

// representation is a way to store an Iceberg type in Parquet (Iceberg specification, Appendix A).
type representation struct {
	typ    parquet.Type
	length int32 // for FIXED_LEN_BYTE_ARRAY; otherwise 0
	// logical and converted are the annotations of the output.
	logical   parquet.LogicalType
	converted *int32
	// allowUnannotated accepts a column without any annotation.
	allowUnannotated bool
}

// primitiveRepresentations lists the types that have a single representation. A UUID column must be annotated,
// because the general engine requires it and both engines must treat a file alike.
var primitiveRepresentations = map[iceberg.Type]representation{
	iceberg.BooleanType{}:       {typ: parquet.Boolean, allowUnannotated: true},
	iceberg.Int32Type{}:         {typ: parquet.Int32, logical: signedInteger(32), converted: new(parquet.ConvertedInt32), allowUnannotated: true},
	iceberg.Int64Type{}:         {typ: parquet.Int64, logical: signedInteger(64), converted: new(parquet.ConvertedInt64), allowUnannotated: true},
	iceberg.Float32Type{}:       {typ: parquet.Float, allowUnannotated: true},
	iceberg.Float64Type{}:       {typ: parquet.Double, allowUnannotated: true},
	iceberg.DateType{}:          {typ: parquet.Int32, logical: parquet.LogicalType{Kind: parquet.LogicalDate}, converted: new(parquet.ConvertedDate)},
	iceberg.TimeType{}:          {typ: parquet.Int64, logical: parquet.LogicalType{Kind: parquet.LogicalTime, Unit: parquet.Micros}},
	iceberg.TimestampType{}:     {typ: parquet.Int64, logical: timestamp(parquet.Micros, false)},
	iceberg.TimestampTzType{}:   {typ: parquet.Int64, logical: timestamp(parquet.Micros, true), converted: new(parquet.ConvertedTimestampMicros)},
	iceberg.TimestampNsType{}:   {typ: parquet.Int64, logical: timestamp(parquet.Nanos, false)},
	iceberg.TimestampTzNsType{}: {typ: parquet.Int64, logical: timestamp(parquet.Nanos, true)},
	iceberg.StringType{}:        {typ: parquet.ByteArray, logical: parquet.LogicalType{Kind: parquet.LogicalString}, converted: new(parquet.ConvertedUTF8)},
	iceberg.BinaryType{}:        {typ: parquet.ByteArray, allowUnannotated: true},
	iceberg.UUIDType{}:          {typ: parquet.FixedLenByteArray, length: 16, logical: parquet.LogicalType{Kind: parquet.LogicalUUID}},
}

func signedInteger(bits int8) parquet.LogicalType {
	return parquet.LogicalType{Kind: parquet.LogicalInteger, BitWidth: bits, Signed: true}
}

func timestamp(unit parquet.TimeUnit, utc bool) parquet.LogicalType {
	return parquet.LogicalType{Kind: parquet.LogicalTimestamp, Unit: unit, UTC: utc}
}

// representationsOf returns the representations of t. The first is the default.
func representationsOf(t iceberg.Type) []representation {
	switch t := t.(type) {
	case iceberg.FixedType:
		return []representation{{typ: parquet.FixedLenByteArray, length: int32(t.Len()), allowUnannotated: true}}
	case iceberg.DecimalType:
		precision := int32(t.Precision())
		repr := representation{
			typ: parquet.FixedLenByteArray, length: pqarrow.DecimalSize(precision), converted: new(parquet.ConvertedDecimal),
			logical: parquet.LogicalType{Kind: parquet.LogicalDecimal, Precision: precision, Scale: int32(t.Scale())},
		}
		reprs := []representation{repr}
		repr.length = 0
		if repr.typ = parquet.Int32; precision <= 9 {
			reprs = append(reprs, repr)
		}
		if repr.typ = parquet.Int64; precision <= 18 {
			reprs = append(reprs, repr)
		}
		return reprs
	}
	if repr, known := primitiveRepresentations[t]; known {
		return []representation{repr}
	}
	return nil
}

// chooseRepresentation returns the output representation of f, which the file stores as n. If the
// values need conversion, stored is their physical type in the file.
func chooseRepresentation(f iceberg.NestedField, n *node) (repr representation, stored *parquet.Type, err error) {
	reprs := representationsOf(f.Type)
	detail := fmt.Sprintf("%s %s", f.Name, f.Type)
	if len(reprs) == 0 {
		return repr, nil, &parquet.UnsupportedError{Rule: RuleType, Detail: detail}
	}
	if n == nil {
		return reprs[0], nil, nil
	}

	if n.isLeaf() {
		for _, want := range reprs {
			if want.matches(n) {
				return want, nil, nil
			}
		}
		if isPromotable(f.Type, n.element) {
			return reprs[0], n.element.Type, nil
		}
	}
	return repr, nil, &parquet.UnsupportedError{Rule: RulePhysical, Detail: detail}
}

// isPromotable reports whether el converts to t without loss, either by type promotion (Iceberg
// specification, Schema Evolution) or from another decimal representation (LogicalTypes.md,
// DECIMAL).
func isPromotable(t iceberg.Type, el *parquet.SchemaElement) bool {
	switch t := t.(type) {
	case iceberg.Int64Type:
		return *el.Type == parquet.Int32 && isSignedInt(el, 32)
	case iceberg.Float64Type:
		return *el.Type == parquet.Float && el.Logical.Kind == parquet.LogicalNone && el.Converted == nil
	case iceberg.DecimalType:
		precision, scale := el.Logical.Precision, el.Logical.Scale
		if el.Logical.Kind == parquet.LogicalNone && el.Converted != nil && *el.Converted == parquet.ConvertedDecimal {
			precision, scale = el.Precision, el.Scale
		} else if el.Logical.Kind != parquet.LogicalDecimal {
			return false
		}
		switch *el.Type {
		case parquet.Int32, parquet.Int64, parquet.ByteArray, parquet.FixedLenByteArray:
			return scale == int32(t.Scale()) && precision > 0 && precision <= int32(t.Precision())
		}
	}
	return false
}

// isSignedInt reports whether a column holds signed integers no wider than bits.
func isSignedInt(el *parquet.SchemaElement, bits int8) bool {
	switch {
	case el.Logical.Kind == parquet.LogicalInteger:
		return el.Logical.Signed && el.Logical.BitWidth <= bits
	case el.Logical.Kind != parquet.LogicalNone:
		return false
	case el.Converted == nil:
		return true
	default:
		return *el.Converted >= parquet.ConvertedInt8 && *el.Converted <= parquet.ConvertedInt32
	}
}

// matches reports whether n has this physical type and annotation. The logical type takes
// precedence over the legacy converted type.
func (r representation) matches(n *node) bool {
	el := n.element
	if *el.Type != r.typ || (r.typ == parquet.FixedLenByteArray && el.TypeLength != r.length) {
		return false
	}

	switch {
	case r.logical.Kind == parquet.LogicalInteger && r.typ == parquet.Int32:
		return isSignedInt(el, r.logical.BitWidth)
	case el.Logical.Kind == parquet.LogicalTime:
		return r.logical.Kind == parquet.LogicalTime && el.Logical.Unit == r.logical.Unit
	case el.Logical.Kind != parquet.LogicalNone:
		return el.Logical == r.logical
	case el.Converted == nil:
		return r.allowUnannotated
	case r.logical.Kind == parquet.LogicalDecimal:
		return hasConvertedType(n, parquet.ConvertedDecimal) && el.Precision == r.logical.Precision && el.Scale == r.logical.Scale
	case r.logical.Kind == parquet.LogicalTimestamp && r.logical.Unit == parquet.Micros:
		// The converted type does not distinguish timestamp from timestamptz.
		return hasConvertedType(n, parquet.ConvertedTimestampMicros)
	case r.logical.Kind == parquet.LogicalTime:
		return hasConvertedType(n, parquet.ConvertedTimeMicros)
	default:
		return r.converted != nil && hasConvertedType(n, *r.converted)
	}
}
