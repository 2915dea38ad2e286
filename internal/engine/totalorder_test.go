package engine

import (
	"bytes"
	"encoding/binary"
	"math"
	"os"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	arrowparquet "github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/audit"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

func plainDoubles(values ...float64) (plain [][]byte) {
	for _, v := range values {
		plain = append(plain, binary.LittleEndian.AppendUint64(nil, math.Float64bits(v)))
	}
	return plain
}

// readFooter returns the footer of a Parquet file, and its offset.
func readFooter(t *testing.T, raw []byte) (*parquet.FileMetaData, int) {
	t.Helper()
	end := len(raw) - 8
	start := end - int(binary.LittleEndian.Uint32(raw[end:]))
	footer, err := parquet.ReadFooter(raw[start:end])
	require.NoError(t, err)
	return footer, start
}

// totalOrderFile returns a file of one double column in the IEEE 754 total order, whose writer is not otherwise trusted. It
// has a page with each pair of values, which must be ascending. edit changes the statistics.
func (e *fixture) totalOrderFile(edit func(*parquet.Statistics, *parquet.ColumnIndex), pages ...[2]float64) []byte {
	e.T.Helper()
	withIDs, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(e.T, err)
	b := e.NewRecordBuilder()
	defer b.Release()
	index := &parquet.ColumnIndex{Order: 1, NullPages: make([]bool, len(pages)), NullCounts: make([]int64, len(pages)), NaNCounts: make([]int64, len(pages))}
	for _, page := range pages {
		b.Field(0).(*array.Float64Builder).AppendValues(page[:], nil)
		index.Min, index.Max = append(index.Min, plainDoubles(page[0])...), append(index.Max, plainDoubles(page[1])...)
	}
	values := b.Field(0).NewArray()
	defer values.Release()

	var written bytes.Buffer
	w, err := pqarrow.NewFileWriter(withIDs, &written, arrowparquet.NewWriterProperties(
		arrowparquet.WithBatchSize(2), arrowparquet.WithDataPageSize(1), arrowparquet.WithDictionaryDefault(false), arrowparquet.WithStats(false),
		arrowparquet.WithPageIndexEnabled(true), arrowparquet.WithCompression(compress.Codecs.Zstd)), pqarrow.DefaultWriterProps())
	require.NoError(e.T, err)
	w.NewRowGroup()
	require.NoError(e.T, w.WriteColumnData(values))
	require.NoError(e.T, w.Close())

	footer, start := readFooter(e.T, written.Bytes())
	footer.CreatedBy, footer.ColumnOrders = "datafusion version 56.0.0", []parquet.ColumnOrder{parquet.TotalOrder}
	chunk := &footer.RowGroups[0].Columns[0]
	chunk.Meta.Statistics = &parquet.Statistics{NullCount: new(int64(0)), NaNCount: new(int64(0)), Min: index.Min[0], Max: index.Max[len(pages)-1]}
	if edit != nil {
		edit(chunk.Meta.Statistics, index)
	}

	raw := index.Append(bytes.Clone(written.Bytes()[:start]))
	chunk.ColumnIndexOffset, chunk.ColumnIndexLength = int64(start), int32(len(raw)-start)
	start = len(raw)
	raw = footer.Append(raw)
	return append(binary.LittleEndian.AppendUint32(raw, uint32(len(raw)-start)), "PAR1"...)
}

// copyDoubles rewrites a file of totalOrderFile with server-side copies. It returns the result and its output.
func (e *fixture) copyDoubles(raw []byte, rows int64) (Result, []byte) {
	e.T.Helper()
	e.addRawFile(raw, rows)
	res := rewriteWith(e.T, withCopyingStore(e.T, e.Load()), e.plan(planner.Options{RewriteAll: true}), Options{ServerSideCopy: splice.CopyAlways})[0]
	out, err := os.ReadFile(strings.TrimPrefix(res.Outputs[0].FilePath(), "file://"))
	require.NoError(e.T, err)
	return res, out
}

func TestTotalOrder_CopiesInTypeDefinedOrder(t *testing.T) {
	minusZero := math.Copysign(0, -1)
	e := newFixture(t, floatSchema(1), *iceberg.UnpartitionedSpec, nil)

	res, out := e.copyDoubles(e.totalOrderFile(nil, [2]float64{minusZero, minusZero}, [2]float64{0, 0}, [2]float64{0, 1.5}), 6)

	require.Empty(t, res.NotCopied)
	require.Positive(t, res.Pages.BytesCopied)
	footer, _ := readFooter(t, out)
	assert.Equal(t, []parquet.ColumnOrder{parquet.TypeDefinedOrder}, footer.ColumnOrders)
	chunk := footer.RowGroups[0].Columns[0]
	assert.Equal(t, plainDoubles(minusZero, 1.5), [][]byte{chunk.Meta.Statistics.Min, chunk.Meta.Statistics.Max})
	assert.Equal(t, new(int64(0)), chunk.Meta.Statistics.NaNCount)

	index, err := parquet.ReadColumnIndex(out[chunk.ColumnIndexOffset:][:chunk.ColumnIndexLength])
	require.NoError(t, err)
	assert.Equal(t, plainDoubles(minusZero, minusZero, minusZero), index.Min)
	assert.Equal(t, plainDoubles(0, 0, 1.5), index.Max)
	assert.Equal(t, []int64{0, 0, 0}, index.NaNCounts)
}

func TestTotalOrder_DoesNotCopyNaNs(t *testing.T) {
	nan := math.NaN()
	for name, c := range map[string]struct {
		nans *int64 // in the footer
		want parquet.Rule
	}{
		"counted":       {new(int64(2)), splice.RuleNaNs},
		"without count": {nil, splice.RuleUnknownBounds},
		"miscounted":    {new(int64(0)), splice.RuleInvalidIndex},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, floatSchema(1), *iceberg.UnpartitionedSpec, nil)
			raw := e.totalOrderFile(func(s *parquet.Statistics, index *parquet.ColumnIndex) {
				s.NaNCount, s.Max, index.NaNCounts[1] = c.nans, index.Max[0], 2
			}, [2]float64{1, 2}, [2]float64{nan, nan})

			res, out := e.copyDoubles(raw, 4)

			assert.Equal(t, map[string]int{string(c.want): 1}, res.NotCopied)
			footer, _ := readFooter(t, out)
			chunk := footer.RowGroups[0].Columns[0]
			assert.Equal(t, &parquet.Statistics{NullCount: new(int64(0)), NaNCount: new(int64(2))}, chunk.Meta.Statistics)
			assert.Zero(t, chunk.ColumnIndexLength)
		})
	}
}

func TestTotalOrder_AuditIsExact(t *testing.T) {
	e := newFixture(t, floatSchema(1), *iceberg.UnpartitionedSpec, nil)
	for name, edit := range map[string]func(*parquet.Statistics, *parquet.ColumnIndex){
		"healthy":         nil,
		"sign of zero":    func(s *parquet.Statistics, _ *parquet.ColumnIndex) { s.Min = plainDoubles(0)[0] },
		"NaN for numbers": func(_ *parquet.Statistics, index *parquet.ColumnIndex) { index.Max = plainDoubles(math.NaN()) },
	} {
		raw := e.totalOrderFile(edit, [2]float64{math.Copysign(0, -1), 1})
		f, err := audit.Open(bytes.NewReader(raw), int64(len(raw)), audit.Options{})
		require.NoError(t, err)
		report, err := f.Check(t.Context(), audit.Entry{}, nil)
		require.NoError(t, err)
		assert.Len(t, report.Mismatches, boolToInt(edit != nil), name)
	}
}
