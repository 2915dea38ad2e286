package gc_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func withDeleteLimit(limit int) maintenance.Step {
	return steptest.WithDeleteLimit(maintenance.ExpireOptions{RetainLast: 1}, limit)
}

func mustExpire(f *steptest.Fixture, o maintenance.Step) result.Step {
	f.T.Helper()
	rep, err := f.Apply(o)
	require.NoError(f.T, err)
	return rep
}

func cleanupRecord(f *steptest.Fixture) string {
	return strings.TrimPrefix(f.Load().Location(), "file://") + "/_compactor/cleanup.json"
}

// killBeforeCommit leaves what an expiration leaves if it is killed just before it sends its commit.
func killBeforeCommit(f *steptest.Fixture, o maintenance.Step) {
	f.T.Helper()
	f.Catalog.NextCommitErr = errors.New("no response")
	_, err := f.Apply(o)
	require.ErrorIs(f.T, err, outcome.ErrAmbiguous)
	require.FileExists(f.T, cleanupRecord(f))
}

// expireWithoutSweep leaves what an expiration leaves if it is killed just after its commit.
func expireWithoutSweep(f *steptest.Fixture, retainLast int) {
	f.T.Helper()
	f.Catalog.AfterCommit = func() { f.Catalog.FailingLoads = 1 }
	_, err := f.Apply(maintenance.ExpireOptions{RetainLast: retainLast})
	require.ErrorIs(f.T, err, outcome.ErrPartial)
	f.Catalog.AfterCommit = nil
}

// removeOldSnapshots removes all snapshots but the last, and deletes no file. The updates go into the same commit.
func removeOldSnapshots(f *steptest.Fixture, updates ...table.Update) {
	f.T.Helper()
	ids := history.IDs(f.Load().Metadata().Snapshots())
	f.CommitUpdates(append(updates, table.NewRemoveSnapshotsUpdate(ids[:len(ids)-1], false))...)
}

func writeCleanupRecord(f *steptest.Fixture, record string) {
	f.T.Helper()
	require.NoError(f.T, os.WriteFile(f.WriteOrphan(f.Load().Location(), "_compactor/cleanup.json", 0), []byte(record), 0o600))
}

func TestCleanup_LeavesKeptFiles(t *testing.T) {
	t.Parallel()
	keepFiles := func(f *steptest.Fixture) { mustExpire(f, maintenance.ExpireOptions{RetainLast: 1, KeepFiles: true}) }
	anotherTool := func(f *steptest.Fixture) { removeOldSnapshots(f) }
	unfinished := func(f *steptest.Fixture) {
		o := steptest.WithDeleteLimit(maintenance.ExpireOptions{RetainLast: 2}, 1)
		require.Positive(f.T, mustExpire(f, o).Expire.Files.Left)
	}
	rejected := func(f *steptest.Fixture) { // Two attempts record their intent, and a third fails to.
		tbl, cleanup := f.Load(), gc.NewCleanup(newOwnerOf(f), gc.CleanupOptions{}, zerolog.Nop())
		for range 2 {
			cleanup.Record(f.T.Context(), tbl, tbl.Metadata().Snapshots()[:4])
		}
		canceled, cancel := context.WithCancel(f.T.Context())
		cancel()
		cleanup.Record(canceled, tbl, tbl.Metadata().Snapshots()[:4])
		cleanup.Abandon()
		cleanup.Close(f.T.Context(), tbl)
	}
	for name, steps := range map[string][]func(*steptest.Fixture){
		"keep files":                               {keepFiles},
		"another tool":                             {anotherTool},
		"keep files after an unfinished cleanup":   {unfinished, keepFiles},
		"another tool after an unfinished cleanup": {unfinished, anotherTool},
		"another tool after a rejected commit":     {rejected, anotherTool},
		"keep files after a kill":                  {func(f *steptest.Fixture) { killBeforeCommit(f, maintenance.ExpireOptions{RetainLast: 1}) }, keepFiles},
		"another tool after a kill":                {func(f *steptest.Fixture) { killBeforeCommit(f, maintenance.ExpireOptions{RetainLast: 2}) }, anotherTool},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			f.CreateExpirable(5)
			var kept []string
			for _, step := range steps {
				kept = f.ReachableFiles()
				step(f)
			}

			mustExpire(f, maintenance.ExpireOptions{RetainLast: 1})
			require.Equal(t, kept, f.Files())
		})
	}
}

