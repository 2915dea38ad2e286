package zstdframe

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/pagetest"
)

type method func(e *Encoder, dst, src []byte) []byte

func methods() map[string]method {
	return map[string]method{"Huffman": (*Encoder).AppendHuffman, "integers": (*Encoder).AppendIntegers, "fractions": (*Encoder).AppendFractions}
}

// encode returns the frame that m writes for src, once it has decoded to src.
func encode(t *testing.T, e *Encoder, m method, src []byte, name string) []byte {
	t.Helper()
	const prefix = "levels"
	body := m(e, []byte(prefix), src)
	require.Equal(t, prefix, string(body[:len(prefix)]), name)
	requireFrameOf(t, src, body[len(prefix):], name)
	return body[len(prefix):]
}

// skewedBytes returns random bytes whose entropy is about 7.7 bits.
func skewedBytes(n int) []byte {
	b := randomBytes(rand.New(rand.NewPCG(1, 2)), n, 256)
	for i := 0; i < n; i += 12 {
		b[i] = 7
	}
	return b
}

func TestAppendHuffman_WritesZstdFrames(t *testing.T) {
	var e Encoder
	block, random := skewedBytes(maxBlockBytes), samples()["random"]
	for name, c := range map[string]struct {
		src      []byte
		maxRatio float64
	}{
		"a small page":        {skewedBytes(1 << 10), 1.02},
		"part of a block":     {skewedBytes(30_000), 0.98},
		"one block":           {block, 0.98},
		"a tiny last block":   {skewedBytes(maxBlockBytes + 1), 0.98},
		"the largest":         {skewedBytes(MaxBytes), 0.98},
		"few distinct bytes":  {slices.Repeat([]byte{0, 1}, 600), 0.2},
		"only stored blocks":  {random, 1.001},
		"some stored blocks":  {slices.Concat(block, random[:maxBlockBytes], block), 0.99},
		"a block of one byte": {slices.Concat(make([]byte, maxBlockBytes), block), 0.5},
	} {
		frame := encode(t, &e, (*Encoder).AppendHuffman, c.src, name)
		assert.LessOrEqual(t, float64(len(frame))/float64(len(c.src)), c.maxRatio, name)
	}
}

func TestEncoder_BeatsTheLibraryOnItsNumbers(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for name, c := range map[string]struct {
		method method
		next   func(i int) uint64
	}{
		"timestamps": {(*Encoder).AppendIntegers, func(int) uint64 { return 1_800_000_000_000_000 + random.Uint64N(86_400_000_000) }},
		"cents":      {(*Encoder).AppendIntegers, func(int) uint64 { return random.Uint64N(10_000_000) }},
		"prices":     {(*Encoder).AppendFractions, func(int) uint64 { return math.Float64bits(float64(random.IntN(10_000_000)) / 100) }},
	} {
		page := pagetest.Numbers(100_000, c.next)
		frame := encode(t, new(Encoder), c.method, page, name)
		assert.Less(t, len(frame), len(zstdFrame(t, page, zstd.WithAllLitEntropyCompression(true))), name)
	}
}

func TestChooseDistance_IsFarUnlessThatCostsSpace(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for name, c := range map[string]struct {
		next func(i int) uint64
		want int
	}{
		"unordered":   {func(int) uint64 { return random.Uint64N(10_000_000) }, farDistance},
		"runs":        {func(i int) uint64 { return uint64(i / 4) }, numberBytes},
		"large steps": {func(i int) uint64 { return uint64(i) * 10_000 }, numberBytes},
	} {
		distance, _ := chooseDistance(pagetest.Numbers(16_000, c.next))
		assert.Equal(t, c.want, distance, name)
	}
}

func TestEncoder_RandomPages(t *testing.T) {
	var e Encoder
	for seed := range uint64(400) {
		page := pagetest.Random(rand.New(rand.NewPCG(seed, 0)))
		for name, m := range methods() {
			frame := encode(t, &e, m, page, fmt.Sprintf("%s, seed %d", name, seed))
			require.LessOrEqual(t, len(frame), maxFrameHeaderBytes+len(page)+blockHeaderBytes*(2+len(page)/maxBlockBytes))
		}
	}
}

func TestEncoder_SizesAroundTheLimits(t *testing.T) {
	var e Encoder
	content := pagetest.Numbers(MaxBytes/numberBytes, func(i int) uint64 { return uint64(i/3) * 0x0101 })
	for _, around := range []int{10, 1 << 8, 1 << 16, maxBlockBytes, 2 * maxBlockBytes} {
		for size := around - 9; size <= around+17; size++ {
			for name, m := range methods() {
				encode(t, &e, m, content[len(content)-size:], fmt.Sprintf("%s, %d bytes", name, size))
			}
		}
	}
	for name, m := range methods() {
		encode(t, &e, m, content, name)
	}
}

// The finders leave some codes unused, so this test makes up its own sequences.
func TestEncoder_AllCodes(t *testing.T) {
	var e Encoder
	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 1))
		maxLog := 1 + int(seed%17)
		content := make([]byte, 3*maxBlockBytes)
		frame := e.appendFrame(nil, content, maxBlockBytes, func(from, to int) (literals []byte) {
			at := from
			addLiterals := func(n int) {
				literals = append(literals, randomBytes(random, n, 7)...)
				at += copy(content[at:], literals[len(literals)-n:])
			}
			for {
				count, length := random.IntN(1<<random.IntN(maxLog+1)), minMatchBytes+random.IntN(1<<random.IntN(maxLog+1))
				if at == 0 {
					count++
				}
				if at+count+length > to {
					addLiterals(to - at)
					return literals
				}
				addLiterals(count)
				distance := 1 + random.IntN(min(at, 1<<random.IntN(20)))
				for range length {
					content[at] = content[at-distance]
					at++
				}
				e.sequences = append(e.sequences, sequence{literals: uint32(count), length: uint32(length), offset: uint32(distance + firstDistance)})
			}
		})
		requireFrameOf(t, content, frame, fmt.Sprint("seed ", seed))
	}
}

func FuzzEncoder(f *testing.F) {
	for seed := range uint64(8) {
		page := pagetest.Random(rand.New(rand.NewPCG(seed, 0)))
		f.Add(page[:min(len(page), 2<<10)], uint8(seed*30))
	}
	var e Encoder
	f.Fuzz(func(t *testing.T, part []byte, repeats uint8) {
		src := slices.Repeat(part, 1+int(repeats))
		if len(src) == 0 || len(src) > MaxBytes {
			return
		}
		for name, m := range methods() {
			encode(t, &e, m, src, name)
		}
	})
}

func BenchmarkEncoder(b *testing.B) {
	random := rand.New(rand.NewPCG(1, 2))
	page := pagetest.Numbers(1<<17, func(int) uint64 { return math.Float64bits(float64(random.IntN(10_000_000)) / 100) })
	for name, m := range methods() {
		b.Run(name, func(b *testing.B) {
			var e Encoder
			var frame []byte
			b.SetBytes(int64(len(page)))
			for b.Loop() {
				frame = m(&e, frame[:0], page)
			}
			b.ReportMetric(float64(len(frame))/float64(len(page)), "ratio")
		})
	}
}
