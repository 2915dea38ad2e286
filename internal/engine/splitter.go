package engine

import (
	"cmp"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

// splitter decides when an output is full, so that outputs have similar sizes within the target range.
//
// The writer reports bytes only when it flushes a row group. The splitter estimates from the input
// size until the first flush, and from measurements afterward. A row group has at most half the rows
// and a quarter of the bytes of an output, so a measurement arrives well before the output is full.
type splitter struct {
	target       planner.Target
	rowsTotal    int64 // rows expected in all outputs
	groupRows    int64 // rows of one row group
	bytesPerRow  float64
	measured     bool
	rowsDone     int64 // rows in closed outputs
	bytesDone    int64 // bytes of closed outputs
	rows         int64 // rows given to the open output
	flushedBytes int64 // bytes the open output has flushed
	flushedRows  int64 // rows in those bytes
}

// newSplitter returns a splitter for an estimated total of rows and bytes.
func newSplitter(size planner.Target, rows, bytes, groupRows int64) *splitter {
	return &splitter{
		target: size, rowsTotal: rows, groupRows: max(1, groupRows),
		bytesPerRow: float64(max(1, bytes)) / float64(max(1, rows)),
	}
}

// rowsPerTarget estimates how many rows fit in a file of the target size.
func rowsPerTarget(size planner.Target, rows, bytes int64) int64 {
	return int64(max(1, float64(size.Size)*float64(max(1, rows))/float64(max(1, bytes))))
}

// observe records the bytes and rows that the open output has flushed. rows is 0 if unknown.
func (s *splitter) observe(flushed, rows int64) {
	if flushed <= s.flushedBytes || flushed < magicBytes+1 {
		return
	}
	// If the count is unknown, assume whole row groups, or all rows if the byte limit forced a flush.
	rows = cmp.Or(rows, s.rows/s.groupRows*s.groupRows, s.rows)
	s.flushedBytes, s.flushedRows, s.measured = flushed, rows, true
	s.bytesPerRow = float64(s.bytesDone+flushed) / float64(max(1, s.rowsDone+rows))
}

// magicBytes is the length of the magic number at the start of a Parquet file.
const magicBytes = 4

// isFull reports whether the next rows belong to a new output.
func (s *splitter) isFull(next int64) bool {
	if s.rows == 0 {
		return false
	}

	left := s.rowsTotal - s.rowsDone
	outputs := s.target.OutputCount(int64(float64(left) * s.bytesPerRow))
	if outputs <= 1 {
		return s.measured && s.openBytes() > s.target.Max-s.target.Size/10
	}
	if !s.measured && s.rows < s.groupRows {
		return false
	}
	targetBytes := float64(left) / float64(outputs)
	return float64(s.rows)+float64(next)/2 > targetBytes
}

// rowsLeftInFile estimates how many more rows belong in the open output.
func (s *splitter) rowsLeftInFile() int64 {
	left := s.rowsTotal - s.rowsDone
	outputs := s.target.OutputCount(int64(float64(left) * s.bytesPerRow))
	return divideRoundingUp(left, max(1, int64(outputs))) - s.rows
}

// rowsIn estimates how many rows fit in the given compressed size. The result is at least 1.
func (s *splitter) rowsIn(bytes int64) int64 { return int64(max(1, float64(bytes)/s.bytesPerRow)) }

func (s *splitter) openBytes() int64 {
	return s.flushedBytes + int64(float64(s.rows-s.flushedRows)*s.bytesPerRow)
}

// add counts rows given to the open output.
func (s *splitter) add(rows int64) { s.rows += rows }

// finishFile records that the open output was closed with the given size.
func (s *splitter) finishFile(bytes int64) {
	s.rowsDone += s.rows
	s.bytesDone += bytes
	if s.rowsDone > 0 && bytes > 0 {
		s.bytesPerRow, s.measured = float64(s.bytesDone)/float64(s.rowsDone), true
	}
	s.rows, s.flushedBytes, s.flushedRows = 0, 0, 0
}

// A row group is complete when it reaches both this row count and this compressed size. Small row
// groups help readers that prune or parallelize by row group. The size keeps object store requests
// efficient for narrow rows. See docs/performance.md for measurements.
const (
	targetRowGroupRows  = 128 << 10
	targetRowGroupBytes = 4 << 20
)

// usesAutoRowGroups reports whether the table leaves the size of row groups to the writer.
func usesAutoRowGroups(props iceberg.Properties) bool {
	return props[table.ParquetRowGroupLimitKey] == "" && props[table.ParquetRowGroupSizeBytesKey] == ""
}

// preferredRowGroupRows returns the row group length for data with the given totals.
func preferredRowGroupRows(rows, bytes int64) int64 {
	return max(targetRowGroupRows, int64(targetRowGroupBytes*planner.Ratio(rows, bytes)))
}

// estimateOutput estimates the rows and bytes of g that remain after deletes, excluding footers.
// The row count is exact if only file-scoped position deletes apply.
func estimateOutput(tbl *table.Table, g planner.Group) (rows, bytes int64) {
	overhead := footerBytes(tbl)
	for _, f := range g.Files {
		live := f.Data.Count()
		for _, d := range snapshot.Files(f.Applied.PositionBased()) {
			if table.IsDeletionVector(d) || d.ReferencedDataFile() != nil {
				live -= min(live, d.Count())
			}
		}
		size := f.Data.FileSizeBytes()
		body := max(size-overhead, size/10)
		rows += live
		bytes += int64(float64(body) * planner.Ratio(live, f.Data.Count()))
	}
	return rows, bytes
}

// footerBytes returns a low estimate of the size of a data file's footer.
func footerBytes(tbl *table.Table) int64 {
	const fixed, perColumn = 400, 100
	return fixed + perColumn*planner.CountColumns(tbl.Schema())
}
