package compact_test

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
	"compactor/internal/step/compact"
	"compactor/internal/step/distributed"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// randomTable writes a history that depends only on its seed. File n holds the IDs 4n to 4n+3, and each
// kind of delete targets another of them.
type randomTable struct {
	*steptest.Fixture

	random *rand.Rand
	values []string // column s, by file
	first  int      // the oldest file that deletes may target
}

func newRandomTable(t *testing.T, seed int) *randomTable {
	t.Helper()
	r := &randomTable{Fixture: steptest.New(t, steptest.Options{}), random: rand.New(rand.NewPCG(uint64(seed), 0))}
	version := 2 + seed%2
	r.CreateTable(r.Ident, steptest.WithProps(table.PropertyFormatVersion, strconv.Itoa(version)))

	r.appendFiles(5 + r.random.IntN(4))
	if version == 2 {
		tabletest.CommitSharedPositionDelete(t, r.Load(), []int64{0, 8, 16})
	}
	r.deletePosition()
	r.deleteKey()

	if seed%3 > 0 {
		partitionByS(r.Fixture)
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
	tbl := r.Load()
	var files []iceberg.DataFile
	for range n {
		id, s := 4*len(r.values), string("aaabc"[r.random.IntN(5)])
		r.values = append(r.values, s)
		files = append(files, tabletest.WriteFile(r.T, tbl,
			fmt.Sprintf(`[{"id":%d,"s":%q},{"id":%d,"s":%q},{"id":%d,"s":%q},{"id":%d,"s":%q}]`, id, s, id+1, s, id+2, s, id+3, s)))
	}

	tx := tbl.NewTransaction()
	require.NoError(r.T, tx.NewRowDelta(nil).AddRows(files...).Commit(r.T.Context()))
	_, err := tx.Commit(r.T.Context())
	require.NoError(r.T, err)
}

func (r *randomTable) pickFile() int { return r.first + r.random.IntN(len(r.values)-r.first) }

func (r *randomTable) deletePosition() {
	tabletest.DeleteWhere(r.T, r.Load(), iceberg.EqualTo(iceberg.Reference("id"), int64(4*r.pickFile()+1)))
}

func (r *randomTable) deleteKey() {
	tbl, file := r.Load(), r.pickFile()
	tabletest.CommitEqualityDelete(r.T, tbl, tabletest.WriteFile(r.T, tbl, fmt.Sprintf(`[{"id":%d,"s":%q}]`, 4*file+2, r.values[file])))
}

// compactWhileWriting lets another writer commit just before each of the first commit attempts.
func (r *randomTable) compactWhileWriting(o maintenance.Step) {
	writes := []func(){r.deletePosition, r.deleteKey, func() { r.appendFiles(1) }}
	r.Catalog.BeforeCommit = func() {
		if len(writes) > 0 {
			writes[0]()
			writes = writes[1:]
		}
	}

	_, err := r.Apply(o)
	require.NoError(r.T, err)
	require.Empty(r.T, writes)
}

func TestBatches_MatchOnePlan(t *testing.T) {
	testenv.Integration(t)
	for seed := range 6 {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			whole, batched := newRandomTable(t, seed), newRandomTable(t, seed)
			o := maintenance.CompactOptions{RewriteDeletes: new(seed >= 3)}
			whole.compactWhileWriting(steptest.InBatches(0, o))
			batched.compactWhileWriting(steptest.InBatches(3+seed, o))

			require.Equal(t, tabletest.Rows(t, whole.Load()), tabletest.Rows(t, batched.Load()))
			rep, err := batched.Apply(o)
			require.NoError(t, err)
			require.Equal(t, outcome.NothingToDo, rep.Status)
		})
	}
}

