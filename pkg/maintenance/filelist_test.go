package maintenance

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
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func (f *fixture) storedFileLists() []string {
	return slices.DeleteFunc(f.files(), func(path string) bool { return !strings.Contains(path, "compactor-task-") })
}

// planOneTask returns the only task of tbl and the group in its file list.
func (f *fixture) planOneTask(tbl *table.Table) (Task, planner.Group, fileLists) {
	f.t.Helper()
	tasks, err := f.maintainer.Tasks(f.t.Context(), tbl, CompactOptions{Plan: smallPlanOptions()})
	require.NoError(f.t, err)
	require.Len(f.t, tasks, 1)

	lists, err := openFileLists(f.t.Context(), tbl)
	require.NoError(f.t, err)
	g, err := lists.read(tbl, tasks[0])
	require.NoError(f.t, err)
	return tasks[0], g, lists
}

func (f *fixture) workOn(tbl *table.Table, task Task) (result TaskResult) {
	f.t.Helper()
	require.NoError(f.t, f.maintainer.Work(f.t.Context(), tbl, []Task{task}, 1, func(r TaskResult) error {
		result = r
		return nil
	}))
	return result
}

// loadWithFaults loads the table with storage that passes every call to inject.
func (f *fixture) loadWithFaults(inject func(storetest.Call) storetest.Fault) *table.Table {
	f.t.Helper()
	tbl, err := f.openCatalog(storetest.New(inject).Wrap).LoadTable(f.t.Context(), f.ident)
	require.NoError(f.t, err)
	return tbl
}

func TestWork_ReadsNoManifests(t *testing.T) {
	for name, create := range map[string]func(*fixture){
		"position deletes": (*fixture).createWithPositionDeletes,
		"equality deletes": func(f *fixture) {
			tbl := f.createWithFiles(3)
			tabletest.CommitEqualityDelete(f.t, tbl, tabletest.WriteFile(f.t, tbl, tabletest.SequentialRows(2, 2)))
		},
		"day partitions": func(f *fixture) { // A commit samples the manifests of such a table.
			schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "ts", Type: iceberg.PrimitiveTypes.Timestamp})
			spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "day", Transform: iceberg.DayTransform{}})
			tabletest.Create(f.cat.Context(f.t.Context()), f.t, f.cat.Client(), f.ident, schema, icebergcatalog.WithPartitionSpec(&spec))
			for range 2 {
				tabletest.Append(f.t, f.load(), `[{"ts":"2024-01-02T03:04:05"}]`)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{verify: true})
			create(f)
			tbl := f.load()
			rows := tabletest.Rows(t, tbl)
			task, _, lists := f.planOneTask(tbl)

			result := f.workOn(f.loadWithFaults(func(c storetest.Call) storetest.Fault {
				if c.Op == storetest.Open && strings.HasSuffix(c.Path, ".avro") && c.Path != lists.path(task) {
					t.Errorf("the worker opened %s", c.Path)
				}
				return storetest.Fault{}
			}), task)
			require.Empty(t, result.Error)

			_, err := f.maintainer.Publish(t.Context(), tbl, []TaskResult{result})
			require.NoError(t, err)
			require.Len(t, tabletest.Files(t, f.load()), 1)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
			require.Empty(t, f.storedFileLists())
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
	f := newFixture(t, fixtureOptions{})
	f.createWithPositionDeletes()
	tbl := f.load()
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
		task, g, lists := f.planOneTask(tbl)
		forge(&g)
		list, _, err := encodeFileList(g)
		require.NoError(t, err)
		require.NoError(t, lists.write(task, list))
		require.Contains(t, f.workOn(tbl, task).Error, "was modified after", name)

		forged := []Task{task}
		require.NoError(t, f.maintainer.writeFileLists(t.Context(), tbl, forged, []planner.Group{g}))
		_, err = f.maintainer.Publish(t.Context(), tbl, []TaskResult{f.workOn(tbl, forged[0])})
		require.ErrorContains(t, err, "does not match the plan", name)
	}
	require.Zero(t, f.cat.commits)
}