func TestCleanup_ResumesBeyondTheMetadataLog(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreateExpirable(4)
	o := steptest.WithDeleteLimit(maintenance.ExpireOptions{}, 1)
	f.Settings["defaults.orphans.grace_period"] = "1h"
	before := f.Files()
	mustExpire(f, o)
	for i := range 3 {
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.metadata.previous-versions-max": "1", "n": strconv.Itoa(i)}))
	}

	f.Settings["defaults.orphans.grace_period"] = "0"
	require.Equal(t, 3, mustExpire(f, maintenance.ExpireOptions{}).Expire.Resumed)
	require.ElementsMatch(t, append(f.ReachableFiles(), f.TrashFiles()...), f.Files())
	require.Len(t, f.Files(), len(before), "the first run asked for the trash")
}

func TestCleanup_ResumesUnconfirmedCommit(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreateExpirable(3)
	expireWithoutSweep(f, 1)

	require.Equal(t, 2, mustExpire(f, maintenance.ExpireOptions{RetainLast: 1}).Expire.Resumed)
	require.Equal(t, f.ReachableFiles(), f.Files())
}

// The metadata log soon forgets the commit. Unless the run that proves the commit says so in the record, a later run
// discards the record, and with it the files' time in the trash.
func TestCleanup_StoresProofOfResumedCommit(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	base := f.CreateExpirable(3)
	snapshots := base.Metadata().Snapshots()
	gc.NewCleanup(newOwnerOf(f), gc.CleanupOptions{}, zerolog.Nop()).Record(t.Context(), base, snapshots[:len(snapshots)-1])
	removeOldSnapshots(f)

	rep, _ := f.Apply(steptest.WithDeleteLimit(maintenance.ExpireOptions{RetainLast: 1}, 1))
	require.Positive(t, rep.Expire.Files.Left)
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.metadata.previous-versions-max": "1"}))

	require.Positive(t, mustExpire(f, maintenance.ExpireOptions{RetainLast: 1}).Expire.Resumed)
	require.Equal(t, f.ReachableFiles(), f.Files())
}

// The files of a lost tag must stay, so an unconfirmed commit is swept only if the log proves that it has lost none.
func TestCleanup_DiscardsCommitThatMayHaveLostATag(t *testing.T) {
	t.Parallel()
	for name, hide := range map[string]func(f *steptest.Fixture, tagged string){
		"the log shows the loss": func(*steptest.Fixture, string) {},
		"the version with the tag is deleted": func(f *steptest.Fixture, tagged string) {
			require.NoError(f.T, os.Remove(strings.TrimPrefix(tagged, "file://")))
		},
		"the log is too short": func(f *steptest.Fixture, _ string) {
			f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.metadata.previous-versions-max": "1"}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			base := tabletest.AppendFiles(t, f.CreateWithFiles(1), 1, 1)
			expiring, kept := base.Metadata().Snapshots()[:1], f.Files()
			gc.NewCleanup(newOwnerOf(f), gc.CleanupOptions{}, zerolog.Nop()).Record(t.Context(), base, expiring)
			f.CommitUpdates(testSnapshot{id: expiring[0].SnapshotID}.tag(0))
			tagged := f.Load().MetadataLocation()
			removeOldSnapshots(f, dropTag())
			hide(f, tagged)

			require.Error(t, checkLostRefs(f, base, f.Load()), "the run that has committed must not sweep either")
			mustExpire(f, maintenance.ExpireOptions{RetainLast: 1})
			if name == "the log shows the loss" { // The record now names the tag.
				kept = append(kept, cleanupRecord(f))
			}
			require.ElementsMatch(t, kept, f.Files())
		})
	}
}

// The run was killed before its commit. The log now shows a commit that looks the same, but that meant to keep the files.
func TestCleanup_DiscardsCommitWhoseBaseHasLeftTheLog(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	base := tabletest.AppendFiles(t, f.CreateWithFiles(1), 1, 1)
	kept := f.Files()
	gc.NewCleanup(newOwnerOf(f), gc.CleanupOptions{}, zerolog.Nop()).Record(t.Context(), base, base.Metadata().Snapshots()[:1])
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.metadata.previous-versions-max": "1"}))
	removeOldSnapshots(f)

	mustExpire(f, maintenance.ExpireOptions{RetainLast: 1})
	require.Equal(t, kept, f.Files())
}

// Only the record knows that the files were promised time in the trash, so an outage must not discard it.
func TestCleanup_KeepsRecordThatCannotBeChecked(t *testing.T) {
	t.Parallel()
	d := newDeadFiles(t, maintenance.ExpireOptions{}, 1)
	expireWithoutSweep(d.Fixture, 1)
	d.Settings["defaults.orphans.grace_period"] = "0"
	d.fault = func(c storetest.Call) error {
		if c.Op == storetest.Open && strings.HasSuffix(c.Path, ".avro") {
			return storetest.ErrInjected
		}
		return nil
	}
	require.Contains(t, strings.Join(mustExpire(d.Fixture, d.step).Notes, " "), "was not resumed")

	d.fault = nil
	_, err := d.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	d.requireCounts(0, 12)
}

