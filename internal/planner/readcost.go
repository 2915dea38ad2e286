package planner

import (
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

const (
	// minGain is how much slower than a fresh table a scan must be for a rewrite to pay.
	minGain = 0.1
	// keyCost is how many rows a reader scans in the time that it spends on one key of an equality delete. Iceberg
	// Java loads the key again for each data file, and DuckDB compares it with every row.
	keyCost = 20
	// positionCost is the same for a row of a position delete file. It is a compromise: compared with a deletion
	// vector, DuckDB pays 50 rows or more, and Iceberg Java almost nothing.
	positionCost = 10
	// minSlowPositions is the number of such rows that cost a query about a tenth of a CPU second.
	minSlowPositions = 100_000
	// opensPerTarget is how many files a reader opens in the time that it scans one of the target size. Iceberg's defaults
	// for that size and for read.split.open-file-cost give 128, but a query reads only about a quarter of the columns.
	opensPerTarget = 32
)

// ReadCost estimates from manifests what some files, usually those of a partition, cost a reader that scans them.
type ReadCost struct {
	Files       int64 // data and delete files
	Bytes, Rows int64 // of the data files, including deleted rows
	DeletedRows int64 // by position
	Positions   int64 // the DeletedRows in position delete files, as opposed to deletion vectors
	Keys        int64 // of equality deletes
}

// Add adds a data or delete file.
func (c *ReadCost) Add(df iceberg.DataFile) {
	c.Files++
	switch df.ContentType() {
	case iceberg.EntryContentData:
		c.Bytes += df.FileSizeBytes()
		c.Rows += df.Count()
	case iceberg.EntryContentEqDeletes:
		c.Keys += df.Count()
	default:
		c.DeletedRows += df.Count()
		if !table.IsDeletionVector(manifest.Canonical(df)) {
			c.Positions += df.Count()
		}
	}
}

// Scan returns the cost of a full scan, and its cost after a rewrite into files of the target size. The unit is
// the cost of reading a byte.
func (c ReadCost) Scan(target int64) (current, fresh float64) {
	open := float64(target) / opensPerTarget
	live := float64(c.Bytes) * Ratio(c.liveRows(), c.Rows)
	freshFiles := min(c.Files, max(1, int64(live)/max(1, target)))
	return live*(1+c.deleteOverhead()) + open*float64(c.Files), live + open*float64(freshFiles)
}

// HasSlowPositions reports whether position delete files slow queries noticeably.
func (c ReadCost) HasSlowPositions() bool {
	return c.Positions >= minSlowPositions && positionCost*Ratio(c.Positions, c.liveRows()) >= minGain
}

// pays reports whether a rewrite into files of the target size gains enough.
func (c ReadCost) pays(target int64) bool {
	current, fresh := c.Scan(target)
	return current >= (1+minGain)*fresh
}

// maxPayingSize returns the size in bytes from which files are too large for a merge to pay, however many there are.
func maxPayingSize(target int64) int64 { return target / 4 }

func (c ReadCost) liveRows() int64 { return max(1, c.Rows-c.DeletedRows) }

// deleteOverhead returns the cost of the deletes relative to that of the live rows.
func (c ReadCost) deleteOverhead() float64 {
	return (float64(c.DeletedRows) + positionCost*float64(c.Positions) + keyCost*float64(c.Keys)) / float64(c.liveRows())
}
