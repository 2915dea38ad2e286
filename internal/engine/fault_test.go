package engine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/tableio"
	"compactor/internal/testing/localtable"
)

// tenFileTable returns a table with ten files of ten rows each, and its plan.
func tenFileTable(t *testing.T) (*fixture, *table.Table, *planner.Plan) {
	t.Helper()
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 10 {
		e.AppendSeries(10*i, 10)
	}
	return e, e.Load(), e.plan(planner.Options{})
}

func TestCheck_DetectsDroppedRow(t *testing.T) {
	e, tbl, planned := tenFileTable(t)
	r := New(Options{}).WithFaults(Faults{BeforeWrite: dropRow()})
	results, err := r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
	require.NoError(t, err)
	require.NoError(t, results[0].Err, "the engine assumes that the row was deleted")

	_, err = r.Check(t.Context(), tbl, planned, results)
	require.ErrorIs(t, err, outcome.ErrIntegrity)
	require.ErrorContains(t, err, "100 rows in, 0 deleted by independent count, 99 out")

	removed, err := r.RemoveOutputs(t.Context(), tbl, results)
	require.NoError(t, err)
	assert.Len(t, removed, 1)
	assert.Len(t, e.FilesOnDisk(), 10)
}

func TestVerify_DetectsShiftedColumn(t *testing.T) {
	for name, hook := range map[string]func(arrow.RecordBatch) arrow.RecordBatch{
		"values of one column in the wrong rows": swapHalves(1),
		"one row duplicated and one dropped":     repeatRow(),
	} {
		t.Run(name, func(t *testing.T) {
			_, tbl, planned := tenFileTable(t)
			r := New(Options{}).WithFaults(Faults{BeforeWrite: hook})
			results, err := r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
			require.NoError(t, err)

			_, err = r.Check(t.Context(), tbl, planned, results)
			require.NoError(t, err, "the row counts match")
			require.ErrorIs(t, r.Verify(t.Context(), tbl, results), outcome.ErrIntegrity)

			verifying := New(Options{Verify: true})
			_, err = verifying.Check(t.Context(), tbl, planned, results)
			require.ErrorIs(t, err, outcome.ErrIntegrity)
		})
	}
}

func TestCheck_EqualityDeletes(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 6 {
		e.AppendSeries(10*i, 10)
	}
	e.DeleteByColumn(1, `{"id":3}`, `{"id":33}`)
	tbl, planned := e.Load(), e.plan(planner.Options{})

	r := New(Options{Verify: true}).WithFaults(Faults{BeforeWrite: swapHalves(0)})
	results, err := r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
	require.NoError(t, err)
	_, err = r.Check(t.Context(), tbl, planned, results)
	require.ErrorIs(t, err, outcome.ErrIntegrity)

	r = New(Options{}).WithFaults(Faults{BeforeWrite: dropRow()})
	results, err = r.Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
	require.NoError(t, err)
	_, err = r.Check(t.Context(), tbl, planned, results)
	require.ErrorContains(t, err, "60 rows in, 2 deleted by independent count, 57 out")

	// The counts agree if the keys were matched incorrectly in the first place.
	results[0].dropped[planned.Groups[0].Files[5].Data.FilePath()].Add(0)
	_, err = r.Check(t.Context(), tbl, planned, results)
	require.ErrorIs(t, err, outcome.ErrIntegrity)
	require.ErrorContains(t, err, "that an independent check found")
}

func TestRewrite_BadInputFailsOnlyItsGroup(t *testing.T) {
	sc := localtable.IDStringSchema
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: iceberg.IdentityTransform{}})
	corruptions := map[string]func(path string) error{
		"truncated": func(path string) error { return os.Truncate(path, 300) },
		"missing":   os.Remove,
		"overwritten in the middle": func(path string) error {
			raw, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			for i := 4; i < 120; i++ {
				raw[i] = 0xA5
			}
			return os.WriteFile(path, raw, 0o600)
		},
	}

	for name, corrupt := range corruptions {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, sc, spec, nil)
			for i := range 6 {
				e.AppendJSON(fmt.Sprintf(`{"id":%d,"s":"good"}`, i), fmt.Sprintf(`{"id":%d,"s":"bad"}`, i), fmt.Sprintf(`{"id":%d,"s":"bad"}`, 10+i))
			}

			tbl, planned := e.Load(), e.plan(planner.Options{})
			require.Len(t, planned.Groups, 2)
			badPath := ""
			for _, g := range planned.Groups {
				if g.Partition == "s=bad" {
					badPath = g.Files[3].Data.FilePath()
				}
			}
			require.NoError(t, corrupt(strings.TrimPrefix(badPath, "file://")))
			onDisk := e.FilesOnDisk()

			results, err := New(Options{Parallel: 2}).Rewrite(t.Context(), tbl, tableio.New(), planned.Groups)
			require.NoError(t, err)

			for _, res := range results {
				if res.Group.Partition == "s=good" {
					require.NoError(t, res.Err)
					require.Len(t, res.Outputs, 1)
					onDisk = append(onDisk, strings.TrimPrefix(res.Outputs[0].FilePath(), "file://"))
					continue
				}
				require.ErrorContains(t, res.Err, badPath)
				assert.Empty(t, res.Outputs)
			}
			assert.ElementsMatch(t, onDisk, e.FilesOnDisk(), "the failed group leaves no outputs and removes no inputs")

			// The good group can be committed without the bad one.
			r := New(Options{})
			checked, err := r.Check(t.Context(), tbl, planned, results)
			require.NoError(t, err)
			e.CommitChanges(tbl, Changes(results, checked))
			data, _ := e.Files()
			assert.Len(t, data, 7)
		})
	}
}

