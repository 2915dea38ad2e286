package compact_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/step/compact"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// upsertJob writes with the partition spec that the table had when the job started.
type upsertJob struct {
	f       *steptest.Fixture
	started *table.Table
	summary iceberg.Properties
}

// upsert replaces the row with the given ID, which is in partition "a" if it is even and in "b" otherwise.
func (j upsertJob) upsert(id int) {
	t, row := j.f.T, fmt.Sprintf(`[{"id":%d,"s":"%c"}]`, id, 'a'+id%2)
	keys := tabletest.WriteFile(t, j.started, row)
	deletes, err := iceberg.NewDataFileBuilder(j.started.Spec(), iceberg.EntryContentEqDeletes, keys.FilePath(), iceberg.ParquetFile,
		keys.Partition(), nil, nil, keys.Count(), keys.FileSizeBytes())
	require.NoError(t, err)

	tx := j.f.Load().NewTransaction()
	delta := tx.NewRowDelta(j.summary).AddRows(tabletest.WriteFile(t, j.started, row)).AddDeletes(deletes.EqualityFieldIDs([]int{1}).Build())
	require.NoError(t, delta.Commit(t.Context()))
	_, err = tx.Commit(t.Context())
	require.NoError(t, err)
}

// startUpsertJob creates a table with four rows in spec 1.
func startUpsertJob(f *steptest.Fixture) upsertJob {
	f.CreateTable(f.Ident)
	job := upsertJob{f, partitionByS(f), iceberg.Properties{"flink.operator-id": "sink"}}
	for id := range 4 {
		job.upsert(id)
	}
	return job
}

// evolveSpec makes spec 2 the current spec.
func evolveSpec(f *steptest.Fixture) {
	tx := f.Load().NewTransaction()
	require.NoError(f.T, tx.UpdateSpec(true).AddField("id", iceberg.BucketTransform{NumBuckets: 2}, "bucket").Commit())
	_, err := tx.Commit(f.T.Context())
	require.NoError(f.T, err)
}

func requireDataSpecs(f *steptest.Fixture, want ...int) {
	f.T.Helper()
	require.Equal(f.T, want, slices.Compact(slices.Sorted(maps.Values(tabletest.SpecIDsByPath(f.T, f.Load())))))
}

func TestUpsertSpec_FilesStayInTheirSpec(t *testing.T) {
	expireAll := func(f *steptest.Fixture) {
		_, err := f.Apply(maintenance.ExpireOptions{})
		require.NoError(f.T, err)
		require.Len(f.T, f.Load().Metadata().Snapshots(), 1)
	}
	for name, c := range map[string]struct {
		before  func(f *steptest.Fixture) // runs before the partition evolution
		options planner.Options
		tasks   bool
	}{
		"bin-packed": {},
		"sorted":     {options: planner.Options{SortBy: "id DESC"}},
		"batches":    {options: planner.Options{BatchFiles: 4}},
		"tasks":      {tasks: true},
		"deletes were compacted and expired": {before: func(f *steptest.Fixture) {
			for range 2 {
				f.RewriteAll()
				expireAll(f)
			}
		}},
		"deletes were converted and expired": {before: func(f *steptest.Fixture) {
			upsertJob{f: f, started: f.Load()}.upsert(0)
			_, err := f.Apply(steptest.ConvertOptions())
			require.NoError(f.T, err)
			expireAll(f)
		}},
		"only live deletes are left": {before: func(f *steptest.Fixture) {
			tabletest.Append(f.T, f.Load(), `[{"id":8,"s":"a"}]`)
			expireAll(f)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.Verify = true
			job := startUpsertJob(f)
			if c.before != nil {
				c.before(f)
			}
			evolveSpec(f)
			rows := tabletest.Rows(t, f.Load())

			if c.tasks {
				_, err := f.Apply(maintenance.PublishOptions{Results: f.RunTasks(f.Load())})
				require.NoError(t, err)
			} else {
				rep := rewriteAll(f, c.options)
				require.Len(t, rep.Notes, 1)
				require.Contains(t, rep.Notes[0], "files stay in partition spec 1")
			}
			require.Len(t, tabletest.Files(t, f.Load()), 2)

			job.upsert(0)
			job.upsert(1)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			requireDataSpecs(f, 1)
		})
	}
}

