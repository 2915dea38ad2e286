package bookmark

import (
	"encoding/json"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

// keyCarried marks a carrier. It is a JSON object that maps the key of each carried job to the milliseconds from the
// job's last commit to the carrier.
const keyCarried = "compactor.carried-bookmarks"

// MarkCarrier marks summary as that of a carrier: an empty snapshot that repeats bookmarks whose snapshots are about to
// expire. lastCommits has the time at which each job last committed, by the key of its bookmark. now is the time of the
// carrier.
func MarkCarrier(summary iceberg.Properties, lastCommits map[string]time.Time, now time.Time) {
	idleMs := map[string]int64{}
	for key, at := range lastCommits {
		idleMs[key] = max(0, now.UnixMilli()-at.UnixMilli())
	}
	encoded, _ := json.Marshal(idleMs) // Encoding numbers cannot fail.
	summary[keyCarried] = string(encoded)
}

// IsCarrier reports whether s is an empty snapshot that only repeats bookmarks; see [MarkCarrier].
func IsCarrier(s *table.Snapshot) bool { return history.Summary(s).Properties[keyCarried] != "" }

// LastCommit returns when the job whose bookmark s has under key committed that bookmark. For a carrier, that is earlier
// than the time of s. If the carrier's record is invalid, the result is the Unix epoch, which protects the most files.
func LastCommit(s *table.Snapshot, key string) time.Time {
	if !IsCarrier(s) {
		return time.UnixMilli(s.TimestampMs)
	}

	var idleMs map[string]int64
	err := json.Unmarshal([]byte(s.Summary.Properties[keyCarried]), &idleMs)
	idle, isRecorded := idleMs[key]
	if err != nil || !isRecorded || idle < 0 || idle > s.TimestampMs {
		return time.UnixMilli(0)
	}
	return time.UnixMilli(s.TimestampMs - idle)
}
