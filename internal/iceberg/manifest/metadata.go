package manifest

import (
	"fmt"
	"iter"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
)

// ModifiedMetadata applies change to an in-memory copy of a table's metadata. The copy must not be
// committed. It omits the snapshot log and any metadata log entries that are ahead of the local
// clock, because iceberg-go v0.7.0 rejects future timestamps. The copy of a branch view is on main.
func ModifiedMetadata(tbl *table.Table, change func(*table.MetadataBuilder) error) (table.Metadata, error) {
	b, err := table.MetadataBuilderFromBase(truncatedLogs{branchview.Main(tbl).Metadata(), time.Now().UnixMilli()}, "")
	if err != nil {
		return nil, fmt.Errorf("copy table metadata: %w", err)
	}
	if err := change(b); err != nil {
		return nil, fmt.Errorf("change copy of table metadata: %w", err)
	}
	meta, err := b.Build()
	if err != nil {
		return nil, fmt.Errorf("change copy of table metadata: %w", err)
	}
	return meta, nil
}

// truncatedLogs is table metadata with no snapshot log and a truncated metadata log.
type truncatedLogs struct {
	table.Metadata

	until int64 // End of the metadata log, in Unix milliseconds.
}

func (truncatedLogs) SnapshotLogs() iter.Seq[table.SnapshotLogEntry] {
	return func(func(table.SnapshotLogEntry) bool) {} // iceberg-go rejects a partial log.
}

func (l truncatedLogs) PreviousFiles() iter.Seq[table.MetadataLogEntry] {
	return func(yield func(table.MetadataLogEntry) bool) {
		for e := range l.Metadata.PreviousFiles() {
			if e.TimestampMs > l.until || !yield(e) {
				return
			}
		}
	}
}

// Properties never returns nil, because iceberg-go writes to the map.
func (l truncatedLogs) Properties() iceberg.Properties {
	if p := l.Metadata.Properties(); p != nil {
		return p
	}
	return iceberg.Properties{}
}
