package planner

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// mergeSizes returns the number of files in each merge that the table needs.
func (r *replay) mergeSizes(eager bool) (sizes []int) {
	r.options.EagerDeletes = eager
	tbl, p := r.plan()
	for _, s := range NewMerges(tbl, p, nil).Partitions {
		sizes = append(sizes, len(s.Deletes))
	}
	return sizes
}

func TestNewMerges_PositionDeletesKeepTheirScope(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(2)
	for range 2 {
		r.addPositions("0", r.entries[0].Path(), 10)
		r.addPositions("0", r.entries[1].Path(), 10)
	}
	assert.Empty(t, r.mergeSizes(false), "too few files")
	assert.Equal(t, []int{4}, r.mergeSizes(true))

	r.addPositions("0", "", 10)
	r.addPositions("0", "", 10)
	r.addPositions("0", "", 100_000) // It is in another tier.
	assert.Equal(t, []int{2, 4}, r.mergeSizes(false))
}

func TestNewMerges_TinyDeletesShareOneTier(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(1)
	for _, rows := range []int64{1, 1, 1, 1, 10_000, 200_000} {
		r.addPositions("0", r.entries[0].Path(), rows)
	}
	assert.Equal(t, []int{5}, r.mergeSizes(false))
}

func TestPlan_WeighsPartitionScopedDeletes(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(2)
	r.commit(time.Minute)
	r.addPositions("0", "", replayTarget/rowBytes/2)
	assert.Zero(t, r.run())

	r.addPositions("0", "", replayTarget/rowBytes/5)
	_, p := r.plan()
	require.Len(t, p.Groups, 1)
	assert.Len(t, p.Groups[0].Files, 2)
	r.rewrite(p.Groups[0])
	_, p = r.plan()
	assert.Empty(t, p.Groups, "even if the deletes stay")
}