// A metadata file of another catalog makes the sweep check the ownership again. Without an answer, it cannot know which
// files that catalog needs.
func TestCleanup_StopsIfSecondOwnershipCheckFails(t *testing.T) {
	t.Parallel()
	d := newDeadFiles(t, maintenance.ExpireOptions{}, 1)
	second := d.InSecondCatalog()
	d.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"a": "b"}))
	fork := tabletest.AppendFiles(t, second.Load(), 1, 1).MetadataLocation()
	before := d.AllFiles()
	d.fault = func(c storetest.Call) error {
		if d.Catalog.Commits > 0 && c.Path == fork {
			return storetest.ErrInjected
		}
		return nil
	}

	_, err := d.Apply(d.step)
	d.RequireDeleted(before)
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Len(t, d.Load().Metadata().Snapshots(), 1)
}

// The catalog was restored from a backup after the commit, so the expired snapshot is live again.
func TestCleanup_StopsIfExpiredSnapshotIsBack(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := tabletest.AppendFiles(t, f.CreateWithFiles(1), 1, 1)
	kept := f.Files()
	cleanup := gc.NewCleanup(newOwnerOf(f), gc.CleanupOptions{}, zerolog.Nop())
	cleanup.Record(t.Context(), tbl, tbl.Metadata().Snapshots()[:1])
	cleanup.Confirm(t.Context(), tbl)

	_, err := cleanup.Sweep(t.Context())
	require.ErrorContains(t, err, "in the table again")
	mustExpire(f, maintenance.ExpireOptions{RetainLast: 2})
	require.Equal(t, kept, f.Files(), "the next run discards the record")
}

// A killed run has left its intent. Unless that is withdrawn, a later run deletes the files that were to be kept.
func TestCleanup_KeepFilesNeedsTheRecord(t *testing.T) {
	t.Parallel()
	isDown := false
	f := newFailingFixture(t, func(c storetest.Call) bool { return isDown && strings.HasSuffix(c.Path, "/cleanup.json") })
	tbl := tabletest.AppendFiles(t, f.CreateWithFiles(1), 1, 1)
	gc.NewCleanup(newOwnerOf(f), gc.CleanupOptions{}, zerolog.Nop()).Record(t.Context(), tbl, tbl.Metadata().Snapshots()[:1])
	files := f.Files()

	isDown = true
	_, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1, KeepFiles: true})
	require.ErrorIs(t, err, storetest.ErrInjected)
	f.RequireUnchanged(tbl, files)
}

// A file that a later expiration has kept must not be recorded as dead, to be deleted once its location is permitted.
func TestCleanup_LeavesKeptFileOutsideTheLocation(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(1)
	kept, dead := f.WriteOrphan(f.Dir, "landing/kept.parquet", 0), f.WriteOrphan(f.Dir, "landing/dead.parquet", 0)
	f.CommitUnchecked(nil, dataFilesAt(t, kept, dead)...)
	f.CommitUnchecked(dataFilesAt(t, dead))
	f.CommitUnchecked(dataFilesAt(t, kept))
	expireWithoutSweep(f, 2)
	removeOldSnapshots(f)

	mustExpire(f, maintenance.ExpireOptions{})
	mustExpire(f, maintenance.ExpireOptions{Locations: []string{"file://" + f.Dir + "/landing"}})
	require.FileExists(t, kept)
	require.NoFileExists(t, dead)
}

