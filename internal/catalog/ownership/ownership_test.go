package ownership_test

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/gc"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/tablename"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// requireDeletesRejected checks that orphans and expire stop, and that no file of owner changes.
func requireDeletesRejected(f *steptest.Fixture, owner *steptest.Fixture, reason string) {
	f.T.Helper()
	owner.AgeAllFiles()
	owner.WriteOrphan(f.Load().Location(), "data/stray.parquet", steptest.TenDays)
	before := owner.AllFiles()

	_, err := f.Apply(maintenance.OrphanOptions{})
	require.ErrorIs(f.T, err, outcome.ErrSkipped)
	require.ErrorContains(f.T, err, reason)

	_, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.ErrorIs(f.T, err, outcome.ErrSkipped)
	require.ErrorContains(f.T, err, reason)

	require.Equal(f.T, before, owner.AllFiles())
}

// requireCommitsRejected checks that every step that commits stops, and that no file of owner changes.
// The table needs at least three snapshots.
func requireCommitsRejected(f *steptest.Fixture, owner *steptest.Fixture, reason string) {
	f.T.Helper()
	ctx, before := f.T.Context(), owner.AllFiles()
	for name, run := range map[string]func(*table.Table) (result.Step, error){
		"compact": func(tbl *table.Table) (result.Step, error) {
			return f.WithContext(ctx).From(tbl).Apply(maintenance.CompactOptions{MinInputFiles: 2})
		},
		"dry run": func(tbl *table.Table) (result.Step, error) {
			return f.WithContext(ctx).From(tbl).Apply(steptest.DryRun(maintenance.CompactOptions{MinInputFiles: 2}, true))
		},
		"manifests": func(tbl *table.Table) (result.Step, error) {
			return f.WithContext(ctx).From(tbl).Apply(maintenance.ManifestsOptions{})
		},
		"statistics": func(tbl *table.Table) (result.Step, error) {
			return f.WithContext(ctx).From(tbl).Apply(maintenance.StatisticsOptions{})
		},
		"expire": func(tbl *table.Table) (result.Step, error) {
			return f.WithContext(ctx).From(tbl).Apply(maintenance.ExpireOptions{RetainLast: 1, KeepFiles: true})
		},
	} {
		_, err := run(f.Load())
		require.ErrorIs(f.T, err, outcome.ErrSkipped, name)
		require.ErrorContains(f.T, err, reason, name)
	}
	require.Equal(f.T, before, owner.AllFiles())
}

// A writer that opens the highest-numbered metadata file would lose its last commit to ours.
func TestOwnership_MissedCommitStopsEveryStep(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, commit := range map[string]func(writer *steptest.Fixture){
		"rows": func(w *steptest.Fixture) { tabletest.AppendFiles(w.T, w.Load(), 1, 2) },
		"property": func(w *steptest.Fixture) {
			w.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"owner": "sales"}))
		},
		"schema": func(w *steptest.Fixture) {
			tx := w.Load().NewTransaction()
			require.NoError(w.T, tx.UpdateSchema(true, false).AddColumn([]string{"added"}, iceberg.PrimitiveTypes.Int32, "", false, nil).Commit())
			_, err := tx.Commit(w.T.Context())
			require.NoError(w.T, err)
		},
		"tag": func(w *steptest.Fixture) {
			w.CommitUpdates(table.NewSetSnapshotRefUpdate("audit", w.Load().CurrentSnapshot().SnapshotID, table.TagRef, 0, 0, 0))
		},
		"rows, ten days ago": func(w *steptest.Fixture) {
			tabletest.AppendFiles(w.T, w.Load(), 1, 2)
			w.EditMetadata(func(meta map[string]any) { meta["last-updated-ms"] = time.Now().Add(-steptest.TenDays).UnixMilli() })
		},
		"rows, without a metadata log": func(w *steptest.Fixture) {
			tabletest.AppendFiles(w.T, w.Load(), 1, 2)
			w.EditMetadata(func(meta map[string]any) { delete(meta, "metadata-log") })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			tabletest.AppendFiles(t, f.CreateTable(f.Ident), 3, 2)
			commit(f.InSecondCatalog())
			requireCommitsRejected(f, f, "may be stale")
		})
	}
}

