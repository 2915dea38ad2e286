package maintenance

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/testing/tabletest"
)

// upsertJob writes with the partition spec that the table had when the job started.
type upsertJob struct {
	f       *fixture
	started *table.Table
	summary iceberg.Properties
}

// upsert replaces the row with the given ID, which is in partition "a" if it is even and in "b" otherwise.
func (j upsertJob) upsert(id int) {
	t, row := j.f.t, fmt.Sprintf(`[{"id":%d,"s":"%c"}]`, id, 'a'+id%2)
	keys := tabletest.WriteFile(t, j.started, row)
	deletes, err := iceberg.NewDataFileBuilder(j.started.Spec(), iceberg.EntryContentEqDeletes, keys.FilePath(), iceberg.ParquetFile,
		keys.Partition(), nil, nil, keys.Count(), keys.FileSizeBytes())
	require.NoError(t, err)

	tx := j.f.load().NewTransaction()
	delta := tx.NewRowDelta(j.summary).AddRows(tabletest.WriteFile(t, j.started, row)).AddDeletes(deletes.EqualityFieldIDs([]int{1}).Build())
	require.NoError(t, delta.Commit(t.Context()))
	_, err = tx.Commit(t.Context())
	require.NoError(t, err)
}

// startUpsertJob creates a table with four rows in spec 1.
func (f *fixture) startUpsertJob() upsertJob {
	f.createTable(f.ident)
	job := upsertJob{f, f.partitionByS(), iceberg.Properties{flinkOperatorKey: "sink"}}
	for id := range 4 {
		job.upsert(id)
	}
	return job
}

// evolveSpec makes spec 2 the current spec.
func (f *fixture) evolveSpec() {
	tx := f.load().NewTransaction()
	require.NoError(f.t, tx.UpdateSpec(true).AddField("id", iceberg.BucketTransform{NumBuckets: 2}, "bucket").Commit())
	_, err := tx.Commit(f.t.Context())
	require.NoError(f.t, err)
}

func (f *fixture) requireDataSpecs(want ...int) {
	f.t.Helper()
	require.Equal(f.t, want, slices.Compact(slices.Sorted(maps.Values(tabletest.SpecIDsByPath(f.t, f.load())))))
}

func (f *fixture) rewriteAll(o planner.Options) result.Step {
	f.t.Helper()
	o.RewriteAll = true
	rep, err := f.compact(CompactOptions{Plan: o})
	require.NoError(f.t, err)
	return rep
}

func TestUpsertSpec_FilesStayInTheirSpec(t *testing.T) {
	expireAll := func(f *fixture) {
		_, err := f.expire(ExpireOptions{})
		require.NoError(f.t, err)
		require.Len(f.t, f.load().Metadata().Snapshots(), 1)
	}
	for name, c := range map[string]struct {
		before  func(f *fixture) // runs before the partition evolution
		options planner.Options
		engine  string
		tasks   bool
	}{
		"splice engine":  {},
		"general engine": {engine: engine.EngineGeneral},
		"sorted":         {options: planner.Options{SortBy: "id DESC"}},
		"batches":        {options: planner.Options{BatchFiles: 4}},
		"tasks":          {tasks: true},
		"deletes were compacted and expired": {before: func(f *fixture) {
			for range 2 {
				f.rewriteAll(planner.Options{})
				expireAll(f)
			}
		}},
		"deletes were converted and expired": {before: func(f *fixture) {
			upsertJob{f: f, started: f.load()}.upsert(0)
			_, err := f.compact(convertOptions())
			require.NoError(f.t, err)
			expireAll(f)
		}},
		"only live deletes are left": {before: func(f *fixture) {
			tabletest.Append(f.t, f.load(), `[{"id":8,"s":"a"}]`)
			expireAll(f)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			f.maintainer.Rewriter = engine.New(engine.Options{Engine: c.engine, Verify: true})
			job := f.startUpsertJob()
			if c.before != nil {
				c.before(f)
			}
			f.evolveSpec()
			rows := tabletest.Rows(t, f.load())

			if c.tasks {
				_, err := f.maintainer.Publish(t.Context(), f.load(), f.runTasks(f.load()))
				require.NoError(t, err)
			} else {
				rep := f.rewriteAll(c.options)
				require.Len(t, rep.Notes, 1)
				require.Contains(t, rep.Notes[0], "files stay in partition spec 1")
			}
			require.Len(t, tabletest.Files(t, f.load()), 2)

			job.upsert(0)
			job.upsert(1)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
			f.requireDataSpecs(1)
		})
	}
}

func TestUpsertSpec_FilesMoveOnceTheJobIsGone(t *testing.T) {
	restarted := func(f *fixture) upsertJob {
		return upsertJob{f, f.load(), iceberg.Properties{flinkOperatorKey: "sink"}}
	}
	for name, c := range map[string]struct {
		then    func(f *fixture, old upsertJob)
		options planner.Options
		want    []int
	}{
		"idle for too long": {options: planner.Options{Now: time.Now().Add(31 * day)}, want: []int{2}},
		"override":          {options: planner.Options{StreamMaxAge: -1}, want: []int{2}},
		"restarted":         {then: func(f *fixture, _ upsertJob) { restarted(f).upsert(8) }, want: []int{2}},
		"jobs interleave": {want: []int{1, 2}, then: func(f *fixture, old upsertJob) {
			restarted(f).upsert(8)
			old.upsert(0)
			restarted(f).upsert(8)
		}},
		"writers without IDs": {want: []int{1, 2}, then: func(f *fixture, old upsertJob) {
			restarted(f).upsert(8)
			upsertJob{f: f, started: old.started}.upsert(0)
			upsertJob{f: f, started: f.load()}.upsert(8)
		}},
		"another job uses the new spec": {want: []int{1, 2}, then: func(f *fixture, _ upsertJob) {
			upsertJob{f, f.load(), iceberg.Properties{flinkOperatorKey: "other"}}.upsert(8)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{verify: true})
			job := f.startUpsertJob()
			f.evolveSpec()
			f.rewriteAll(planner.Options{})
			if c.then != nil {
				c.then(f, job)
			}

			rows := tabletest.Rows(t, f.load())
			f.rewriteAll(c.options)
			f.requireDataSpecs(c.want...)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		})
	}
}

// The job's first upsert is in another partition, so its deletes apply to none of the group's files.
func TestUpsertSpec_ConcurrentFirstUpsert(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createTable(f.ident)
	job := upsertJob{f: f, started: f.partitionByS()}
	tabletest.Append(t, tabletest.Append(t, f.load(), `[{"id":0,"s":"a"}]`), `[{"id":2,"s":"a"}]`)
	f.evolveSpec()
	results := f.runTasks(f.load())
	require.Len(t, results, 1)

	job.upsert(1)
	_, err := f.maintainer.Publish(t.Context(), f.load(), results)
	require.Error(t, err)
	job.upsert(0)
	require.Len(t, tabletest.Rows(t, f.load()), 3)
}

func TestUpsertSpec_FlinkJobWithoutUpdatesYet(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createTable(f.ident, withProps("write.upsert.enabled", "true"))
	tbl := f.partitionByS()
	tx := tbl.NewTransaction()
	files := []iceberg.DataFile{tabletest.WriteFile(t, tbl, `[{"id":0,"s":"a"}]`)}
	require.NoError(t, tx.AddDataFiles(t.Context(), files, iceberg.Properties{flinkJobKey: "job"}))
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)

	f.evolveSpec()
	f.rewriteAll(planner.Options{})
	f.requireDataSpecs(1)
}
