package main

import (
	"cmp"
	"math/bits"
	"os"

	"golang.org/x/sys/unix"

	"compactor/internal/runner"
	"compactor/pkg/maintenance"
)

// The space that a sort is assumed to need, as a multiple of its compressed input.
const (
	sortDiskFactor   = 4
	sortMemoryFactor = 8
)

// resources returns what the run's budgets allow one compaction.
func (s *session) resources() maintenance.Resources {
	// If the directory is unusable, a sort that has to spill reports it.
	var free uint64
	var fs unix.Statfs_t
	if err := unix.Statfs(cmp.Or(s.tempDir, os.TempDir()), &fs); err == nil {
		free = fs.Bavail * uint64(fs.Bsize)
	}
	return maintenance.Resources{
		Parallel: s.budget.ParallelGroups, ReservedMemory: runner.ReservedMemory(s.budget.ParallelGroups), SortBytes: sortableBytes(free/uint64(max(1, s.budget.ParallelTables)), s.budget.Memory),
		RequestsPerSecond: s.rateLimit, BytesPerSecond: s.bandwidth, MaxDuration: s.budget.MaxDuration,
	}
}

// sortableBytes returns how much input can be sorted on disk or in memory. Free space is rounded
// down to a power of two, so that ordinary disk activity rarely changes a plan.
func sortableBytes(freeDisk uint64, memory int64) int64 {
	onDisk := int64(1) << bits.Len64(freeDisk/sortDiskFactor) >> 1
	return max(onDisk, memory/sortMemoryFactor)
}
