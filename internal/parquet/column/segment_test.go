package column

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func TestSegment_RoundTrip(t *testing.T) {
	const rows = 1500
	list := parquet.ColumnDescriptor{Type: parquet.ByteArray, MaxDef: 3, MaxRep: 1}
	listOf := func(row int, value string) []entry {
		if row%5 < 3 {
			return []entry{{def: row % 5}}
		}
		return []entry{{def: 3, value: value}, {def: 2, rep: 1}, {def: 3, rep: 1}}
	}
	columns := []struct {
		name string
		desc parquet.ColumnDescriptor
		row  func(i int) []entry
	}{
		{"required", parquet.ColumnDescriptor{Type: parquet.Int64}, func(i int) []entry { return []entry{{value: plainLong(i)}} }},
		{"constant", parquet.ColumnDescriptor{Type: parquet.Int64}, func(int) []entry { return []entry{{value: plainLong(7)}} }},
		{"null numbers", optional(parquet.Int64), func(int) []entry { return []entry{{}} }},
		{"null strings", optional(parquet.ByteArray), func(int) []entry { return []entry{{}} }},
		{"Booleans", optional(parquet.Boolean), func(i int) []entry { return []entry{{def: 1, value: string(rune(i % 2))}} }},
		{"several frames", optional(parquet.ByteArray), func(i int) []entry { return []entry{{def: 1, value: fmt.Sprintf("%01000d", i)}} }},
		{"unique elements", list, func(i int) []entry { return listOf(i, fmt.Sprintf("%020d", i)) }},
		{"repeated elements", list, func(i int) []entry { return listOf(i, fmt.Sprint(i%7)) }},
	}

	o := testOptions()
	byRow := make([][][]entry, len(columns))
	var in, out []*Vector
	for i, c := range columns {
		for row := range rows {
			byRow[i] = append(byRow[i], c.row(row))
		}
		in = append(in, vectorOf(c.desc, slices.Concat(byRow[i]...)))
		out = append(out, NewVector(c.desc))
	}
	in[0].hasNulls = true // as after nulls were replaced by a default
	segment, size, err := NewSegment(in, make([]Decisions, len(in)), o)
	require.NoError(t, err)

	require.NoError(t, segment.AppendTo(out, 0, rows, o, func() error { return nil }))
	for _, v := range out {
		size -= v.Size() - NewVector(v.desc).Size()
	}
	assert.Zero(t, size, "the merge budgets its memory by this size")
	assert.Equal(t, 1, out[1].values.len(), "a repeated value is stored once")

	// A merge reads the rest of a block again.
	const from = 1003
	require.NoError(t, segment.AppendTo(out, from, rows, o, func() error { return nil }))
	for i, c := range columns {
		want := slices.Concat(slices.Concat(byRow[i], byRow[i][from:])...)
		assert.True(t, slices.Equal(want, entriesOf(out[i])), c.name)
	}
}
