package runner

import (
	"cmp"
	"math/bits"
	"os"
	"slices"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"golang.org/x/sys/unix"

	"compactor/internal/parquet/rowsort"
)

// MinMemory is the smallest memory budget of a run, in bytes.
const MinMemory = 256 << 20

// defaultMemory returns the memory budget, in bytes, of a run that sets none.
func defaultMemory() int64 { return memoryWithin(memlimit.FromCgroup, memlimit.FromSystem) }

// memoryWithin returns three quarters of the lowest limit, but at least MinMemory and at most 4 GiB. It ignores a limit
// that is absent or unknown, and returns 1 GiB if all are.
func memoryWithin(limits ...memlimit.Provider) int64 {
	var known []uint64
	for _, limit := range limits {
		if bytes, err := limit(); err == nil {
			known = append(known, bytes)
		}
	}
	if len(known) == 0 {
		return 1 << 30
	}
	return int64(max(MinMemory, min(4<<30, slices.Min(known)/4*3)))
}

const (
	// sortMemoryFactor is the memory that a sort is assumed to need, as a multiple of its compressed input.
	sortMemoryFactor = 8
	// sortBufferMemory is the part of a group's memory that decodes its inputs and encodes its outputs, in bytes.
	sortBufferMemory = 64 << 20
)

// freeTempBytes returns the free space in the temporary directory, to which sorts spill, but at most TempSize if that
// is set. It returns 0 if the directory is unusable.
func (b *Budget) freeTempBytes() uint64 {
	// If the directory is unusable, a sort that has to spill reports it.
	var free uint64
	var fs unix.Statfs_t
	if err := unix.Statfs(cmp.Or(b.TempDir, os.TempDir()), &fs); err == nil {
		free = fs.Bavail * uint64(fs.Bsize)
	}
	if b.TempSize > 0 {
		free = min(free, uint64(b.TempSize))
	}
	return free
}

// SortableBytes returns how many bytes of compressed input files one table can sort at once, with its part of the
// temporary space or in its memory. The planner limits sorted file groups by it.
func (b *Budget) SortableBytes() int64 {
	return sortableBytes(b.freeTempBytes()/uint64(b.concurrentTables()), b.groupSortMemory())
}

// groupSortMemory returns the memory that each concurrent file group has for the rows that it sorts.
func (b *Budget) groupSortMemory() int64 {
	groups := max(1, b.ParallelGroups)
	return max(0, (b.TableMemory()-ReservedMemory(groups))/int64(groups)-sortBufferMemory)
}

// sortableBytes returns how many bytes of compressed input can be sorted with freeDisk bytes of temporary space or with
// memory bytes of memory, whichever permits more. The limit on disk is rounded down to a power of two, so that ordinary
// disk activity rarely changes a plan.
//
// For example, 100 GiB of free space can sort 25 GiB (rowsort.SpillFactor is 4), which is rounded down to 16 GiB. 4 GiB
// of memory can sort only 512 MiB, so the result is 16 GiB.
func sortableBytes(freeDisk uint64, memory int64) int64 {
	onDisk := int64(1) << bits.Len64(freeDisk/rowsort.SpillFactor) >> 1
	return max(onDisk, memory/sortMemoryFactor)
}
