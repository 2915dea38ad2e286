package engine

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/parquet/column"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
)

// changedContents applies change to the content of each page that it passes on.
type changedContents struct {
	column.Contents

	change func(content []byte) []byte
}

func (c changedContents) AppendDictionary(dst []byte) (stored, content []byte) {
	stored, content = c.Contents.AppendDictionary(dst)
	return stored, c.change(content)
}

func (c changedContents) Next() (stored, content []byte) {
	stored, content = c.Contents.Next()
	return stored, c.change(content)
}

func changingContents(change func(content []byte) []byte) Faults {
	return Faults{AfterHandover: func(c column.Contents) column.Contents { return changedContents{c, change} }}
}

// forEachHandover runs test on compressed tables with both page versions and both encodings, sorted or not.
func forEachHandover(t *testing.T, test func(t *testing.T, rewrite func(Faults) error)) {
	for _, version := range []string{"v1", "v2"} {
		for _, encoding := range []string{"dictionary", "plain"} {
			for _, order := range []string{"", "s desc"} {
				t.Run(fmt.Sprintf("%s/%s/order=%s", version, encoding, order), func(t *testing.T) {
					e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
					schema, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{IncludeFieldIDs: true})
					require.NoError(t, err)
					for file := range 5 {
						var rows []string
						for id := 100 * file; id < 100*(file+1); id++ {
							rows = append(rows, fmt.Sprintf(`{"id":%d,"s":"row %d"}`, id, id))
						}
						e.addCell(version, encoding, array.NewRecordBatch(schema, localtable.BatchJSON(t, e.Load(), rows...).Columns(), 100))
					}
					e.DeleteByColumn(1, `{"id":3}`)
					tbl, planned := e.Load(), e.plan(planner.Options{SortBy: order})

					test(t, func(faults Faults) error {
						r := New(Options{}).WithFaults(faults)
						results, err := r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
						require.NoError(t, err)
						if results[0].Err != nil {
							return results[0].Err
						}
						_, err = r.Check(t.Context(), tbl, planned, results)
						return err
					})
				})
			}
		}
	}
}

func TestHandover_PassesOnEveryChunk(t *testing.T) {
	forEachHandover(t, func(t *testing.T, rewrite func(Faults) error) {
		var chunks atomic.Int32
		require.NoError(t, rewrite(Faults{AfterHandover: func(c column.Contents) column.Contents {
			chunks.Add(1)
			return c
		}}))
		require.EqualValues(t, 5*2, chunks.Load())
	})
}

// The bug changes the very bytes that package audit has decompressed, so it is found only if they were hashed before.
func TestHandover_DetectsAChangedPage(t *testing.T) {
	forEachHandover(t, func(t *testing.T, rewrite func(Faults) error) {
		err := rewrite(changingContents(func(content []byte) []byte {
			if len(content) >= 8*100 { // These are the values, and not their indices.
				content[len(content)-1] ^= 1
			}
			return content
		}))
		require.ErrorIs(t, err, outcome.ErrIntegrity)
	})
}

func TestHandover_WriterDecompressesWhatItCannotUse(t *testing.T) {
	forEachHandover(t, func(t *testing.T, rewrite func(Faults) error) {
		require.NoError(t, rewrite(changingContents(func([]byte) []byte { return nil })))
		require.NoError(t, rewrite(changingContents(func(content []byte) []byte { return append(slices.Clone(content), 0) })))
		require.NoError(t, rewrite(Faults{AfterHandover: func(c column.Contents) column.Contents {
			c.Next() // All later pages are those of another position.
			return c
		}}))
	})
}
