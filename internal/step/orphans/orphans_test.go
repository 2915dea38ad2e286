package orphans_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// Deletes that the object store rejects are reported, and the next run retries them.
func TestOrphans_DeleteDenied(t *testing.T) {
	for _, denied := range []int{3, 10} {
		t.Run(fmt.Sprintf("%d of 10", denied), func(t *testing.T) {
			deny := true
			f := steptest.New(t, steptest.Options{Wrap: func(b store.Backend) store.Backend {
				return denyingBackend{b, func(p string) bool {
					return deny && strings.Contains(p, "stray-") && p[len(p)-len("0.parquet")] < byte('0'+denied)
				}}
			}})
			tbl := f.CreateWithFiles(2)
			var orphans []string
			for i := range 10 {
				orphans = append(orphans, f.WriteOrphan(tbl.Location(), fmt.Sprintf("data/stray-%d.parquet", i), steptest.TenDays))
			}
			before := f.AllFiles()

			rep, err := f.Apply(maintenance.OrphanOptions{})
			require.ErrorIs(t, err, outcome.ErrPartial)
			require.Equal(t, outcome.Partial, rep.Status)
			require.Equal(t, []int{10, 10 - denied, denied, 0},
				[]int{rep.Orphans.Found, rep.Orphans.Deleted, rep.Orphans.Failed, rep.Orphans.Left})
			require.Len(t, rep.Failed, denied)
			f.RequireDeleted(before, orphans[denied:]...)

			deny = false
			rep, err = f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)
			require.Equal(t, denied, rep.Orphans.Deleted)
			f.RequireDeleted(before, orphans...)
		})
	}
}

// denyingBackend fails to delete the paths for which deny returns true.
type denyingBackend struct {
	store.Backend
	deny func(path string) bool
}

func (b denyingBackend) Delete(ctx context.Context, paths []string) []store.DeleteFailure {
	var failed []store.DeleteFailure
	var rest []string
	for _, p := range paths {
		if b.deny(p) {
			failed = append(failed, store.DeleteFailure{Path: p, Err: os.ErrPermission})
		} else {
			rest = append(rest, p)
		}
	}
	return append(failed, b.Backend.Delete(ctx, rest)...)
}

// writeImportable writes a valid data file that is old and unreferenced, and returns a function that
// adds it to the table.
func writeImportable(f *steptest.Fixture, relative string) func() {
	tbl := f.Load()
	raw, err := os.ReadFile(strings.TrimPrefix(tabletest.Files(f.T, tbl)[0], "file://"))
	require.NoError(f.T, err)
	path := f.WriteOrphan(tbl.Location(), relative, steptest.TenDays)
	require.NoError(f.T, os.WriteFile(path, raw, 0o600))
	f.SetAge(path, steptest.TenDays)

	return func() {
		tx := f.Load().NewTransaction()
		require.NoError(f.T, tx.AddFiles(context.Background(), []string{"file://" + path}, nil, false))
		_, err := tx.Commit(context.Background())
		require.NoError(f.T, err)
	}
}

// A file that is committed after the listing is kept, because the metadata is reloaded under the
// claim.
func TestOrphans_KeepsFileCommittedAfterListing(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(3)
	rows := tabletest.Rows(t, tbl)
	importLate := writeImportable(f, "data/late.parquet")
	orphan := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
	before := f.AllFiles()

	f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: importLate}

	rep, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, 1, rep.Orphans.NewlyReferenced)
	require.Equal(t, 1, rep.Orphans.Deleted)
	f.RequireDeleted(before, orphan)
	require.Len(t, tabletest.Rows(t, f.Load()), len(rows)+3)
}

// No file is deleted after the claim is lost.
func TestOrphans_StopsWhenClaimIsLost(t *testing.T) {
	for name, loseClaim := range map[string]func(*steptest.Fixture){
		"context canceled":   func(f *steptest.Fixture) { f.Claim.Revoke() },
		"verification fails": func(f *steptest.Fixture) { f.Claim.VerifyErr = outcome.ErrClaimLost },
		"while deleting":     nil,
		"claim not acquired": nil,
	} {
		t.Run(name, func(t *testing.T) {
			var f *steptest.Fixture
			f = steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
				if name == "while deleting" && c.Op == storetest.Delete {
					f.Claim.Revoke()
					return storetest.Fault{Delay: time.Minute}
				}
				return storetest.Fault{}
			}).Wrap})
			tbl := f.CreateWithFiles(2)
			f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
			before := f.AllFiles()

			if loseClaim != nil {
				f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, After: func() { loseClaim(f) }}
			}
			want := outcome.ErrClaimLost
			if name == "claim not acquired" {
				want = outcome.ErrClaimHeld
				f.Claim.Busy = true
			}

			rep, err := f.Apply(maintenance.OrphanOptions{})
			require.ErrorIs(t, err, want)
			require.Equal(t, 1, rep.Orphans.Left)
			require.Zero(t, rep.Orphans.Deleted)
			f.RequireDeleted(before)
		})
	}
}