func TestOwnership_MissedCommitDuringRewrite(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(3)
	writer := f.InSecondCatalog()
	f.Commit.BeforeRound = func() error {
		tabletest.AppendFiles(t, writer.Load(), 1, 2)
		return nil
	}

	_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.ErrorContains(t, err, "may be stale")
	require.Zero(t, f.Catalog.Commits)
	require.Equal(t, writer.ReachableFiles(), f.Files())
}

func TestOwnership_WaitsForCommitInFlight(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CommitWait = time.Minute
	f.CreateWithFiles(3)
	written := tabletest.AppendFiles(t, f.InSecondCatalog().Load(), 1, 2)

	// The writer has stored its metadata file, and updates the catalog after several reloads.
	loads := 0
	f.Catalog.BeforeLoad = func() {
		loads++
		if loads == 5 {
			f.PointEntry(f.Ident, written.MetadataLocation())
		}
	}

	rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, tabletest.Rows(t, written), tabletest.Rows(t, f.Load()))
}

// compactor's own failed commits leave metadata files too, but no writer depends on them.
func TestOwnership_OwnFailedCommitsDoNotBlock(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tabletest.AppendFiles(t, f.CreateTable(f.Ident), 3, 2)
	base := f.Load().MetadataLocation()
	_, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1, KeepFiles: true})
	require.NoError(t, err)

	for range 2 {
		f.PointEntry(f.Ident, base)
		rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
		require.NoError(t, err)
		require.Equal(t, outcome.Done, rep.Status)
	}

	inputs := slices.DeleteFunc(f.ReachableFiles(), func(p string) bool { return !strings.HasSuffix(p, ".parquet") })
	rep, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.NoError(t, err)
	require.Equal(t, len(inputs)-1, rep.Expire.Files.ContentFiles, "only the output remains")
	require.Contains(t, rep.Notes[0], "interrupted compaction")

	f.AgeAllFiles()
	_, err = f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, f.ReachableFiles(), f.Files())
	require.ElementsMatch(t, f.LoggedVersions(), f.StoredVersions())
}

// The same file is no failed commit if compactor has written it for another catalog.
func TestOwnership_OwnCommitInAnotherCatalogKeepsItsFiles(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := f.CreateWithSnapshots(3)
	second := f.InSecondCatalog()
	_, err := second.Apply(maintenance.ExpireOptions{RetainLast: 1, KeepFiles: true})
	require.NoError(t, err)
	f.RewriteAll()

	for _, want := range []outcome.Status{outcome.Done, outcome.NothingToDo} {
		rep, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1})
		require.NoError(t, err)
		require.Equal(t, want, rep.Status)
		require.Contains(t, fmt.Sprint(rep.Reason, rep.Notes), "--discard-commit")
		require.Equal(t, rows, tabletest.Rows(t, second.Load()))
	}

	// Once the doubt is settled, expiration alone frees the files.
	require.NoError(t, os.Remove(strings.TrimPrefix(second.Load().MetadataLocation(), "file://")))
	_, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.NoError(t, err)
	require.Equal(t, f.ReachableFiles(), f.Files())
}

func TestOwnership_CostBeforeCommit(t *testing.T) {
	var listings, otherVersions atomic.Int64
	var current string
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.List {
			listings.Add(1)
		}
		if c.Op == storetest.Open && metadatafile.IsName(c.Path) && c.Path != current {
			otherVersions.Add(1)
		}
		return storetest.Fault{}
	}).Wrap})
	current = tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps("write.metadata.previous-versions-max", "1")), 6, 2).MetadataLocation()

	rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 100})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Zero(t, listings.Load(), "a no-op does not pay for the check")

	_, err = f.Apply(steptest.DryRun(maintenance.CompactOptions{}, true))
	require.NoError(t, err)
	require.EqualValues(t, 4, listings.Load(), "two formats and two name prefixes")
	require.Zero(t, otherVersions.Load())
}

