package gc_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/runner"
	"compactor/internal/step/expire"
	"compactor/internal/store"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

const fullSize = 512 << 20

// deadFiles is a table with twelve sparse dead files, and the step that moves them to the trash.
type deadFiles struct {
	*steptest.Fixture

	step  maintenance.Step
	fault func(storetest.Call) error // may be nil
}

func newDeadFiles(t *testing.T, step maintenance.Step, size int64) *deadFiles {
	t.Helper()
	d := &deadFiles{step: step}
	d.Fixture = steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if d.fault == nil {
			return storetest.Fault{}
		}
		return storetest.Fault{Err: d.fault(c)}
	}).Wrap})
	d.UseTrash()
	location := d.CreateWithFiles(1).Location()

	var files []iceberg.DataFile
	for i := range 12 {
		path := d.WriteOrphan(location, fmt.Sprintf("data/%02d-dead.parquet", i), 0)
		require.NoError(t, os.Truncate(path, size))
		d.SetAge(path, steptest.TenDays)
		b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, "file://"+path, iceberg.ParquetFile, nil, nil, nil, 1, size)
		require.NoError(t, err)
		files = append(files, b.Build())
	}
	if _, expires := step.(maintenance.ExpireOptions); expires {
		d.CommitUnchecked(nil, files...)
		d.CommitUnchecked(files)
	}
	return d
}

func isOnDeadFile(c storetest.Call, op storetest.Op) bool {
	return c.Op == op && strings.HasSuffix(c.Path, "-dead.parquet")
}

func (d *deadFiles) withSuffix(suffix string) []string {
	return slices.DeleteFunc(d.Files(), func(path string) bool { return !strings.HasSuffix(path, suffix) })
}

func (d *deadFiles) requireCounts(inPlace, inTrash int) {
	d.T.Helper()
	require.Len(d.T, d.withSuffix("-dead.parquet"), inPlace)
	require.Len(d.T, d.withSuffix("-dead.parquet.trashed"), inTrash)
}

// limitSpace lets the store hold the given number of further dead files.
func (d *deadFiles) limitSpace(free int) {
	d.fault = func(c storetest.Call) error {
		switch {
		case isOnDeadFile(c, storetest.Copy) && free == 0:
			return syscall.ENOSPC
		case isOnDeadFile(c, storetest.Copy):
			free--
		case isOnDeadFile(c, storetest.Delete):
			free++
		}
		return nil
	}
}

func forBothSteps(t *testing.T, test func(*testing.T, maintenance.Step)) {
	t.Helper()
	t.Run("expire", func(t *testing.T) { test(t, maintenance.ExpireOptions{}) })
	t.Run("orphans", func(t *testing.T) { test(t, maintenance.OrphanOptions{}) })
}

func TestTrash_NeedsLittleExtraSpace(t *testing.T) {
	t.Parallel()
	forBothSteps(t, func(t *testing.T, step maintenance.Step) {
		for size, free := range map[int64]int{fullSize: 4, 3 << 30: 1} {
			d := newDeadFiles(t, step, size)
			d.limitSpace(free)
			_, err := d.Apply(step)
			require.NoError(t, err)
			d.requireCounts(0, 12)
		}
	})
}

// The record of the files that were out of scope has no sizes.
func TestTrash_MovesRecordedFilesInChunks(t *testing.T) {
	t.Parallel()
	for _, step := range []maintenance.Step{maintenance.ExpireOptions{}, withDeleteLimit(100)} {
		d := newDeadFiles(t, maintenance.OrphanOptions{}, fullSize)
		record, err := json.Marshal([]map[string]any{{"table-uuid": d.Load().Metadata().TableUUID(), "outside": d.withSuffix("-dead.parquet")}})
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(d.WriteOrphan(d.Load().Location(), "_compactor/cleanup.json", 0), record, 0o600))

		d.limitSpace(4)
		mustExpire(d.Fixture, step)
		d.requireCounts(0, 12)
	}
}

func TestTrash_StopsAtDeadlineAfterOneChunk(t *testing.T) {
	t.Parallel()
	forBothSteps(t, func(t *testing.T, step maintenance.Step) {
		for size, perRun := range map[int64]int{fullSize: 4, 1 << 20: 12} {
			// Each copy takes an hour.
			var elapsed atomic.Int64
			d := newDeadFiles(t, step, size)
			d.fault = func(c storetest.Call) error {
				if c.Op == storetest.Copy {
					elapsed.Add(int64(time.Hour))
				}
				return nil
			}
			limited := steptest.Tuned(step, func(r *runner.Runner) {
				r.Budget.MaxDuration = 50 * time.Minute
				r.Budget.Now = func() time.Time { return time.Now().Add(time.Duration(elapsed.Load())) }
			})

			for moved := perRun; moved <= 12; moved += perRun {
				rep, err := d.Apply(limited)
				require.NoError(t, err)
				d.requireCounts(12-moved, moved)
				require.Equal(t, moved < 12, rep.WasDeferred)
				require.Equal(t, moved < 12, strings.Contains(rep.Reason, "--max-duration"), rep.Reason)
			}
			require.ElementsMatch(t, append(d.ReachableFiles(), d.TrashFiles()...), d.Files())
		}
	})
}

