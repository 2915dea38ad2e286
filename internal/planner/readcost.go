package planner

import (
	"time"

	"github.com/apache/iceberg-go"
)

const (
	// keyCost is how many rows a reader scans in the time that it spends on one key of an equality delete. Iceberg
	// Java loads the key again for each data file, and DuckDB compares it with every row.
	keyCost = 20
	// opensPerTarget is how many files a reader opens in the time that it scans one of the target size. It is the
	// ratio of Iceberg's defaults for that size and for read.split.open-file-cost.
	opensPerTarget = 128
)

// ReadCost estimates from manifests what some files, usually those of a partition, cost a reader that scans them.
type ReadCost struct {
	Files       int64 // data and delete files
	Bytes, Rows int64 // of the data files, including deleted rows
	DeletedRows int64 // by position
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

func (c ReadCost) liveRows() int64 { return max(1, c.Rows-c.DeletedRows) }

// deleteOverhead returns the cost of the deletes relative to that of the live rows.
func (c ReadCost) deleteOverhead() float64 {
	return (float64(c.DeletedRows) + keyCost*float64(c.Keys)) / float64(c.liveRows())
}

// The delete overhead that justifies the rewrite of files that receive no more deletes.
const (
	// quietOverhead is reached if 9% of the rows are deleted by position, or if there are keys for 0.5%.
	quietOverhead = 0.1
	// settledOverhead applies to files that such a rewrite has written. Their writer has paused before and returned, and a
	// daily or weekly upsert must not cause a rewrite each time.
	settledOverhead = 1.0
)

// cheapRowsPerKey is a write amplification at which even a daily rewrite is acceptable.
const cheapRowsPerKey = 6

// justifiesSettling reports whether files should be rewritten for their equality deletes, the last of which arrived
// quietFor ago. A rewrite is paid once and readers keep paying, so the overhead is multiplied by the quiet weeks. The
// first pause is taken for the end of the stream, and counts as at least a week.
func (c ReadCost) justifiesSettling(quietFor time.Duration, hasSettled bool) bool {
	weeks := quietFor.Hours() / (7 * 24)
	switch {
	case quietFor < quietPeriod:
		return false
	case hasSettled:
		return c.deleteOverhead()*weeks >= settledOverhead || c.Rows <= cheapRowsPerKey*c.Keys
	default:
		return c.deleteOverhead()*max(1, weeks) >= quietOverhead
	}
}
