package engine

import (
	"cmp"
	"runtime"

	"compactor/internal/parallel"
	"compactor/internal/parquet/column"
	"compactor/internal/planner"
)

const (
	// memoryPerWorker is the part of a budget that justifies one column worker.
	memoryPerWorker = 48 << 20
	// queueBytesPerWorker holds the input and the output of a row group.
	queueBytesPerWorker = 2 * defaultMaxRowGroupBytes
	// maxQueuePercent is the part of a group's spare memory that further row groups may take. The rest is for the
	// buffers of the workers.
	maxQueuePercent = 66
)

// forGroups returns a copy of r that divides its memory among at most n groups.
func (r *Rewriter) forGroups(n int) *Rewriter {
	worker := *r
	worker.opts.Parallel = max(1, min(r.opts.Parallel, n))
	return &worker
}

// concurrentGroups returns the number of groups that divide the CPUs and the memory. It falls at the end of a rewrite.
func (r *Rewriter) concurrentGroups() int {
	if r.unfinished == nil {
		return r.opts.Parallel
	}
	return max(1, min(r.opts.Parallel, int(r.unfinished.Load())))
}

// groupShare returns the live memory that a group can use without delaying the others.
func (r *Rewriter) groupShare() int64 {
	return cmp.Or(r.opts.Memory/int64(r.concurrentGroups()), defaultGroupMemory) * planner.LivePercent / 100
}

// parallelism is what a group's share allows beyond one row group at a time.
type parallelism struct {
	workers     int64 // column chunks that are processed concurrently
	workerBytes int64 // for the buffers of all workers, which reserve nothing
	queueBytes  int64 // for further row groups
}

// parallelismFor divides the share of a group that has reserved the given live memory.
func (r *Rewriter) parallelismFor(live int64) parallelism {
	// Twice a fair part of the CPUs keeps them busy while other groups wait for the object store.
	// A group with more than its share of the memory keeps others from running, and takes their CPUs.
	cpus := int64(runtime.GOMAXPROCS(0))
	shares := max(1, live/r.groupShare())
	workers := min(cpus, max(2, 2*cpus*shares/int64(r.concurrentGroups())))

	share := max(live, r.groupShare())
	p := parallelism{queueBytes: min((share-live)*maxQueuePercent/100, workers*queueBytesPerWorker)}
	p.workerBytes = share - p.queueBytes
	p.workers = min(workers, max(2, p.workerBytes/memoryPerWorker))
	return p
}

// resourceShare holds the workers and the memory of a running group. It takes over what finished groups have left, and
// keeps that until the group ends. Only its semaphores are safe for concurrent use.
type resourceShare struct {
	rewriter *Rewriter
	base     groupMemory

	workers *parallel.Semaphore
	inputs  *parallel.Semaphore // bytes of loaded inputs
	pages   *parallel.Semaphore // see column.Options.PageMemory
	extra   int64               // live bytes beyond base
}

// newResourceShare returns the share of a group that has reserved base. The caller must call release.
func (r *Rewriter) newResourceShare(base groupMemory) *resourceShare {
	s := &resourceShare{
		rewriter: r, base: base, workers: parallel.NewSemaphore(int64(base.workers)),
		inputs: parallel.NewSemaphore(base.reader), pages: parallel.NewSemaphore(column.PageCopies * base.page),
	}
	s.grow()
	return s
}

// grow takes what has become available since the last call. It never waits, and groups that wait for memory go first.
func (s *resourceShare) grow() {
	p := s.rewriter.parallelismFor(s.base.total)
	if p.queueBytes <= s.extra {
		return
	}
	if memory := s.rewriter.memory; memory != nil && !memory.TryAcquire(planner.WithGCHeadroom(p.queueBytes)-planner.WithGCHeadroom(s.extra)) {
		return
	}

	s.inputs.Grow((p.queueBytes - s.extra) / 2)
	s.extra = p.queueBytes
	s.workers.Grow(max(0, p.workers-s.workers.Size()))
	s.pages.Grow(max(0, p.workerBytes-s.pages.Size()))
}

// outputBytes returns the limit for all row groups that are being built or wait to be written.
func (s *resourceShare) outputBytes() int64 { return s.base.output + s.extraOutputBytes() }

func (s *resourceShare) extraOutputBytes() int64 { return s.extra / 2 }

func (s *resourceShare) release() {
	if memory := s.rewriter.memory; memory != nil {
		memory.Release(planner.WithGCHeadroom(s.extra))
	}
}