// interruptAtCopy runs the step, and cancels it in the nth copy.
func (d *deadFiles) interruptAtCopy(n int) {
	d.T.Helper()
	ctx, interrupt := context.WithCancel(d.T.Context())
	defer interrupt()
	d.fault = func(c storetest.Call) error {
		if c.Op != storetest.Copy {
			return nil
		}
		n--
		if n == 0 {
			interrupt()
		}
		return ctx.Err()
	}
	_, err := d.WithContext(ctx).Apply(d.step)
	require.ErrorIs(d.T, err, outcome.ErrStopped)
}

func TestTrash_InterruptedExpirationKeepsItsProgress(t *testing.T) {
	t.Parallel()
	d := newDeadFiles(t, maintenance.ExpireOptions{}, 1<<20)
	for moved := 3; moved < 12; moved += 3 {
		d.interruptAtCopy(4)
		d.requireCounts(12-moved, moved)
	}
}

// An orphan is deleted only under the claim, so the copies of the interrupted chunk are withdrawn.
func TestTrash_InterruptedOrphanRemovalKeepsWholeChunks(t *testing.T) {
	t.Parallel()
	d := newDeadFiles(t, maintenance.OrphanOptions{}, fullSize)
	for moved := 4; moved < 12; moved += 4 {
		d.interruptAtCopy(7)
		d.requireCounts(12-moved, moved)
	}
}

func TestTrash_FullStore(t *testing.T) {
	t.Parallel()
	t.Run("the default deletes at once", func(t *testing.T) {
		d := newDeadFiles(t, maintenance.ExpireOptions{}, fullSize)
		d.limitSpace(1)
		rep := mustExpire(d.Fixture, d.step)
		d.requireCounts(0, 1)
		require.Equal(t, rep.Expire.Files.Deleted-1, rep.Expire.Files.Trash.Bypassed)
		require.Equal(t, []string{"expired files are deleted at once, which cannot be undone, because the object store is full"}, rep.Notes)
	})
	t.Run("an explicit choice wins", func(t *testing.T) {
		d := newDeadFiles(t, maintenance.ExpireOptions{UseTrash: new(true)}, fullSize)
		d.limitSpace(0)
		_, err := d.Apply(d.step)
		require.ErrorIs(t, err, outcome.ErrPartial)
		require.ErrorContains(t, err, "--use-trash=false")
		d.requireCounts(12, 0)

		d.fault = nil
		mustExpire(d.Fixture, maintenance.ExpireOptions{UseTrash: new(false)})
		require.Equal(t, d.ReachableFiles(), d.Files())
	})
	t.Run("orphans are kept", func(t *testing.T) {
		d := newDeadFiles(t, maintenance.OrphanOptions{}, fullSize)
		d.limitSpace(0)
		_, err := d.Apply(d.step)
		require.ErrorIs(t, err, outcome.ErrPartial)
		require.ErrorContains(t, err, "orphans.grace_period")
		d.requireCounts(12, 0)
	})
}

// Only a file that the trash can never hold may be deleted at once. The other files must remain restorable.
func TestExpire_OneFileCannotBeCopied(t *testing.T) {
	t.Parallel()
	for cause, inPlace := range map[error]int{storetest.ErrInjected: 1, store.ErrArchived: 0} {
		d := newDeadFiles(t, maintenance.ExpireOptions{}, fullSize)
		d.fault = func(c storetest.Call) error {
			if c.Op == storetest.Copy && strings.HasSuffix(c.Path, "00-dead.parquet") {
				return cause
			}
			return nil
		}
		_, err := d.Apply(d.step)
		require.Equal(t, inPlace > 0, err != nil, err)
		d.requireCounts(inPlace, 11)
	}
}

// Another table takes nine of the run's twelve deletes while this one looks up its files.
func TestExpire_SharesTheDeleteLimit(t *testing.T) {
	t.Parallel()
	d := newDeadFiles(t, maintenance.ExpireOptions{}, 1)
	budget := gc.NewBudget(12)
	otherTable := sync.OnceFunc(func() { budget.Reserve(9) })
	d.fault = func(c storetest.Call) error {
		if isOnDeadFile(c, storetest.Stat) {
			otherTable()
		}
		return nil
	}
	mustExpire(d.Fixture, steptest.Tuned(d.step, func(o *expire.Options) { o.Cleanup.Budget = budget }))
	d.requireCounts(9, 3)
}

func TestExpire_MakesRoomForItsCommit(t *testing.T) {
	t.Parallel()
	for name, leaveGarbage := range map[string]func(*deadFiles){
		"unfinished cleanup": func(d *deadFiles) { d.interruptAtCopy(1) },
		"due trash": func(d *deadFiles) {
			mustExpire(d.Fixture, d.step)
			d.AgeTrash(steptest.TenDays)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDeadFiles(t, maintenance.ExpireOptions{}, fullSize)
			leaveGarbage(d)
			tabletest.AppendFiles(t, d.Load(), 1, 1)

			isFull := true
			d.fault = func(c storetest.Call) error {
				if c.Op == storetest.Delete && strings.Contains(c.Path, "-dead.parquet") {
					isFull = false
				}
				if isFull && (c.Op == storetest.Create || c.Op == storetest.Copy) {
					return syscall.ENOSPC
				}
				return nil
			}
			rep := mustExpire(d.Fixture, d.step)
			d.requireCounts(0, 0)
			require.Len(t, d.Load().Metadata().Snapshots(), 1)
			require.Len(t, d.TrashFiles(), rep.Expire.Files.Deleted-rep.Expire.Files.Trash.Bypassed)
		})
	}
}

