package engine

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// readColumnBloomFilter reads a column's Bloom filter with the Parquet library.
func readColumnBloomFilter(t *testing.T, pf *file.Reader, column int) metadata.BloomFilter {
	t.Helper()
	group, err := pf.GetBloomFilterReader().RowGroup(0)
	require.NoError(t, err)
	filter, err := group.GetColumnBloomFilter(column)
	require.NoError(t, err)
	return filter
}

func TestSplice_BuildsBloomFilters(t *testing.T) {
	const prefix = "write.parquet.bloom-filter-enabled.column."
	for name, props := range map[string]iceberg.Properties{
		"dictionary": {}, "plain": {"write.parquet.dict-size-bytes": "1"},
	} {
		t.Run(name, func(t *testing.T) {
			props[prefix+"id"], props[prefix+"s"], props[prefix+"l.list.element"], props[prefix+"other"] = "true", "TRUE", "true", "true"
			props["write.parquet.bloom-filter-max-bytes"] = "4096"
			e := newFixture(t, seriesSchema(), *iceberg.UnpartitionedSpec, props)
			e.appendNestedSeries(3)

			res := e.compareWithInputs()
			raw, err := os.Open(strings.TrimPrefix(res.Outputs[0].FilePath(), "file://"))
			require.NoError(t, err)
			pf, err := file.NewParquetReader(raw)
			require.NoError(t, err)
			defer func() { require.NoError(t, pf.Close()) }()
			ids := metadata.TypedBloomFilter[int64]{BloomFilter: readColumnBloomFilter(t, pf, 0)}
			strs := metadata.TypedBloomFilter[parquet.ByteArray]{BloomFilter: readColumnBloomFilter(t, pf, 1)}
			items := metadata.TypedBloomFilter[parquet.ByteArray]{BloomFilter: readColumnBloomFilter(t, pf, 2)}

			falsePositives := 0
			for i := range 3 {
				for k := range 30 {
					require.True(t, ids.Check(int64(100*i+k)))
					if k%3 == 0 {
						require.True(t, strs.Check(fmt.Appendf(nil, "s%d", k%7)))
						require.True(t, items.Check(fmt.Appendf(nil, "a%d", k)))
					}
				}
			}

			for i := range 1000 {
				for _, found := range []bool{ids.Check(int64(5000 + i)), strs.Check(fmt.Appendf(nil, "x%d", i)), items.Check(fmt.Appendf(nil, "x%d", i))} {
					if found {
						falsePositives++
					}
				}
			}
			assert.Less(t, falsePositives, 300, "false positives among 3000 absent values")
		})
	}
}
