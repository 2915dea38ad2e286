package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

func TestServerSideCopy_MixedPageIndexes(t *testing.T) {
	for name, c := range map[string]struct {
		indexedRows int
		notCopied   map[string]int
	}{
		"large indexed file": {2000, map[string]int{string(ruleLosesIndexes): 2}},
		"tiny indexed file":  {1, nil},
	} {
		t.Run(name, func(t *testing.T) {
			sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64})
			e := newFixture(t, sc, *iceberg.UnpartitionedSpec, iceberg.Properties{property.CompressionCodecKey: "uncompressed"})
			for i, rows := range []int{2000, c.indexedRows, 2000} {
				f := externalFile{
					fields: []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int64)},
					props:  []parquet.WriterProperty{parquet.WithPageIndexEnabled(i == 1)},
				}
				for id := range rows {
					f.rows = append(f.rows, fmt.Sprintf(`{"id":%d}`, id))
				}
				e.addFile(f)
			}

			res := rewriteWith(t, withCopyingStore(t, e.Load()), e.plan(planner.Options{RewriteAll: true}), Options{Verify: true, ServerSideCopy: splice.CopyAlways})[0]
			assert.Positive(t, res.Pages.BytesCopied)
			assert.Equal(t, c.notCopied, res.NotCopied)

			output, err := file.OpenParquetFile(strings.TrimPrefix(res.Outputs[0].FilePath(), "file://"), false)
			require.NoError(t, err)
			for _, g := range output.MetaData().RowGroups {
				assert.Equal(t, c.notCopied != nil, g.Columns[0].IsSetOffsetIndexOffset())
			}
			require.NoError(t, output.Close())
		})
	}
}