// A store that is nearly full accepts an empty file, but no metadata file.
func TestExpire_MakesRoomOnNearlyFullStore(t *testing.T) {
	t.Parallel()
	fill := func(d *deadFiles) {
		tabletest.AppendFiles(d.T, d.Load(), 1, 1)
		isFull := true
		d.fault = func(c storetest.Call) error {
			if c.Op == storetest.Delete && strings.Contains(c.Path, "-dead.parquet") {
				isFull = false
			}
			if isFull && (c.Op == storetest.Write || c.Op == storetest.Copy) {
				return syscall.ENOSPC
			}
			return nil
		}
	}
	withTrash := func(t *testing.T, age time.Duration) *deadFiles {
		d := newDeadFiles(t, maintenance.ExpireOptions{}, fullSize)
		mustExpire(d.Fixture, d.step)
		d.AgeTrash(age)
		return d
	}
	serverError := errors.New("HTTP status 500")

	t.Run("unfinished cleanup", func(t *testing.T) {
		d := newDeadFiles(t, maintenance.ExpireOptions{}, fullSize)
		d.interruptAtCopy(1)
		fill(d)
		mustExpire(d.Fixture, d.step)
		d.requireCounts(0, 0)
		require.Len(t, d.Load().Metadata().Snapshots(), 1)
	})
	for name, commitErr := range map[string]error{"compactor writes the metadata": nil, "the catalog writes the metadata": serverError} {
		t.Run(name, func(t *testing.T) {
			d := withTrash(t, steptest.TenDays)
			fill(d)
			d.Catalog.NextCommitErr = commitErr
			beforeOrphans := steptest.Tuned(d.step, func(o *expire.Options) { o.SkipPurge = true })

			rep, err := d.Apply(beforeOrphans)
			require.True(t, store.IsFull(err), err)
			require.Contains(t, rep.Reason, "the object store is full")
			require.Regexp(t, `to make room for the next run, deleted \d+ files`, rep.Notes)
			d.requireCounts(0, 0)

			mustExpire(d.Fixture, beforeOrphans)
			require.Len(t, d.Load().Metadata().Snapshots(), 1)
		})
	}
	t.Run("the grace period still holds", func(t *testing.T) {
		d := withTrash(t, time.Hour)
		fill(d)
		_, err := d.Apply(d.step)
		require.ErrorIs(t, err, store.ErrFull)
		d.requireCounts(0, 12)
	})
	t.Run("another failure deletes nothing", func(t *testing.T) {
		d := withTrash(t, steptest.TenDays)
		tabletest.AppendFiles(t, d.Load(), 1, 1)
		trashed := d.TrashFiles()
		d.Catalog.NextCommitErr = serverError
		_, err := d.Apply(d.step)
		require.ErrorIs(t, err, outcome.ErrAmbiguous)
		require.NotErrorIs(t, err, store.ErrFull)
		require.Equal(t, trashed, d.TrashFiles())
		require.Empty(t, d.withSuffix("/probe"))
	})
}

func TestRun_ExpiresAfterCompactionFindsStoreFull(t *testing.T) {
	t.Parallel()
	lake := testenv.SharedLake(t)
	proxy := testenv.NewProxy(t, lake.S3Endpoint)
	lake.S3Endpoint = proxy.URL
	lake.Warehouse += "/" + lake.Namespace
	f := steptest.New(t, steptest.Options{Lake: lake})
	f.UseTrash()
	f.Settings["defaults.expire.enabled"] = "true"
	tabletest.AppendFiles(t, f.CreateExpirable(3), 6, 3)
	proxy.Handle(testenv.Rule{
		Match: func(r *http.Request) bool {
			return r.Method == http.MethodPut && strings.Contains(r.URL.Path, ".parquet")
		},
		Action: testenv.RespondWithoutForward(http.StatusInsufficientStorage, "<Error><Code>XMinioStorageFull</Code></Error>"),
	})

	steps, err := f.Run(maintenance.CompactOptions{})
	require.ErrorIs(t, err, store.ErrFull)
	require.Equal(t, outcome.Done, steps["expire"].Status)
	require.Regexp(t, `\d+ unreachable files deleted`, steps["expire"].Reason)
}

func TestExpire_ExplicitTrashOverridesZeroGracePeriod(t *testing.T) {
	t.Parallel()
	d := newDeadFiles(t, maintenance.ExpireOptions{UseTrash: new(true)}, 1)
	d.Settings["defaults.orphans.grace_period"] = "0"
	mustExpire(d.Fixture, d.step)
	d.requireCounts(0, 12)
}
