package maintenance

import (
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

func TestTableProperties_DeleteFileCodec(t *testing.T) {
	for want, props := range map[compress.Compression]iceberg.Properties{
		compress.Codecs.Gzip:   {"write.parquet.compression-codec": "gzip"},
		compress.Codecs.Snappy: {"write.parquet.compression-codec": "gzip", "write.delete.parquet.compression-codec": "SNAPPY"},
		compress.Codecs.Zstd:   {"write.delete.parquet.compression-codec": "lzo"},
	} {
		f := newFixture(t, fixtureOptions{})
		f.createWithPositionDeletes()
		f.commitUpdates(table.NewSetPropertiesUpdate(props))

		_, err := f.compact(CompactOptions{RewriteDeletes: true})
		require.NoError(t, err)

		deletes := tabletest.DeleteFilePaths(t, f.load())
		require.Len(t, deletes, 1)
		reader, err := file.OpenParquetFile(strings.TrimPrefix(deletes[0], "file://"), false)
		require.NoError(t, err)
		chunk, err := reader.MetaData().RowGroup(0).ColumnChunk(0)
		require.NoError(t, err)
		require.Equal(t, want, chunk.Compression())
		require.NoError(t, reader.Close())
	}
}

func TestTableProperties_GCEnabledIsParsedLikeJava(t *testing.T) {
	require.ErrorIs(t, MayDelete(iceberg.Properties{"gc.enabled": "1"}), outcome.ErrSkipped)
	require.ErrorIs(t, MayDelete(iceberg.Properties{"gc.enabled": "t"}), outcome.ErrSkipped)
	require.NoError(t, MayDelete(iceberg.Properties{"gc.enabled": "tRUE"}))
}
