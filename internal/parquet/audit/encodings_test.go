package audit

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"
	"github.com/stretchr/testify/require"
)

// deltaBlock encodes zero and the running sums of up to 128 deltas. The last miniblock is not padded.
func deltaBlock(minDelta int64, deltas ...byte) []byte {
	const blockValues, miniblocks, width = 128, 4, 8
	block := append(binary.AppendUvarint(nil, blockValues), miniblocks)
	block = append(binary.AppendUvarint(block, uint64(len(deltas)+1)), 0)
	block = append(binary.AppendVarint(block, minDelta), width, width, width, width)
	return append(block, deltas...)
}

// padded fills the last miniblock of a block with two deltas.
func padded(block []byte) []byte { return slices.Concat(block, make([]byte, 30)) }

func decodePage(typ format.Type, e format.Encoding, page []byte, n int) (*values, error) {
	d := valueDecoder{leaf: &node{element: &element{Type: thrift.New(typ)}}}
	return d.decode(e, page, n)
}

func TestDecode_DeltaIntegersNeedNoPadding(t *testing.T) {
	for typ, size := range map[format.Type]int{format.Int32: 4, format.Int64: 8} {
		for _, count := range []int{1, 2, 31, 32, 33, 127} {
			page := deltaBlock(0, slices.Repeat([]byte{3}, count)...)
			var want []byte
			for i := range count + 1 {
				want = append(want, binary.LittleEndian.AppendUint64(nil, uint64(3*i))[:size]...)
			}

			for _, padding := range []int{(32 - count%32) % 32, 1, 0} {
				got, err := decodePage(typ, format.DeltaBinaryPacked, slices.Concat(page, make([]byte, padding)), count+1)
				require.NoError(t, err, "%s, %d deltas, %d bytes of padding", typ, count, padding)
				require.Equal(t, want, got.data)
			}
			for length := range page {
				_, err := decodePage(typ, format.DeltaBinaryPacked, page[:length], count+1)
				require.ErrorIs(t, err, ErrCorrupt, "%s, %d deltas, truncated to %d bytes", typ, count, length)
			}
		}
	}
}

// Padding can be absent only at the end of a page, because it determines where the next section starts.
func TestDecode_DeltaByteArraysNeedPaddingBeforeData(t *testing.T) {
	zeros, lengths := deltaBlock(-1, 1, 1), deltaBlock(0, 1, 1)
	for name, c := range map[string]struct {
		encoding format.Encoding
		page     []byte
		wantEnds []uint32 // nil if the page is corrupt
	}{
		"padded lengths":           {format.DeltaLengthByteArray, append(padded(lengths), "abc"...), []uint32{0, 0, 1, 3}},
		"padded suffixes":          {format.DeltaByteArray, slices.Concat(padded(zeros), padded(lengths), []byte("abc")), []uint32{0, 0, 1, 3}},
		"lengths end the page":     {format.DeltaLengthByteArray, zeros, []uint32{0, 0, 0, 0}},
		"suffixes end the page":    {format.DeltaByteArray, slices.Concat(padded(zeros), zeros), []uint32{0, 0, 0, 0}},
		"data in place of padding": {format.DeltaLengthByteArray, slices.Concat(lengths, []byte("abc")), nil},
		"truncated data":           {format.DeltaLengthByteArray, append(padded(lengths), "ab"...), nil},
		"no data":                  {format.DeltaLengthByteArray, lengths, nil},
		"no suffixes":              {format.DeltaByteArray, zeros, nil},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := decodePage(format.ByteArray, c.encoding, c.page, 3)
			if c.wantEnds == nil {
				require.ErrorIs(t, err, ErrCorrupt)
				return
			}
			require.NoError(t, err)
			require.Equal(t, c.wantEnds, got.ends)
			require.Equal(t, "abc"[:c.wantEnds[3]], string(got.data))
		})
	}
}
