package compact

import (
	"cmp"
	"math"
	"time"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

// Costs that stand in for a measurement.
const (
	assumedBytesPerSecond = 32 << 20 // two cores sort about 50 MB/s from a local disk
	assumedFilesPerSecond = 250      // eight concurrent requests of about 30 ms
	// assumptionMargin is how much slower than assumed a round can be without exceeding a time limit.
	assumptionMargin = 8
)

const (
	// If no writer waits, commits only save progress. Rounds then last commitIntervalFactor times as
	// long as MaxHold, up to maxCommitInterval.
	commitIntervalFactor = 20
	maxCommitInterval    = time.Hour

	// rewriteTimeDivisor reserves a quarter of a round for the rewrite. If planning and committing take
	// more than the rest, smaller rounds would not be much shorter, but there would be many more.
	rewriteTimeDivisor = 4

	// MaxRoundTasks limits a distributed round. A task adds about 1 KB to a Spark statement.
	MaxRoundTasks = 2000
)

// workload is the size of a rewrite. Its duration grows with both the bytes and the files.
type workload struct {
	bytes int64
	files int // data and delete files to read, and data files to write
}

func (w *workload) add(groups ...planner.Group) {
	for _, g := range groups {
		w.bytes += g.Bytes
		w.files += len(g.Files) + g.Outputs + len(snapshot.EqualityDeletes(g.Files))
		for _, f := range g.Files {
			w.files += len(f.Applied.PositionBased())
		}
	}
}

// pacer sizes rounds to fit MaxHold or the commit interval, and the time that is left.
type pacer struct {
	opts    Options
	maxHold time.Duration

	last        workload // the latest committed round
	lastSeconds float64  // its duration; 0 before the first commit
}

func newPacer(o Options, maxHold time.Duration) pacer { return pacer{opts: o, maxHold: maxHold} }

// observe records a finished round. total is its duration, which includes rewriteTime.
func (p *pacer) observe(groups []planner.Group, rewriteTime, total time.Duration) {
	p.last = workload{}
	p.last.add(groups...)
	p.lastSeconds = min(total, rewriteTimeDivisor*rewriteTime).Seconds()
}

// roundSize returns how many leading groups the next round should rewrite: as many as fit, and at
// least one. contended means that other writers have invalidated work, which short rounds make less likely.
func (p *pacer) roundSize(groups []planner.Group, contended bool) int {
	o := p.opts
	if o.Distributed {
		groups = groups[:min(len(groups), MaxRoundTasks)]
	}
	if p.maxHold == 0 && o.TimeLeft == nil {
		return len(groups)
	}

	limit, interval := math.Inf(1), math.Inf(1)
	switch {
	case p.maxHold == 0:
	case o.blocksWriters() || contended:
		limit = p.maxHold.Seconds()
	default:
		interval = min(commitIntervalFactor*p.maxHold.Seconds(), maxCommitInterval.Seconds())
	}
	if o.TimeLeft != nil {
		limit = min(limit, o.TimeLeft().Seconds())
	}

	n := max(1, p.fitInTime(groups, limit, interval))
	if !o.blocksWriters() {
		n = max(n, o.Parallel) // A shorter round would only leave cores idle.
	}
	if o.Distributed && n < len(groups) {
		n -= n % max(1, o.Parallel) // Most workers would wait for the remainder.
	}
	return min(n, len(groups))
}

// fitInTime returns how many leading groups fit into both limit and interval, which are in seconds.
// Exceeding the interval is harmless, so only the limit needs a margin.
func (p *pacer) fitInTime(groups []planner.Group, limit, interval float64) int {
	slowdown := 1.0
	if assumed := p.assumedSeconds(p.last); assumed > 0 {
		slowdown = max(1, p.lastSeconds/assumed)
	}

	var w workload
	for i, g := range groups {
		w.add(g)
		fitsAsMeasured := p.measuredSeconds(w) <= min(limit, interval)
		fitsAsAssumed := p.assumedSeconds(w)*slowdown <= min(limit/assumptionMargin, interval)
		if !fitsAsMeasured && !fitsAsAssumed {
			return i
		}
	}
	return len(groups)
}

// measuredSeconds extrapolates from the last round. Whatever a byte and a file cost, a round with at
// most k times as many of each takes at most k times as long.
func (p *pacer) measuredSeconds(w workload) float64 {
	if p.lastSeconds == 0 {
		return math.Inf(1)
	}
	return p.lastSeconds * max(float64(w.bytes)/float64(max(1, p.last.bytes)), float64(w.files)/float64(max(1, p.last.files)))
}

// assumedSeconds estimates the duration of a rewrite that resembles no measured round.
func (p *pacer) assumedSeconds(w workload) float64 {
	bytesPerSecond := p.opts.Sort.bytesPerSecond()
	filesPerSecond := min(assumedFilesPerSecond, cmp.Or(p.opts.RequestsPerSecond, assumedFilesPerSecond))
	return float64(w.bytes)/float64(bytesPerSecond) + float64(w.files)/float64(filesPerSecond)
}

// estimateRounds returns how many rounds all groups would take at the assumed costs.
func estimateRounds(groups []planner.Group, p pacer) int {
	p.opts.TimeLeft = nil
	rounds := 0
	for ; len(groups) > 0; rounds++ {
		n := p.roundSize(groups, false)
		p.last = workload{}
		p.last.add(groups[:n]...)
		p.lastSeconds = p.assumedSeconds(p.last)
		groups = groups[n:]
	}
	return rounds
}
