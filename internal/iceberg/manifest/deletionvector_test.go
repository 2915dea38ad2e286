package manifest

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestCanonical_NormalizesFormatCase(t *testing.T) {
	b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentPosDeletes, "p", iceberg.PuffinFile, nil, nil, nil, 1, 1)
	require.NoError(t, err)
	lowercase := canonicalFile{b.Build(), "puffin"}

	assert.True(t, table.IsDeletionVector(Canonical(lowercase)))
	assert.Equal(t, iceberg.FileFormat("text"), Canonical(canonicalFile{b.Build(), "text"}).FileFormat())
}

// A Puffin file holds many deletion vectors, so each counts with its own size, not the file's.
func TestSummary_DeletionVectorSize(t *testing.T) {
	b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentPosDeletes, "s3://b/t/v.puffin", iceberg.PuffinFile, nil, nil, nil, 3, 1<<20)
	require.NoError(t, err)
	vector := b.ReferencedDataFile("s3://b/t/a.parquet").ContentOffset(4).ContentSizeInBytes(40).Build()

	var c changeCounter
	for range 500 {
		c.count("removed", vector)
	}

	require.EqualValues(t, 500*40, c.sums["removed-files-size"])
	require.EqualValues(t, 500, c.sums["removed-dvs"])
}
