package runner

import (
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/stretchr/testify/require"
)

func TestMemoryWithin_FollowsLowestLimit(t *testing.T) {
	none := func() (uint64, error) { return 0, memlimit.ErrNoLimit }
	gib := func(n uint64) memlimit.Provider { return memlimit.Limit(n << 30) }

	require.EqualValues(t, 1536<<20, memoryWithin(gib(2), gib(16)), "a container")
	require.EqualValues(t, 3<<30, memoryWithin(gib(64), gib(4)), "a container's limit above the machine's memory")
	require.EqualValues(t, 4<<30, memoryWithin(none, gib(16)))
	require.EqualValues(t, MinMemory, memoryWithin(memlimit.Limit(100<<20), gib(16)))
	require.EqualValues(t, 1<<30, memoryWithin(none, none))
}

func TestSortableBytes_RoundsFreeSpace(t *testing.T) {
	require.EqualValues(t, 16<<30, sortableBytes(64<<30, 1<<30))
	require.EqualValues(t, 16<<30, sortableBytes(127<<30, 1<<30))
	require.EqualValues(t, 128<<20, sortableBytes(0, 1<<30), "a sort in memory needs no disk")
}

func TestSortableBytes_FollowsVolumeSize(t *testing.T) {
	b := Budget{TempDir: t.TempDir(), TempSize: 320 << 20, Memory: BaseMemory, parts: 2}
	require.EqualValues(t, 32<<20, b.SortableBytes())
}

// A sort of 30 MiB spills with 256 MiB of memory, so a plan without temporary space must not rely on memory for it.
func TestSortableBytes_CountsOnlyMemoryForRows(t *testing.T) {
	sortable := func(memory int64) int64 {
		b := Budget{TempDir: t.TempDir(), TempSize: 16 << 20, Memory: memory, ParallelGroups: 1}
		return b.SortableBytes()
	}
	require.Less(t, sortable(256<<20), int64(16<<20))
	require.Greater(t, sortable(4<<30), int64(256<<20))
}