func TestRewrite_CleansUpAfterCancel(t *testing.T) {
	e, tbl, planned := tenFileTable(t)
	before := e.FilesOnDisk()
	cause := errors.New("claim lost")
	ctx, cancel := context.WithCancelCause(t.Context())
	r := New(Options{Progress: func(Progress) { cancel(cause) }})

	results, err := r.Rewrite(ctx, tbl, tableio.New(), planned.Groups)

	require.ErrorIs(t, err, cause)
	assert.Empty(t, results)
	assert.Equal(t, before, e.FilesOnDisk())
}

// failingIO is a FileIO whose writes fail once writesLeft reaches zero.
type failingIO struct {
	iceio.WriteFileIO
	writesLeft *int
}

func (f failingIO) Create(name string) (iceio.FileWriter, error) {
	w, err := f.WriteFileIO.Create(name)
	return failingWriter{w, f.writesLeft}, err
}

type failingWriter struct {
	iceio.FileWriter
	writesLeft *int
}

var errStorageFull = errors.New("storage is full")

func (w failingWriter) Write(p []byte) (int, error) {
	if *w.writesLeft--; *w.writesLeft < 0 {
		return 0, errStorageFull
	}
	return w.FileWriter.Write(p)
}

func TestRewrite_CleansUpAfterWriteError(t *testing.T) {
	e, _, _ := tenFileTable(t)
	for engine, minWrites := range map[string]int{EngineGeneral: 4, EngineAuto: 1} {
		t.Run(engine, func(t *testing.T) { failEachWrite(t, e, engine, minWrites) })
	}
}

// failEachWrite fails the first write, then the second, and so on until the rewrite succeeds.
func failEachWrite(t *testing.T, e *fixture, engine string, minWrites int) {
	t.Helper()
	tbl, planned := e.Load(), e.plan(planner.Options{TargetFileSize: 1500, MinInputFiles: 2})
	before := e.FilesOnDisk()
	for calls := 0; ; calls++ {
		writesLeft := calls
		broken := table.New(tbl.Identifier(), tbl.Metadata(), tbl.MetadataLocation(), func(ctx context.Context) (iceio.IO, error) {
			fs, err := tbl.FS(ctx)
			return failingIO{fs.(iceio.WriteFileIO), &writesLeft}, err
		}, nil)

		r := New(Options{Engine: engine})
		results, err := r.Rewrite(t.Context(), broken, tableio.New(), planned.Groups)
		require.NoError(t, err)
		if results[0].Err == nil {
			require.Equal(t, engineUsed(engine), results[0].Engine.Name)
			require.GreaterOrEqual(t, calls, minWrites)
			_, err = r.RemoveOutputs(t.Context(), tbl, results)
			require.NoError(t, err)
			assert.Equal(t, before, e.FilesOnDisk())
			return
		}

		require.ErrorIs(t, results[0].Err, errStorageFull)
		require.Equal(t, before, e.FilesOnDisk(), "after %d writes", calls)
		require.Less(t, calls, 1000)
	}
}

func TestTallyOutputs_DetectsUnreportedFile(t *testing.T) {
	_, tbl, planned := tenFileTable(t)
	files := tableio.New()
	run := &generalRun{rewriter: New(Options{}), tbl: tbl, group: planned.Groups[0], files: files, budget: planner.Memory{}.Allocate(0)}
	res := Result{Group: run.group, RowsIn: 100}
	require.NoError(t, run.write(t.Context(), &res))

	storage, err := files.Open(t.Context(), tbl)
	require.NoError(t, err)
	require.NoError(t, storage.WriteFile(filepath.Join(tbl.Location(), "data", "stray.parquet"), nil))
	require.ErrorContains(t, (&Result{Group: run.group, RowsIn: 100, Outputs: res.Outputs}).tallyOutputs(tbl, files.Created(), run.rows), "did not report")
	require.ErrorIs(t, (&Result{Group: run.group, RowsIn: 100, Outputs: res.Outputs}).tallyOutputs(tbl, files.Created(), run.rows-1), outcome.ErrIntegrity)

	for _, path := range files.Created()[:1] {
		require.NoError(t, os.Remove(strings.TrimPrefix(path, "file://")))
	}
}

func TestRewrite_RequiresDisjointGroups(t *testing.T) {
	_, tbl, planned := tenFileTable(t)
	_, err := New(Options{}).Rewrite(t.Context(), tbl, tableio.New(), []planner.Group{planned.Groups[0], planned.Groups[0]})
	require.ErrorIs(t, err, outcome.ErrIntegrity)
}
