package engine

import (
	"fmt"
	"math"
	"strings"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/property"
	"compactor/internal/outcome"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/textfmt"
)

// sizer estimates when an output is full, so that the outputs of a group have similar sizes. It relies on
// the size of the inputs until the first row group is written, and on measurements afterward.
type sizer struct {
	target              planner.Target
	rowsTotal           int64 // in all outputs
	rowsDone, bytesDone int64
	rowsEnd             int64 // the value of rowsDone at which the last output or the current partition ends
	bytesPerRow         float64
}

func newSizer(tbl *table.Table, g planner.Group, deleted map[string]*deletefile.Bitmap) *sizer {
	const footerBytes, footerBytesPerColumn = 400, 100 // low estimates
	overhead := footerBytes + footerBytesPerColumn*int64(len(property.LeafFieldIDs(tbl.Schema().Fields())))

	var rows int64
	var bytes float64
	for _, f := range g.Files {
		size := f.Data.FileSizeBytes()
		live := f.Data.Count() - deleted[f.Data.FilePath()].Count
		rows += live
		bytes += float64(max(size-overhead, size/10)) * planner.Ratio(live, f.Data.Count())
	}
	return &sizer{target: g.Target(), rowsTotal: rows, rowsEnd: rows, bytesPerRow: max(1, bytes) / float64(max(1, rows))}
}

// add records a row group that was written.
func (s *sizer) add(rows, bytes int64) {
	s.rowsDone += rows
	s.bytesDone += bytes
	s.bytesPerRow = float64(s.bytesDone) / float64(s.rowsDone)
}

// rowsLeftInFile estimates how many more rows belong in an output that has the given size. The last
// output takes any number.
func (s *sizer) rowsLeftInFile(size int64) int64 {
	total := size + int64(float64(s.rowsEnd-s.rowsDone)*s.bytesPerRow)
	outputs := int64(s.target.OutputCount(total))
	if outputs <= 1 {
		return math.MaxInt64
	}
	return int64(float64(max(total/outputs, s.target.Min)-size) / s.bytesPerRow)
}

// outputPosition is the progress of an outputWriter, or a forecast of it.
type outputPosition struct {
	sizer     sizer
	size      int64 // of the open file; 0 if there is none
	unwritten int64 // rows that follow those in the files
}

// rows returns the number of rows that the writer has received.
func (p outputPosition) rows() int64 { return p.sizer.rowsDone + p.unwritten }

// rowsLeft returns the number of rows that the writer has yet to receive.
func (p outputPosition) rowsLeft() int64 { return p.sizer.rowsTotal - p.rows() }

func (p outputPosition) rowsLeftInFile() int64 { return p.sizer.rowsLeftInFile(p.size) - p.unwritten }

// isFull estimates whether most of the next rows belong in a new file, once the pending ones are written.
func (p outputPosition) isFull(pending, next int64) bool {
	hasRows := p.size > 0 || p.unwritten+pending > 0
	return hasRows && pending+next/2 >= p.rowsLeftInFile()
}

// isNearlyFull is like isFull, but does not keep a file open for the last twentieth of its rows.
func (p outputPosition) isNearlyFull(next int64) bool {
	return p.isFull(0, max(next, (rowsIn(p.size, p.sizer.bytesPerRow)+p.unwritten)/10))
}

// rowsIn estimates how many rows fit in the given compressed size. The result is at least 1.
func rowsIn(bytes int64, bytesPerRow float64) int64 { return int64(max(1, float64(bytes)/bytesPerRow)) }

// divideRoundingUp does not overflow, even if b is a table property set to the largest integer.
func divideRoundingUp(a, b int64) int64 { return a/b + min(1, a%b) }

// How much larger than its inputs the pages of a group may be. Reordering rows breaks up runs of equal values.
const (
	maxPackedGrowth    = 4
	maxReorderedGrowth = 10
	growthSlackBytes   = 4 << 20
)

// growthLimit keeps a rewrite from making a table much larger. Both the compressed and the uncompressed
// size must exceed it, because the table's codec explains the growth of only one.
type growthLimit struct {
	factor               int64 // 0 if the table's settings explain any growth
	input                int64
	inputUncompressed    atomic.Int64 // of the row groups that have been read
	expandsDeltas        atomic.Bool  // see splice.RowGroup.ExpandsDeltas
	output, uncompressed int64
}

func newGrowthLimit(tbl *table.Table, g planner.Group) growthLimit {
	switch {
	case restrictsDictionaries(tbl.Properties()):
		return growthLimit{}
	case len(g.Sorting.Keys) > 0 || planner.NeedsFanout(tbl, g):
		return growthLimit{factor: maxReorderedGrowth, input: g.Bytes}
	default:
		return growthLimit{factor: maxPackedGrowth, input: g.Bytes}
	}
}

// restrictsDictionaries reports whether a table asks for less dictionary encoding than the defaults give.
func restrictsDictionaries(props iceberg.Properties) bool {
	for key := range props {
		if (key == property.DictEnabledKey || strings.HasPrefix(key, property.DictColumnPrefix)) && !property.Bool(props, key, true) {
			return true
		}
	}
	return props.GetInt(table.ParquetRowGroupLimitKey, lookupRowGroupRows) < lookupRowGroupRows
}

// addInput counts a row group that was read for outputs with the options o. It may be called concurrently with add.
func (l *growthLimit) addInput(rg splice.RowGroup, o *splice.Options) {
	l.inputUncompressed.Add(rg.UncompressedBytes())
	if rg.ExpandsDeltas(o) {
		l.expandsDeltas.Store(true)
	}
}

// add counts a row group that is about to be written. The error wraps datafile.ErrUnsupported.
func (l *growthLimit) add(built *splice.Built) error {
	l.output += built.PageBytes
	l.uncompressed += built.UncompressedBytes
	isExplained := l.factor == 0 || l.expandsDeltas.Load()
	if isExplained || l.output <= l.factor*l.input+growthSlackBytes || l.uncompressed <= l.factor*l.inputUncompressed.Load() {
		return nil
	}
	return outcome.Mark(datafile.ErrUnsupported, fmt.Errorf(
		"its %s would grow more than %d times, because each row group would repeat the same values; raise --memory or the table property %s",
		textfmt.Bytes(l.input), l.factor, table.ParquetRowGroupSizeBytesKey))
}
