package maintenance

import (
	"strconv"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/planner"
	"compactor/internal/textfmt"
)

// summarySortThroughput is the snapshot summary key that passes a measurement on to later runs.
const summarySortThroughput = "compactor.sort-bytes-per-second"

// throughput is the speed at which one group is sorted, in input bytes per second.
type throughput int64

// maxThroughput bounds the effect of a summary that is forged or comes from a much faster machine.
const maxThroughput throughput = 256 << 20

func (t throughput) bytesIn(d time.Duration) int64 { return int64(float64(t) * d.Seconds()) }

// String returns the throughput with its unit.
func (t throughput) String() string { return textfmt.Bytes(int64(t)) + "/s" }

// recordedThroughput returns the latest measurement in snapshots, or assumedBytesPerSecond.
func recordedThroughput(snapshots []table.Snapshot) throughput {
	rate, recordedAt := throughput(assumedBytesPerSecond), int64(0)
	for _, s := range snapshots {
		if s.Summary == nil || s.TimestampMs < recordedAt {
			continue
		}
		if n, err := strconv.ParseInt(s.Summary.Properties[summarySortThroughput], 10, 64); err == nil && n > 0 {
			rate, recordedAt = min(throughput(n), maxThroughput), s.TimestampMs
		}
	}
	return rate
}

// measureSort updates the throughput from the largest of a round's groups, including its share of
// the time spent checking them. The round's total would overstate how fast a single group is sorted.
func (c *compaction) measureSort(results []engine.Result, checkTime time.Duration) {
	var largest engine.Result
	var total int64
	for _, r := range results {
		total += r.Group.Bytes
		if r.Group.Bytes > largest.Group.Bytes {
			largest = r
		}
	}

	sortedHere := largest.Elapsed > 0 && len(largest.Group.Sorting.Keys) > 0
	if c.opts.Sort.MaxBytes == 0 || !sortedHere {
		return
	}

	elapsed := largest.Elapsed + time.Duration(float64(checkTime)*planner.Ratio(largest.Group.Bytes, total))
	rate := throughput(float64(largest.Group.Bytes) / elapsed.Seconds())

	// Latency dominates a short sort, which therefore gives only a lower bound.
	representative := elapsed >= max(time.Second, c.opts.MaxHold/(2*sortTimeDivisor))
	if representative || rate > c.sortRate {
		c.sortRate, c.sortMeasured = max(1, min(rate, maxThroughput)), true
	}
}
