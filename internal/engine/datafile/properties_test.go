package datafile

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/testing/localtable"
)

func TestWriterOptions_FollowsTableProperties(t *testing.T) {
	tbl := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{
		"write.parquet.compression-codec":             "gzip",
		"write.parquet.page-row-limit":                "7",
		"write.parquet.bloom-filter-enabled.column.s": "true",
		"write.parquet.bloom-filter-fpp.column.s":     "0.2",
		"write.parquet.bloom-filter-max-bytes":        "4096",
	}).Load()

	o, err := WriterOptions(tbl, tbl.Schema())
	require.NoError(t, err)
	assert.Equal(t, parquet.Gzip, o.Column.Codec)
	assert.Equal(t, 7, o.Column.PageRows)
	assert.False(t, o.Column.V2, "Iceberg Java writes v1 pages by default")
	assert.Equal(t, map[int]splice.FieldOptions{1: {}, 2: {Bloom: &column.BloomOptions{FalsePositiveRate: 0.2, MaxBytes: 4096}}}, o.Fields)
}
