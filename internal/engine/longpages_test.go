package engine

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/planner"
)

// The page is decoded in several batches, all of which the checksum of the output must leave out.
func TestVerify_MovedPageOfSeveralBatches(t *testing.T) {
	const rows = 300_000
	e := newFixture(t, floatSchema(1), *iceberg.UnpartitionedSpec, iceberg.Properties{property.CompressionLevelKey: "1"})
	withIDs, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(t, err)
	b := e.NewRecordBuilder()
	defer b.Release()
	random := rand.New(rand.NewPCG(1, 1))
	for range rows {
		b.Field(0).(*array.Float64Builder).Append(random.Float64())
	}
	values := b.Field(0).NewArray()
	defer values.Release()

	var raw bytes.Buffer
	props := parquet.NewWriterProperties(parquet.WithDataPageSize(1<<30), parquet.WithDictionaryDefault(false), parquet.WithCompression(compress.Codecs.Zstd))
	w, err := pqarrow.NewFileWriter(withIDs, &raw, props, pqarrow.DefaultWriterProps())
	require.NoError(t, err)
	w.NewRowGroup()
	require.NoError(t, w.WriteColumnData(values))
	require.NoError(t, w.Close())
	e.addRawFile(raw.Bytes(), rows)
	e.addRawFile(raw.Bytes(), rows)

	res := rewriteWith(t, e.Load(), e.plan(planner.Options{RewriteAll: true}), Options{})[0]

	assert.EqualValues(t, 2, res.Pages.Moved)
	assert.EqualValues(t, 2*rows, res.RowsOut)
}
