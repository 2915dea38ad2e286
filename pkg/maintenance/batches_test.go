package maintenance

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func batchOptions(files int) CompactOptions {
	return CompactOptions{Plan: planner.Options{MinInputFiles: 2, BatchFiles: files}}
}

// randomTable writes a history that depends only on its seed. File n holds the IDs 4n to 4n+3, and each
// kind of delete targets another of them.
type randomTable struct {
	*fixture

	random *rand.Rand
	values []string // column s, by file
	first  int      // the oldest file that deletes may target
}

func newRandomTable(t *testing.T, seed int) *randomTable {
	t.Helper()
	r := &randomTable{fixture: newFixture(t, fixtureOptions{}), random: rand.New(rand.NewPCG(uint64(seed), 0))}
	version := 2 + seed%2
	r.createTable(r.ident, withProps(table.PropertyFormatVersion, strconv.Itoa(version)))

	r.appendFiles(5 + r.random.IntN(4))
	if version == 2 {
		tabletest.CommitSharedPositionDelete(t, r.load(), []int64{0, 8, 16})
	}
	r.deletePosition()
	r.deleteKey()

	if seed%3 > 0 {
		r.partitionByS()
	}
	r.first = len(r.values)
	r.appendFiles(6 + r.random.IntN(4))
	r.deletePosition()
	r.deleteKey()

	r.first = len(r.values)
	r.appendFiles(3)
	return r
}

func (r *randomTable) appendFiles(n int) {
	tbl := r.load()
	var files []iceberg.DataFile
	for range n {
		id, s := 4*len(r.values), string("aaabc"[r.random.IntN(5)])
		r.values = append(r.values, s)
		files = append(files, tabletest.WriteFile(r.t, tbl,
			fmt.Sprintf(`[{"id":%d,"s":%q},{"id":%d,"s":%q},{"id":%d,"s":%q},{"id":%d,"s":%q}]`, id, s, id+1, s, id+2, s, id+3, s)))
	}

	tx := tbl.NewTransaction()
	require.NoError(r.t, tx.NewRowDelta(nil).AddRows(files...).Commit(r.t.Context()))
	_, err := tx.Commit(r.t.Context())
	require.NoError(r.t, err)
}

func (r *randomTable) pickFile() int { return r.first + r.random.IntN(len(r.values)-r.first) }

func (r *randomTable) deletePosition() {
	tabletest.DeleteWhere(r.t, r.load(), iceberg.EqualTo(iceberg.Reference("id"), int64(4*r.pickFile()+1)))
}

func (r *randomTable) deleteKey() {
	tbl, file := r.load(), r.pickFile()
	tabletest.CommitEqualityDelete(r.t, tbl, tabletest.WriteFile(r.t, tbl, fmt.Sprintf(`[{"id":%d,"s":%q}]`, 4*file+2, r.values[file])))
}

// compactWhileWriting lets another writer commit just before each of the first commit attempts.
func (r *randomTable) compactWhileWriting(o CompactOptions) {
	writes := []func(){r.deletePosition, r.deleteKey, func() { r.appendFiles(1) }}
	r.cat.beforeCommit = func() {
		if len(writes) > 0 {
			writes[0]()
			writes = writes[1:]
		}
	}

	_, err := r.compact(o)
	require.NoError(r.t, err)
	require.Empty(r.t, writes)
}

func TestBatches_MatchOnePlan(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range 6 {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			whole, batched := newRandomTable(t, seed), newRandomTable(t, seed)
			o := batchOptions(0)
			o.RewriteDeletes = seed >= 3
			whole.compactWhileWriting(o)
			o.Plan.BatchFiles = 3 + seed
			batched.compactWhileWriting(o)

			require.Equal(t, tabletest.Rows(t, whole.load()), tabletest.Rows(t, batched.load()))
			rep, err := batched.compact(o)
			require.NoError(t, err)
			require.Equal(t, outcome.NothingToDo, rep.Status)
		})
	}
}

