package parquet

import (
	"math/rand/v2"
	"testing"
)

func BenchmarkDelta(b *testing.B) {
	for name, values := range edgeCaseSeries(rand.New(rand.NewPCG(1, 1)), 100_000, Int64Bits) {
		raw := EncodeDelta(nil, values, Int64Bits)
		b.Run("decode "+name, func(b *testing.B) {
			var out []int64
			for b.Loop() {
				out, _, _ = DecodeDelta(out[:0], raw, len(values), Int64Bits)
			}
		})

		b.Run("encode "+name, func(b *testing.B) {
			for b.Loop() {
				raw = EncodeDelta(raw[:0], values, Int64Bits)
			}
		})
	}
}
