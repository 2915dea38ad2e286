package maintenance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// Deletes that the object store rejects are reported, and the next run retries them.
func TestOrphans_DeleteDenied(t *testing.T) {
	for _, denied := range []int{3, 10} {
		t.Run(fmt.Sprintf("%d of 10", denied), func(t *testing.T) {
			deny := true
			f := newFixture(t, fixtureOptions{wrap: func(b store.Backend) store.Backend {
				return denyingBackend{b, func(p string) bool {
					return deny && strings.Contains(p, "stray-") && p[len(p)-len("0.parquet")] < byte('0'+denied)
				}}
			}})
			tbl := f.createWithFiles(2)
			var orphans []string
			for i := range 10 {
				orphans = append(orphans, f.writeOrphan(tbl.Location(), fmt.Sprintf("data/stray-%d.parquet", i), tenDays))
			}
			before := f.allFiles()

			rep, err := f.removeOrphans(OrphanOptions{})
			require.ErrorIs(t, err, outcome.ErrPartial)
			require.Equal(t, outcome.Partial, rep.Status)
			require.Equal(t, []int{10, 10 - denied, denied, 0},
				[]int{rep.Orphans.Found, rep.Orphans.Deleted, rep.Orphans.Failed, rep.Orphans.Left})
			require.Len(t, rep.Failed, denied)
			f.requireDeleted(before, orphans[denied:]...)

			deny = false
			rep, err = f.removeOrphans(OrphanOptions{})
			require.NoError(t, err)
			require.Equal(t, denied, rep.Orphans.Deleted)
			f.requireDeleted(before, orphans...)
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

// hookedClaimer calls optional hooks before and after it acquires the claim.
type hookedClaimer struct {
	*fakeClaim
	before, after func()
}

func (h hookedClaimer) Acquire(ctx context.Context, ident table.Identifier) (Claim, error) {
	if h.before != nil {
		h.before()
	}
	c, err := h.fakeClaim.Acquire(ctx, ident)
	if h.after != nil {
		h.after()
	}
	return c, err
}

// A file that is committed after the listing is kept, because the metadata is reloaded under the
// claim.
func TestOrphans_KeepsFileCommittedAfterListing(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(3)
	rows := tabletest.Rows(t, tbl)
	// Create a valid data file that is old and unreferenced.
	live := strings.TrimPrefix(tabletest.Files(t, tbl)[0], "file://")
	raw, err := os.ReadFile(live)
	require.NoError(t, err)
	late := f.writeOrphan(tbl.Location(), "data/late.parquet", tenDays)
	require.NoError(t, os.WriteFile(late, raw, 0o600))
	f.setAge(late, tenDays)
	orphan := f.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
	before := f.allFiles()

	f.maintainer.Claimer = hookedClaimer{fakeClaim: f.claim, before: func() {
		tx := f.load().NewTransaction()
		require.NoError(t, tx.AddFiles(context.Background(), []string{"file://" + late}, nil, false))
		_, err := tx.Commit(context.Background())
		require.NoError(t, err)
	}}

	rep, err := f.removeOrphans(OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, 1, rep.Orphans.NewlyReferenced)
	require.Equal(t, 1, rep.Orphans.Deleted)
	f.requireDeleted(before, orphan)
	require.Len(t, tabletest.Rows(t, f.load()), len(rows)+3)
}

// No file is deleted after the claim is lost.
func TestOrphans_StopsWhenClaimIsLost(t *testing.T) {
	for name, loseClaim := range map[string]func(*fixture){
		"context canceled":   func(f *fixture) { f.claim.cancel(errors.New("connection closed")) },
		"verification fails": func(f *fixture) { f.claim.verifyErr = outcome.ErrClaimLost },
		"while deleting":     nil,
		"claim not acquired": nil,
	} {
		t.Run(name, func(t *testing.T) {
			var f *fixture
			f = newFixture(t, fixtureOptions{wrap: storetest.New(func(c storetest.Call) storetest.Fault {
				if name == "while deleting" && c.Op == storetest.Delete {
					f.claim.cancel(errors.New("connection closed"))
					return storetest.Fault{Delay: time.Minute}
				}
				return storetest.Fault{}
			}).Wrap})
			tbl := f.createWithFiles(2)
			f.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
			before := f.allFiles()

			if loseClaim != nil {
				f.maintainer.Claimer = hookedClaimer{fakeClaim: f.claim, after: func() { loseClaim(f) }}
			}
			want := outcome.ErrClaimLost
			if name == "claim not acquired" {
				want = outcome.ErrClaimHeld
				f.claim.held = true
			}

			rep, err := f.removeOrphans(OrphanOptions{})
			f.claim.held = false
			require.ErrorIs(t, err, want)
			require.Equal(t, 1, rep.Orphans.Left)
			require.Zero(t, rep.Orphans.Deleted)
			f.requireDeleted(before)
		})
	}
}

// If any read fails during planning, nothing is deleted.
func TestOrphans_FaultAtEveryRead(t *testing.T) {
	for n := 0; ; n++ {
		armed, seen, failed := false, 0, false
		f := newFixture(t, fixtureOptions{wrap: storetest.New(func(c storetest.Call) storetest.Fault {
			if !armed || c.Op == storetest.Delete {
				return storetest.Fault{}
			}
			seen++
			if seen-1 != n {
				return storetest.Fault{}
			}
			failed = true
			return storetest.Fault{Err: storetest.ErrInjected}
		}).Wrap})
		tbl := f.createWithFiles(3)
		f.ageAllFiles()
		orphan := f.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
		before := f.allFiles()
		loaded, err := f.cat.LoadTable(context.Background(), f.ident)
		require.NoError(t, err)

		armed = true
		_, err = f.maintainer.Orphans(context.Background(), loaded, OrphanOptions{OlderThan: 72 * time.Hour})
		armed = false
		if !failed {
			require.NoError(t, err)
			require.Greater(t, n, 8, "the test covered too few calls")
			f.requireDeleted(before, orphan)
			return
		}

		require.Error(t, err, "call %d", n)
		f.requireDeleted(before)

		_, err = f.removeOrphans(OrphanOptions{})
		require.NoError(t, err)
		f.requireDeleted(before, orphan)
	}
}

// headOnlyCatalog omits all snapshots except the current one from its responses.
type headOnlyCatalog struct{ *hookedCatalog }

func (c headOnlyCatalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	tbl, err := c.hookedCatalog.LoadTable(ctx, ident)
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
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(5)
	_, err := f.compact(CompactOptions{})
	require.NoError(t, err)
	f.ageAllFiles()
	orphan := f.writeOrphan(f.load().Location(), "data/stray.parquet", tenDays)
	before := f.allFiles()

	cat := headOnlyCatalog{f.cat}
	f.maintainer.Catalog = cat
	loaded, err := cat.LoadTable(context.Background(), f.ident)
	require.NoError(t, err)
	require.Len(t, loaded.Metadata().Snapshots(), 1)
	_, err = f.maintainer.Orphans(context.Background(), loaded, OrphanOptions{OlderThan: 72 * time.Hour})
	require.NoError(t, err)
	f.requireDeleted(before, orphan)
}