func TestBatches_KeepDeletesThatOtherBatchesNeed(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := tabletest.AppendFiles(t, f.createTable(f.ident), 8, 3)
	tbl = tabletest.CommitSharedPositionDelete(t, tbl, []int64{0, 21})
	tbl = tabletest.CommitEqualityDelete(t, tbl, tabletest.WriteFile(t, tbl, `[{"id":1},{"id":22}]`))
	rows, o := tabletest.Rows(t, tbl), batchOptions(4)

	o.MaxRounds = 1
	rep, err := f.compact(o)
	require.NoError(t, err)
	require.Equal(t, 3, rep.Rewritten.FilesIn)
	require.Equal(t, 7, rep.FilesLeft, "the second batch, and the files that were not planned")
	require.Len(t, tabletest.DeleteFilePaths(t, f.load()), 2)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	_, err = f.compact(batchOptions(4))
	require.NoError(t, err)
	require.Empty(t, tabletest.DeleteFilePaths(t, f.load()))
	require.Len(t, tabletest.Files(t, f.load()), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

func TestBatches_SkipDuplicateInAnotherBatch(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	duplicate := currentFiles(t, f.createWithFiles(1))[0]
	tx := tabletest.AppendFiles(t, f.load(), 6, 3).NewTransaction()
	require.NoError(t, tx.NewRowDelta(nil).AddRows(duplicate).Commit(t.Context()))
	tbl, err := tx.Commit(t.Context())
	require.NoError(t, err)
	rows := tabletest.Rows(t, tbl)

	_, err = f.compact(batchOptions(4))
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Equal(t, 2, strings.Count(fmt.Sprint(tabletest.Files(t, f.load())), duplicate.FilePath()))
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

func TestBatches_DryRunCoversAllBatches(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tabletest.AppendFiles(t, f.createTable(f.ident), 9, 3)

	for _, c := range []struct {
		where                   string
		maxFiles, groups, files int
	}{{groups: 3, files: 9}, {where: "id >= 12", groups: 2, files: 5}, {maxFiles: 5, groups: 2, files: 5}} {
		o := batchOptions(3)
		o.DryRun, o.Plan.Where, o.Plan.MaxFiles = true, c.where, c.maxFiles
		rep, err := f.compact(o)
		require.NoError(t, err)
		require.Equal(t, 9, rep.Before.Files)
		require.Equal(t, c.groups, rep.Plan.Total.Groups)
		require.Equal(t, c.files, rep.Plan.Total.Files)
	}
}

func TestBatches_ReadEachManifestOnce(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(9)
	batches := tableplan.NewBatches(planner.Options{MinInputFiles: 2, BatchFiles: 3, SortBy: "id"}, t.TempDir())
	defer func() { require.NoError(t, batches.Close()) }()

	for i := range 3 {
		p, err := batches.Next(t.Context(), tbl)
		require.NoError(t, err)
		require.Len(t, p.Snapshot.Data, 3)
		require.Len(t, p.Groups, 1)
		require.Equal(t, i < 2, batches.More())

		_, manifests, err := manifest.OpenSnapshot(t.Context(), tbl, tbl.CurrentSnapshot())
		require.NoError(t, err)
		require.NoError(t, os.RemoveAll(strings.TrimPrefix(manifests[0].FilePath(), "file://")))
	}
}

func TestBatches_PublishCommitsEachBatchOnce(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(9)
	tasks, err := f.maintainer.Tasks(t.Context(), tbl, batchOptions(3))
	require.NoError(t, err)
	var results []TaskResult
	require.NoError(t, f.maintainer.Work(t.Context(), tbl, tasks, 1, func(r TaskResult) error {
		results = append(results, r)
		return nil
	}))
	rows := tabletest.Rows(t, tabletest.CommitSharedPositionDelete(t, f.load(), []int64{0, 7, 14, 21}))

	for _, want := range []outcome.Status{outcome.Done, outcome.NothingToDo} {
		rep, err := f.maintainer.Publish(t.Context(), f.load(), results)
		require.NoError(t, err)
		require.Equal(t, want, rep.Status)
		require.Equal(t, 3, f.cat.commits)
		require.Equal(t, rows, tabletest.Rows(t, f.load()))
	}
}

// Publish plans each batch on the old snapshot after refreshing the previous batch on the newest.
func TestBatches_LaterWritesDoNotChangePlan(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	base, o := f.createWithFiles(6), batchOptions(3).Plan
	o.MinPartitionIdle, o.Now = time.Hour, time.UnixMilli(base.CurrentSnapshot().TimestampMs).Add(time.Hour)
	batches := tableplan.NewBatches(o, t.TempDir())
	defer func() { require.NoError(t, batches.Close()) }()

	for range 2 {
		p, err := batches.Next(t.Context(), base)
		require.NoError(t, err)
		require.Len(t, p.Groups, 1)

		_, err = tableplan.Refresh(t.Context(), tabletest.AppendFiles(t, f.load(), 2, 1), p)
		require.NoError(t, err)
	}
}

// partitionByS adds an identity partition field for column s.
func (f *fixture) partitionByS() *table.Table {
	tx := f.load().NewTransaction()
	require.NoError(f.t, tx.UpdateSpec(true).AddField("s", iceberg.IdentityTransform{}, "s").Commit())
	_, err := tx.Commit(f.t.Context())
	require.NoError(f.t, err)
	return f.load()
}

// createTwoPartitions creates a table with a manifest per file. Partition a has the IDs 0 to 5, and b has 6 to 11.
func (f *fixture) createTwoPartitions() *table.Table {
	f.createTable(f.ident)
	tbl := f.partitionByS()
	for i, s := range "aaabbb" {
		tbl = tabletest.Append(f.t, tbl, fmt.Sprintf(`[{"id":%d,"s":"%c"},{"id":%d,"s":"%c"}]`, 2*i, s, 2*i+1, s))
	}
	return f.load()
}

func TestBatches_WhereDoesNotReadOtherPartitions(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createTwoPartitions()
	_, manifests, err := manifest.OpenSnapshot(t.Context(), tbl, tbl.CurrentSnapshot())
	require.NoError(t, err)
	condition := iceberg.EqualTo(iceberg.Reference("s"), "a")
	for _, m := range manifests {
		if string(*m.Partitions()[0].LowerBound) == "b" {
			require.NoError(t, os.Remove(strings.TrimPrefix(m.FilePath(), "file://")))
		}
	}

	matching, err := filter.MatchingManifests(t.Context(), tbl, condition, manifests)
	require.NoError(t, err)
	require.Len(t, matching, 3)

	o := batchOptions(5)
	o.Plan.Where = "s = 'a'"
	rep, err := f.compact(o)
	require.NoError(t, err)
	require.Equal(t, 3, rep.Rewritten.FilesIn)
	require.Equal(t, 3, rep.Before.PrunedFiles)
	require.Nil(t, rep.SmallFilesLeft)
}

func TestBatches_WhereRemovesOnlyDeletesOfMatchingFiles(t *testing.T) {
	for name, c := range map[string]struct {
		key                 string
		pruned, deletesLeft int
	}{
		"equality delete in the other partition":    {key: `[{"id":8,"s":"b"}]`, pruned: 3, deletesLeft: 2},
		"equality delete in the matching partition": {key: `[{"id":2,"s":"a"}]`, deletesLeft: 1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			tbl := f.createTwoPartitions()
			for _, id := range []int64{0, 6} {
				tbl = tabletest.DeleteWhere(t, tbl, iceberg.EqualTo(iceberg.Reference("id"), id))
			}
			rows := tabletest.Rows(t, tabletest.CommitEqualityDelete(t, tbl, tabletest.WriteFile(t, tbl, c.key)))

			o := batchOptions(5)
			o.Plan.Where = "s = 'a'"
			rep, err := f.compact(o)
			require.NoError(t, err)
			require.Equal(t, c.pruned, rep.Before.PrunedFiles)
			require.Len(t, tabletest.DeleteFilePaths(t, f.load()), c.deletesLeft)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		})
	}
}

func TestBatches_SkipFilesWithCrossPartitionDeletes(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tabletest.AppendFiles(t, f.createTable(f.ident), 6, 3)
	// iceberg-go writes the delete file with the new spec.
	tx := f.load().NewTransaction()
	require.NoError(t, tx.UpdateSpec(true).AddField("id", iceberg.BucketTransform{NumBuckets: 2}, "b").Commit())
	tbl, err := tx.Commit(t.Context())
	require.NoError(t, err)
	tbl = tabletest.DeleteWhere(t, tbl, iceberg.IsIn(iceberg.Reference("id"), int64(1), int64(16)))
	deletes, rows := tabletest.DeleteFilePaths(t, tbl), tabletest.Rows(t, tbl)
	require.Len(t, deletes, 1)

	o := batchOptions(3)
	o.RewriteDeletes = true
	_, err = f.compact(o)
	require.ErrorIs(t, err, outcome.ErrPartial)

	bySpec := make(map[int]int)
	for _, spec := range tabletest.SpecIDsByPath(t, f.load()) {
		bySpec[spec]++
	}
	require.Equal(t, 2, bySpec[0], "only the files that the delete references keep the old spec")
	require.Equal(t, deletes, tabletest.DeleteFilePaths(t, f.load()))
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

func TestBatches_DryRunCountsGroupsThatItDoesNotList(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(6)
	batches := tableplan.NewBatches(batchOptions(3).Plan, t.TempDir())
	defer func() { require.NoError(t, batches.Close()) }()

	var rep result.Plan
	rep.Total.Files = maxListedFiles - 1
	for batches.More() {
		p, err := batches.Next(t.Context(), tbl)
		require.NoError(t, err)
		addGroups(&rep, p)
	}
	require.Len(t, rep.Groups, 1)
	require.Equal(t, 2, rep.Total.Groups)
	require.Equal(t, maxListedFiles+5, rep.Total.Files)
}
