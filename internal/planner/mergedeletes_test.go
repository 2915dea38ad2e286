package planner

import (
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
)

// mergeSizes returns the number of files in each merge that the table needs.
func (r *replay) mergeSizes(o MergeOptions) (sizes []int) {
	tbl, p := r.plan()
	for _, s := range NewMerges(tbl, p, o).Partitions {
		sizes = append(sizes, len(s.Deletes))
	}
	return sizes
}

func (r *replay) commitEquality(commits int) {
	for range commits {
		r.commit(time.Minute)
		r.addEquality("0", 10)
	}
}

func TestNewMerges_EqualityDeletesStopAtDataFiles(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(1)
	r.commitEquality(4)
	assert.Empty(t, r.mergeSizes(MergeOptions{}), "too few files")

	r.ingest(0, 1, 1) // The delete of the same commit does not apply to it.
	r.ingest(1, 1, 1)
	r.commitEquality(1)
	r.ingest(1, 1, 1) // Another partition does not matter.
	r.commitEquality(2)
	assert.Equal(t, []int{4, 3}, r.mergeSizes(MergeOptions{}))

	r.options.MinPartitionIdle = time.Hour
	assert.Empty(t, r.mergeSizes(MergeOptions{}), "the partition is active")
	tbl, p := r.plan()
	assert.Zero(t, NewMerges(tbl, p, MergeOptions{}).EqualityLeft.Files, "its deletes can be merged later")
}

func TestNewMerges_SkipsUnsafeEqualityDeletes(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(1)
	r.commitEquality(5)
	tbl, p := r.plan()
	d := r.entries[1]
	require.True(t, newEqualityRules(tbl.Schema(), p.files.specs, p.Snapshot).canMerge(d))

	fixedKey := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.FixedTypeOf(4)})
	assert.False(t, newEqualityRules(fixedKey, p.files.specs, p.Snapshot).canMerge(d), "a fixed key")

	otherSpec := iceberg.NewPartitionSpecID(7)
	b, err := iceberg.NewDataFileBuilder(otherSpec, iceberg.EntryContentData, "old", iceberg.ParquetFile, nil, nil, nil, 1, 1)
	require.NoError(t, err)
	evolved, err := snapshot.New(r.meta, r.entries, []*snapshot.Entry{{File: b.Build()}})
	require.NoError(t, err)
	assert.False(t, newEqualityRules(tbl.Schema(), p.files.specs, evolved).canMerge(d), "rows can move into the partition")

	r.entries = append(r.entries, &snapshot.Entry{File: d.File, Sequence: d.Sequence + 1, PartitionKey: d.PartitionKey})
	assert.Empty(t, r.mergeSizes(MergeOptions{}), "a file is listed twice, and too few others remain")
}

func TestNewMerges_CountsUnmergeableDeletesBeforeRewrite(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(1)
	r.commit(time.Minute)
	for range 200 {
		r.add(iceberg.EntryContentEqDeletes, "0", ".parquet", 1, func(b *iceberg.DataFileBuilder) { b.EqualityFieldIDs([]int{99}) })
	}

	tbl, p := r.plan()
	require.Len(t, p.Groups, 1)
	assert.EqualValues(t, 200, NewMerges(tbl, p, MergeOptions{Rewritten: p.Groups}).EqualityLeft.Files)
}

func TestNewMerges_PredictsMergesAfterRewrite(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(1)
	for range 6 {
		r.commitEquality(1)
		r.ingest(0, 1, 0.001)
	}

	_, p := r.plan()
	assert.Empty(t, r.mergeSizes(MergeOptions{}))
	assert.Equal(t, []int{6}, r.mergeSizes(MergeOptions{Rewritten: p.Groups}))
}

func TestNewMerges_PositionDeletesKeepTheirScope(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(2)
	for range 2 {
		r.addPositions("0", r.entries[0].Path(), 10)
		r.addPositions("0", r.entries[1].Path(), 10)
	}
	assert.Empty(t, r.mergeSizes(MergeOptions{}), "too few files")
	assert.Equal(t, []int{4}, r.mergeSizes(MergeOptions{Eager: true}))

	r.addPositions("0", "", 10)
	r.addPositions("0", "", 10)
	r.addPositions("0", "", 100_000) // It is in another tier.
	assert.Equal(t, []int{2, 4}, r.mergeSizes(MergeOptions{}))
}

func TestNewMerges_TinyDeletesShareOneTier(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(1)
	for _, rows := range []int64{1, 1, 1, 1, 10_000, 200_000} {
		r.addPositions("0", r.entries[0].Path(), rows)
	}
	assert.Equal(t, []int{5}, r.mergeSizes(MergeOptions{}))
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