func TestOwnership_CopiedDirectory(t *testing.T) {
	original := steptest.New(t, steptest.Options{})
	tbl := tabletest.AppendFiles(t, original.CreateTable(original.Ident), 3, 2)
	f := steptest.New(t, steptest.Options{})
	require.NoError(t, os.CopyFS(f.Dir+"/copy", os.DirFS(strings.TrimPrefix(tbl.Location(), "file://"))))
	f.RegisterMetadata(f.Ident, "file://"+f.Dir+"/copy/metadata/"+filepath.Base(tbl.MetadataLocation()))

	requireDeletesRejected(f, original, "seems to be a copy")
	requireCommitsRejected(f, original, "seems to be a copy")

	reload := func(ctx context.Context) (*table.Table, error) { return f.Catalog.LoadTable(ctx, f.Ident) }
	rep, err := check.Table(t.Context(), f.Load(), check.Options{Reload: reload})
	require.NoError(t, err)
	require.Equal(t, check.Broken, rep.Status)
	require.Equal(t, check.CopiedMetadata, rep.Findings[0].Kind)

	tabletest.AppendFiles(t, f.Load(), 1, 2)
	requireDeletesRejected(f, original, "seems to be a copy")
}

func TestOwnership_OtherFormats(t *testing.T) {
	t.Parallel()
	for format, file := range map[string]string{"Delta Lake": "_delta_log/00000000000000000007.json", "Hudi": ".hoodie/hoodie.properties", "Paimon": "snapshot/LATEST"} {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.GCEnabledKey, "true")), 3, 2)
			f.WriteOrphan(tbl.Location(), file, steptest.TenDays)
			requireDeletesRejected(f, f, format)
			requireCommitsRejected(f, f, format)

			_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
			require.Equal(t, outcome.LimitationExternal, catalog.LimitationOf(err))

			f.Settings["defaults.allow_externally_managed"] = "true"
			requireMaintained(f)
		})
	}
}

// requireMaintained checks that compaction, expiration and orphan removal all succeed and keep the rows.
func requireMaintained(f *steptest.Fixture) {
	f.T.Helper()
	rows := tabletest.Rows(f.T, f.Load())
	rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(f.T, err)
	require.Equal(f.T, outcome.Done, rep.Status)
	rep, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.NoError(f.T, err)
	require.Positive(f.T, rep.Expire.Files.Deleted)
	_, err = f.Apply(maintenance.OrphanOptions{})
	require.NoError(f.T, err)
	require.Equal(f.T, rows, tabletest.Rows(f.T, f.Load()))
}

func TestOwnership_VersionHint(t *testing.T) {
	t.Parallel()
	newWithVersionHint := func(t *testing.T, hadoopNames bool) (f *steptest.Fixture, versionHintFile string) {
		t.Parallel()
		f = steptest.New(t, steptest.Options{})
		file := strings.TrimPrefix(tabletest.AppendFiles(t, f.CreateTable(f.Ident), 3, 2).MetadataLocation(), "file://")
		hint, versionHintFile := strings.TrimSuffix(filepath.Base(file), ".metadata.json"), filepath.Dir(file)+"/version-hint.text"
		if hadoopNames {
			hint = "4\n"
			require.NoError(t, os.Rename(file, filepath.Dir(file)+"/v4.metadata.json"))
			f.PointEntry(f.Ident, "file://"+filepath.Dir(file)+"/v4.metadata.json")
		}
		require.NoError(t, os.WriteFile(versionHintFile, []byte(hint), 0o600))
		return f, versionHintFile
	}

	for name, hadoopNames := range map[string]bool{"a version number": true, "a file name": false} {
		t.Run(name, func(t *testing.T) {
			f, _ := newWithVersionHint(t, hadoopNames)
			requireDeletesRejected(f, f, "version-hint.text")
			requireCommitsRejected(f, f, "version-hint.text")

			f.Settings["defaults.allow_externally_managed"] = "true"
			requireMaintained(f)
		})
	}

	t.Run("writers have moved to the catalog", func(t *testing.T) {
		f, versionHintFile := newWithVersionHint(t, true)
		tabletest.AppendFiles(t, f.Load(), 1, 2)
		_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
		require.NoError(t, err)
		requireDeletesRejected(f, f, "old version v4.metadata.json")

		require.NoError(t, os.Remove(versionHintFile))
		tabletest.AppendFiles(t, f.Load(), 2, 2)
		requireMaintained(f)
	})

	t.Run("the hinted snapshot has expired", func(t *testing.T) {
		f, _ := newWithVersionHint(t, true)
		tx := tabletest.AppendFiles(t, f.Load(), 1, 2).NewTransaction()
		require.NoError(t, tx.ExpireSnapshots(table.WithOlderThan(0), table.WithRetainLast(1)))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
		requireMaintained(f)
	})
}

