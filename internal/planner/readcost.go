package planner

import (
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

const (
	// minGain is how much more a scan must cost now than after a rewrite, for the rewrite to be worthwhile: 10%.
	minGain = 0.1
	// keyCost is the cost of one key of an equality delete, as the number of data rows that a reader scans in the same
	// time. Iceberg Java loads the key again for each data file, and DuckDB compares it with every row.
	keyCost = 20
	// positionCost is the cost of one record of a position delete file, as the number of data rows that a reader scans
	// in the same time. It is a compromise: compared with a deletion vector, DuckDB pays 50 rows or more, and Iceberg
	// Java almost nothing.
	positionCost = 10
	// minSlowPositions is the number of records in position delete files from which they slow a query noticeably. That
	// many cost about a tenth of a CPU second.
	minSlowPositions = 100_000
	// opensPerTarget is how many files a reader opens in the time that it scans one of the target size. Iceberg's
	// defaults for that size and for read.split.open-file-cost give 128, but a query reads only about a quarter of the
	// columns.
	opensPerTarget = 32
)

// ReadCost holds the counts from which the scan cost of a set of files is estimated, usually those of a partition. All
// counts come from manifests. The zero value is an empty set.
type ReadCost struct {
	Files int64 // data and delete files
	// Bytes and Rows are the total size and row count of the data files, including deleted rows.
	Bytes, Rows int64
	DeletedRows int64 // rows that position delete files and deletion vectors remove
	Positions   int64 // the DeletedRows in position delete files, as opposed to deletion vectors
	Keys        int64 // records of equality delete files
}

// Add includes a data or delete file in the counts.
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

// Scan estimates the cost of reading all rows: current for the files as they are, and fresh after a rewrite into files
// of target bytes without deletes. The unit is the cost of reading one byte.
//
// The cost is the size of the live rows, plus an overhead for deletes, plus a fixed cost for opening each file. With a
// target of 512 MiB, opening a file costs as much as reading 16 MiB. In MiB:
//
//	files                    current                  fresh                  ratio
//	100 of 10 MiB            1000 + 100 × 16 = 2600   1000 + 1 × 16 = 1016   2.56
//	8 of 256 MiB             2048 + 8 × 16 = 2176     2048 + 4 × 16 = 2112   1.03
//	1 of 512 MiB, deletes    768 + 2 × 16 = 800       486 + 1 × 16 = 502     1.59
//
// In the last line, one position delete file removes 5% of the rows, which leaves 486 MiB. A deleted row is still read,
// and its delete record costs 10 more rows (positionCost), so the data costs 512 × (1 + 10 × 0.05) = 768. A merge of
// small files is worthwhile from a ratio of 1.1, which the second line does not reach.
func (c ReadCost) Scan(target int64) (current, fresh float64) {
	open := float64(target) / opensPerTarget
	live := float64(c.Bytes) * Ratio(c.liveRows(), c.Rows)
	freshFiles := min(c.Files, max(1, int64(live)/max(1, target)))
	return live*(1+c.deleteOverhead()) + open*float64(c.Files), live + open*float64(freshFiles)
}

// HasSlowPositions reports whether position delete files slow queries noticeably. That takes at least 100,000 delete
// records, which must also amount to 1% of the live rows. Deletion vectors do not count.
func (c ReadCost) HasSlowPositions() bool {
	return c.Positions >= minSlowPositions && positionCost*Ratio(c.Positions, c.liveRows()) >= minGain
}

// pays reports whether scanning the files costs at least 10% (minGain) more than it would after a rewrite into files of
// target bytes.
func (c ReadCost) pays(target int64) bool {
	current, fresh := c.Scan(target)
	return current >= (1+minGain)*fresh
}

// maxPayingSize returns the file size in bytes from which merging gains too little to be worthwhile: a quarter of the
// target size. Four such files cost only 9% more to scan than one file of the target size, which is below minGain.
func maxPayingSize(target int64) int64 { return target / 4 }

func (c ReadCost) liveRows() int64 { return max(1, c.Rows-c.DeletedRows) }

// deleteOverhead returns how much the deletes add to a scan, as a fraction of the cost of reading the live rows. It
// counts the deleted rows, which are still read, and the records of position and equality delete files.
func (c ReadCost) deleteOverhead() float64 {
	return (float64(c.DeletedRows) + positionCost*float64(c.Positions) + keyCost*float64(c.Keys)) / float64(c.liveRows())
}
