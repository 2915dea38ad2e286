package engine

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// Row groups end at the default target, which suits all readers, unless the table sets a size.
func TestRowGroups_DefaultSize(t *testing.T) {
	testenv.Integration(t)
	const files, rows = 15, rewritetest.EventRows
	e := newFixture(t, rewritetest.EventSchema(), *iceberg.UnpartitionedSpec, nil)
	for i := range files {
		raw, err := rewritetest.EventFile(e.Load().Schema(), rows, uint64(i), false)
		require.NoError(t, err)
		e.addRawFile(raw, rows)
	}

	groupRows := int64(targetRowGroupRows+rows-1) / rows * rows // rounded up to whole input files
	assert.Equal(t, []int64{groupRows, groupRows, files*rows - 2*groupRows}, e.rowGroups())

	for key, value := range map[string]string{table.ParquetRowGroupLimitKey: "1048576", table.ParquetRowGroupSizeBytesKey: "134217728"} {
		e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.SetProperties(iceberg.Properties{key: value})) })
		assert.Equal(t, []int64{files * rows}, e.rowGroups(), key)
		e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.RemoveProperties([]string{key})) })
	}
}

// Row groups of narrow rows grow until they reach the byte target.
func TestRowGroups_NarrowRows(t *testing.T) {
	for _, c := range []struct{ rows, bytes, want int64 }{
		{1_000_000, 100_000_000, targetRowGroupRows},
		{1_000_000, 8_000_000, targetRowGroupBytes / 8},
	} {
		s := &run{limits: newRowGroupLimits(nil, planner.Target{Size: 512 * mib}, 512*mib), output: &outputWriter{sizer: &sizer{}}}
		s.output.sizer.add(c.rows, c.bytes)
		assert.Equal(t, c.want, s.maxSortedRowGroupRows(), "%d rows in %d bytes", c.rows, c.bytes)
	}
}

// rowGroups rewrites the table into one file and returns the row count of each row group.
func (e *fixture) rowGroups() (rows []int64) {
	e.T.Helper()
	tbl := e.Load()
	outputs := rewriteWith(e.T, tbl, e.plan(planner.Options{}), Options{})[0].Outputs
	require.Len(e.T, outputs, 1)

	pf, err := file.OpenParquetFile(strings.TrimPrefix(outputs[0].FilePath(), "file://"), false)
	require.NoError(e.T, err)
	defer func() { require.NoError(e.T, pf.Close()) }()
	for i := range pf.NumRowGroups() {
		rows = append(rows, pf.RowGroup(i).NumRows())
	}
	return rows
}

// An oversized file is split correctly even if its last rows hold most of the bytes.
func TestRewrite_TrailingWideRows(t *testing.T) {
	for _, o := range []planner.Options{{}, {SortBy: "id"}} {
		e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
			iceberg.NestedField{ID: 2, Name: "text", Type: iceberg.PrimitiveTypes.String}), *iceberg.UnpartitionedSpec, nil)
		b, rnd := e.NewRecordBuilder(), rand.New(rand.NewPCG(5, 5))
		for id := range 12_000 {
			b.Field(0).(*array.Int64Builder).Append(int64(id))
			if id < 8_000 {
				b.Field(1).AppendNull()
				continue
			}
			value := make([]byte, 1000)
			for i := range value {
				value[i] = byte('a' + rnd.IntN(26))
			}
			b.Field(1).(*array.StringBuilder).Append(string(value))
		}
		e.AppendBatch(b.NewRecordBatch())
		b.Release()

		o.TargetFileSize = 1 << 20
		e.rewrite(o)

		data, _ := e.Files()
		assert.Len(t, data, 2)
		assert.Empty(t, e.plan(o).Groups)
	}
}