func TestUpsertSpec_FilesMoveOnceTheJobIsGone(t *testing.T) {
	restarted := func(f *steptest.Fixture) upsertJob {
		return upsertJob{f, f.Load(), iceberg.Properties{"flink.operator-id": "sink"}}
	}
	for name, c := range map[string]struct {
		then    func(f *steptest.Fixture, old upsertJob)
		options planner.Options
		want    []int
	}{
		"idle for too long": {options: planner.Options{Now: time.Now().Add(31 * 24 * time.Hour)}, want: []int{2}},
		"override":          {options: planner.Options{StreamMaxAge: -1}, want: []int{2}},
		"restarted":         {then: func(f *steptest.Fixture, _ upsertJob) { restarted(f).upsert(8) }, want: []int{2}},
		"jobs interleave": {want: []int{1, 2}, then: func(f *steptest.Fixture, old upsertJob) {
			restarted(f).upsert(8)
			old.upsert(0)
			restarted(f).upsert(8)
		}},
		"writers without IDs": {want: []int{1, 2}, then: func(f *steptest.Fixture, old upsertJob) {
			restarted(f).upsert(8)
			upsertJob{f: f, started: old.started}.upsert(0)
			upsertJob{f: f, started: f.Load()}.upsert(8)
		}},
		"another job uses the new spec": {want: []int{1, 2}, then: func(f *steptest.Fixture, _ upsertJob) {
			upsertJob{f, f.Load(), iceberg.Properties{"flink.operator-id": "other"}}.upsert(8)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{Verify: true})
			job := startUpsertJob(f)
			evolveSpec(f)
			f.RewriteAll()
			if c.then != nil {
				c.then(f, job)
			}

			rows := tabletest.Rows(t, f.Load())
			rewriteAll(f, c.options)
			requireDataSpecs(f, c.want...)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

// The job's first upsert is in another partition, so its deletes apply to none of the group's files.
func TestUpsertSpec_ConcurrentFirstUpsert(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateTable(f.Ident)
	job := upsertJob{f: f, started: partitionByS(f)}
	tabletest.Append(t, tabletest.Append(t, f.Load(), `[{"id":0,"s":"a"}]`), `[{"id":2,"s":"a"}]`)
	evolveSpec(f)
	tasks, err := f.Tasks(maintenance.CompactOptions{RewriteAll: true})
	require.NoError(t, err)
	require.Len(t, tasks, 1)
	results := []maintenance.TaskResult{f.WorkOn(f.Load(), tasks[0])}

	job.upsert(1)
	_, err = f.Apply(maintenance.PublishOptions{Results: results})
	require.Error(t, err)
	job.upsert(0)
	require.Len(t, tabletest.Rows(t, f.Load()), 3)
}

func TestUpsertSpec_FlinkJobWithoutUpdatesYet(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateTable(f.Ident, steptest.WithProps("write.upsert.enabled", "true"))
	tbl := partitionByS(f)
	tx := tbl.NewTransaction()
	files := []iceberg.DataFile{tabletest.WriteFile(t, tbl, `[{"id":0,"s":"a"}]`)}
	require.NoError(t, tx.AddDataFiles(t.Context(), files, iceberg.Properties{"flink.job-id": "job"}))
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)

	evolveSpec(f)
	f.RewriteAll()
	requireDataSpecs(f, 1)
}

// rewriteAll compacts every file with exactly these options of the planner, and requires success.
func rewriteAll(f *steptest.Fixture, plan planner.Options) result.Step {
	f.T.Helper()
	plan.RewriteAll = true
	rep, err := f.Apply(steptest.Tuned(maintenance.CompactOptions{}, func(o *compact.Options) { o.Plan = plan }))
	require.NoError(f.T, err)
	return rep
}
