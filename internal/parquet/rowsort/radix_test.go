package rowsort

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func requireStableSort(t *testing.T, values [][]byte) {
	t.Helper()
	var keys Keys
	want := make([]uint32, len(values))
	for i := range values {
		keys.Add(func(buf []byte, row int) []byte { return appendEscaped(buf, values[row]) }, i)
		want[i] = uint32(i)
	}
	slices.SortStableFunc(want, func(a, b uint32) int { return bytes.Compare(values[a], values[b]) })
	for _, workers := range []int{1, 2, 7} {
		got, err := keys.SortedRows(t.Context(), workers)
		require.NoError(t, err)
		require.True(t, slices.Equal(want, got), "%d workers", workers)
	}
}

func TestSortedRows_MatchesStableSort(t *testing.T) {
	for name, value := range map[string]func(*rand.Rand) []byte{
		"equal":    func(*rand.Rand) []byte { return []byte("same") },
		"random":   func(r *rand.Rand) []byte { return appendInt(nil, r.Int64()) },
		"ties":     func(r *rand.Rand) []byte { return []byte{byte(r.IntN(3))} },
		"zeros":    func(r *rand.Rand) []byte { return make([]byte, r.IntN(12)) },
		"prefixes": func(r *rand.Rand) []byte { return bytes.Repeat([]byte{0xff}, r.IntN(100)) },
		"levels": func(r *rand.Rand) []byte {
			return fmt.Appendf(nil, "common/%d/common/%d/%d", r.IntN(3), r.IntN(3), r.IntN(200))
		},
	} {
		for _, rows := range []int{0, 1, minDigitSortRows - 1, minDigitSortRows, minRadixSortRows - 1, minRadixSortRows, 5000, 7 * minWorkerRows} {
			t.Run(fmt.Sprintf("%s-%d", name, rows), func(t *testing.T) {
				r, values := rand.New(rand.NewPCG(1, 2)), make([][]byte, rows)
				for i := range values {
					values[i] = value(r)
				}
				requireStableSort(t, values)
			})
		}
	}
}

func FuzzSortedRows(f *testing.F) {
	f.Add([]byte("b,a,,a\x00,abcde,abcd,abcdf"), uint8(50))
	f.Fuzz(func(t *testing.T, list []byte, copies uint8) {
		requireStableSort(t, slices.Repeat(bytes.Split(list[:min(len(list), 1000)], []byte(",")), int(copies)))
	})
}
