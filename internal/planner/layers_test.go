package planner

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/rowsort"
)

// The smallest sorted runs are merged, and only where the overlap exceeds the limit.
func TestSelectLayers_MergesSmallestRuns(t *testing.T) {
	for name, c := range map[string]struct {
		runs       []int // file count of each sorted run that spans the key range
		small      int   // tiny files that span the key range and are rewritten anyway
		narrowRuns int   // single-file runs within the first 1% of the key range
		merged     int
	}{
		"within the limit":                {[]int{100, 10, 10}, 0, 0, 0},
		"within the limit with new files": {[]int{100, 10}, 3000, 0, 0},
		"one run over the limit":          {[]int{100, 50, 4, 4}, 0, 0, 8},
		"new files exceed the limit":      {[]int{100, 50, 10}, 3000, 0, 10},
		"merge extends to the next run":   {[]int{100, 9, 5, 4}, 0, 0, 15},
		"local overlap":                   {[]int{100}, 0, 4, 4},
	} {
		t.Run(name, func(t *testing.T) {
			var layers []*fileSpan
			add := func(from, to, bytes int, file *snapshot.File) {
				layers = append(layers, &fileSpan{
					Range: rowsort.Range{Low: fmt.Sprintf("%09d", from), High: fmt.Sprintf("%09d", to-1), Known: true}, bytes: int64(bytes), file: file,
				})
			}

			const keyRange = 1_000_000
			for i, files := range c.runs {
				for f := range files {
					add(f*keyRange/files+i, (f+1)*keyRange/files+i, 1_000_000, &snapshot.File{})
				}
			}
			for range c.small {
				add(0, keyRange, 100, nil)
			}
			for i := range c.narrowRuns {
				add(i, keyRange/100-i, 1_000_000, &snapshot.File{})
			}

			merged := selectLayers(layers, 3)
			assert.Len(t, merged, c.merged)
			for _, l := range merged {
				assert.NotNil(t, l.file)
			}
		})
	}
}

// This test simulates 100 nightly loads that span the key range. The first compactions rewrite about
// twice the new data. Later ones rewrite a small multiple of it, but never the whole table. The
// overlap depth stays within the limit.
func TestSelectLayers_BoundsWriteAmplification(t *testing.T) {
	for _, files := range []int{1, 2, 9} { // files per nightly load
		t.Run(fmt.Sprint(files, " files"), func(t *testing.T) {
			const nightlyBytes, maxDepth = 300_000, 6
			rnd := rand.New(rand.NewPCG(1, 1))
			table := splitEvenly(randomLoad(rnd, 10*nightlyBytes), nightlyBytes/files)

			total := 0
			for n := 1; n <= 100; n++ {
				incoming := randomLoad(rnd, nightlyBytes)
				rewritten := mergeDeepest(&table, incoming, maxDepth, nightlyBytes/files)
				total += rewritten
				limit := 15 * nightlyBytes
				if n <= 10 {
					limit = 205 * nightlyBytes / 100 // Loads vary slightly.
				}
				assert.LessOrEqual(t, rewritten, limit, "night %d", n)

				// Excess overlap across a gap takes exactly one more compaction to merge.
				mergeDeepest(&table, make([]int, keyCount), maxDepth, nightlyBytes/files)
				assert.Zero(t, mergeDeepest(&table, make([]int, keyCount), maxDepth, nightlyBytes/files), "night %d", n)

				for key := range keyCount {
					depth := 0
					for _, f := range table {
						depth += boolToInt(f.from <= key && key <= f.to)
					}
					require.LessOrEqual(t, depth, maxDepth, "night %d", n)
				}
			}

			assert.LessOrEqual(t, total, 6*100*nightlyBytes)
		})
	}
}

// keyCount is the number of distinct sort keys in the simulation.
const keyCount = 300

// sortedFile is a file of a sorted run. Its bytes slice is indexed by sort key.
type sortedFile struct {
	from, to int
	bytes    []int
}

// randomLoad distributes about the given number of bytes randomly over all keys.
func randomLoad(rnd *rand.Rand, bytes int) []int {
	out := make([]int, keyCount)
	for range bytes / 100 {
		out[rnd.IntN(keyCount)] += 100
	}
	return out
}

func sumOf(bytes []int) (sum int) {
	for _, b := range bytes {
		sum += b
	}
	return sum
}

// splitEvenly splits a sorted run into files of about the given size.
func splitEvenly(bytes []int, size int) (out []*sortedFile) {
	total := sumOf(bytes)
	size = total / max(1, (total+size/2)/size)

	var f *sortedFile
	for key, b := range bytes {
		if b == 0 {
			continue
		}
		if f == nil || sumOf(f.bytes) >= size {
			f = &sortedFile{from: key, bytes: make([]int, keyCount)}
			out = append(out, f)
		}
		f.bytes[key], f.to = b, key
	}
	return out
}

// mergeDeepest merges the incoming data with the files that selectLayers picks. It returns the
// number of bytes rewritten.
func mergeDeepest(table *[]*sortedFile, incoming []int, maxDepth, size int) int {
	name := func(key int) string { return fmt.Sprintf("%03d", key) }
	var layers []*fileSpan
	if bytes := sumOf(incoming); bytes > 0 {
		layers = append(layers, &fileSpan{Range: rowsort.Range{Low: name(0), High: name(keyCount - 1), Known: true}, bytes: int64(bytes)})
	}

	files := make(map[*snapshot.File]*sortedFile)
	for _, f := range *table {
		l := &fileSpan{Range: rowsort.Range{Low: name(f.from), High: name(f.to), Known: true}, bytes: int64(sumOf(f.bytes)), file: new(snapshot.File)}
		files[l.file] = f
		layers = append(layers, l)
	}

	for _, l := range selectLayers(layers, maxDepth) {
		f := files[l.file]
		for key, b := range f.bytes {
			incoming[key] += b
		}
		*table = slices.DeleteFunc(*table, func(other *sortedFile) bool { return other == f })
	}
	*table = append(*table, splitEvenly(incoming, size)...)

	return sumOf(incoming)
}
