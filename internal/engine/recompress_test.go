package engine

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// The inputs use Snappy. The compression properties change before the rewrite. The first column has
// small pages, which are always encoded with the table's codec.
func TestSplice_Recompress(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, c := range map[string]struct {
		props        iceberg.Properties
		recompress   bool
		codecs       []string
		recompressed bool // no page is copied verbatim
	}{
		"a weaker codec":             {props: iceberg.Properties{property.CompressionCodecKey: "uncompressed"}, codecs: []string{"UNCOMPRESSED", "SNAPPY"}},
		"a weaker codec, on request": {props: iceberg.Properties{property.CompressionCodecKey: "uncompressed"}, recompress: true, codecs: []string{"UNCOMPRESSED"}, recompressed: true},
		"a stronger codec":           {props: iceberg.Properties{property.CompressionCodecKey: "zstd"}, codecs: []string{"ZSTD"}, recompressed: true},
		"the same codec":             {recompress: true, codecs: []string{"SNAPPY"}},
		"the same codec and a level": {props: iceberg.Properties{property.CompressionLevelKey: "3"}, recompress: true, codecs: []string{"SNAPPY"}, recompressed: true},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{property.CompressionCodecKey: "snappy", property.DictEnabledKey: "false"})
			for i := range 6 {
				e.AppendJSON(longStringRows(i)...)
			}
			if c.props != nil {
				e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.SetProperties(c.props)) })
			}

			tbl, plan := e.Load(), e.plan(planner.Options{})
			spliced := rewriteWith(t, tbl, plan, Options{Recompress: c.recompress, Verify: true})[0]

			assertRowsOfInputs(t, tbl, spliced)
			for _, df := range spliced.Outputs {
				assert.Equal(t, c.codecs, e.codecs(df))
			}
			pages := spliced.Pages
			assert.Equal(t, c.recompressed, pages.BytesMoved == 0, "%+v", pages)
			assert.Equal(t, c.recompressed, pages.Recompressed > 0, "%+v", pages)
		})
	}
}

// longStringRows returns rows whose strings fill a page that is too large to be coalesced.
func longStringRows(seed int) (rows []string) {
	rnd := rand.New(rand.NewPCG(uint64(seed), 1))
	for i := range 500 {
		rows = append(rows, fmt.Sprintf(`{"id":%d,"s":"%016x%016x%016x%016x"}`, 500*seed+i, rnd.Uint64(), rnd.Uint64(), rnd.Uint64(), rnd.Uint64()))
	}
	return rows
}

// codecs returns the distinct compression codecs that a file uses.
func (e *fixture) codecs(df iceberg.DataFile) (names []string) {
	e.T.Helper()
	r, err := file.OpenParquetFile(df.FilePath()[len("file://"):], false)
	require.NoError(e.T, err)
	defer func() { require.NoError(e.T, r.Close()) }()

	seen := make(map[string]bool)
	for g := range r.NumRowGroups() {
		for c := range r.MetaData().RowGroup(g).NumColumns() {
			chunk, err := r.MetaData().RowGroup(g).ColumnChunk(c)
			require.NoError(e.T, err)
			if name := chunk.Compression().String(); !seen[name] {
				seen[name] = true
				names = append(names, name)
			}
		}
	}
	return names
}
