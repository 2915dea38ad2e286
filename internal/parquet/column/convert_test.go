package column

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

func TestResizeDecimal_KeepsSign(t *testing.T) {
	for _, c := range []struct {
		in    []byte
		width int
		want  []byte // nil for an error
	}{
		{[]byte{0xff, 0x85}, 3, []byte{0xff, 0xff, 0x85}},
		{[]byte{0x05}, 4, []byte{0, 0, 0, 5}},
		{[]byte{0, 0, 5}, 1, []byte{5}},
		{[]byte{0xff, 0x80}, 1, []byte{0x80}},
		{[]byte{0x80}, 1, []byte{0x80}},
		{[]byte{0, 0x85}, 1, nil},    // 133 overflows a signed byte
		{[]byte{0xff, 0x05}, 1, nil}, // so does -251
		{[]byte{1, 0}, 1, nil},
		{[]byte{}, 4, nil},
	} {
		got, err := parquet.ResizeDecimal(c.in, c.width)
		if c.want == nil {
			require.ErrorIs(t, err, parquet.ErrCorrupt, "%x", c.in)
			continue
		}
		require.NoError(t, err, "%x", c.in)
		assert.Equal(t, c.want, got, "%x", c.in)
	}

	minusTwo, err := int64ToDecimal(-2, 3)
	require.NoError(t, err)
	assert.Equal(t, []byte{0xff, 0xff, 0xfe}, minusTwo)

	decoded, err := decimalToInt64(minusTwo)
	require.NoError(t, err)
	assert.EqualValues(t, -2, decoded)

	wide, err := decimalToInt64([]byte{1, 0, 0, 0, 0})
	require.NoError(t, err)
	_, err = toInt32(wide)
	require.ErrorIs(t, err, parquet.ErrCorrupt)

	_, err = toInt32(1 << 31)
	require.ErrorIs(t, err, parquet.ErrCorrupt)
}

// Decimals and integers can be converted between all of their physical types.
func TestConversion_PhysicalTypes(t *testing.T) {
	small, large := binary.LittleEndian.AppendUint32(nil, 0xfffffffe), binary.LittleEndian.AppendUint64(nil, 0xfffffffffffffffe) // -2
	forms := map[parquet.Type][][]byte{
		parquet.Int32: {small}, parquet.Int64: {large}, parquet.ByteArray: {{0xfe}, {0xff, 0xff, 0xfe}, {}},
		parquet.FixedLenByteArray: {{0xff, 0xff, 0xff, 0xff, 0xfe}, append(bytes.Repeat([]byte{0xff}, 15), 0xfe)},
	}

	for _, c := range []struct {
		to   parquet.ColumnDescriptor
		want []byte
	}{
		{parquet.ColumnDescriptor{Type: parquet.Int32}, small},
		{parquet.ColumnDescriptor{Type: parquet.Int64}, large},
		{parquet.ColumnDescriptor{Type: parquet.FixedLenByteArray, TypeLength: 4, SignedBytes: true}, []byte{0xff, 0xff, 0xff, 0xfe}},
	} {
		for from, values := range forms {
			convert, err := newConversion(from, c.to, parquet.Conversion{})
			require.NoError(t, err)

			for _, v := range values {
				got, err := convert(v)
				if len(v) == 0 {
					require.ErrorIs(t, err, parquet.ErrCorrupt, "an empty decimal is invalid")
					continue
				}
				require.NoError(t, err, "%d into %d", from, c.to.Type)
				assert.Equal(t, c.want, got, "%d into %d", from, c.to.Type)
			}
		}
	}
}