func TestOwnership_StaleEntryInAnotherCatalog(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, c := range map[string]struct {
		commits                          int
		gzip, compact, unlink, elsewhere bool
	}{
		"one commit behind":             {commits: 1},
		"two commits behind":            {commits: 2},
		"no log links the versions":     {commits: 6, unlink: true},
		"gzip":                          {commits: 2, gzip: true},
		"diverged by a compaction":      {commits: 2, compact: true},
		"metadata outside the location": {commits: 2, elsewhere: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := steptest.New(t, steptest.Options{})
			props := []string{"write.metadata.previous-versions-max", "1"}
			if c.gzip {
				props = append(props, table.MetadataCompressionKey, "gzip")
			}
			if c.elsewhere {
				props = append(props, table.WriteMetadataPathKey, "file://"+first.Dir+"/elsewhere")
			}
			tbl := tabletest.AppendFiles(t, first.CreateTable(first.Ident, steptest.WithProps(props...)), 3, 2)
			second := first.InSecondCatalog()
			second.Settings["defaults.expire.locations"] = first.Dir
			if c.compact {
				_, err := second.Apply(maintenance.CompactOptions{MinInputFiles: 2})
				require.NoError(t, err)
			}
			tabletest.AppendFiles(t, tbl, c.commits, 2)

			if c.unlink {
				logged := slices.Concat(first.LoggedVersions(), second.LoggedVersions())
				for _, p := range first.StoredVersions() {
					if !slices.Contains(logged, p) {
						require.NoError(t, os.Remove(p))
					}
				}
			}

			if c.commits == 1 { // It may have failed, so orphan removal keeps its files and continues.
				first.AgeAllFiles()
				before := first.AllFiles()
				second.TrashOrphans()
				_, err := second.Apply(maintenance.ExpireOptions{RetainLast: 1})
				require.ErrorIs(t, err, outcome.ErrSkipped)
				require.Equal(t, before, first.AllFiles())
			} else {
				requireDeletesRejected(second, first, "stale")
			}
			if !c.compact { // Otherwise there is no work.
				requireCommitsRejected(second, first, "stale")
			}
		})
	}
}

func TestOwnership_HadoopWriterIsAhead(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateExpirable(3)
	ahead := tabletest.AppendFiles(t, f.InSecondCatalog().Load(), 1, 2)
	file := strings.TrimPrefix(ahead.MetadataLocation(), "file://")
	require.NoError(t, os.Rename(file, filepath.Dir(file)+"/v5.metadata.json"))
	require.NoError(t, os.WriteFile(filepath.Dir(file)+"/version-hint.text", []byte("5\n"), 0o600))

	// Without the hint, this write would make v5 look like the loser of a commit race.
	tabletest.AppendFiles(t, f.Load(), 1, 2)
	requireDeletesRejected(f, f, "v5.metadata.json")
}

