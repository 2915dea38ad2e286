package gc

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"compactor/internal/result"
)

// newFileQueue returns n files with names like Spark's, as a queue and as a slice.
func newFileQueue(n int) (*fileQueue, []result.OrphanFile) {
	queue, files := &fileQueue{}, make([]result.OrphanFile, n)
	for i := range files {
		id := uuid.NewSHA1(uuid.Nil, fmt.Append(nil, i))
		files[i] = result.OrphanFile{
			Path:  fmt.Sprintf("s3://lake/warehouse/analytics.db/events/data/day=%d/00000-0-%s-0-00001.parquet", i/100, id),
			Bytes: int64(i), Modified: time.Unix(1_700_000_000+int64(i), 5).UTC(),
		}
		queue.add(files[i])
	}
	return queue, files
}

func TestFileQueue_BehavesLikeSlice(t *testing.T) {
	for _, n := range []int{1, fileBlockSize - 1, fileBlockSize, 2 * fileBlockSize, 4*fileBlockSize + 1} {
		queue, want := newFileQueue(n)
		require.Equal(t, want, slices.Collect(queue.all))

		isOdd := func(f result.OrphanFile) bool { return f.Bytes%2 == 1 }
		require.Equal(t, n/2, queue.removeFunc(isOdd))
		for block := range slices.Chunk(slices.DeleteFunc(want, isOdd), fileBlockSize) {
			require.Equal(t, block, queue.takeBlock())
		}
		require.Zero(t, queue.count)
		require.Zero(t, queue.size)
	}
}

func TestFileQueue_FiveMillionOrphansFitInOneGiB(t *testing.T) {
	queue, _ := newFileQueue(5000)
	require.Less(t, queue.size*1000, int64(1<<30/candidateMemoryDivisor))
}

func TestFileQueue_BoundsChunks(t *testing.T) {
	queue, files := newFileQueue(maxUnpackedFiles + 3)

	chunks := slices.Collect(queue.chunks(func(path string) bool { return path != files[len(files)-1].Path }))
	require.Len(t, chunks, 2)
	require.Len(t, chunks[0], maxUnpackedFiles)
	require.ElementsMatch(t, []string{files[maxUnpackedFiles].Path, files[maxUnpackedFiles+1].Path}, chunks[1].paths())
}