// If any read fails during planning, nothing is deleted.
func TestOrphans_FaultAtEveryRead(t *testing.T) {
	for n := 0; ; n++ {
		armed, seen, failed := false, 0, false
		f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
			if !armed || c.Op == storetest.Delete {
				return storetest.Fault{}
			}
			if strings.HasSuffix(c.Path, "/trash") {
				return storetest.Fault{} // A failed purge does not stop the search.
			}
			if c.Op == storetest.Stat && strings.HasSuffix(c.Path, "/stray.parquet") {
				return storetest.Fault{} // The lookup before the delete only corrects the counts.
			}
			seen++
			if seen-1 != n {
				return storetest.Fault{}
			}
			failed = true
			return storetest.Fault{Err: storetest.ErrInjected}
		}).Wrap})
		tbl := f.CreateWithFiles(3)
		f.AgeAllFiles()
		orphan := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
		before := f.AllFiles()
		loaded, err := f.Catalog.LoadTable(context.Background(), f.Ident)
		require.NoError(t, err)

		armed = true
		_, err = f.From(loaded).Apply(maintenance.OrphanOptions{OlderThan: 72 * time.Hour})
		armed = false
		if !failed {
			require.NoError(t, err)
			require.Greater(t, n, 8, "the test covered too few calls")
			f.RequireDeleted(before, orphan)
			return
		}

		require.Error(t, err, "call %d", n)
		f.RequireDeleted(before)

		_, err = f.Apply(maintenance.OrphanOptions{})
		require.NoError(t, err)
		f.RequireDeleted(before, orphan)
	}
}

// headOnlyCatalog omits all snapshots except the current one from its responses.
type headOnlyCatalog struct{ *steptest.Catalog }

func (c headOnlyCatalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	tbl, err := c.Catalog.LoadTable(ctx, ident)
	if err != nil {
		return nil, err
	}

	b, err := table.MetadataBuilderFromBase(tbl.Metadata(), tbl.MetadataLocation())
	if err != nil {
		return nil, err
	}
	var others []int64
	for _, s := range tbl.Metadata().Snapshots() {
		if s.SnapshotID != tbl.CurrentSnapshot().SnapshotID {
			others = append(others, s.SnapshotID)
		}
	}
	if err := b.RemoveSnapshots(others, false); err != nil {
		return nil, err
	}

	meta, err := b.Build()
	if err != nil {
		return nil, err
	}
	return table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), tbl.FS, c), nil
}

// The metadata file is authoritative, even if the catalog's response omits snapshots.
func TestOrphans_IncompleteCatalogResponse(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(5)
	_, err := f.Apply(maintenance.CompactOptions{})
	require.NoError(t, err)
	f.AgeAllFiles()
	orphan := f.WriteOrphan(f.Load().Location(), "data/stray.parquet", steptest.TenDays)
	before := f.AllFiles()

	cat := headOnlyCatalog{f.Catalog}
	f.Commit.Catalog = cat
	loaded, err := cat.LoadTable(context.Background(), f.Ident)
	require.NoError(t, err)
	require.Len(t, loaded.Metadata().Snapshots(), 1)
	_, err = f.From(loaded).Apply(maintenance.OrphanOptions{OlderThan: 72 * time.Hour})
	require.NoError(t, err)
	f.RequireDeleted(before, orphan)
}

// MaxHold limits how long each claim is held, and MaxRounds limits the number of claims.
func TestOrphans_DeletesInRounds(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	for i := range 2500 {
		f.WriteOrphan(tbl.Location(), fmt.Sprintf("data/stray-%04d.parquet", i), steptest.TenDays)
	}

	f.Commit.MaxHold, f.Commit.MaxRounds = time.Nanosecond, 1
	rep, err := f.Apply(maintenance.OrphanOptions{MaxRatio: 1})
	require.NoError(t, err)
	require.Equal(t, []int{1000, 1500}, []int{rep.Orphans.Deleted, rep.Orphans.Left})
	require.Contains(t, rep.Reason, "1500 left")

	f.Commit.MaxRounds = 0
	rep, err = f.Apply(maintenance.OrphanOptions{MaxRatio: 1})
	require.NoError(t, err)
	require.Equal(t, 1500, rep.Orphans.Deleted)
	require.Len(t, rep.Rounds, 2)
	require.Equal(t, 3, f.Claim.Acquired())
}

