package main

import (
	"cmp"
	"math/bits"
	"os"

	"golang.org/x/sys/unix"

	"compactor/internal/config"
	"compactor/pkg/maintenance"
)

// The space that a sort is assumed to need, as a multiple of its compressed input.
const (
	sortDiskFactor   = 4
	sortMemoryFactor = 8
)

// sortLimits returns the limits that the policy and the run's budgets place on sorted groups.
func (s *session) sortLimits(p config.Compact) maintenance.SortLimits {
	limits := maintenance.SortLimits{
		MaxBytes: int64(p.MaxFileGroupSize), MaxDuration: s.maxDuration,
		BytesPerSecond: s.bandwidth / 2, // Every byte is read and then written.
	}

	// If the directory is unusable, a sort that has to spill reports it.
	var free uint64
	var fs unix.Statfs_t
	if err := unix.Statfs(cmp.Or(s.tempDir, os.TempDir()), &fs); err == nil {
		free = fs.Bavail * uint64(fs.Bsize)
	}
	limits.SpillBytes = sortableBytes(free/uint64(max(1, s.parallelTables)), s.memory)
	return limits
}

// sortableBytes returns how much input can be sorted on disk or in memory. Free space is rounded
// down to a power of two, so that ordinary disk activity rarely changes a plan.
func sortableBytes(freeDisk uint64, memory int64) int64 {
	onDisk := int64(1) << bits.Len64(freeDisk/sortDiskFactor) >> 1
	return max(onDisk, memory/sortMemoryFactor)
}
