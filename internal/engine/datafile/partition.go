package datafile

import (
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/parquet/rowsort"
)

// errWrongPartition means that a row does not belong to its file's partition.
var errWrongPartition = errors.New("row outside the partition of its file")

// PartitionCheck verifies that rows belong to the partition of their source file. It catches a
// reader that lost a partition value before any row is written. It also catches misplaced rows,
// which would otherwise stay hidden because outputs inherit the partition of their inputs.
type PartitionCheck []PartitionValue

// PartitionValue is the expected value of one partition field. A nil Value means null.
type PartitionValue struct {
	Name    string
	Value   any
	matcher *rowsort.Matcher
}

// NewPartitionCheck returns a check for files with the same spec and partition as df. If the spec
// is not the current one, only its identity fields are checked.
func NewPartitionCheck(tbl *table.Table, df iceberg.DataFile) PartitionCheck {
	spec, current := tbl.Metadata().PartitionSpecByID(int(df.SpecID())), tbl.Spec()
	if spec == nil {
		return nil
	}

	var out PartitionCheck
	for _, field := range spec.Fields() {
		key, err := rowsort.NewKey(tbl.Schema(), field.SourceID(), field.Transform)
		value, listed := df.Partition()[field.FieldID]
		if err != nil || key.IsIdentity() && !listed || !key.IsIdentity() && spec.ID() != current.ID() {
			continue // The column was dropped, or there is no value to compare with.
		}
		if matcher, err := rowsort.NewMatcher(key, value); err == nil {
			out = append(out, PartitionValue{field.Name, value, matcher})
		}
	}
	return out
}

func (c PartitionCheck) check(rec arrow.RecordBatch) error {
	for _, f := range c {
		row, err := f.matcher.FindMismatch(rec)
		if err != nil {
			return fmt.Errorf("partition field %s: %w", f.Name, err)
		}
		if row >= 0 {
			return fmt.Errorf("%w: partition field %s is %v, but a row has a different value", errWrongPartition, f.Name, f.Value)
		}
	}
	return nil
}
