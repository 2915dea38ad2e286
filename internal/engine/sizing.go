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

// sizer estimates when an output file is full, so that the outputs of a group have similar sizes and no small file is
// left at the end. It relies on the size of the inputs until the first row group is written, and on measurements
// afterward. rowsLeftInFile has an example.
type sizer struct {
	target planner.Target
	// rowsTotal is the number of rows that all outputs of the group will have together.
	rowsTotal           int64
	rowsDone, bytesDone int64   // written so far
	rowsEnd             int64   // the value of rowsDone at which the last output or the current partition ends
	bytesPerRow         float64 // estimated compressed size of an output row
}

// newSizer returns the sizer for the outputs of g. deleted must have a bitmap of deleted rows for each input path. The
// first estimate of a row's size leaves out the footers, which make up much of a tiny file.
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

// add records that a row group with the given rows and bytes was written, and updates the estimated size of a row.
func (s *sizer) add(rows, bytes int64) {
	s.rowsDone += rows
	s.bytesDone += bytes
	s.bytesPerRow = float64(s.bytesDone) / float64(s.rowsDone)
}

// rowsLeftInFile estimates how many more rows belong in the open output file, which has size bytes so far. It divides
// that file and all unwritten rows into equal files near the target size. The result is negative if the file is already
// larger than that, and math.MaxInt64 for the last file, which takes all remaining rows.
//
// For example, the target size is 512 MiB, the open file has 400 MiB, and 819,200 rows of 1 KiB remain. The total of
// 1,200 MiB makes two files of 600 MiB, so 204,800 more rows belong in the open file. If rows measure 1.25 KiB instead,
// the total of 1,400 MiB makes three files of 467 MiB, and only 54,613 more rows do.
func (s *sizer) rowsLeftInFile(size int64) int64 {
	total := size + int64(float64(s.rowsEnd-s.rowsDone)*s.bytesPerRow)
	outputs := int64(s.target.OutputCount(total))
	if outputs <= 1 {
		return math.MaxInt64
	}
	return int64(float64(max(total/outputs, s.target.Min)-size) / s.bytesPerRow)
}

// outputPosition describes how far the writing of a group's output files has come: the rows written, the rows that wait
// to be written, and the size of the open file. Its methods estimate how many more rows belong in that file.
type outputPosition struct {
	sizer     sizer
	size      int64 // of the open file; 0 if there is none
	unwritten int64 // rows that are queued or buffered, and not yet in a file
}

// rows returns the number of the group's rows that are written, or queued or buffered for writing.
func (p outputPosition) rows() int64 { return p.sizer.rowsDone + p.unwritten }

// rowsLeft returns the number of the group's live rows that are not yet written, queued or buffered.
func (p outputPosition) rowsLeft() int64 { return p.sizer.rowsTotal - p.rows() }

// rowsLeftInFile estimates how many more rows belong in the open file, after the queued and buffered rows.
func (p outputPosition) rowsLeftInFile() int64 { return p.sizer.rowsLeftInFile(p.size) - p.unwritten }

// isFull estimates whether the open output file should end before the next rows, because at least half of them belong
// in a new file. next is their number. pending is the number of rows that the caller will write before them, and that p
// does not count yet. A file without rows is never full.
func (p outputPosition) isFull(pending, next int64) bool {
	hasRows := p.size > 0 || p.unwritten+pending > 0
	return hasRows && pending+next/2 >= p.rowsLeftInFile()
}

// isNearlyFull estimates whether the open output file should end before more rows are written. next is their number. It
// is true if at least half of them belong in a new file. It is also true if the file has room for only 5% more rows,
// which would make a small row group.
func (p outputPosition) isNearlyFull(next int64) bool {
	return p.isFull(0, max(next, (rowsIn(p.size, p.sizer.bytesPerRow)+p.unwritten)/10))
}

// rowsIn estimates how many rows fit in the given compressed size. The result is at least 1.
func rowsIn(bytes int64, bytesPerRow float64) int64 { return int64(max(1, float64(bytes)/bytesPerRow)) }

// divideRoundingUp returns a divided by b, rounded up. It does not overflow, even if b is a table property set to the
// largest integer.
func divideRoundingUp(a, b int64) int64 { return a/b + min(1, a%b) }

// The pages of a group's outputs may be maxPackedGrowth times as large as its inputs, plus growthSlackBytes. If the
// rows are reordered, the factor is maxReorderedGrowth, because reordering breaks up runs of equal values.
const (
	maxPackedGrowth    = 4
	maxReorderedGrowth = 10
	growthSlackBytes   = 4 << 20
)

// growthLimit fails a group whose outputs become many times larger than its inputs, so that a rewrite cannot bloat a
// table. Both the compressed and the uncompressed size must exceed the limit, because a change of codec explains the
// growth of only one.
type growthLimit struct {
	// factor is how many times as large as the inputs the outputs may be. It is 0, for no limit, if the table's
	// settings restrict dictionaries and so explain any growth.
	factor int64
	// input is the total size in bytes of the input files.
	input int64
	// inputUncompressed is the uncompressed size in bytes of the input row groups that have been read so far.
	inputUncompressed atomic.Int64
	// expandsDeltas is set once an input column loses its delta encoding in the outputs. That can make the column grow
	// by any factor, so the limit then no longer applies.
	expandsDeltas        atomic.Bool
	output, uncompressed int64 // page bytes written, compressed and uncompressed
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

// restrictsDictionaries reports whether table properties allow less dictionary encoding than the defaults do, so that
// outputs may legitimately be far larger than their inputs. They do if they turn off dictionaries for any column, or
// limit row groups to few rows, since each row group repeats the dictionary.
func restrictsDictionaries(props iceberg.Properties) bool {
	for key := range props {
		if (key == property.DictEnabledKey || strings.HasPrefix(key, property.DictColumnPrefix)) && !property.Bool(props, key, true) {
			return true
		}
	}
	return props.GetInt(table.ParquetRowGroupLimitKey, lookupRowGroupRows) < lookupRowGroupRows
}

// addInput counts rg toward the uncompressed input size, against which the growth of the outputs is measured. o are the
// writer options. If they make a column of rg lose a delta encoding, any growth is allowed. addInput may be called
// concurrently with add.
func (l *growthLimit) addInput(rg splice.RowGroup, o *splice.Options) {
	l.inputUncompressed.Add(rg.UncompressedBytes())
	if rg.ExpandsDeltas(o) {
		l.expandsDeltas.Store(true)
	}
}

// add counts an output row group that is about to be written. If the outputs have now grown beyond the limit, it
// returns an error that wraps datafile.ErrUnsupported.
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
