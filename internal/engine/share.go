package engine

import (
	"cmp"
	"runtime"

	"compactor/internal/parallel"
	"compactor/internal/parquet/column"
	"compactor/internal/planner"
)

const (
	// memoryPerWorker is the memory that a group needs for each worker that processes column chunks. A group with less
	// memory gets fewer workers, but at least two unless the process has only one CPU.
	memoryPerWorker = 48 << 20
	// queueBytesPerWorker is the most extra memory that a group takes per worker to build row groups concurrently. It
	// holds the input and the output of one row group.
	queueBytesPerWorker = 2 * defaultMaxRowGroupBytes
	// maxQueuePercent is the percentage of a group's spare memory that it may use to build row groups concurrently.
	// Spare memory is the part of the group's equal share of Options.Memory that it did not reserve at its start. The
	// rest of the spare memory is for the buffers of the workers.
	maxQueuePercent = 66
)

// forGroups returns a copy of r for a call that has n groups. The copy's Options.Parallel is at most n, so that a few
// groups get larger shares of the memory and the CPUs. It draws on the same memory limit as r.
func (r *Rewriter) forGroups(n int) *Rewriter {
	worker := *r
	worker.opts.Parallel = max(1, min(r.opts.Parallel, n))
	return &worker
}

// concurrentGroups returns the number of groups among which the CPUs and the memory are currently divided. It is
// Options.Parallel until fewer groups than that are unfinished, and at least 1.
func (r *Rewriter) concurrentGroups() int {
	if r.unfinished == nil {
		return r.opts.Parallel
	}
	return max(1, min(r.opts.Parallel, int(r.unfinished.Load())))
}

// groupShare returns a group's share of memory, which it can use without delaying other groups. It is Options.Memory
// divided among the concurrent groups, without the garbage collector's headroom. With 2,000 MiB and four groups, it is
// 70% of 500, or 350 MiB.
func (r *Rewriter) groupShare() int64 {
	return cmp.Or(r.opts.Memory/int64(r.concurrentGroups()), defaultGroupMemory) * planner.LivePercent / 100
}

// parallelism says how much work one group may do concurrently, given its share of the CPUs and the memory.
type parallelism struct {
	workers int64 // column chunks that are processed concurrently
	// workerBytes is the memory that the buffers of all workers may take together. It is not reserved separately from
	// Options.Memory.
	workerBytes int64
	queueBytes  int64 // memory beyond the group's reservation, for building several row groups at once
}

// parallelismFor returns how many workers a group may have, and how much extra memory it may take to build row groups
// concurrently. live is the memory that the group has reserved, without the garbage collector's headroom.
//
// For example, four groups run on 8 CPUs, so each may have 2 * 8 / 4 = 4 workers. A group has reserved 216 MiB of the
// 350 that each may use. It may take 66% of the other 134, or 88 MiB, as queueBytes. That leaves 262 MiB as
// workerBytes, which is enough for all four workers.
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

// resourceShare holds the workers and the memory that a running group may use. It starts with the memory that the group
// has reserved, and grows as other groups finish and leave memory and CPUs unused. It never shrinks until the group
// ends. Only its semaphores are safe for concurrent use.
type resourceShare struct {
	rewriter *Rewriter
	base     groupMemory // the reservation with which the group started

	// workers limits the number of column chunks that are processed concurrently.
	workers *parallel.Semaphore
	// inputs limits the total bytes of the inputs that are loaded and not yet processed.
	inputs *parallel.Semaphore
	// pages limits the bytes that the workers use together for pages that are larger than usual.
	pages *parallel.Semaphore
	// hashes limits the bytes for the hashes of input rows that are not written yet; see handover.
	hashes *parallel.Semaphore
	// extra is the memory in bytes that the group has gained beyond base, without the garbage collector's headroom.
	extra int64
}

// newResourceShare returns the resourceShare of a group that has reserved the memory base. It takes extra memory if
// some is free, so the caller must call the result's release method.
func (r *Rewriter) newResourceShare(base groupMemory) *resourceShare {
	s := &resourceShare{
		rewriter: r, base: base, workers: parallel.NewSemaphore(int64(base.workers)),
		inputs: parallel.NewSemaphore(base.reader), pages: parallel.NewSemaphore(column.PageCopies * base.page),
		hashes: parallel.NewSemaphore(base.hashes),
	}
	s.grow()
	return s
}

// grow gives the group more memory and workers if an equal division among the running groups allows more than it has,
// as after other groups have finished. Half of the new memory is for row groups being built, an eighth for the hashes of
// loaded inputs, and the rest for those inputs. grow never waits: it does nothing if the memory is not free, or if another group
// is waiting for memory.
func (s *resourceShare) grow() {
	p := s.rewriter.parallelismFor(s.base.total)
	if p.queueBytes <= s.extra {
		return
	}
	if memory := s.rewriter.memory; memory != nil && !memory.TryAcquire(planner.WithGCHeadroom(p.queueBytes)-planner.WithGCHeadroom(s.extra)) {
		return
	}

	gained := p.queueBytes - s.extra
	s.hashes.Grow(gained / 8)
	s.inputs.Grow(gained/2 - gained/8)
	s.extra = p.queueBytes
	s.workers.Grow(max(0, p.workers-s.workers.Size()))
	s.pages.Grow(max(0, p.workerBytes-s.pages.Size()))
}

// outputBytes returns the memory limit for all output row groups that are being built or wait to be written.
func (s *resourceShare) outputBytes() int64 { return s.base.output + s.extraOutputBytes() }

// extraOutputBytes returns the memory for building output row groups that the group has gained through grow, beyond
// what it reserved at its start.
func (s *resourceShare) extraOutputBytes() int64 { return s.extra / 2 }

// release frees the extra memory that grow has reserved. The memory that the group reserved at its start is released
// separately.
func (s *resourceShare) release() {
	if memory := s.rewriter.memory; memory != nil {
		memory.Release(planner.WithGCHeadroom(s.extra))
	}
}
