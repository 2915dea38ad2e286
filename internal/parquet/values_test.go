package parquet

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	parquetgo "github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// valueCase is a column type in an encoding, and parquet-go's implementation of both.
type valueCase struct {
	desc     ColumnDescriptor
	encoding Encoding
	typ      parquetgo.Type
}

func valueCases() []valueCase {
	fixed := ColumnDescriptor{Type: FixedLenByteArray, TypeLength: 5}
	return []valueCase{
		{ColumnDescriptor{Type: Boolean}, Plain, parquetgo.BooleanType},
		{ColumnDescriptor{Type: Int32}, DeltaBinaryPacked, parquetgo.Int32Type},
		{ColumnDescriptor{Type: Int64}, DeltaBinaryPacked, parquetgo.Int64Type},
		{ColumnDescriptor{Type: Float}, ByteStreamSplit, parquetgo.FloatType},
		{ColumnDescriptor{Type: Double}, ByteStreamSplit, parquetgo.DoubleType},
		{ColumnDescriptor{Type: ByteArray}, DeltaLengthByteArray, parquetgo.ByteArrayType},
		{ColumnDescriptor{Type: ByteArray}, DeltaByteArray, parquetgo.ByteArrayType},
		{fixed, DeltaByteArray, parquetgo.FixedLenByteArrayType(5)},
	}
}

// random returns n values as ValueCodec represents them, and in standard PLAIN encoding.
func (c valueCase) random(r *rand.Rand, n int) (ours, standard []byte) {
	if c.desc.Type == Boolean {
		standard = make([]byte, (n+7)/8)
		for i := range n {
			ours = append(ours, byte(r.IntN(2)))
			standard[i/8] |= ours[i] << (i % 8)
		}
		return ours, standard
	}

	for range n {
		size := c.desc.Width()
		if size == 0 {
			size = r.IntN(9)
			ours = binary.LittleEndian.AppendUint32(ours, uint32(size))
		}
		for range size { // Few distinct bytes yield shared prefixes and overflowing deltas.
			ours = append(ours, []byte{0, 0x7f, 0x80, 0xff}[r.IntN(4)])
		}
	}
	return ours, ours
}

// transcode converts values with parquet-go.
func (c valueCase) transcode(t *testing.T, data []byte, from, to Encoding) []byte {
	t.Helper()
	values, err := c.typ.Decode(c.typ.NewValues(nil, nil), bytes.Clone(data), parquetgo.LookupEncoding(format.Encoding(from)))
	require.NoError(t, err)
	out, err := c.typ.Encode(nil, values, parquetgo.LookupEncoding(format.Encoding(to)))
	require.NoError(t, err)
	return out
}

func TestValueCodec_MatchesParquetGo(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var codec ValueCodec
	for _, c := range valueCases() {
		for _, n := range []int{1000, 1, 2, 33, 128, 129} {
			t.Run(fmt.Sprintf("%s-encoding%d-%d", c.typ, c.encoding, n), func(t *testing.T) {
				ours, standard := c.random(r, n)
				got, err := codec.Decode(c.transcode(t, standard, Plain, c.encoding), c.encoding, c.desc, n)
				require.NoError(t, err)
				assert.Equal(t, ours, got)

				if c.desc.Type != FixedLenByteArray {
					assert.Equal(t, standard, c.transcode(t, codec.Encode(ours, c.encoding, c.desc), c.encoding, Plain))
				}
			})
		}
	}
}

func TestValueCodec_RLEBooleans(t *testing.T) {
	var codec ValueCodec
	plain, encoded := append(bytes.Repeat([]byte{1}, 40), 0, 1, 1), []byte{4, 0, 0, 0, 40 << 1, 1, 1<<1 | 1, 0b110}
	assert.Equal(t, encoded, codec.Encode(plain, RLE, ColumnDescriptor{Type: Boolean}))
	got, err := codec.Decode(encoded, RLE, ColumnDescriptor{Type: Boolean}, len(plain))
	require.NoError(t, err)
	assert.Equal(t, plain, got)
}

// Readers expect a header even when there are no values.
func TestValueCodec_EmptyDeltaStreams(t *testing.T) {
	var codec ValueCodec
	for e, typ := range map[Encoding]Type{DeltaBinaryPacked: Int32, DeltaLengthByteArray: ByteArray, DeltaByteArray: ByteArray} {
		assert.NotEmpty(t, codec.Encode(nil, e, ColumnDescriptor{Type: typ}))
	}
}

func TestValueCodec_RejectsExpandingPrefixes(t *testing.T) {
	const size, n = 64 << 10, 5000
	s := deltaStrings{prefixes: slices.Repeat([]int64{size}, n), lengths: make([]int64, n), bytes: make([]byte, size)}
	s.prefixes[0], s.lengths[0] = 0, size
	_, err := new(ValueCodec).Decode(s.appendEncoded(nil, DeltaByteArray), DeltaByteArray, ColumnDescriptor{Type: ByteArray}, n)
	require.ErrorContains(t, err, string(RulePageTooLarge))
}
