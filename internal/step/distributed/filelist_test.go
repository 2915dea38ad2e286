package distributed_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/step/distributed"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

func storedFileLists(f *steptest.Fixture) []string {
	return slices.DeleteFunc(f.Files(), func(path string) bool { return !strings.Contains(path, "compactor-task-") })
}

// planOneTask returns the only task of tbl and the group in its file list.
func planOneTask(f *steptest.Fixture, tbl *table.Table) (distributed.Task, planner.Group, distributed.FileLists) {
	f.T.Helper()
	tasks, err := f.From(tbl).Tasks(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(f.T, err)
	require.Len(f.T, tasks, 1)

	lists, err := distributed.OpenFileLists(f.T.Context(), tbl)
	require.NoError(f.T, err)
	g, err := lists.Read(tbl, tasks[0])
	require.NoError(f.T, err)
	return tasks[0], g, lists
}

// loadWithFaults loads the table with storage that passes every call to inject.
func loadWithFaults(f *steptest.Fixture, inject func(storetest.Call) storetest.Fault) *table.Table {
	f.T.Helper()
	tbl, err := f.OpenCatalog(storetest.New(inject).Wrap).LoadTable(f.T.Context(), f.Ident)
	require.NoError(f.T, err)
	return tbl
}

func TestWork_ReadsNoManifests(t *testing.T) {
	for name, create := range map[string]func(*steptest.Fixture){
		"position deletes": (*steptest.Fixture).CreateWithPositionDeletes,
		"equality deletes": func(f *steptest.Fixture) {
			tbl := f.CreateWithFiles(3)
			tabletest.CommitEqualityDelete(f.T, tbl, tabletest.WriteFile(f.T, tbl, tabletest.SequentialRows(2, 2)))
		},
		"day partitions": func(f *steptest.Fixture) { // A commit samples the manifests of such a table.
			schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "ts", Type: iceberg.PrimitiveTypes.Timestamp})
			spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "day", Transform: iceberg.DayTransform{}})
			tabletest.Create(storetest.Context(f.T.Context(), f.Catalog.Store()), f.T, f.Catalog.Client(), f.Ident, schema, icebergcatalog.WithPartitionSpec(&spec))
			for range 2 {
				tabletest.Append(f.T, f.Load(), `[{"ts":"2024-01-02T03:04:05"}]`)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{Verify: true})
			create(f)
			tbl := f.Load()
			rows := tabletest.Rows(t, tbl)
			task, _, lists := planOneTask(f, tbl)

			result := f.WorkOn(loadWithFaults(f, func(c storetest.Call) storetest.Fault {
				if c.Op == storetest.Open && strings.HasSuffix(c.Path, ".avro") && c.Path != lists.Path(task) {
					t.Errorf("the worker opened %s", c.Path)
				}
				return storetest.Fault{}
			}), task)
			require.Empty(t, result.Error)

			_, err := f.From(tbl).Apply(maintenance.PublishOptions{Results: []distributed.TaskResult{result}})
			require.NoError(t, err)
			require.Len(t, tabletest.Files(t, f.Load()), 1)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			require.Empty(t, storedFileLists(f))
		})
	}
}

func withPathAndCount(t *testing.T, tbl *table.Table, f snapshot.File, path string, count int64) snapshot.File {
	t.Helper()
	b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentData, path, iceberg.ParquetFile, nil, nil, nil, count, f.Data.FileSizeBytes())
	require.NoError(t, err)
	f.Data = b.Build()
	f.Entry = snapshot.NewEntry(tbl, f.Data, f.SequenceNumber)
	return f
}

// A worker rejects a list that differs from its task. If both were forged, Publish rejects the result.
func TestFileList_ForgeryIsRejected(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithPositionDeletes()
	tbl := f.Load()
	foreign := tabletest.WriteFile(t, tbl, tabletest.SequentialRows(100, 3)).FilePath()

	for name, forge := range map[string]func(g *planner.Group){
		"missing delete": func(g *planner.Group) { g.Files[0].Applied = snapshot.Applied{} },
		"missing file":   func(g *planner.Group) { g.Files = g.Files[1:] },
		"other order":    func(g *planner.Group) { slices.Reverse(g.Files) },
		"wrong count": func(g *planner.Group) {
			g.Files[0] = withPathAndCount(t, tbl, g.Files[0], g.Files[0].Data.FilePath(), 4)
		},
		"foreign path": func(g *planner.Group) { g.Files[0] = withPathAndCount(t, tbl, g.Files[0], foreign, 3) },
	} {
		task, g, lists := planOneTask(f, tbl)
		forge(&g)
		list, _, err := distributed.EncodeFileList(g)
		require.NoError(t, err)
		require.NoError(t, lists.Write(task, list))
		require.Contains(t, f.WorkOn(tbl, task).Error, "was modified after", name)

		forged := []distributed.Task{task}
		require.NoError(t, distributed.WriteFileLists(t.Context(), tbl, forged, []planner.Group{g}))
		_, err = f.From(tbl).Apply(maintenance.PublishOptions{Results: []distributed.TaskResult{f.WorkOn(tbl, forged[0])}})
		require.ErrorContains(t, err, "does not match the plan", name)
	}
	require.Zero(t, f.Catalog.Commits)
}