// expiringContext reaches its deadline when the channel is closed.
type expiringContext struct {
	context.Context //nolint:containedctx // It is a context.

	expired chan struct{}
}

func (c expiringContext) Done() <-chan struct{} { return c.expired }

func (c expiringContext) Err() error {
	select {
	case <-c.expired:
		return context.DeadlineExceeded
	default:
		return nil
	}
}

// stallingBackend calls onDelete, and fails the deletes once their context has ended.
type stallingBackend struct {
	store.Backend

	onDelete func()
}

func (b stallingBackend) Delete(ctx context.Context, paths []string) (failed []store.DeleteFailure) {
	if !strings.Contains(paths[0], "stray") {
		return b.Backend.Delete(ctx, paths)
	}
	b.onDelete()
	<-ctx.Done()
	for _, p := range paths {
		failed = append(failed, store.DeleteFailure{Path: p, Err: ctx.Err()})
	}
	return failed
}

// Unlike the claim's deadline, the caller's deadline is no failure of the object store.
func TestOrphans_CallersDeadlineLeavesTheBatch(t *testing.T) {
	ctx := expiringContext{context.Background(), make(chan struct{})}
	f := steptest.New(t, steptest.Options{Wrap: func(b store.Backend) store.Backend {
		return stallingBackend{b, func() { close(ctx.expired) }}
	}})
	f.WriteOrphan(f.CreateWithFiles(2).Location(), "data/stray.parquet", steptest.TenDays)

	rep, err := f.WithContext(ctx).Apply(maintenance.OrphanOptions{OlderThan: gc.MinOrphanAge})
	require.ErrorIs(t, err, outcome.ErrStopped)
	require.Equal(t, []int{0, 1}, []int{rep.Orphans.Failed, rep.Orphans.Left})
}

// The object store can execute a canceled request, so the file must not be reported as kept.
func TestOrphans_ReportsImportAfterCanceledDelete(t *testing.T) {
	t.Parallel()
	var f *steptest.Fixture
	var sent time.Time
	f = steptest.New(t, steptest.Options{Wrap: func(b store.Backend) store.Backend {
		return stallingBackend{b, func() {
			sent = time.Now()
			f.Claim.SetContended(true)
		}}
	}})
	f.CreateWithFiles(2)
	importStray := writeImportable(f, "data/stray.parquet")
	f.Commit.MaxHold = time.Millisecond
	f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
		if !sent.IsZero() {
			require.Greater(t, time.Since(sent), time.Second, "the request had time to finish")
			f.Claim.SetContended(false)
			importStray()
		}
	}}

	rep, err := f.Apply(maintenance.OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrIntegrity)
	require.ErrorContains(t, err, "stray.parquet")
	require.Zero(t, rep.Orphans.NewlyReferenced)
}

func TestOrphans_CountsOnlyItsOwnDeletes(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	var orphans []string
	for i := range 3 {
		orphans = append(orphans, f.WriteOrphan(tbl.Location(), fmt.Sprintf("data/stray-%d.parquet", i), steptest.TenDays))
	}
	f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
		require.NoError(t, os.RemoveAll(orphans[0]))
		require.NoError(t, os.RemoveAll(orphans[2]))
	}}

	rep, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, []int{1, 1}, []int{rep.Orphans.Found, rep.Orphans.Deleted})
	require.NoFileExists(t, orphans[1])
}

// A dry run deletes neither orphans nor the trash, and a real run no more files than its limit.
func TestOrphans_DeletesNoMoreThanAllowed(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location := f.CreateWithFiles(1).Location()
	due := f.WriteOrphan(location, "_compactor/trash/20200101T000000Z-a_1h/table/data/a.parquet.trashed", steptest.TenDays)
	first := f.WriteOrphan(location, "data/stray-1.parquet", steptest.TenDays)
	f.WriteOrphan(location, "data/stray-2.parquet", steptest.TenDays)
	before := f.AllFiles()

	_, err := f.Apply(steptest.DryRun(maintenance.OrphanOptions{}, true))
	require.NoError(t, err)
	f.RequireDeleted(before)

	_, err = f.Apply(steptest.WithDeleteLimit(maintenance.OrphanOptions{}, 2))
	require.NoError(t, err)
	f.RequireDeleted(before, due, first)
	require.Equal(t, 1, f.Claim.Acquired())
}
