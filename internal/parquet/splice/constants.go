package splice

import (
	"bytes"
	"fmt"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
)

// RulePartition applies to a file whose rows readers disagree on. Iceberg Java takes the value of an
// identity partition column from the manifest, and other readers take it from the file.
const RulePartition parquet.Rule = "a row is outside the partition of its file"

// UnconfirmedConstants returns the columns for which the footer does not show that every row has the
// file's partition value.
func (rg RowGroup) UnconfirmedConstants() (columns []int) {
	for i, c := range rg.File.Schema.Columns() {
		value, isConstant := rg.File.constants[c.ID]
		origin := rg.File.origins[i]
		if !isConstant || (origin.Source < 0 && (origin.Default != nil || value == nil)) {
			continue
		}

		sum := parquet.Summary{Unknown: true}
		if origin.IsMovable() && !c.Descriptor.IsFloat() { // Bounds exclude NaN.
			sum = rg.summary(c, origin.Source)
		}
		want, _ := c.Encode(value)
		allNull := value == nil && sum.Nulls == rg.metadata().NumRows
		allEqual := sum.Nulls == 0 && sum.Min != nil && bytes.Equal(sum.Min, want) && bytes.Equal(sum.Max, want)
		if sum.Unknown || (!allNull && !allEqual) {
			columns = append(columns, i)
		}
	}
	return columns
}

// CheckConstants decodes the UnconfirmedConstants of a loaded row group. It returns a
// parquet.UnsupportedError if a selected row has another value.
func (rg RowGroup) CheckConstants(o column.Options) error {
	for _, i := range rg.UnconfirmedConstants() {
		c := rg.File.Schema.Columns()[i]
		values := column.NewVector(c.Descriptor)
		for part := range rg.batches() {
			in, err := part.input(c, rg.File.origins[i], o)
			if values.Reset(); err == nil {
				err = values.Append(in, o, maxDecodedBytes(o))
			}
			if err == nil {
				err = checkConstant(c, values, rg.File.constants[c.ID])
			}
			if err != nil {
				return rg.annotate(err)
			}
		}
	}
	return nil
}

func checkConstant(c schema.Column, values *column.Vector, constant any) error {
	want, isValid := c.Encode(constant)
	for row := range values.Len() {
		value, isPresent := values.Value(row)
		if isPresent != (constant != nil) || (isPresent && (!isValid || !isSameValue(c.Descriptor, value, want))) {
			return &parquet.UnsupportedError{Rule: RulePartition, Detail: fmt.Sprintf("column %s is not %v", c.Name(), constant)}
		}
	}
	return nil
}

// isSameValue treats both zeros as equal, and all NaNs.
func isSameValue(desc parquet.ColumnDescriptor, a, b []byte) bool {
	return bytes.Equal(a, b) || (desc.IsFloat() && parquet.CompareValues(desc, a, b) == 0)
}
