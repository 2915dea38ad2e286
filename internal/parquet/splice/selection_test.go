package splice

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestWithoutRows_EncodesOnlyAffectedPages(t *testing.T) {
	raw := jsonFile(t, payloadSchema(), zstdCell("plain"), 600, func(i int) string { return fmt.Sprintf(`{"k":%d,"s":"%[1]d","p":["a","%[1]d"]}`, i) })
	o := Options{Column: columnOptions()}
	o.Column.PageRows, o.Column.DictionaryBytes = 50, 0
	rg := loadRowGroup(t, payloadSchema(), raw)
	s := newTestSorter(t, payloadSchema(), o, 1<<30, rg)
	require.NoError(t, s.Add(t.Context(), []RowGroup{rg}))
	paged, _ := writeSorted(t, s, 600) // 3 columns of 12 pages

	for name, c := range map[string]struct {
		deleted        func(int64) bool
		moved, encoded int64
	}{
		"one":                 {func(pos int64) bool { return pos == 200 }, 11, 1},
		"borders":             {func(pos int64) bool { return slices.Contains([]int64{0, 49, 50, 99, 599}, pos) }, 9, 3},
		"whole pages":         {func(pos int64) bool { return pos >= 100 && pos < 250 }, 9, 0},
		"first and last rows": {func(pos int64) bool { return pos < 60 || pos >= 540 }, 8, 2},
		"every page":          {func(pos int64) bool { return pos%2 == 0 }, 0, 6},
	} {
		t.Run(name, func(t *testing.T) {
			out, w := concatenate(t, o, loadRowGroup(t, payloadSchema(), paged).WithoutRows(c.deleted))
			checkOutput(t, payloadSchema(), liveRows(readLeafRows(t, raw), c.deleted), out, w)
			assert.Equal(t, 3*c.moved, w.metrics.Pages.Moved)
			assert.Equal(t, 3*c.encoded, w.metrics.Pages.Encoded)
		})
	}
}

func TestWithoutRows_LeavesNoTrace(t *testing.T) {
	const secret = "~secret" // the upper bound of its columns
	sc := payloadSchema()
	hasSecret := func(raw []byte) bool {
		found, codecs := bytes.Contains(raw, []byte(secret)), columnOptions().Codecs
		for _, chunk := range parseChunks(t, sc, raw) {
			if chunk.Dictionary != nil {
				chunk.Pages = append(chunk.Pages, *chunk.Dictionary)
			}
			for _, p := range chunk.Pages {
				_, plain, _, err := p.Decompress(chunk.Codec, codecs, nil)
				require.NoError(t, err)
				found = found || bytes.Contains(plain, []byte(secret))
			}
		}
		return found
	}

	for _, encoding := range []string{"plain", "dictionary", "delta", "deltabytes"} {
		raw := jsonFile(t, sc, zstdCell(encoding), 2000, func(i int) string {
			if i == 700 {
				return fmt.Sprintf(`{"s":%q,"p":["a",%[1]q]}`, secret)
			}
			return fmt.Sprintf(`{"s":"v%d","p":["v%[1]d"]}`, i*i%1009%7)
		})
		require.True(t, hasSecret(raw))
		rg := loadRowGroup(t, sc, raw).WithoutRows(func(pos int64) bool { return pos == 700 })

		for _, small := range []int{0, 1 << 20} {
			o := Options{Column: columnOptions()}
			o.Column.SmallPageBytes = small
			out, _ := concatenate(t, o, rg)
			assert.False(t, hasSecret(out), "%s, small pages below %d", encoding, small)
		}

		s := newTestSorter(t, sc, Options{Column: columnOptions()}, 1<<30, rg)
		require.NoError(t, s.Add(t.Context(), []RowGroup{rg}))
		out, _ := writeSorted(t, s, 2000)
		assert.False(t, hasSecret(out), "%s, sorted", encoding)
	}
}

func TestWithoutRows_KeepsEarlierDeletes(t *testing.T) {
	first := descendingRows(t, 10).WithoutRows(func(pos int64) bool { return pos == 1 })
	assert.EqualValues(t, 8, first.WithoutRows(func(pos int64) bool { return pos == 2 }).Rows())
	assert.EqualValues(t, 9, first.Rows())
}

func TestSplit_AnyCount(t *testing.T) {
	rg := descendingRows(t, 10).WithoutRows(func(pos int64) bool { return pos < 4 })
	for n, want := range map[int64]int{-100: 1, 0: 1, 1: 1, 2: 2, 3: 2, 10: 6, math.MaxInt64: 6} {
		assert.Len(t, slices.Collect(rg.Split(n)), want, "n = %d", n)
		assert.EqualValues(t, 6, totalRows(slices.Collect(rg.Split(n))), "n = %d", n)
	}
}
