package rewrite

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/pkg/rewrite/plan"
)

// movableFile returns an idStringSchema file without checksums, whose pages are large enough to move.
func movableFile(t *testing.T, codec compress.Compression, dictionary bool) (raw []byte, rows int64) {
	t.Helper()
	sc, err := table.SchemaToArrowSchemaWithOptions(idStringSchema, table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(t, err)
	b, random := array.NewRecordBuilder(memory.DefaultAllocator, sc), rand.New(rand.NewPCG(1, 1))
	for i := range int64(table.ParquetPageRowLimitDefault) {
		b.Field(0).(*array.Int64Builder).Append(i)
		b.Field(1).(*array.StringBuilder).Append(fmt.Sprint("value", random.IntN(10)))
	}
	rec := b.NewRecordBatch()

	var out bytes.Buffer
	props := parquet.NewWriterProperties(parquet.WithCompressionFor("s", codec), parquet.WithDictionaryFor("s", dictionary))
	require.NoError(t, pqarrow.WriteTable(array.NewTableFromRecords(sc, []arrow.RecordBatch{rec}), &out, rec.NumRows(), props, pqarrow.DefaultWriterProps()))
	return out.Bytes(), rec.NumRows()
}

func TestRewrite_RejectsDamagedPageWithoutChecksum(t *testing.T) {
	const zstdMagic = "\x28\xb5\x2f\xfd"
	for name, dictionary := range map[string]bool{"data page": false, "dictionary page": true} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, idStringSchema, *iceberg.UnpartitionedSpec, nil)
			raw, rows := movableFile(t, compress.Codecs.Zstd, dictionary)
			e.addRawFile(bytes.Replace(raw, []byte(zstdMagic), []byte("junk"), 1), rows)
			groups := e.plan(plan.Options{RewriteAll: true}).Groups

			results, err := New(Options{}).Rewrite(t.Context(), e.load(), groups)
			require.NoError(t, err)
			require.ErrorContains(t, results[0].Err, "column s: "+groups[0].Files[0].Data.FilePath())
			require.NotContains(t, results[0].Err.Error(), "output file:")
		})
	}
}

func TestVerify_NamesDamagedInput(t *testing.T) {
	e := newFixture(t, idStringSchema, *iceberg.UnpartitionedSpec, nil)
	raw, rows := movableFile(t, compress.Codecs.Uncompressed, false)
	e.addRawFile(raw, rows)
	damaged := e.writeRawFile(bytes.Replace(raw, []byte("\x06\x00\x00\x00value"), []byte("\xff\xff\xff\x7fvalue"), 1), rows)
	e.commit(func(tx *table.Transaction) {
		require.NoError(t, tx.AddDataFiles(t.Context(), []iceberg.DataFile{damaged}, nil, table.WithoutAutoNameMapping()))
	})
	e.addRawFile(raw, rows)

	results := rewriteWith(t, e.load(), e.plan(plan.Options{RewriteAll: true}), Options{})
	require.ErrorContains(t, New(Options{}).Verify(t.Context(), e.load(), results), "data file "+damaged.FilePath())
}
