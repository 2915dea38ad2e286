package engine

import (
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/planner"
)

// All sizes of row groups are compressed.
const (
	// scanRowGroupBytes is the default size. A reader sends a request for each column chunk that it needs, and each
	// chunk repeats its dictionary. Files are divided evenly, so row groups have between half and all of this size.
	scanRowGroupBytes = 32 << 20
	// Lookups by a sort key skip all other row groups. Those need only reach both of these sizes.
	lookupRowGroupRows  = 128 << 10
	lookupRowGroupBytes = 4 << 20
	// defaultMaxRowGroupBytes limits the inputs of a row group, unless the table sets a size.
	defaultMaxRowGroupBytes = 64 << 20
	// minRowBytes is the least that a row counts against that limit. Checks need memory for each row of a row group.
	minRowBytes = 16
	// maxFragmentPercent is the part of the preferred size below which an input row group is merged with its neighbors
	// instead of being copied. It is less than half, so that the outputs of earlier runs are copied.
	maxFragmentPercent = 35
	// maxOvershootPercent is how far a row group may exceed the limit before it is split. Its size is only estimated
	// in advance, and two halves would be further from the limit than a slightly larger row group is.
	maxOvershootPercent = 33
)

// maxRowGroupBytes returns the size limit for the row groups of a table, given enough memory.
func maxRowGroupBytes(props iceberg.Properties, target planner.Target) int64 {
	return min(int64(props.GetInt(table.ParquetRowGroupSizeBytesKey, defaultMaxRowGroupBytes)), max(defaultMaxRowGroupBytes, target.Size/2))
}

// rowGroupLimits bounds an output row group.
type rowGroupLimits struct {
	rows, bytes int64
	inputBytes  int64 // above which an input row group is divided
	tableBytes  int64 // like inputBytes, but regardless of memory
	isAuto      bool  // the table leaves the size to the writer
	hasKey      bool  // the table's owner chose an order, presumably for lookups
}

func newRowGroupLimits(tbl *table.Table, g planner.Group, memory int64) rowGroupLimits {
	props := tbl.Properties()
	tableBytes := maxRowGroupBytes(props, g.Target())
	bytes := min(tableBytes, memory)
	return rowGroupLimits{
		rows:       int64(props.GetInt(table.ParquetRowGroupLimitKey, max(table.ParquetRowGroupLimitDefault, int(bytes/minRowBytes)))),
		bytes:      min(bytes, g.Target().Size/2),
		inputBytes: bytes,
		tableBytes: tableBytes,
		isAuto:     props[table.ParquetRowGroupLimitKey] == "" && props[table.ParquetRowGroupSizeBytesKey] == "",
		hasKey:     g.HasRequestedOrder() || !tbl.SortOrder().IsUnsorted(),
	}
}

// preferredRows returns the length that row groups should not exceed, given the size of a row. It is at least 1.
func (l rowGroupLimits) preferredRows(bytesPerRow float64) int64 {
	rows := min(l.rows, rowsIn(l.bytes, bytesPerRow))
	if !l.isAuto {
		return rows
	}
	if l.hasKey {
		rows = min(rows, max(lookupRowGroupRows, rowsIn(lookupRowGroupBytes, bytesPerRow)))
	}
	return min(rows, rowsIn(scanRowGroupBytes, bytesPerRow))
}

// isOversized reports whether a row group of the given size should be split.
func (l rowGroupLimits) isOversized(bytes int64) bool {
	return 100*(bytes-l.tableBytes) > maxOvershootPercent*l.tableBytes
}

// isFragment reports whether rows of the given size are too few for a row group of their own.
func (l rowGroupLimits) isFragment(rows, bytes int64) bool {
	return rows > 0 && rows < l.preferredRows(float64(max(1, bytes))/float64(rows))*maxFragmentPercent/100
}

// evenPart returns the length of the fewest equal parts of rows that do not exceed limit. Both must be positive.
func evenPart(rows, limit int64) int64 { return divideRoundingUp(rows, divideRoundingUp(rows, limit)) }
