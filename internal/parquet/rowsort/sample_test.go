package rowsort

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestColumnSample_LimitsLongValues(t *testing.T) {
	const batchRows, rows = 7, 7000
	sample, padding := columnSample{stride: 1}, make([]byte, 50_000)
	for first := 0; first < rows; first += batchRows {
		sample.add(func(buf []byte, row int) []byte {
			return append(binary.BigEndian.AppendUint32(buf, uint32(first+row)), padding...)
		}, batchRows)
	}

	require.LessOrEqual(t, len(slices.Concat(sample.values...)), maxSampleBytes)
	require.Len(t, sample.values, rows/4)
	for i, value := range sample.values {
		require.EqualValues(t, 4*i, binary.BigEndian.Uint32(value))
	}
}
