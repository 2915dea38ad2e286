package commit_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/records"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func rejection(status int) *catalog.CommitError {
	return &catalog.CommitError{Outcome: catalog.Rejected, Status: status, Sent: true, Err: errors.New("denied")}
}

// compactDenied runs a compaction whose commit is rejected without being applied.
func compactDenied(f *steptest.Fixture) result.Step {
	f.T.Helper()
	f.Catalog.NextCommitErr = rejection(http.StatusForbidden)
	rep, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
	require.ErrorContains(f.T, err, "rejected by the catalog")
	return rep
}

func TestRejected_UnsentCommitDoesNotBlameCatalog(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	f.Catalog.NextCommitErr = &catalog.CommitError{Ident: f.Ident, Outcome: catalog.Rejected, Err: syscall.ENOSPC}

	_, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
	require.ErrorIs(t, err, syscall.ENOSPC)
	require.ErrorContains(t, err, "not sent")
	require.NotContains(t, err.Error(), "by the catalog")
}

// compactUnnoticed runs a compaction whose commit is applied, but that gets an error status and then cannot load the table.
func compactUnnoticed(f *steptest.Fixture) result.Step {
	f.T.Helper()
	f.Catalog.ReplaceCommitErr = func(error) error {
		f.Catalog.ReplaceCommitErr, f.Catalog.FailingLoads = nil, 1
		return rejection(http.StatusForbidden)
	}
	rep, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
	require.ErrorContains(f.T, err, "may still have been applied")
	return rep
}

func rejectedRecord(f *steptest.Fixture) string {
	return strings.TrimPrefix(records.Dir(f.Load().Location()), "file://") + "/" + string(records.Rejected)
}

// editRejected changes the only entry of the record.
func editRejected(f *steptest.Fixture, change func(*records.RejectedCommit)) {
	f.T.Helper()
	var commits []records.RejectedCommit
	data, err := os.ReadFile(rejectedRecord(f))
	require.NoError(f.T, err)
	require.NoError(f.T, json.Unmarshal(data, &commits))
	require.Len(f.T, commits, 1)

	change(&commits[0])
	data, err = json.Marshal(commits)
	require.NoError(f.T, err)
	require.NoError(f.T, os.WriteFile(rejectedRecord(f), data, 0o600))
}

func backdateRejected(f *steptest.Fixture, age time.Duration) {
	editRejected(f, func(c *records.RejectedCommit) { c.RejectedAt = time.Now().Add(-age) })
}

func requireExist(t *testing.T, want bool, paths []string) {
	t.Helper()
	require.NotEmpty(t, paths)
	for _, path := range paths {
		_, err := os.Stat(strings.TrimPrefix(path, "file://"))
		require.Equal(t, want, err == nil, path)
	}
}

func TestRejected_StatusAfterTheSwap(t *testing.T) {
	renamed := table.Identifier{"ns", "renamed"}
	for _, status := range []int{401, 403, 404, 405, 422, 0} {
		t.Run(fmt.Sprint("the reload finds the commit/", status), func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			rows := tabletest.Rows(t, f.CreateWithFiles(3))
			f.Catalog.ReplaceCommitErr = func(error) error { return rejection(status) }

			require.True(t, f.RewriteAll().Rounds[0].ConfirmedByReload)
			require.Equal(t, 1, f.Catalog.Commits)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
			require.NoFileExists(t, rejectedRecord(f))
		})

		t.Run(fmt.Sprint("the table was renamed/", status), func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			rows := tabletest.Rows(t, f.CreateWithFiles(3))
			f.Catalog.AfterCommit = func() { renameTable(f, f.Ident, renamed) }
			f.Catalog.ReplaceCommitErr = func(error) error { return rejection(status) }
			rep, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
			require.Error(t, err)
			f.Ident = renamed
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))

			f.OtherProcess().RewriteAll()
			requireExist(t, true, rep.KeptFiles)
			require.NoFileExists(t, rejectedRecord(f))
		})
	}

	t.Run("the reload is stale", func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		base := f.CreateWithFiles(3)
		f.Catalog.AfterLoad = func(*table.Table) *table.Table { return base }
		f.Catalog.ReplaceCommitErr = func(error) error { return rejection(http.StatusForbidden) }

		_, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
		require.Error(t, err)
		require.Equal(t, tabletest.Rows(t, base), tabletest.Rows(t, f.Load()))
	})

	t.Run("another table has taken the name", func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithFiles(3)
		f.Catalog.AfterCommit = func() { renameAndRecreate(f, renamed) }
		f.Catalog.ReplaceCommitErr = func(error) error { return rejection(http.StatusNotFound) }

		rep, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
		require.ErrorIs(t, err, outcome.ErrAmbiguous)
		requireExist(t, true, rep.KeptFiles)
	})
}