func TestOwnership_DivergedByOneCommit(t *testing.T) {
	first := steptest.New(t, steptest.Options{})
	tbl := first.CreateWithFiles(3)
	second := first.InSecondCatalog()
	_, err := second.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)
	tbl = tabletest.AppendFiles(t, tbl, 1, 2)
	rows := tabletest.Rows(t, tbl)

	rep, err := second.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.NoError(t, err)
	require.Contains(t, rep.Reason, tbl.MetadataLocation())

	first.AgeAllFiles()
	orphan := first.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
	rep, err = second.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Contains(t, rep.Reason, tbl.MetadataLocation())

	require.NoFileExists(t, orphan)
	require.Subset(t, first.Files(), first.ReachableFiles())
	require.Equal(t, rows, tabletest.Rows(t, first.Load()))
}

func TestOwnership_DuplicateRegistration(t *testing.T) {
	for _, alias := range []table.Identifier{{"ns", "alias"}, {"ns", "EVENTS"}, {"NS", "events"}, {"other", "alias"}} {
		t.Run("same version as "+tablename.String(alias), func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.RegisterMetadata(alias, f.CreateExpirable(3).MetadataLocation())
			requireDeletesRejected(f, f, tablename.String(alias))
		})
	}

	t.Run("another namespace, both written once", func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		tbl := f.CreateExpirable(3)
		ahead := tabletest.AppendFiles(t, f.InSecondCatalog().Load(), 1, 2)
		f.RegisterMetadata(table.Identifier{"other", "alias"}, ahead.MetadataLocation())
		tabletest.AppendFiles(t, tbl, 1, 2)
		requireDeletesRejected(f, f, "other.alias")
	})
}

func TestOwnership_AnotherTableWritesIntoTheLocation(t *testing.T) {
	for _, guest := range []table.Identifier{{"ns", "guest"}, {"other", "guest"}} {
		t.Run(tablename.String(guest), func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			tbl := f.CreateWithFiles(2)
			tabletest.AppendFiles(t, f.CreateTable(guest, steptest.WithProps(table.WriteDataPathKey, tbl.Location()+"/data")), 1, 2)
			f.AgeAllFiles()
			before := f.AllFiles()

			_, err := f.Apply(maintenance.OrphanOptions{})
			require.ErrorIs(t, err, outcome.ErrSkipped)
			require.ErrorContains(t, err, tablename.String(guest))
			f.RequireDeleted(before)
		})
	}
}

func TestOwnership_AnotherTableWritesThroughSymlink(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	require.NoError(t, os.Symlink(strings.TrimPrefix(f.CreateWithFiles(2).Location(), "file://"), f.Dir+"/link"))
	tabletest.AppendFiles(t, f.CreateTable(table.Identifier{"other", "guest"}, steptest.WithProps(table.WriteDataPathKey, "file://"+f.Dir+"/link/data")), 1, 2)
	f.AgeAllFiles()

	_, err := f.Apply(maintenance.OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.ErrorContains(t, err, "other.guest")
}

// A commit through a catalog that is then discarded leaves the same files as a failed commit.
func TestOwnership_FailedCommitDoesNotBlockCleanup(t *testing.T) {
	for name, after := range map[string]func(f *steptest.Fixture, failed *table.Table){
		"the writer retried": func(f *steptest.Fixture, _ *table.Table) { tabletest.AppendFiles(f.T, f.Load(), 1, 2) },
		"the writer cleaned up": func(f *steptest.Fixture, failed *table.Table) {
			require.NoError(f.T, os.Remove(strings.TrimPrefix(failed.CurrentSnapshot().ManifestList, "file://")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateWithFiles(3)
			after(f, tabletest.AppendFiles(t, f.InSecondCatalog().Load(), 1, 2))

			_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
			require.NoError(t, err)
			_, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
			require.NoError(t, err)
			f.AgeAllFiles()
			_, err = f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)

			require.Equal(t, f.ReachableFiles(), f.Files())
			require.ElementsMatch(t, f.LoggedVersions(), f.StoredVersions())
		})
	}

	t.Run("the table stayed idle", func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		tbl := f.CreateWithFiles(3)
		second := f.InSecondCatalog()
		tabletest.AppendFiles(t, second.Load(), 1, 2)
		second.EditMetadata(func(meta map[string]any) { meta["last-updated-ms"] = time.Now().Add(-steptest.TenDays).UnixMilli() })
		f.AgeAllFiles()
		orphan := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
		before := f.AllFiles()

		_, err := f.Apply(maintenance.OrphanOptions{})
		require.NoError(t, err)
		f.RequireDeleted(before, orphan)
	})
}

