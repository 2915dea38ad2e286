package compact

import (
	"cmp"
	"math"
	"time"

	"compactor/internal/gc"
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
	// A round yields to waiting writers, so commits only save progress. Rounds last commitIntervalFactor
	// times as long as MaxHold, up to maxCommitInterval.
	commitIntervalFactor = 20
	maxCommitInterval    = time.Hour

	// maxRoundDuration has a margin, because a round that outlasts MinOrphanAge cannot commit.
	maxRoundDuration = gc.MinOrphanAge / 2

	// contentionDivisor shortens the rounds once other writers have invalidated a quarter of a round's groups.
	// One busy partition among many costs less than the cores that short rounds leave idle.
	contentionDivisor = 4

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

// pacer sizes rounds to fit the commit interval and the time that is left.
type pacer struct {
	opts    Options
	maxHold time.Duration

	last        workload // the latest committed round
	lastSeconds float64  // its duration; 0 before the first commit
	contended   bool     // see contentionDivisor
}

func newPacer(o Options, maxHold time.Duration) pacer { return pacer{opts: o, maxHold: maxHold} }

// observe records a finished round. total is its duration, which includes rewriteTime.
func (p *pacer) observe(groups []planner.Group, invalidated int, rewriteTime, total time.Duration) {
	p.contended = p.contended || contentionDivisor*invalidated >= len(groups)
	p.last = workload{}
	p.last.add(groups...)
	p.lastSeconds = min(total, rewriteTimeDivisor*rewriteTime).Seconds()
}

// roundSize returns how many leading groups the next round should rewrite: as many as fit, and at least one.
func (p *pacer) roundSize(groups []planner.Group) int {
	o := p.opts
	if o.Distributed {
		groups = groups[:min(len(groups), MaxRoundTasks)]
	}
	if p.maxHold == 0 && o.TimeLeft == nil {
		return len(groups)
	}

	limit, interval := maxRoundDuration.Seconds(), math.Inf(1)
	switch {
	case p.maxHold == 0:
	case p.contended:
		// A short round meets fewer changes, and none from writers that wait for its claim.
		limit = min(limit, p.maxHold.Seconds())
	default:
		interval = min(commitIntervalFactor*p.maxHold.Seconds(), maxCommitInterval.Seconds())
	}
	if o.TimeLeft != nil {
		limit = min(limit, o.TimeLeft().Seconds())
	}

	n := max(1, p.fitInTime(groups, limit, interval))
	if o.Distributed {
		// Each worker has its own cores and bandwidth, so a round with idle workers would be no shorter.
		n = max(n, o.Parallel)
		if n < len(groups) {
			n -= n % max(1, o.Parallel)
		}
		return min(n, len(groups))
	}

	// Keeping the cores busy matters more than the interval, but less than the limit.
	concurrent := groups[:min(len(groups), p.usefulConcurrency())]
	return max(n, p.fitInTime(concurrent, limit, math.Inf(1)))
}

// usefulConcurrency returns how many groups it takes to use all cores or all of the bandwidth.
func (p *pacer) usefulConcurrency() int {
	if bandwidth := p.opts.Sort.BytesPerSecond; bandwidth > 0 {
		return min(p.opts.Parallel, int(bandwidth/assumedBytesPerSecond)+1)
	}
	return p.opts.Parallel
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
	seconds := p.lastSeconds * max(float64(w.bytes)/float64(max(1, p.last.bytes)), float64(w.files)/float64(max(1, p.last.files)))
	if bandwidth := p.opts.Sort.BytesPerSecond; bandwidth > 0 { // A short round can beat the limit, which allows bursts.
		return max(seconds, float64(w.bytes)/float64(bandwidth))
	}
	return seconds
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
		n := p.roundSize(groups)
		p.last = workload{}
		p.last.add(groups[:n]...)
		p.lastSeconds = p.assumedSeconds(p.last)
		groups = groups[n:]
	}
	return rounds
}
