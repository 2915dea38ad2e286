package gc_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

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

func TestCleanup_LeavesKeptFiles(t *testing.T) {
	t.Parallel()
	keepFiles := func(f *steptest.Fixture) { mustExpire(f, maintenance.ExpireOptions{RetainLast: 1, KeepFiles: true}) }
	anotherTool := func(f *steptest.Fixture) {
		ids := history.IDs(f.Load().Metadata().Snapshots())
		f.CommitUpdates(table.NewRemoveSnapshotsUpdate(ids[:len(ids)-1], false))
	}
	unfinished := func(f *steptest.Fixture) {
		o := steptest.WithDeleteLimit(maintenance.ExpireOptions{RetainLast: 2}, 1)
		require.Positive(f.T, mustExpire(f, o).Expire.Files.Left)
	}
	for name, steps := range map[string][]func(*steptest.Fixture){
		"keep files":                               {keepFiles},
		"another tool":                             {anotherTool},
		"keep files after an unfinished cleanup":   {unfinished, keepFiles},
		"another tool after an unfinished cleanup": {unfinished, anotherTool},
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
	f.Catalog.AfterCommit = func() { f.Catalog.FailingLoads = 1 }
	_, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.ErrorIs(t, err, outcome.ErrPartial)

	require.Equal(t, 2, mustExpire(f, maintenance.ExpireOptions{RetainLast: 1}).Expire.Resumed)
	require.Equal(t, f.ReachableFiles(), f.Files())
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
	before := f.AllFiles()

	forgeries := []string{"", "{", "[null]", "[{}]"}
	for _, victim := range []string{tabletest.Files(t, tbl)[0], tbl.CurrentSnapshot().ManifestList, tbl.MetadataLocation(), other.CurrentSnapshot().ManifestList, export, linked} {
		for _, format := range []string{`"manifest-list":%q}]`, `"manifests":[%q]}]`, `"manifest-list":"/absent.avro"}],"statistics":[%q]`} {
			forgeries = append(forgeries, fmt.Sprintf(`[{"table-uuid":%q,"snapshots":[{"snapshot-id":1,`+format+`}]`, tbl.Metadata().TableUUID(), victim))
		}
		forgeries = append(forgeries, fmt.Sprintf(`[{"table-uuid":%q,"outside":[%q]}]`, tbl.Metadata().TableUUID(), victim))
	}
	for _, forgery := range forgeries {
		t.Log(forgery)
		require.NoError(t, os.WriteFile(f.WriteOrphan(tbl.Location(), "_compactor/cleanup.json", 0), []byte(forgery), 0o600))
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

func TestCleanup_KeepsFilesOfRenamedTable(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	old := f.CreateWithFiles(3)
	rows := tabletest.Rows(t, old)
	_, err := f.Catalog.Client().RenameTable(storetest.Context(t.Context(), f.Catalog.Store()), f.Ident, table.Identifier{"ns", "old"})
	require.NoError(t, err)
	require.Equal(t, old.Location(), f.CreateWithFiles(1).Location())
	f.CommitUnchecked(nil, steptest.CurrentFiles(t, old)...)
	f.RewriteAll()

	require.Positive(t, mustExpire(f, maintenance.ExpireOptions{RetainLast: 1}).Expire.Files.Deleted)
	require.Equal(t, rows, tabletest.Rows(t, old))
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
