package maintenance

import (
	"time"

	"compactor/pkg/rewrite/plan"
)

// pacer sizes rounds to fit MaxHold, using the throughput of earlier rounds.
type pacer struct {
	maxHold    time.Duration // 0 means no limit
	parallel   int           // groups that are rewritten concurrently
	minGroups  int           // groups that a round takes even if they exceed maxHold
	spillBytes int64         // see SortLimits

	bytes       int64         // bytes rewritten so far
	rewriteTime time.Duration // time spent rewriting them
	overhead    time.Duration // longest time that a round spent loading, planning, verifying and committing
}

func newPacer(o CompactOptions) pacer {
	p := pacer{maxHold: o.MaxHold, parallel: o.Parallel, spillBytes: o.Sort.SpillBytes}
	if !o.blocksWriters() {
		p.minGroups = o.Parallel // A shorter round would only leave cores idle.
	}
	return p
}

// observe records a finished round. hold is its total duration, which includes rewriteTime.
func (p *pacer) observe(bytes int64, rewriteTime, hold time.Duration) {
	p.bytes += bytes
	p.rewriteTime += rewriteTime
	p.overhead = max(p.overhead, hold-rewriteTime)
}

// roundSize returns how many leading groups the next round should rewrite. Without a limit, that is all
// of them. Otherwise it is as many as fit at the measured throughput, and at least one or minGroups.
func (p *pacer) roundSize(groups []plan.Group) int {
	if p.maxHold == 0 {
		return len(groups)
	}

	n := min(len(groups), max(p.minGroups, p.fitInTime(groups)))
	return p.fitOnDisk(groups[:n])
}

// fitOnDisk returns how many leading groups can share the temporary storage, and at least one.
func (p *pacer) fitOnDisk(groups []plan.Group) int {
	if p.spillBytes == 0 || p.parallel <= 1 {
		return len(groups)
	}

	var sum, largest int64
	for i, g := range groups {
		if len(g.Sorting.Keys) > 0 {
			sum, largest = sum+g.Bytes, max(largest, g.Bytes)
		}
		if concurrent := min(sum, largest*int64(p.parallel)); i > 0 && concurrent > p.spillBytes {
			return i
		}
	}
	return len(groups)
}

// fitInTime returns how many leading groups fit into maxHold, and at least one.
func (p *pacer) fitInTime(groups []plan.Group) int {
	if p.bytes == 0 || p.rewriteTime <= 0 {
		return 1
	}

	perSecond := float64(p.bytes) / p.rewriteTime.Seconds()
	budget := int64(perSecond * (p.maxHold - p.overhead).Seconds())
	n, sum := 0, int64(0)
	for _, g := range groups {
		sum += g.Bytes
		if n > 0 && sum > budget {
			break
		}
		n++
	}
	return n
}

// assumedBytesPerSecond stands in for a measurement. Two cores sort about 50 MB/s from a local disk.
const assumedBytesPerSecond = 32 << 20

// estimateRounds returns how many rounds the groups would take at assumedBytesPerSecond.
func estimateRounds(groups []plan.Group, p pacer) int {
	rounds := 0
	for len(groups) > 0 {
		n := p.roundSize(groups)
		var bytes int64
		for _, g := range groups[:n] {
			bytes += g.Bytes
		}
		p.observe(max(bytes, 1), time.Duration(float64(max(bytes, 1))/assumedBytesPerSecond*float64(time.Second))+1, 0)
		p.overhead = 0
		groups = groups[n:]
		rounds++
	}
	return rounds
}
