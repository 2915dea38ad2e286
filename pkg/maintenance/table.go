package maintenance

import (
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/tablename"
)

func tableName(tbl *table.Table) string         { return identString(tbl.Identifier()) }
func identString(ident table.Identifier) string { return tablename.String(ident) }

// headString returns the ID of the current snapshot, or "empty" if the table has no snapshot.
func headString(tbl *table.Table) string {
	if id := currentHead(tbl); id != nil {
		return fmt.Sprint(*id)
	}
	return "empty"
}

// describeSnapshot formats a snapshot's ID, operation and writer for an operator.
func describeSnapshot(s *table.Snapshot) string {
	if s == nil {
		return "no snapshot"
	}
	out := fmt.Sprintf("snapshot %d", s.SnapshotID)
	if s.Summary == nil {
		return out
	}
	out += fmt.Sprintf(" (operation %s", s.Summary.Operation)
	for _, key := range []string{"engine-name", "app-id", "spark.app.id", "added-data-files", "added-records"} {
		if v := s.Summary.Properties[key]; v != "" {
			out += fmt.Sprintf(", %s %s", key, v)
		}
	}
	return out + ")"
}

// currentHead returns the ID of the current snapshot, or nil if the table has no snapshot.
func currentHead(tbl *table.Table) *int64 {
	if s := tbl.CurrentSnapshot(); s != nil {
		return &s.SnapshotID
	}
	return nil
}