func TestBatches_KeepDeletesThatOtherBatchesNeed(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident), 8, 3)
	tbl = tabletest.CommitSharedPositionDelete(t, tbl, []int64{0, 21})
	tbl = tabletest.CommitEqualityDelete(t, tbl, tabletest.WriteFile(t, tbl, `[{"id":1},{"id":22}]`))
	rows, o := tabletest.Rows(t, tbl), steptest.BatchOptions(4)

	f.Commit.MaxRounds = 1
	rep, err := f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, 3, rep.Rewritten.FilesIn)
	require.Equal(t, 7, rep.FilesLeft, "the second batch, and the files that were not planned")
	require.Len(t, tabletest.DeleteFilePaths(t, f.Load()), 2)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))

	f.Commit.MaxRounds = 0
	_, err = f.Apply(steptest.BatchOptions(4))
	require.NoError(t, err)
	require.Empty(t, tabletest.DeleteFilePaths(t, f.Load()))
	require.Len(t, tabletest.Files(t, f.Load()), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestBatches_SkipDuplicateInAnotherBatch(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	duplicate := steptest.CurrentFiles(t, f.CreateWithFiles(1))[0]
	tx := tabletest.AppendFiles(t, f.Load(), 6, 3).NewTransaction()
	require.NoError(t, tx.NewRowDelta(nil).AddRows(duplicate).Commit(t.Context()))
	tbl, err := tx.Commit(t.Context())
	require.NoError(t, err)
	rows := tabletest.Rows(t, tbl)

	f.Commit.Memory = 2 // Too little for the check of the metadata, which would stop the step.
	_, err = f.Apply(steptest.BatchOptions(4))
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Equal(t, 2, strings.Count(fmt.Sprint(tabletest.Files(t, f.Load())), duplicate.FilePath()))
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestBatches_DryRunCoversAllBatches(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tabletest.AppendFiles(t, f.CreateTable(f.Ident), 9, 3)

	for _, c := range []struct {
		where                   string
		maxFiles, groups, files int
	}{{groups: 3, files: 9}, {where: "id >= 12", groups: 2, files: 5}, {maxFiles: 5, groups: 2, files: 5}} {
		o := steptest.DryRun(steptest.InBatches(3, maintenance.CompactOptions{Where: c.where, MaxFiles: c.maxFiles}), true)
		rep, err := f.Apply(o)
		require.NoError(t, err)
		require.Equal(t, 9, rep.Before.Files)
		require.Equal(t, c.groups, rep.Plan.Total.Groups)
		require.Equal(t, c.files, rep.Plan.Total.Files)
	}
}

func TestBatches_ReadEachManifestOnce(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(9)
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
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(9)
	tasks, err := f.From(tbl).Tasks(steptest.BatchOptions(3))
	require.NoError(t, err)
	var results []distributed.TaskResult
	require.NoError(t, f.From(tbl).Work(tasks, func(r distributed.TaskResult) error {
		results = append(results, r)
		return nil
	}))
	rows := tabletest.Rows(t, tabletest.CommitSharedPositionDelete(t, f.Load(), []int64{0, 7, 14, 21}))

	for _, want := range []outcome.Status{outcome.Done, outcome.NothingToDo} {
		rep, err := f.Apply(maintenance.PublishOptions{Results: results})
		require.NoError(t, err)
		require.Equal(t, want, rep.Status)
		require.Equal(t, 3, f.Catalog.Commits)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	}
}

// Publish plans each batch on the old snapshot after refreshing the previous batch on the newest.
func TestBatches_LaterWritesDoNotChangePlan(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	base, o := f.CreateWithFiles(6), planner.Options{MinInputFiles: 2, BatchFiles: 3}
	o.MinPartitionIdle, o.Now = time.Hour, time.UnixMilli(base.CurrentSnapshot().TimestampMs).Add(time.Hour)
	batches := tableplan.NewBatches(o, t.TempDir())
	defer func() { require.NoError(t, batches.Close()) }()

	for range 2 {
		p, err := batches.Next(t.Context(), base)
		require.NoError(t, err)
		require.Len(t, p.Groups, 1)

		_, err = tableplan.Refresh(t.Context(), tabletest.AppendFiles(t, f.Load(), 2, 1), p)
		require.NoError(t, err)
	}
}

// partitionByS adds an identity partition field for column s.
func partitionByS(f *steptest.Fixture) *table.Table {
	tx := f.Load().NewTransaction()
	require.NoError(f.T, tx.UpdateSpec(true).AddField("s", iceberg.IdentityTransform{}, "s").Commit())
	_, err := tx.Commit(f.T.Context())
	require.NoError(f.T, err)
	return f.Load()
}

// createTwoPartitions creates a table with a manifest per file. Partition a has the IDs 0 to 5, and b has 6 to 11.
func createTwoPartitions(f *steptest.Fixture) *table.Table {
	f.CreateTable(f.Ident)
	tbl := partitionByS(f)
	for i, s := range "aaabbb" {
		tbl = tabletest.Append(f.T, tbl, fmt.Sprintf(`[{"id":%d,"s":"%c"},{"id":%d,"s":"%c"}]`, 2*i, s, 2*i+1, s))
	}
	return f.Load()
}

func TestBatches_WhereDoesNotReadOtherPartitions(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := createTwoPartitions(f)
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

	o := steptest.InBatches(5, maintenance.CompactOptions{Where: "s = 'a'"})
	rep, err := f.Apply(o)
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
			f := steptest.New(t, steptest.Options{})
			tbl := createTwoPartitions(f)
			for _, id := range []int64{0, 6} {
				tbl = tabletest.DeleteWhere(t, tbl, iceberg.EqualTo(iceberg.Reference("id"), id))
			}
			rows := tabletest.Rows(t, tabletest.CommitEqualityDelete(t, tbl, tabletest.WriteFile(t, tbl, c.key)))

			o := steptest.InBatches(5, maintenance.CompactOptions{Where: "s = 'a'"})
			rep, err := f.Apply(o)
			require.NoError(t, err)
			require.Equal(t, c.pruned, rep.Before.PrunedFiles)
			require.Len(t, tabletest.DeleteFilePaths(t, f.Load()), c.deletesLeft)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

func TestBatches_SkipFilesWithCrossPartitionDeletes(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tabletest.AppendFiles(t, f.CreateTable(f.Ident), 6, 3)
	// iceberg-go writes the delete file with the new spec.
	tx := f.Load().NewTransaction()
	require.NoError(t, tx.UpdateSpec(true).AddField("id", iceberg.BucketTransform{NumBuckets: 2}, "b").Commit())
	tbl, err := tx.Commit(t.Context())
	require.NoError(t, err)
	tbl = tabletest.DeleteWhere(t, tbl, iceberg.IsIn(iceberg.Reference("id"), int64(1), int64(16)))
	deletes, rows := tabletest.DeleteFilePaths(t, tbl), tabletest.Rows(t, tbl)
	require.Len(t, deletes, 1)

	o := steptest.InBatches(3, maintenance.CompactOptions{RewriteAll: true, RewriteDeletes: new(true)})
	_, err = f.Apply(o)
	require.ErrorIs(t, err, outcome.ErrPartial)

	bySpec := make(map[int]int)
	for _, spec := range tabletest.SpecIDsByPath(t, f.Load()) {
		bySpec[spec]++
	}
	require.Equal(t, 2, bySpec[0], "only the files that the delete references keep the old spec")
	require.Equal(t, deletes, tabletest.DeleteFilePaths(t, f.Load()))
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestBatches_DryRunCountsGroupsThatItDoesNotList(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(6)
	batches := tableplan.NewBatches(planner.Options{MinInputFiles: 2, BatchFiles: 3}, t.TempDir())
	defer func() { require.NoError(t, batches.Close()) }()

	var rep result.Plan
	rep.Total.Files = compact.MaxListedFiles - 1
	for batches.More() {
		p, err := batches.Next(t.Context(), tbl)
		require.NoError(t, err)
		compact.AddGroups(&rep, tbl, p)
	}
	require.Len(t, rep.Groups, 1)
	require.Equal(t, 2, rep.Total.Groups)
	require.Equal(t, compact.MaxListedFiles+5, rep.Total.Files)
}
