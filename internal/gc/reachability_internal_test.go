package gc

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"
)

func TestPathFingerprints_SurviveAnyCorruptByte(t *testing.T) {
	fingerprints := func(path string, rows int64) [2]uint64 {
		b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, path, iceberg.ParquetFile, nil, nil, nil, rows, 1000)
		require.NoError(t, err)
		return pathFingerprints(b.Build())
	}

	const path = "s3://lake/events/data/a.parquet"
	want := fingerprints(path, 3)
	for i := range len(path) {
		got := fingerprints(path[:i]+"#"+path[i+1:], 4) // Entries of one Puffin file differ in their row counts.
		require.NotEqual(t, want[i%2], got[i%2])
		require.Equal(t, want[1-i%2], got[1-i%2])
	}
}
