package engine

import (
	"slices"
	"testing"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
)

// A Bloom filter has no false negatives and few false positives, and is sized for the number of
// distinct values. Properties refer to columns by their names in the Iceberg schema.
func TestBloomFilter_AccuracyAndSize(t *testing.T) {
	const key = "write.parquet.bloom-filter-enabled.column."
	filterSizes := func(extra iceberg.Properties) map[int]int64 {
		props := iceberg.Properties{key + "s": "true", key + "tags.element": "true", key + "m.key": "TRUE", key + "st.x": "true", key + "id": "false", key + "gone": "true"}
		for k, v := range extra {
			props[k] = v
		}
		_, pf := writeOutput(t, props, planner.Options{})

		sizes := make(map[int]int64)
		for id, valueFor := range map[int]func(int) string{
			2: stringValue, 5: func(i int) string { return "tag-" + stringValue(i) }, 7: func(i int) string { return "key-" + stringValue(i) },
		} {
			sizes[id] = checkBloomFilter(t, pf, id, valueFor)
		}
		chunk, _ := columnChunk(t, pf, 0, 10)
		sizes[10] = int64(chunk.BloomFilterLength())
		assert.True(t, readBloomFilter(t, pf, 10).CheckHash(metadata.GetHash(readBloomFilter(t, pf, 10).Hasher(), int32(42))))
		assert.Nil(t, readBloomFilter(t, pf, 1))
		assert.Nil(t, readBloomFilter(t, pf, 3))
		return sizes
	}

	sizes := filterSizes(nil)
	for _, id := range []int{2, 5, 7} {
		assert.Less(t, sizes[id], int64(33<<10), "3000 values")
	}
	assert.Less(t, sizes[10], sizes[2], "100 values")

	precise := filterSizes(iceberg.Properties{"write.parquet.bloom-filter-fpp.column.s": "0.0001", "write.parquet.bloom-filter-ndv.column.m.key": "100000"})
	assert.Greater(t, precise[2], sizes[2])
	assert.Greater(t, precise[7], sizes[7])

	small := filterSizes(iceberg.Properties{"write.parquet.bloom-filter-max-bytes": "2048"})
	for id, n := range small {
		assert.LessOrEqual(t, n, int64(2100), "field %d", id)
	}
}

func readBloomFilter(t *testing.T, pf *file.Reader, id int) metadata.BloomFilter {
	t.Helper()
	group, err := pf.GetBloomFilterReader().RowGroup(0)
	require.NoError(t, err)
	_, ordinal := columnChunk(t, pf, 0, id)
	filter, err := group.GetColumnBloomFilter(ordinal)
	require.NoError(t, err)
	return filter
}

// checkBloomFilter checks the filter of a field for false negatives and false positives, and
// returns its size in bytes.
func checkBloomFilter(t *testing.T, pf *file.Reader, id int, valueFor func(int) string) int64 {
	t.Helper()
	filter := readBloomFilter(t, pf, id)
	require.NotNil(t, filter, "filter of field %d", id)
	mayContain := func(value string) bool {
		return filter.CheckHash(metadata.GetHash(filter.Hasher(), parquet.ByteArray(value)))
	}

	falsePositives := 0
	for i := range 3000 {
		if id != 2 || slices.ContainsFunc([]int{i, i + 3000, i + 6000, i + 9000}, func(row int) bool { return row%7 != 0 }) {
			require.True(t, mayContain(valueFor(i)), valueFor(i))
		}
		falsePositives += boolToInt(mayContain(valueFor(i) + "!"))
	}
	if filter.Size() > 2100 {
		assert.Less(t, falsePositives, 150, "false positives among 3000 absent values, field %d", id)
	}

	chunk, _ := columnChunk(t, pf, 0, id)
	return int64(chunk.BloomFilterLength()) // Includes a header of a few bytes.
}

func TestBloomFilter_InvalidProperties(t *testing.T) {
	const enabledKey = "write.parquet.bloom-filter-enabled.column.s"
	for key, value := range map[string]string{
		"write.parquet.bloom-filter-fpp.column.s": "1.5", "write.parquet.bloom-filter-ndv.column.s": "many",
	} {
		e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{enabledKey: "true", key: value})
		for i := range 5 {
			e.AppendSeries(i, 1)
		}

		plan := e.plan(planner.Options{})
		require.Empty(t, plan.Groups, key)
		assert.Contains(t, plan.Reason, key)
	}
}
