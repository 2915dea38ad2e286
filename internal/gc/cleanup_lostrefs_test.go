package gc_test

import (
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func checkLostRefs(f *steptest.Fixture, base, after *table.Table) error {
	return gc.NewCleanup(newOwnerOf(f), gc.CleanupOptions{}, zerolog.Nop()).CheckLostRefs(f.T.Context(), base, after)
}

// loseTag tags the first of three appends while an expiration removes it. The other appends, which share its data file,
// have been compacted, and expire next. It returns the table as it was with the tag.
func loseTag(f *steptest.Fixture, o maintenance.ExpireOptions, isKilled bool) (tagged *table.Table) {
	f.T.Helper()
	first := f.CreateExpirable(4).Metadata().Snapshots()[0]
	f.Catalog.BeforeCommit = func() {
		f.CommitUpdates(testSnapshot{id: first.SnapshotID}.tag(0))
		tagged = f.Load()
	}
	want := outcome.ErrConflict
	if isKilled {
		f.Catalog.AfterCommit = func() { f.Catalog.FailingLoads = 1 }
		want = outcome.ErrPartial
	}

	o.RetainLast = 3
	_, err := f.Apply(o)
	require.ErrorIs(f.T, err, want)
	f.Catalog.BeforeCommit, f.Catalog.AfterCommit = nil, nil
	return tagged
}

func taggedRows(t *testing.T, tbl *table.Table) int64 {
	t.Helper()
	rows, err := tbl.Scan(table.WithSnapshotID(tbl.SnapshotByName("audit").SnapshotID)).ToArrowTable(t.Context())
	require.NoError(t, err)
	defer rows.Release()
	return rows.NumRows()
}

func shortenMetadataLog(f *steptest.Fixture) {
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.metadata.previous-versions-max": "1"}))
}

func TestCleanup_LaterRunsKeepFilesOfLostTag(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		options  maintenance.ExpireOptions
		isKilled bool
	}{
		"the run has seen the loss":           {},
		"the run has kept its files":          {options: maintenance.ExpireOptions{KeepFiles: true}},
		"the run was killed after the commit": {isKilled: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			tagged := loseTag(f, c.options, c.isKilled)

			rep := mustExpire(f, maintenance.ExpireOptions{RetainLast: 2})
			require.Contains(t, strings.Join(rep.Notes, " "), "--accept-lost-ref audit")
			shortenMetadataLog(f)
			mustExpire(f, maintenance.ExpireOptions{RetainLast: 1})
			require.Equal(t, int64(3), taggedRows(t, tagged))
			for _, s := range tagged.Metadata().Snapshots()[1:3] {
				require.NoFileExists(t, strings.TrimPrefix(s.ManifestList, "file://"), "only the tag's files are kept")
			}

			f.AgeAllFiles()
			_, err := f.Apply(maintenance.OrphanOptions{})
			require.ErrorIs(t, err, outcome.ErrSkipped)
			require.ErrorContains(t, err, tagged.MetadataLocation())
			require.Equal(t, int64(3), taggedRows(t, tagged))
		})
	}
}

func TestCleanup_ReleasesLostTag(t *testing.T) {
	t.Parallel()
	for name, decide := range map[string]func(*steptest.Fixture){
		"recreated": func(f *steptest.Fixture) { f.PointRef("audit", table.TagRef, table.MainBranch) },
		"accepted": func(f *steptest.Fixture) {
			f.AgeAllFiles()
			_, err := f.Apply(maintenance.OrphanOptions{AcceptLostRefs: []string{"audit"}})
			require.NoError(f.T, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			loseTag(f, maintenance.ExpireOptions{}, false)
			rows := tabletest.Rows(t, f.Load())
			decide(f)
			shortenMetadataLog(f)

			require.Empty(t, mustExpire(f, maintenance.ExpireOptions{RetainLast: 1}).Notes)
			require.NoFileExists(t, cleanupRecord(f))
			f.AgeAllFiles()
			_, err := f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)
			require.Equal(t, f.ReachableFiles(), f.Files())
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

// A failed request must not pass for a deleted manifest list, which would release the tag's files.
func TestCleanup_FailedRequestReleasesNoLostTag(t *testing.T) {
	t.Parallel()
	var unreadable string
	f := newFailingFixture(t, func(c storetest.Call) bool { return c.Path == unreadable })
	tagged := loseTag(f, maintenance.ExpireOptions{}, false)

	unreadable = tagged.SnapshotByName("audit").ManifestList
	_, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.ErrorIs(t, err, storetest.ErrInjected)

	unreadable = ""
	mustExpire(f, maintenance.ExpireOptions{RetainLast: 1})
	require.Equal(t, int64(3), taggedRows(t, tagged))
}

// Only the record names a lost tag, or after a crash the metadata log. Without them, nothing may expire.
func TestCleanup_FailedReadHidesNoLostTag(t *testing.T) {
	t.Parallel()
	for name, isKilled := range map[string]bool{"the record": false, "the metadata log": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var unreadable string
			f := newFailingFixture(t, func(c storetest.Call) bool { return c.Path == unreadable })
			tagged := loseTag(f, maintenance.ExpireOptions{}, isKilled)
			tbl, files := f.Load(), f.Files()

			unreadable = "file://" + cleanupRecord(f)
			if isKilled {
				unreadable = tagged.MetadataLocation()
			}
			_, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1})
			require.ErrorIs(t, err, storetest.ErrInjected)
			f.RequireUnchanged(tbl, files)

			unreadable = ""
			require.Len(t, mustExpire(f, maintenance.ExpireOptions{RetainLast: 1}).Expire.Snapshots, 2)
			require.Equal(t, int64(3), taggedRows(t, tagged))
		})
	}
}

// No later run could read such a file either, so it must not stop expiration.
func TestCleanup_UnusableLogStopsNoExpiration(t *testing.T) {
	t.Parallel()
	for name, isDenied := range map[string]bool{"corrupt": false, "denied": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDeadFiles(t, maintenance.ExpireOptions{}, 1)
			base := d.Load()
			gc.NewCleanup(newOwnerOf(d.Fixture), gc.CleanupOptions{}, zerolog.Nop()).Record(t.Context(), base, base.Metadata().Snapshots()[:1])
			removeOldSnapshots(d.Fixture)
			tabletest.AppendFiles(t, d.Load(), 2, 1)
			if isDenied {
				d.fault = func(c storetest.Call) error {
					if c.Path == base.MetadataLocation() {
						return fs.ErrPermission
					}
					return nil
				}
			} else {
				require.NoError(t, os.Truncate(strings.TrimPrefix(base.MetadataLocation(), "file://"), 100))
			}

			rep := mustExpire(d.Fixture, maintenance.ExpireOptions{RetainLast: 1})
			require.Contains(t, strings.Join(rep.Notes, " "), "was not resumed")
			require.Len(t, d.Load().Metadata().Snapshots(), 1)
		})
	}
}

func TestCleanup_NoOpLeavesRecordOfLostTagAlone(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	loseTag(f, maintenance.ExpireOptions{}, false)
	f.AgeAllFiles()
	before, err := os.Stat(cleanupRecord(f))
	require.NoError(t, err)

	mustExpire(f, maintenance.ExpireOptions{RetainLast: 3})
	after, err := os.Stat(cleanupRecord(f))
	require.NoError(t, err)
	require.Equal(t, before.ModTime(), after.ModTime())
}
