package engine

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// rowSpan is a number of consecutive rows with strings of one width.
type rowSpan struct {
	rows, width  int
	compressible bool
}

// appendSpans appends one file for each list of spans, with consecutive ids.
func (e *fixture) appendSpans(files [][]rowSpan) {
	e.T.Helper()
	random, id := rand.New(rand.NewPCG(1, 1)), int64(0)
	b := e.NewRecordBuilder()
	defer b.Release()

	for _, spans := range files {
		for _, span := range spans {
			value := []byte(strings.Repeat("a", span.width))
			for range span.rows {
				for i := 0; i < len(value) && !span.compressible; i++ {
					value[i] = byte('!' + random.IntN(90))
				}
				b.Field(0).(*array.Int64Builder).Append(id)
				b.Field(1).(*array.StringBuilder).Append(string(value))
				id++
			}
		}
		e.AppendBatch(b.NewRecordBatch())
	}
}

func TestRewrite_ConvergesOnSkewedRows(t *testing.T) {
	testenv.Integration(t)
	const target = 64 << 10
	tiny, wide, huge := rowSpan{rows: 4950}, rowSpan{rows: 50, width: 8000}, rowSpan{rows: 1, width: 3 * target}

	for name, c := range map[string]struct {
		files [][]rowSpan
		runs  int
	}{
		"wide rows last":         {[][]rowSpan{{tiny, wide}}, 1},
		"wide rows first":        {[][]rowSpan{{wide, tiny}}, 1},
		"skewed compression":     {[][]rowSpan{{{rows: 500, width: 8000, compressible: true}, wide}}, 1},
		"skew between files":     {append(slices.Repeat([][]rowSpan{{{rows: 1000}}}, 4), slices.Repeat([][]rowSpan{{{rows: 3, width: 8000}}}, 10)...), 2},
		"rows above the maximum": {[][]rowSpan{{{rows: 20}, huge, {rows: 20}, huge, huge}}, 1},
	} {
		for _, mode := range []struct{ sortBy, version string }{{"", "2"}, {"", "3"}, {"id", "2"}} {
			t.Run(name+"/v"+mode.version+" "+mode.sortBy, func(t *testing.T) {
				e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": mode.version})
				e.appendSpans(c.files)
				o := planner.Options{TargetFileSize: target, SortBy: mode.sortBy}
				require.NotEmpty(t, e.plan(o).Groups)

				committed := len(e.FilesOnDisk())
				for range c.runs {
					for _, res := range e.compactAndCompare(o, Options{}).results {
						committed += len(res.Outputs)
					}
				}
				assert.Zero(t, len(e.plan(o).Groups), "a second plan should have no groups")
				assert.Len(t, e.FilesOnDisk(), committed, "no other files remain")

				data, _ := e.Files()
				for _, df := range data {
					if df.Count() > 1 {
						assert.LessOrEqual(t, df.FileSizeBytes(), int64(target*18/10))
					}
				}
			})
		}
	}
}