// Each case has a reason to keep a file of an expired snapshot. A failed read must not hide that reason.
func TestCleanup_FailedReadDeletesNoNeededFile(t *testing.T) {
	t.Parallel()
	for name, setup := range map[string]func(f *steptest.Fixture, file []iceberg.DataFile){
		"a writer has added it again": func(f *steptest.Fixture, file []iceberg.DataFile) {
			f.CommitUnchecked(file)
			expireWithoutSweep(f, 1)
			f.CommitUnchecked(nil, file...)
		},
		"a later expiration has kept it": func(f *steptest.Fixture, file []iceberg.DataFile) {
			tabletest.AppendFiles(f.T, f.Load(), 1, 1)
			f.CommitUnchecked(file)
			expireWithoutSweep(f, 2)
			removeOldSnapshots(f)
		},
		"another catalog may use it": func(f *steptest.Fixture, file []iceberg.DataFile) {
			f.CommitUnchecked(file)
			second := f.InSecondCatalog()
			expireWithoutSweep(f, 1)
			tabletest.AppendFiles(f.T, second.Load(), 1, 1)
		},
		"it is live, and the record is forged": func(f *steptest.Fixture, file []iceberg.DataFile) {
			writeCleanupRecord(f, fmt.Sprintf(`[{"id":"a","table-uuid":%[1]q,"outside":[%[2]q]},
				{"id":"b","table-uuid":%[1]q,"snapshots":[{"snapshot-id":1,"manifest-list":"/absent.avro"}],"statistics":[%[2]q]}]`,
				f.Load().Metadata().TableUUID(), file[0].FilePath()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			reads, failing := 0, 0
			f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
				if c.Op == storetest.Open {
					reads++
					if reads == failing {
						return storetest.Fault{Err: storetest.ErrInjected}
					}
				}
				return storetest.Fault{}
			}).Wrap})
			file := steptest.CurrentFiles(t, f.CreateWithFiles(1))
			setup(f, file)
			restore := f.Checkpoint()

			// The last run has fewer reads than it takes to fail one.
			for failing = 1; ; failing++ {
				reads = 0
				_, err := f.Apply(maintenance.ExpireOptions{RetainLast: 10})
				require.FileExists(t, strings.TrimPrefix(file[0].FilePath(), "file://"), "read %d failed", failing)
				if reads < failing {
					require.NoError(t, err)
					return
				}
				restore()
			}
		})
	}
}

func TestCleanup_WorksWithoutRecord(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if strings.Contains(c.Path, "/_compactor/") {
			return storetest.Fault{Err: fs.ErrPermission}
		}
		return storetest.Fault{}
	}).Wrap})
	f.CreateExpirable(3)
	rep := mustExpire(f, withDeleteLimit(2))
	require.Equal(t, 2, rep.Expire.Files.Deleted)
	require.Contains(t, rep.Reason, "wait for orphan removal")

	f.AgeAllFiles()
	_, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, f.ReachableFiles(), f.Files())
}

func TestCleanup_ForgedRecordDeletesNothing(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	other := tabletest.AppendFiles(t, f.CreateTable(table.Identifier{"ns", "other"}), 1, 2)
	export := f.WriteOrphan(tbl.Location(), "export.csv", 0)
	require.NoError(t, os.Symlink("metadata", filepath.Dir(export)+"/link"))
	linked := strings.Replace(tbl.CurrentSnapshot().ManifestList, "/metadata/", "/link/", 1)
	uncommitted := f.WriteOrphan(tbl.Location(), "data/uncommitted.parquet", 0)
	before := f.AllFiles()

	forgeries := []string{
		"", "{", "[null]", "[{}]",
		// Only the other table knows whether it needs the file, and statistics expire only with a snapshot.
		fmt.Sprintf(`[{"table-uuid":%q,"outside":[%q]}]`, other.Metadata().TableUUID(), uncommitted),
		fmt.Sprintf(`[{"table-uuid":%q,"statistics":[%q]}]`, tbl.Metadata().TableUUID(), uncommitted),
	}
	for _, victim := range []string{tabletest.Files(t, tbl)[0], tbl.CurrentSnapshot().ManifestList, tbl.MetadataLocation(), other.CurrentSnapshot().ManifestList, export, linked} {
		for _, format := range []string{`"manifest-list":%q}]`, `"manifests":[%q]}]`, `"manifest-list":"/absent.avro"}],"statistics":[%q]`} {
			forgeries = append(forgeries, fmt.Sprintf(`[{"table-uuid":%q,"snapshots":[{"snapshot-id":1,`+format+`}]`, tbl.Metadata().TableUUID(), victim))
		}
		forgeries = append(forgeries, fmt.Sprintf(`[{"table-uuid":%q,"outside":[%q]}]`, tbl.Metadata().TableUUID(), victim))
	}
	for _, forgery := range forgeries {
		t.Log(forgery)
		writeCleanupRecord(f, forgery)
		mustExpire(f, maintenance.ExpireOptions{RetainLast: 1})
		f.RequireDeleted(before)
	}
}

