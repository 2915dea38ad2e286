package writer

import (
	"cmp"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/textfmt"
)

// optimizerPeriod is how recent another engine's compaction must be to suggest that it is scheduled.
const optimizerPeriod = 7 * 24 * time.Hour

// OtherOptimizer returns a note if another engine has compacted the table after the time since and in the week
// before now. Otherwise it returns "".
func OtherOptimizer(meta table.Metadata, since, now time.Time) string {
	for s := range history.Ancestry(meta, meta.CurrentSnapshot()) {
		at := time.UnixMilli(s.TimestampMs).UTC()
		if !at.After(since) || now.Sub(at) > optimizerPeriod {
			break
		}
		if history.Count(s, "deleted-data-files") > 0 && s.Summary.Operation == table.OpReplace && s.Summary.Properties[history.KeyRunID] == "" {
			return fmt.Sprintf("%s also compacted this table at %s; two optimizers repeat each other's work and cause conflicts, so schedule only one",
				cmp.Or(Of(s).Name, "another engine"), textfmt.Time(at))
		}
	}
	return ""
}
