package column

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func TestTransform_FillsMissingColumn(t *testing.T) {
	const rows = missingRowsPerPage + 100
	desc, o := optional(parquet.Int64), testOptions()
	in := Input{Rows: Selection{From: 10, To: rows, Deleted: NewRowSet(rows)}, Transform: &Transform{Fill: &Fill{Int64ForRow: func(row int64) int64 { return 7 + row }}}}
	for row := int64(1); row < rows; row += 2 {
		in.Rows.Deleted.Add(row)
	}
	want := longs((rows-10)/2, func(i int) int { return 17 + 2*i })
	assert.Equal(t, entriesOf(want), entriesOf(decodeInput(t, desc, in, o)))

	_, err := Build(optional(parquet.Int32), []Input{in}, &Decisions{}, o)
	require.ErrorIs(t, err, parquet.ErrCorrupt, "row numbers need an INT64 column")
	in.Transform.Fill = &Fill{Value: []byte{1}}
	_, err = Build(desc, []Input{in}, &Decisions{}, o)
	require.ErrorIs(t, err, parquet.ErrCorrupt, "an INT64 value needs eight bytes")
	in.Transform.Fill = nil
	_, err = Build(parquet.ColumnDescriptor{Type: parquet.Int64}, []Input{in}, &Decisions{}, o)
	require.ErrorContains(t, err, "required column has no value")
}

func TestTransform_MapsLevels(t *testing.T) {
	o := testOptions()
	in := encodeInput(t, longs(2, func(i int) int { return i - 1 }), o)
	in.Transform = &Transform{Levels: []int16{1, 2}} // The parent became optional.
	got := decodeInput(t, parquet.ColumnDescriptor{Type: parquet.Int64, MaxDef: 2}, in, o)
	assert.Equal(t, []entry{{def: 1}, {def: 2, value: plainLong(0)}}, entriesOf(got))
}
