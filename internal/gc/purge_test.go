package gc_test

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog/rest"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/records"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/pkg/maintenance"
)

// writeDueCopy puts a copy whose grace period has ended into the trash of tbl, and returns its path.
func writeDueCopy(f *steptest.Fixture, tbl *table.Table) string {
	return f.WriteOrphan(tbl.Location(), "_compactor/trash/20200101T000000Z-a_1h/table/data/a.parquet.trashed", steptest.TenDays)
}

// Whatever forbids orphan removal also protects the trash, from which others may have to restore files.
func TestPurge_DoesNothingIfDeletesAreForbidden(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateTable(f.Ident)
	due := writeDueCopy(f, tbl)
	withStorage := func(files *store.FS) *table.Table {
		return table.New(f.Ident, tbl.Metadata(), tbl.MetadataLocation(), func(context.Context) (icebergio.IO, error) { return files, nil }, nil)
	}
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.GCEnabledKey: "false"}))
	gcDisabled := f.Load()
	f.CommitUpdates(table.NewRemovePropertiesUpdate([]string{table.GCEnabledKey}))

	for name, forbidden := range map[string]*table.Table{
		"by the table":              gcDisabled,
		"by the catalog":            withStorage(f.Catalog.Store().FS(t.Context(), map[string]string{store.PropDeleteEnabled: "false"})),
		"in an unverified location": withStorage(f.Catalog.Store().FS(t.Context(), nil).WithScope()),
	} {
		_, err := gc.PurgeTrash(t.Context(), newOrphansChecker(f), forbidden, gc.PurgeOptions{})
		require.NoError(t, err, name)
		require.FileExists(t, due, name)

		plan := gc.NewOrphans(newOrphansChecker(f), gc.OrphanOptions{OlderThan: gc.MinOrphanAge}, zerolog.Nop())
		require.ErrorIs(t, plan.Find(t.Context(), forbidden), outcome.ErrSkipped, name)
	}

	require.Equal(t, 1, f.TrashOrphans().Trash.Purged)
}

// A second name may need the files of the trash. Once it was seen, only a search without an outage shows that it is gone.
func TestPurge_WaitsUntilSecondNameIsKnownToBeGone(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateTable(f.Ident)
	due := writeDueCopy(f, tbl)
	second := table.Identifier{"ns", "second"}
	f.RegisterMetadata(second, tbl.MetadataLocation())

	dryRun := func(want error) { // It neither records the second name, nor forgets it.
		t.Helper()
		before := f.Files()
		_, err := gc.PurgeTrash(t.Context(), newOrphansChecker(f), tbl, gc.PurgeOptions{DryRun: true})
		require.ErrorIs(t, err, want)
		require.Equal(t, before, f.Files())
	}
	dryRun(outcome.ErrSkipped)

	// Only a dry run may skip checks, even with MetadataOnly.
	_, err := gc.PurgeTrash(t.Context(), newOrphansChecker(f), tbl, gc.PurgeOptions{MetadataOnly: true})
	require.ErrorContains(t, err, "ns.second")
	require.FileExists(t, due)
	require.FileExists(t, localPath(tbl.Location())+"/_compactor/trash-hold", "the name of a released record never changes")

	f.Commit.Catalog = unlistableCatalog{f.Catalog}
	_, err = f.Apply(maintenance.OrphanOptions{EmptyTrash: true})
	require.ErrorContains(t, err, "failed to list")
	require.FileExists(t, due)

	f.Commit.Catalog = f.Catalog
	require.NoError(t, f.Catalog.Client().DropTable(t.Context(), second))
	dryRun(nil)
	require.Equal(t, 1, f.TrashOrphans().Trash.Purged)
	require.NoFileExists(t, localPath(tbl.Location())+"/_compactor/trash-hold")
}