func TestWork_RejectsModifiedTask(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	tbl := loadWithFaults(f, func(c storetest.Call) storetest.Fault {
		if strings.Contains(c.Path, "elsewhere") {
			t.Errorf("the worker accessed %s", c.Path)
		}
		return storetest.Fault{}
	})
	task, _, _ := planOneTask(f, tbl)
	before := f.Files()

	for name, modify := range map[string]func(*distributed.Task){
		"options": func(task *distributed.Task) { task.Plan.SortBy = "id" },
		"digest":  func(task *distributed.Task) { task.Digest = "../../elsewhere" },
		"metadata": func(task *distributed.Task) {
			task.Metadata = tbl.Location() + "/metadata/../../elsewhere/1.metadata.json"
		},
	} {
		modified := task
		modify(&modified)
		require.Contains(t, f.WorkOn(tbl, modified).Error, "has no file list", name)
	}

	list := storedFileLists(f)[0]
	info, err := os.Stat(list)
	require.NoError(t, err)
	require.NoError(t, os.Truncate(list, info.Size()/2))
	require.Contains(t, f.WorkOn(tbl, task).Error, filepath.Base(list))
	require.Equal(t, before, f.Files())
}

func TestFileList_KeepsMessagesSmall(t *testing.T) {
	testenv.SkipIfShort(t)
	const files = 50_000
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	task, g, lists := planOneTask(f, tbl)
	for i := len(g.Files); i < files; i++ {
		g.Files = append(g.Files, withPathAndCount(t, tbl, g.Files[0], fmt.Sprintf("s3://b/%d.parquet", i), 3))
	}

	tasks := []distributed.Task{task}
	require.NoError(t, distributed.WriteFileLists(t.Context(), tbl, tasks, []planner.Group{g}))
	read, err := lists.Read(tbl, tasks[0])
	require.NoError(t, err)
	require.EqualValues(t, 3*files, read.Rows)

	rewritten, _ := read.WithFiles(read.Files[7:9])
	result := distributed.TaskResult{Task: tasks[0], SkippedFiles: distributed.SkippedFiles(read, rewritten)}
	require.Equal(t, rewritten.Files, result.RewrittenPart(read).Files)
	encoded, err := json.Marshal(result)
	require.NoError(t, err)
	require.Less(t, len(encoded), 10<<10)
}

func TestFileList_RemovedWhenRunEnds(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl, o := f.CreateWithFiles(2), maintenance.CompactOptions{MinInputFiles: 2}

	_, err := f.From(loadWithFaults(f, func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Close {
			return storetest.Fault{Err: storetest.ErrInjected, AfterOperation: true}
		}
		return storetest.Fault{}
	})).Tasks(o)
	require.ErrorIs(t, err, storetest.ErrInjected)
	require.Empty(t, storedFileLists(f), "after planning failed")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	remote := o
	remote.Remote = func(context.Context, []distributed.Task) ([]distributed.TaskResult, error) {
		require.Len(t, storedFileLists(f), 1)
		cancel()
		return nil, context.Canceled
	}
	_, err = f.WithContext(ctx).Apply(remote)
	require.Error(t, err)
	require.Empty(t, storedFileLists(f), "after a cancellation")

	o.Shard = &maintenance.Shard{Run: "r", Count: 1}
	_, err = f.From(tbl).Apply(o)
	require.NoError(t, err)
	require.Empty(t, storedFileLists(f), "after shard 0 published")
}

func TestPublish_FailedTaskCanRunAgain(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	tasks, err := f.From(tbl).Tasks(steptest.OneGroupPerFile(maintenance.CompactOptions{RewriteAll: true}))
	require.NoError(t, err)

	_, err = f.From(tbl).Apply(maintenance.PublishOptions{Results: []distributed.TaskResult{f.WorkOn(tbl, tasks[0]), {Task: tasks[1], Error: "disk full"}}})
	require.ErrorIs(t, err, outcome.ErrPartial)

	tbl = f.Load()
	_, err = f.From(tbl).Apply(maintenance.PublishOptions{Results: []distributed.TaskResult{f.WorkOn(tbl, tasks[1])}})
	require.NoError(t, err)
	require.Equal(t, 2, f.Catalog.Commits)
	require.Empty(t, storedFileLists(f))
}