func TestOwnership_ConcurrentCommitsAreNotDivergence(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	loaded := tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps("write.metadata.previous-versions-max", "1")), 1, 2)
	tabletest.AppendFiles(t, f.Load(), 5, 2)
	orphan := f.WriteOrphan(loaded.Location(), "data/stray.parquet", steptest.TenDays)
	before := f.AllFiles()

	rep, err := f.From(loaded).Apply(maintenance.OrphanOptions{OlderThan: gc.MinOrphanAge})
	require.NoError(t, err)
	require.Empty(t, rep.Orphans.Skipped)
	f.RequireDeleted(before, orphan)
}

func TestOwnership_FailedCommitWhileWriterDeletesOldVersions(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	loaded := tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps("write.metadata.previous-versions-max", "1")), 1, 2)
	kept := f.LoggedVersions()

	tabletest.AppendFiles(t, f.Load(), 2, 2)
	failed := tabletest.AppendFiles(t, f.InSecondCatalog().Load(), 1, 2)
	tabletest.AppendFiles(t, f.Load(), 5, 2)

	// As with delete-after-commit, nothing links the current version to the failed commit's base.
	kept = slices.Concat(kept, f.LoggedVersions(), []string{strings.TrimPrefix(failed.MetadataLocation(), "file://")})
	for _, p := range f.StoredVersions() {
		if !slices.Contains(kept, p) {
			require.NoError(t, os.Remove(p))
		}
	}
	orphan := f.WriteOrphan(loaded.Location(), "data/stray.parquet", steptest.TenDays)
	before := f.AllFiles()

	_, err := f.From(loaded).Apply(maintenance.OrphanOptions{OlderThan: gc.MinOrphanAge})
	require.NoError(t, err)
	f.RequireDeleted(before, orphan)
}

func TestOwnership_ExpireWithoutListPermission(t *testing.T) {
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.List {
			return storetest.Fault{Err: fs.ErrPermission}
		}
		return storetest.Fault{}
	}).Wrap})
	f.CreateExpirable(3)

	rep, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.NoError(t, err)
	require.Positive(t, rep.Expire.Files.Deleted)
	require.Equal(t, f.ReachableFiles(), f.Files())
}

func TestOwnership_NessieTable(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateExpirable(3)
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"nessie.commit.id": "2e1cfa82", table.GCEnabledKey: "true"}))
	requireDeletesRejected(f, f, "Nessie GC")
}

// iceberg-go writes the files of the directory "a b" to "a%20b".
func TestOwnership_AnotherTableEscapesItsLocation(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident, icebergcatalog.WithLocation("file://"+f.Dir+"/a%20b")), 2, 2)
	guest := f.CreateTable(table.Identifier{"ns", "guest"}, steptest.WithProps(table.WriteDataPathKey, "file://"+f.Dir+"/a b/data"))

	orphan := f.WriteOrphan(tbl.Location(), "data/orphan.parquet", 100*time.Hour)
	_, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.NoFileExists(t, orphan)

	live := strings.TrimPrefix(tabletest.Files(t, tabletest.AppendFiles(t, guest, 1, 2))[0], "file://")
	f.SetAge(live, 100*time.Hour)
	_, err = f.Apply(maintenance.OrphanOptions{})
	require.ErrorContains(t, err, "ns.guest")
	require.FileExists(t, live)
}
