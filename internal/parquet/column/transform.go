package column

import (
	"encoding/binary"
	"fmt"

	"compactor/internal/parquet"
)

// Transform adapts an input column to the output's schema. Even the zero value converts values to
// the output's physical type.
type Transform struct {
	// Ancestor, if set, generates a missing nested column from the levels of a sibling column,
	// whose values are ignored. It holds the levels of the innermost group that the file has.
	Ancestor *parquet.Levels
	// Fill, if set, replaces nulls with values.
	Fill *Fill
	// Levels maps input definition levels to output definition levels. If nil, they are unchanged. A
	// negative level rejects a null.
	Levels []int16
	// Conversion describes the stored values.
	Conversion parquet.Conversion
}

// ancestor returns Ancestor, or nil for a nil Transform.
func (t *Transform) ancestor() *parquet.Levels {
	if t == nil {
		return nil
	}
	return t.Ancestor
}

// RuleNull applies to a file that the table's schema does not allow.
const RuleNull parquet.Rule = "a required column has no value"

// MapLevel applies Transform.Levels to the definition level of a null.
func MapLevel(levels []int16, level int) (int, error) {
	if level >= len(levels) {
		return level, nil
	}
	if levels[level] < 0 {
		return 0, &parquet.UnsupportedError{Rule: RuleNull}
	}
	return int(levels[level]), nil
}

// Fill describes the values that replace nulls.
type Fill struct {
	// InputDef is the input definition level of the nulls to replace.
	InputDef int
	// Value is the PLAIN value for all rows, without a length prefix.
	Value []byte
	// Int64ForRow, if set, computes the value of a non-repeated INT64 column from the row number
	// within the row group. It takes precedence over Value.
	Int64ForRow func(row int64) int64
}

// apply fills and remaps the nulls of a page that starts at firstRow. It may replace the page's
// pool with scratch. A nil Transform does nothing.
func (t *Transform) apply(page *Vector, firstRow int64, scratch *pool) error {
	if t == nil || !page.hasNulls {
		return nil
	}
	if t.Fill != nil {
		if err := t.Fill.apply(page, firstRow, scratch); err != nil {
			return err
		}
	}

	for i, slot := range page.slots {
		if slot < nullSlot {
			continue
		}
		level, err := MapLevel(t.Levels, int(slot-nullSlot))
		if err != nil || level >= page.desc.MaxDef {
			return &parquet.UnsupportedError{Rule: RuleNull}
		}
		page.slots[i] = nullSlot | uint32(level)
	}
	return nil
}

func (f *Fill) apply(page *Vector, firstRow int64, values *pool) error {
	// The page's pool may be a dictionary that other pages use, so extend a copy.
	values.reset(page.desc)
	values.addAll(page.values)
	page.values = values
	page.dictionary = nil
	next := uint32(values.len())

	perRow := f.Int64ForRow != nil
	switch {
	case perRow && page.desc.Type != parquet.Int64:
		return fmt.Errorf("%w: cannot fill physical type %s with INT64 values", parquet.ErrCorrupt, page.desc.Type)
	case !perRow && values.width > 0 && len(f.Value) != values.width:
		return fmt.Errorf("%w: fill value has length %d, expected %d", parquet.ErrCorrupt, len(f.Value), values.width)
	case !perRow:
		values.add(f.Value)
	}

	for i, slot := range page.slots {
		if slot != nullSlot|uint32(f.InputDef) {
			continue
		}
		page.slots[i] = next
		if perRow {
			values.data = binary.LittleEndian.AppendUint64(values.data, uint64(f.Int64ForRow(firstRow+int64(i))))
			next++
		}
	}
	return nil
}