func TestRejected_DeniedRoleLeavesOneSetOfFiles(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(3))

	for i, status := range []int{403, 404, 422, 400} {
		if i == 2 {
			f.AppendToBranch(table.MainBranch, 100)
			rows = tabletest.Rows(t, f.Load())
		}
		f.Catalog.NextCommitErr = rejection(status)
		rep, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
		require.Equal(t, outcome.Failed, rep.Status, "%v", err)
		requireExist(t, true, rep.KeptFiles)
		require.Len(t, f.Files(), len(f.ReachableFiles())+len(rep.KeptFiles)+1, "status %d", status)
	}

	files := f.Files()
	_, err := f.Apply(steptest.DryRun(maintenance.CompactOptions{RewriteAll: true}, true))
	require.NoError(t, err)
	require.Equal(t, files, f.Files())

	require.Contains(t, strings.Join(f.RewriteAll().Notes, "\n"), "for a rejected commit")
	require.Equal(t, f.ReachableFiles(), f.Files())
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

// A request that was not sent, or that a database has denied, needs no later run.
func TestRejected_ProvenFailureDeletesAtOnce(t *testing.T) {
	for _, isSent := range []bool{false, true} {
		f := steptest.New(t, steptest.Options{})
		before, files := f.CreateWithFiles(3), f.Files()
		f.Catalog.NextCommitErr = &catalog.CommitError{Outcome: catalog.Rejected, Sent: isSent, Err: errors.New("read-only")}

		_, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
		require.Error(t, err)
		f.RequireUnchanged(before, files)
	}
}

// A gateway can still deliver the throttled request, which references the same files as its rejected retry.
func TestRejected_PendingRequestIsNotRecorded(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(3)
	f.Catalog.BeforeCommit = func() {
		f.Catalog.NextCommitErr = rejection(http.StatusForbidden)
		if f.Catalog.Commits == 1 {
			f.Catalog.NextCommitErr = inconclusiveResponses()["throttled"]
		}
	}

	rep, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
	require.Error(t, err)
	requireExist(t, true, rep.KeptFiles)
	require.NoFileExists(t, rejectedRecord(f))
}

// The request without statistics must not be sent if the first one was applied, and its rejection proves nothing either.
func TestRejected_FallbackAfterAppliedRequest(t *testing.T) {
	for _, isStale := range []bool{false, true} {
		f := steptest.New(t, steptest.Options{})
		rows := tabletest.Rows(t, f.CreateWithFiles(3))
		analyzeHead(f)
		base := f.Load()
		if isStale {
			f.Catalog.AfterLoad = func(*table.Table) *table.Table { return base }
		}
		f.Catalog.Commits = 0
		f.Catalog.ReplaceCommitErr = func(error) error { return rejection(http.StatusUnprocessableEntity) }

		_, err := f.Apply(maintenance.CompactOptions{RewriteAll: true})
		require.Equal(t, isStale, err != nil, "%v", err)
		require.Equal(t, isStale, f.Catalog.Commits == 2)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	}
}

// In each case, the recorded commit was applied, and the next run must keep all of its files.
func TestRejected_AppliedCommitKeepsItsFiles(t *testing.T) {
	for name, between := range map[string]func(f *steptest.Fixture, base *table.Table){
		"it is the head": func(*steptest.Fixture, *table.Table) {},
		"it was rolled back": func(f *steptest.Fixture, base *table.Table) {
			f.CommitUpdates(table.NewSetSnapshotRefUpdate(table.MainBranch, base.CurrentSnapshot().SnapshotID, table.BranchRef, 0, 0, 0))
		},
		"its snapshot has expired": func(f *steptest.Fixture, _ *table.Table) {
			f.AppendToBranch(table.MainBranch, 100)
			keepOnlyHeads(f)
		},
		"its files were replaced, and their snapshots have expired": func(f *steptest.Fixture, _ *table.Table) {
			record, err := os.ReadFile(rejectedRecord(f))
			require.NoError(f.T, err)
			f.RewriteAll()
			f.RewriteAll()
			keepOnlyHeads(f)
			require.NoError(f.T, os.MkdirAll(filepath.Dir(rejectedRecord(f)), 0o755))
			require.NoError(f.T, os.WriteFile(rejectedRecord(f), record, 0o600))
		},
		"the catalog lags": func(f *steptest.Fixture, base *table.Table) { f.PointEntry(f.Ident, base.MetadataLocation()) },
		"the catalog lags for long, and another entry has written the metadata file": func(f *steptest.Fixture, base *table.Table) {
			backdateRejected(f, 2*time.Hour)
			renamed := table.Identifier{"ns", "renamed"}
			renameTable(f, f.Ident, renamed)
			f.Ident = renamed
			f.PointEntry(renamed, base.MetadataLocation())
		},
		"a new table has the name and the location": func(f *steptest.Fixture, base *table.Table) {
			// The new table's history even fits the record.
			require.NoError(f.T, f.Catalog.Client().DropTable(f.T.Context(), f.Ident))
			created := tabletest.AppendFiles(f.T, f.CreateTable(f.Ident, icebergcatalog.WithLocation(base.Location())), 2, 2)
			editRejected(f, func(c *records.RejectedCommit) { c.ParentID = created.CurrentSnapshot().SnapshotID })
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			base := f.CreateWithFiles(3)
			kept := compactUnnoticed(f).KeptFiles
			between(f, base)

			compactDenied(f)
			requireExist(t, true, kept)
		})
	}
}

