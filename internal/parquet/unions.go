//nolint:wrapcheck // decodeThrift wraps the errors.
package parquet

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/parquet-go/parquet-go/encoding/thrift"
)

// The unions of parquet-go decode an unknown member as no member. A column with a future logical type would then
// pass for a plain one, so the unions of this package keep the member's ID.

// Member is the field ID of a union's member. It represents a union whose members have no fields.
type Member int16

// Type implements thrift.Value.
func (Member) Type() thrift.Type { return thrift.STRUCT }

// NullFunc implements thrift.Value.
func (Member) NullFunc() thrift.NullFunc { return reflect.Value.IsZero }

// EncodeFunc implements thrift.Value.
func (Member) EncodeFunc(thrift.EncodeFuncCache) thrift.EncodeFunc {
	return func(w thrift.Writer, v reflect.Value, _ thrift.Flags) error {
		return writeUnion(w, int16(v.Int()), codeNoFields)
	}
}

// DecodeFunc implements thrift.Value.
func (Member) DecodeFunc(thrift.DecodeFuncCache) thrift.DecodeFunc {
	return func(r thrift.Reader, v reflect.Value, _ thrift.Flags) error {
		return readUnion(r, v.Addr().Interface().(*Member), codeNoFields)
	}
}

// Type implements thrift.Value.
func (LogicalType) Type() thrift.Type { return thrift.STRUCT }

// NullFunc implements thrift.Value.
func (LogicalType) NullFunc() thrift.NullFunc { return reflect.Value.IsZero }

// EncodeFunc implements thrift.Value.
func (LogicalType) EncodeFunc(thrift.EncodeFuncCache) thrift.EncodeFunc {
	return func(w thrift.Writer, v reflect.Value, _ thrift.Flags) error {
		l := v.Interface().(LogicalType)
		return writeUnion(w, int16(l.Kind), l.codeFields)
	}
}

// DecodeFunc implements thrift.Value.
func (LogicalType) DecodeFunc(thrift.DecodeFuncCache) thrift.DecodeFunc {
	return func(r thrift.Reader, v reflect.Value, _ thrift.Flags) error {
		l := v.Addr().Interface().(*LogicalType)
		return readUnion(r, &l.Kind, l.codeFields)
	}
}

// coder either encodes or decodes the struct that its argument points at.
type coder func(any) error

// codeFields encodes or decodes the fields of the member l.Kind.
func (l *LogicalType) codeFields(code coder) error {
	switch l.Kind {
	case LogicalDecimal:
		return codeRequired(code, &l.Scale, &l.Precision)
	case LogicalTime, LogicalTimestamp:
		return codeRequired(code, &l.UTC, (*Member)(&l.Unit))
	case LogicalInteger:
		return codeRequired(code, &l.BitWidth, &l.Signed)
	case LogicalVariant:
		return codeOptional(code, &l.Version, &struct{}{})
	case LogicalGeometry:
		return codeOptional(code, &l.CRS, &struct{}{})
	case LogicalGeography:
		return codeOptional(code, &l.CRS, &l.Algorithm)
	default:
		return codeNoFields(code)
	}
}

func codeNoFields(code coder) error { return code(&struct{}{}) }

func codeRequired[A, B any](code coder, first *A, second *B) error {
	fields := struct {
		First  A `thrift:"1,required"`
		Second B `thrift:"2,required"`
	}{*first, *second}
	err := code(&fields)
	*first = fields.First
	*second = fields.Second
	return err
}

func codeOptional[A, B any](code coder, first *A, second *B) error {
	fields := struct {
		First  A `thrift:"1"`
		Second B `thrift:"2"`
	}{*first, *second}
	err := code(&fields)
	*first = fields.First
	*second = fields.Second
	return err
}

// writeUnion writes the member's ID as a delta from zero where that fits. fastparquet cannot read the long form.
func writeUnion(w thrift.Writer, id int16, fields func(coder) error) error {
	return errors.Join(
		w.WriteField(thrift.Field{ID: id, Type: thrift.STRUCT, Delta: true}),
		fields(thrift.NewEncoder(w).Encode),
		w.WriteField(thrift.Field{Type: thrift.STOP}),
	)
}

// readUnion sets id before it calls fields.
func readUnion[ID ~int16](r thrift.Reader, id *ID, fields func(coder) error) error {
	for {
		f, err := r.ReadField()
		if err != nil || f.Type == thrift.STOP {
			return err
		}
		if *id != 0 || f.ID <= 0 || f.Type != thrift.STRUCT {
			return fmt.Errorf("invalid union member %s", f)
		}
		*id = ID(f.ID)
		if err := fields(thrift.NewDecoder(r).Decode); err != nil {
			return err
		}
	}
}
