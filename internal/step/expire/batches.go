package expire

import (
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

// Deleting the files of even one snapshot requires reading all retained snapshots, because any of them can
// have added an old file again. Scheduled runs therefore expire a long history in batches.
const (
	// retainedPerExpired is the most retained snapshots that a batch reads for each that expires.
	retainedPerExpired = 5
	// maxDelay is how long a snapshot may wait for a batch. It is far from the period of any common job.
	maxDelay = 19 * time.Hour
)

// IsDue reports whether a scheduled run at the time now would expire a snapshot or a ref, or fail to plan that.
func IsDue(meta table.Metadata, o Options, now time.Time) bool {
	plan, err := planExpiration(meta, o, now)
	return err != nil || (!plan.empty() && isBatchDue(meta, plan, o, now))
}

// isBatchDue reports whether a scheduled run should execute plan, which was made for meta at the time now.
func isBatchDue(meta table.Metadata, plan expirationPlan, o Options, now time.Time) bool {
	expiring := len(plan.snapshots)
	if !history.IsLong(meta) || expiring*retainedPerExpired >= len(meta.Snapshots())-expiring {
		return true
	}

	// Find what could already have expired before the delay. Newer snapshots did not count toward RetainLast then.
	earlier := now.Add(-maxDelay)
	for s := range history.Ancestry(meta, meta.CurrentSnapshot()) {
		if s.TimestampMs <= earlier.UnixMilli() {
			break
		}
		o.RetainLast++
	}
	overdue, err := planExpiration(meta, o, earlier)
	return err != nil || !overdue.empty()
}