// A metastore's client writes the metadata file before the swap, so storage does not show whether the swap was denied.
func TestRejected_AmbiguousMetadataFileDelaysTheCleanup(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	base := f.CreateWithFiles(3)
	kept := compactUnnoticed(f).KeptFiles
	f.PointEntry(f.Ident, base.MetadataLocation())
	backdateRejected(f, 2*time.Hour)

	f.RewriteAll()
	requireExist(t, false, kept)
	require.Equal(t, tabletest.Rows(t, base), tabletest.Rows(t, f.Load()))
}

func TestRejected_RecordIsUntrusted(t *testing.T) {
	for name, test := range map[string]struct {
		victim    func(*steptest.Fixture) string
		isDeleted bool
	}{
		"an unused file": {isDeleted: true, victim: func(f *steptest.Fixture) string {
			return f.WriteOrphan(f.Load().Location(), "data/a.parquet", 0)
		}},
		"a live file under another spelling": {victim: func(f *steptest.Fixture) string {
			return strings.Replace(strings.TrimPrefix(tabletest.Files(f.T, f.Load())[0], "file://"), "/data/", "//data/./", 1)
		}},
		"a file outside the table": {victim: func(f *steptest.Fixture) string { return f.WriteOrphan(f.Dir, "other/a.parquet", 0) }},
		"a file of another kind":   {victim: func(f *steptest.Fixture) string { return f.WriteOrphan(f.Load().Location(), "data/notes.txt", 0) }},
		"a file in the trash": {victim: func(f *steptest.Fixture) string {
			return f.WriteOrphan(records.Dir(f.Load().Location()), "trash/a.parquet", 0)
		}},
		"a file of a nested table": {victim: func(f *steptest.Fixture) string {
			nested := f.CreateTable(table.Identifier{"ns", "nested"}, icebergcatalog.WithLocation(f.Load().Location()+"/nested"))
			return strings.TrimPrefix(tabletest.Files(f.T, tabletest.AppendFiles(f.T, nested, 1, 1))[0], "file://")
		}},
		"a table that forbids deletes": {victim: func(f *steptest.Fixture) string {
			f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.GCEnabledKey: "false"}))
			return f.WriteOrphan(f.Load().Location(), "data/a.parquet", 0)
		}},
		"a table with a second name": {victim: func(f *steptest.Fixture) string {
			f.RegisterMetadata(table.Identifier{"ns", "again"}, f.Load().MetadataLocation())
			return f.WriteOrphan(f.Load().Location(), "data/a.parquet", 0)
		}},
		"an entry that is over a week old": {victim: func(f *steptest.Fixture) string {
			backdateRejected(f, steptest.TenDays)
			return f.WriteOrphan(f.Load().Location(), "data/a.parquet", 0)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateWithFiles(3)
			compactDenied(f)
			victim := test.victim(f)
			editRejected(f, func(c *records.RejectedCommit) { c.Files = []string{"file://" + victim} })

			compactDenied(f)
			requireExist(t, !test.isDeleted, []string{victim})
		})
	}
}

func TestRejected_CorruptRecordIsReplaced(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(3)
	f.WriteOrphan(records.Dir(f.Load().Location()), string(records.Rejected), 0)

	kept := compactDenied(f).KeptFiles
	editRejected(f, func(c *records.RejectedCommit) { require.True(t, slices.Equal(kept, c.Files)) })
}