func TestWork_RejectsModifiedTask(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(2)
	tbl := f.loadWithFaults(func(c storetest.Call) storetest.Fault {
		if strings.Contains(c.Path, "elsewhere") {
			t.Errorf("the worker accessed %s", c.Path)
		}
		return storetest.Fault{}
	})
	task, _, _ := f.planOneTask(tbl)
	before := f.files()

	for name, modify := range map[string]func(*Task){
		"options":  func(task *Task) { task.Plan.SortBy = "id" },
		"digest":   func(task *Task) { task.Digest = "../../elsewhere" },
		"metadata": func(task *Task) { task.Metadata = tbl.Location() + "/metadata/../../elsewhere/1.metadata.json" },
	} {
		modified := task
		modify(&modified)
		require.Contains(t, f.workOn(tbl, modified).Error, "has no file list", name)
	}

	list := f.storedFileLists()[0]
	info, err := os.Stat(list)
	require.NoError(t, err)
	require.NoError(t, os.Truncate(list, info.Size()/2))
	require.Contains(t, f.workOn(tbl, task).Error, filepath.Base(list))
	require.Equal(t, before, f.files())
}

func TestFileList_KeepsMessagesSmall(t *testing.T) {
	testenv.SkipIfShort(t)
	const files = 50_000
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(2)
	task, g, lists := f.planOneTask(tbl)
	for i := len(g.Files); i < files; i++ {
		g.Files = append(g.Files, withPathAndCount(t, tbl, g.Files[0], fmt.Sprintf("s3://b/%d.parquet", i), 3))
	}

	tasks := []Task{task}
	require.NoError(t, f.maintainer.writeFileLists(t.Context(), tbl, tasks, []planner.Group{g}))
	read, err := lists.read(tbl, tasks[0])
	require.NoError(t, err)
	require.EqualValues(t, 3*files, read.Rows)

	rewritten, _ := read.WithFiles(read.Files[7:9])
	result := TaskResult{Task: tasks[0], SkippedFiles: skippedFiles(read, rewritten)}
	require.Equal(t, rewritten.Files, result.rewrittenPart(read).Files)
	encoded, err := json.Marshal(result)
	require.NoError(t, err)
	require.Less(t, len(encoded), 10<<10)
}

func TestFileList_RemovedWhenRunEnds(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl, o := f.createWithFiles(2), CompactOptions{Plan: smallPlanOptions()}

	_, err := f.maintainer.Tasks(t.Context(), f.loadWithFaults(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Close {
			return storetest.Fault{Err: storetest.ErrInjected, AfterOperation: true}
		}
		return storetest.Fault{}
	}), o)
	require.ErrorIs(t, err, storetest.ErrInjected)
	require.Empty(t, f.storedFileLists(), "after planning failed")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err = f.maintainer.CompactRemote(ctx, tbl, o, func(context.Context, []Task) ([]TaskResult, error) {
		require.Len(t, f.storedFileLists(), 1)
		cancel()
		return nil, context.Canceled
	})
	require.Error(t, err)
	require.Empty(t, f.storedFileLists(), "after a cancellation")

	_, err = f.maintainer.CompactShard(t.Context(), tbl, o, Shard{Run: "r", Count: 1}, 1)
	require.NoError(t, err)
	require.Empty(t, f.storedFileLists(), "after shard 0 published")
}

func TestPublish_FailedTaskCanRunAgain(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(2)
	tasks, err := f.maintainer.Tasks(t.Context(), tbl, CompactOptions{Plan: planner.Options{RewriteAll: true, MaxGroupBytes: 1}})
	require.NoError(t, err)

	_, err = f.maintainer.Publish(t.Context(), tbl, []TaskResult{f.workOn(tbl, tasks[0]), {Task: tasks[1], Error: "disk full"}})
	require.ErrorIs(t, err, outcome.ErrPartial)

	tbl = f.load()
	_, err = f.maintainer.Publish(t.Context(), tbl, []TaskResult{f.workOn(tbl, tasks[1])})
	require.NoError(t, err)
	require.Equal(t, 2, f.cat.commits)
	require.Empty(t, f.storedFileLists())
}