func TestCleanup_DeletesOnlyIfNoTrashIsPossible(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		op       storetest.Op
		err      error
		isOutage bool
	}{
		"listing is not signed": {op: storetest.List, err: store.ErrListNotSigned},
		"writing is denied":     {op: storetest.Create, err: fs.ErrPermission},
		"listing fails":         {op: storetest.List, err: storetest.ErrInjected, isOutage: true},
		"writing fails":         {op: storetest.Create, err: storetest.ErrInjected, isOutage: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(call storetest.Call) storetest.Fault {
				if call.Op == c.op && strings.Contains(call.Path, "/_compactor/trash") {
					return storetest.Fault{Err: c.err}
				}
				return storetest.Fault{}
			}).Wrap})
			f.UseTrash()
			f.CreateExpirable(3)
			before := f.Files()

			rep, err := f.Apply(maintenance.ExpireOptions{})
			if c.isOutage {
				require.ErrorIs(t, err, outcome.ErrPartial)
				require.Subset(t, f.Files(), before)
				return
			}
			require.NoError(t, err)
			require.Contains(t, rep.Reason, "files deleted")
			require.Contains(t, rep.Notes[0], "cannot be undone")
			require.Equal(t, f.ReachableFiles(), f.Files())
		})
	}
}

func TestCleanup_ConcurrentExpirationIsNoFailure(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	stale := f.CreateExpirable(4)
	mustExpire(f, maintenance.ExpireOptions{RetainLast: 1})

	_, err := f.From(stale).Apply(maintenance.ExpireOptions{RetainLast: 2})
	require.NoError(t, err)
	_, err = f.From(stale).Apply(steptest.WithGracePeriod(time.Hour))
	require.NoError(t, err)
}

// unloadableTable is a catalog in which one table can be found, but not loaded.
type unloadableTable struct {
	*steptest.Catalog

	ident table.Identifier
}

func (c unloadableTable) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if slices.Equal(ident, c.ident) {
		return nil, storetest.ErrInjected
	}
	return c.Catalog.LoadTable(ctx, ident)
}

// The table has imported the live files of a renamed table in the same location. While that table is unreadable, any
// file may be one of them.
func TestCleanup_KeepsFilesOfRenamedTable(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ failsLoad, failsRead bool }{
		"readable":                        {},
		"it cannot be loaded":             {failsLoad: true},
		"its manifest list is unreadable": {failsRead: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var unreadable string
			f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(call storetest.Call) storetest.Fault {
				if call.Op == storetest.Open && call.Path == unreadable {
					return storetest.Fault{Err: storetest.ErrInjected}
				}
				return storetest.Fault{}
			}).Wrap})
			old, oldName := f.CreateWithFiles(3), table.Identifier{"ns", "old"}
			rows, imported := tabletest.Rows(t, old), steptest.CurrentFiles(t, old)
			_, err := f.Catalog.Client().RenameTable(storetest.Context(t.Context(), f.Catalog.Store()), f.Ident, oldName)
			require.NoError(t, err)
			require.Equal(t, old.Location(), f.CreateWithFiles(1).Location())
			f.CommitUnchecked(nil, imported...)
			f.CommitUnchecked(imported)
			if c.failsLoad {
				f.Commit.Catalog = unloadableTable{f.Catalog, oldName}
			}
			if c.failsRead {
				unreadable = old.CurrentSnapshot().ManifestList
			}

			rep := mustExpire(f, maintenance.ExpireOptions{RetainLast: 1})
			require.Equal(t, rows, tabletest.Rows(t, old))
			if c.failsLoad || c.failsRead {
				require.Zero(t, rep.Expire.Files.Deleted)
				require.Contains(t, strings.Join(rep.Notes, " "), "read references of ns.old")
			} else {
				require.Positive(t, rep.Expire.Files.Deleted)
			}
		})
	}
}

func TestCleanup_OrphanRemovalKeepsItsGracePeriod(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreateExpirable(3)
	o := steptest.WithDeleteLimit(maintenance.ExpireOptions{}, 1)
	f.Settings["defaults.orphans.grace_period"] = "90d"
	mustExpire(f, o)
	f.AgeAllFiles()
	require.Positive(t, f.TrashOrphans().Deleted)

	f.AgeTrash(steptest.TenDays)
	require.Zero(t, f.TrashOrphans().Trash.Purged)
}

func TestCleanup_ResumesOutsideTheLocationAfterOrphanRemoval(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	dataPath := "file://" + f.Dir + "/warehouse/elsewhere"
	f.Settings["defaults.expire.locations"] = dataPath
	tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.WriteDataPathKey, dataPath)), 4, 2)
	f.RewriteAll()
	f.WriteOrphan(tbl.Location(), "metadata/stray.avro", steptest.TenDays)

	for _, expiration := range []maintenance.Step{withDeleteLimit(1), maintenance.ExpireOptions{}} {
		mustExpire(f, expiration)
		f.AgeAllFiles()
		_, err := f.Apply(maintenance.OrphanOptions{})
		require.NoError(t, err)
	}
	require.Equal(t, f.ReachableFiles(), f.Files())
}
