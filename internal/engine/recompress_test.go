package engine

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// The inputs have large pages, and the compression properties may change before the rewrite.
func TestRewrite_UsesTheTablesCodec(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, c := range map[string]struct {
		input, table, level string
		recompress          bool
		isMoved             bool
	}{
		"snappy to zstd":             {input: "snappy", table: "zstd"},
		"gzip to zstd":               {input: "gzip", table: "zstd"},
		"uncompressed to zstd":       {input: "uncompressed", table: "zstd"},
		"a weaker codec":             {input: "zstd", table: "uncompressed"},
		"the same codec":             {input: "snappy", table: "snappy", isMoved: true},
		"recompress without a level": {input: "snappy", table: "snappy", recompress: true, isMoved: true},
		"recompress with a level":    {input: "gzip", table: "gzip", level: "3", recompress: true},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{property.CompressionCodecKey: c.input, property.DictEnabledKey: "false"})
			for i := range 6 {
				e.AppendJSON(longStringRows(i)...)
			}
			props := iceberg.Properties{property.CompressionCodecKey: c.table}
			if c.level != "" {
				props[property.CompressionLevelKey] = c.level
			}
			e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.SetProperties(props)) })

			for _, mode := range []splice.CopyMode{splice.CopyNever, splice.CopyAlways} {
				tbl := withCopyingStore(t, e.Load())
				res := rewriteWith(t, tbl, e.plan(planner.Options{}), Options{Recompress: c.recompress, ServerSideCopy: mode, Verify: true})[0]

				assertRowsOfInputs(t, tbl, res)
				assert.Equal(t, []string{strings.ToUpper(c.table)}, e.codecs(res.Outputs[0]), mode)
				isCopied := c.isMoved && mode == splice.CopyAlways && !c.recompress
				assert.Equal(t, isCopied, res.Pages.BytesCopied > 0, "%s: %+v", mode, res.Pages)
				assert.Equal(t, c.isMoved && !isCopied, res.Pages.BytesMoved > 0, "%s: %+v", mode, res.Pages)
				assert.Equal(t, c.level != "", res.Pages.Recompressed > 0, "%s: %+v", mode, res.Pages)
			}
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