// A doubt can last forever, so each wait has an end.
func TestPurge_DoubtDelaysButEnds(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		age, holdAge time.Duration // of the files, and of the hold if there is one
		options      maintenance.OrphanOptions
		isFull       bool
		isDelayed    bool
	}{
		"in the second grace period": {age: 13 * day, isDelayed: true},
		"after it":                   {age: 15 * day},
		"the trash is emptied":       {age: 8 * day, options: maintenance.OrphanOptions{EmptyTrash: true}},
		"the trash is turned off":    {age: 8 * day, options: maintenance.OrphanOptions{GracePeriod: maintenance.Zero}},
		"the store is full":          {age: 8 * day, isFull: true},
		"a table has needed them":    {age: 60 * day, holdAge: 13 * day, isDelayed: true},
		"that was long ago":          {age: 60 * day, holdAge: 15 * day},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var isFull atomic.Bool
			f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
				if c.Op == storetest.Create && isFull.Load() {
					return storetest.Fault{Err: store.ErrFull}
				}
				return storetest.Fault{}
			}).Wrap})
			f.UseTrash()
			f.CreateWithFiles(2)
			f.RewriteAll()
			mustExpire(f, maintenance.ExpireOptions{})
			trashed := len(f.TrashFiles())
			f.AgeTrash(c.age)
			if c.holdAge > 0 {
				f.WriteOrphan(f.Load().Location(), "_compactor/trash-hold", c.holdAge)
			}

			isFull.Store(c.isFull)
			f.Commit.Catalog = unlistableCatalog{f.Catalog}
			rep, err := f.Apply(c.options)
			require.NoError(t, err)
			if !c.isDelayed {
				require.Equal(t, trashed, rep.Orphans.Trash.Purged)
				return
			}
			require.Len(t, f.TrashFiles(), trashed)
			require.Equal(t, trashed, rep.Orphans.Trash.Delayed)
			require.Contains(t, rep.Notes[0], "the catalog failed to list its tables")
		})
	}
}

// unreadableImporter loads the header of ns.importer, but not the table.
type unreadableImporter struct {
	*steptest.Catalog

	err error
}

func (c unreadableImporter) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if ident[1] == "importer" {
		return nil, c.err
	}
	return c.Catalog.LoadTable(ctx, ident)
}

func TestPurge_UnreadableImporterIsADoubt(t *testing.T) {
	t.Parallel()
	for cause, isDoubt := range map[error]bool{rest.ErrBadRequest: true, rest.ErrServerError: true, rest.ErrForbidden: false} {
		f := steptest.New(t, steptest.Options{})
		f.UseTrash()
		_, files := importOneFile(f, asURI)
		f.Commit.Catalog = unreadableImporter{f.Catalog, cause}
		mustExpire(f, maintenance.ExpireOptions{})
		f.AgeTrash(steptest.TenDays)

		rep := mustExpire(f, maintenance.ExpireOptions{})
		isKept := slices.ContainsFunc(f.TrashFiles(), func(path string) bool { return strings.Contains(path, filepath.Base(files[0])) })
		require.Equal(t, isDoubt, isKept, cause)
		require.Equal(t, isDoubt, rep.Expire.Files.Trash.Delayed > 0, cause)
	}
}

func TestDeleteRejected_DoubtEndsInTheTrash(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(1)
	path := f.WriteOrphan(tbl.Location(), "data/rejected.parquet", 0)
	inDoubt := func() *ownership.Checker {
		return ownership.NewChecker(ownership.Options{Catalog: unlistableCatalog{f.Catalog}}, newOwnerOf(f).Reload)
	}

	for age, want := range []int{0, 1} { // in days
		writeRecord(f, "rejected.json", []records.RejectedCommit{{
			TableUUID: tbl.Metadata().TableUUID().String(), RunID: "earlier", RejectedAt: time.Now().AddDate(0, 0, -age).Add(-2 * time.Hour),
			Branch: table.MainBranch, ParentID: tbl.CurrentSnapshot().SnapshotID, Files: []string{asURI(path)},
		}})
		deleted, err := gc.DeleteRejected(t.Context(), inDoubt(), tbl, "later")
		require.NoError(t, err)
		require.Equal(t, want, deleted)
		require.Len(t, f.TrashFiles(), want)
	}
	require.NoFileExists(t, path)
}
