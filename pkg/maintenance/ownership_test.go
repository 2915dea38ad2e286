package maintenance

import (
	"context"
	"database/sql"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
	"github.com/uptrace/bun/driver/sqliteshim"

	"compactor/internal/check"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// registerMetadata adds a catalog entry for an existing metadata file. iceberg-go's SQL catalog has
// no RegisterTable.
func (f *fixture) registerMetadata(ident table.Identifier, location string) {
	f.t.Helper()
	f.createTable(ident)
	f.pointEntry(ident, location)
}

// pointEntry points an existing catalog entry at a metadata file.
func (f *fixture) pointEntry(ident table.Identifier, location string) {
	f.t.Helper()
	db, err := sql.Open(sqliteshim.ShimName, "file:"+filepath.Join(f.dir, "catalog.db"))
	require.NoError(f.t, err)
	defer func() { require.NoError(f.t, db.Close()) }()
	_, err = db.ExecContext(f.t.Context(),
		"UPDATE iceberg_tables SET metadata_location = ? WHERE table_namespace = ? AND table_name = ?", location, ident[0], ident[1])
	require.NoError(f.t, err)
}

// inSecondCatalog registers the table's current version in a catalog that f cannot see.
func (f *fixture) inSecondCatalog() *fixture {
	f.t.Helper()
	second := newFixture(f.t, fixtureOptions{})
	second.registerMetadata(second.ident, f.load().MetadataLocation())
	return second
}

func (f *fixture) storedVersions() []string {
	return slices.DeleteFunc(f.allFiles(), func(p string) bool { return !metadatafile.IsName(p) })
}

func (f *fixture) loggedVersions() []string {
	tbl := f.load()
	logged := append(previousMetadataFiles(tbl.Metadata()), tbl.MetadataLocation())
	for i := range logged {
		logged[i] = strings.TrimPrefix(logged[i], "file://")
	}
	return logged
}

// requireDeletesRejected checks that orphans and expire stop, and that no file of owner changes.
func (f *fixture) requireDeletesRejected(owner *fixture, reason string) {
	f.t.Helper()
	owner.ageAllFiles()
	owner.writeOrphan(f.load().Location(), "data/stray.parquet", tenDays)
	before := owner.allFiles()

	_, err := f.removeOrphans(OrphanOptions{})
	require.ErrorIs(f.t, err, outcome.ErrSkipped)
	require.ErrorContains(f.t, err, reason)

	_, err = f.expire(ExpireOptions{RetainLast: 1})
	require.ErrorIs(f.t, err, outcome.ErrSkipped)
	require.ErrorContains(f.t, err, reason)

	require.Equal(f.t, before, owner.allFiles())
}

// requireCommitsRejected checks that every step that commits stops, and that no file of owner changes.
// The table needs at least three snapshots.
func (f *fixture) requireCommitsRejected(owner *fixture, reason string) {
	f.t.Helper()
	ctx, m, before := f.t.Context(), f.maintainer, owner.allFiles()
	for name, run := range map[string]func(*table.Table) (result.Step, error){
		"compact": func(tbl *table.Table) (result.Step, error) {
			return m.Compact(ctx, tbl, CompactOptions{Plan: smallPlanOptions()})
		},
		"dry run": func(tbl *table.Table) (result.Step, error) {
			return m.Compact(ctx, tbl, CompactOptions{Plan: smallPlanOptions(), DryRun: true})
		},
		"manifests":  func(tbl *table.Table) (result.Step, error) { return m.RewriteManifests(ctx, tbl, ManifestsOptions{}) },
		"statistics": func(tbl *table.Table) (result.Step, error) { return m.Statistics(ctx, tbl, StatisticsOptions{}) },
		"expire": func(tbl *table.Table) (result.Step, error) {
			return m.Expire(ctx, tbl, ExpireOptions{RetainLast: 1, KeepFiles: true})
		},
	} {
		_, err := run(f.load())
		require.ErrorIs(f.t, err, outcome.ErrSkipped, name)
		require.ErrorContains(f.t, err, reason, name)
	}
	require.Equal(f.t, before, owner.allFiles())
}

// A writer that opens the highest-numbered metadata file would lose its last commit to ours.
func TestOwnership_MissedCommitStopsEveryStep(t *testing.T) {
	t.Parallel()
	for name, commit := range map[string]func(writer *fixture){
		"rows":     func(w *fixture) { tabletest.AppendFiles(w.t, w.load(), 1, 2) },
		"property": func(w *fixture) { w.commitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"owner": "sales"})) },
		"schema": func(w *fixture) {
			tx := w.load().NewTransaction()
			require.NoError(w.t, tx.UpdateSchema(true, false).AddColumn([]string{"added"}, iceberg.PrimitiveTypes.Int32, "", false, nil).Commit())
			_, err := tx.Commit(w.t.Context())
			require.NoError(w.t, err)
		},
		"tag": func(w *fixture) {
			w.commitUpdates(table.NewSetSnapshotRefUpdate("audit", w.load().CurrentSnapshot().SnapshotID, table.TagRef, 0, 0, 0))
		},
		"rows, ten days ago": func(w *fixture) {
			tabletest.AppendFiles(w.t, w.load(), 1, 2)
			w.editMetadata(func(meta map[string]any) { meta["last-updated-ms"] = time.Now().Add(-tenDays).UnixMilli() })
		},
		"rows, without a metadata log": func(w *fixture) {
			tabletest.AppendFiles(w.t, w.load(), 1, 2)
			w.editMetadata(func(meta map[string]any) { delete(meta, "metadata-log") })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, fixtureOptions{})
			tabletest.AppendFiles(t, f.createTable(f.ident), 3, 2)
			commit(f.inSecondCatalog())
			f.requireCommitsRejected(f, "may be stale")
		})
	}
}

func TestOwnership_MissedCommitDuringRewrite(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(3)
	writer := f.inSecondCatalog()
	f.maintainer.BeforeRound = func() error {
		tabletest.AppendFiles(t, writer.load(), 1, 2)
		return nil
	}

	_, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.ErrorContains(t, err, "may be stale")
	require.Zero(t, f.cat.commits)
	require.Equal(t, writer.reachableFiles(), f.files())
}

func TestOwnership_WaitsForCommitInFlight(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.maintainer.commitWait = time.Minute
	f.createWithFiles(3)
	written := tabletest.AppendFiles(t, f.inSecondCatalog().load(), 1, 2)

	// The writer has stored its metadata file, and updates the catalog after several reloads.
	loads := 0
	f.cat.beforeLoad = func() {
		if loads++; loads == 5 {
			f.pointEntry(f.ident, written.MetadataLocation())
		}
	}

	rep, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Equal(t, tabletest.Rows(t, written), tabletest.Rows(t, f.load()))
}

// compactor's own failed commits leave metadata files too, but no writer depends on them.
func TestOwnership_OwnFailedCommitsDoNotBlock(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tabletest.AppendFiles(t, f.createTable(f.ident), 3, 2)
	base := f.load().MetadataLocation()
	_, err := f.expire(ExpireOptions{RetainLast: 1, KeepFiles: true})
	require.NoError(t, err)

	for range 2 {
		f.pointEntry(f.ident, base)
		rep, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
		require.NoError(t, err)
		require.Equal(t, outcome.Done, rep.Status)
	}
}

func TestOwnership_CostBeforeCommit(t *testing.T) {
	var listings, otherVersions atomic.Int64
	var current string
	f := newFixture(t, fixtureOptions{wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.List {
			listings.Add(1)
		}
		if c.Op == storetest.Open && metadatafile.IsName(c.Path) && c.Path != current {
			otherVersions.Add(1)
		}
		return storetest.Fault{}
	}).Wrap})
	current = tabletest.AppendFiles(t, f.createTable(f.ident, withProps("write.metadata.previous-versions-max", "1")), 6, 2).MetadataLocation()

	rep, err := f.compact(CompactOptions{Plan: planner.Options{MinInputFiles: 100}})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Zero(t, listings.Load(), "a no-op does not pay for the check")

	_, err = f.compact(CompactOptions{DryRun: true})
	require.NoError(t, err)
	require.EqualValues(t, 4, listings.Load(), "two formats and two name prefixes")
	require.Zero(t, otherVersions.Load())
}

func TestOwnership_CopiedDirectory(t *testing.T) {
	original := newFixture(t, fixtureOptions{})
	tbl := tabletest.AppendFiles(t, original.createTable(original.ident), 3, 2)
	f := newFixture(t, fixtureOptions{})
	require.NoError(t, os.CopyFS(f.dir+"/copy", os.DirFS(strings.TrimPrefix(tbl.Location(), "file://"))))
	f.registerMetadata(f.ident, "file://"+f.dir+"/copy/metadata/"+filepath.Base(tbl.MetadataLocation()))

	f.requireDeletesRejected(original, "seems to be a copy")
	f.requireCommitsRejected(original, "seems to be a copy")

	reload := func(ctx context.Context) (*table.Table, error) { return f.cat.LoadTable(ctx, f.ident) }
	rep, err := check.Table(t.Context(), f.load(), check.Options{Reload: reload})
	require.NoError(t, err)
	require.Equal(t, check.Broken, rep.Status)
	require.Equal(t, check.CopiedMetadata, rep.Findings[0].Kind)

	tabletest.AppendFiles(t, f.load(), 1, 2)
	f.requireDeletesRejected(original, "seems to be a copy")
}

func TestOwnership_OtherFormats(t *testing.T) {
	t.Parallel()
	for format, file := range map[string]string{"Delta Lake": "_delta_log/00000000000000000007.json", "Hudi": ".hoodie/hoodie.properties", "Paimon": "snapshot/LATEST"} {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, fixtureOptions{})
			tbl := tabletest.AppendFiles(t, f.createTable(f.ident, withProps(table.GCEnabledKey, "true")), 3, 2)
			f.writeOrphan(tbl.Location(), file, tenDays)
			f.requireDeletesRejected(f, format)
			f.requireCommitsRejected(f, format)

			_, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
			require.Equal(t, outcome.LimitationExternal, LimitationOf(err))

			f.maintainer.AllowExternallyManaged = true
			f.requireMaintained()
		})
	}
}

// requireMaintained checks that compaction, expiration and orphan removal all succeed and keep the rows.
func (f *fixture) requireMaintained() {
	f.t.Helper()
	rows := tabletest.Rows(f.t, f.load())
	rep, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(f.t, err)
	require.Equal(f.t, outcome.Done, rep.Status)
	rep, err = f.expire(ExpireOptions{RetainLast: 1})
	require.NoError(f.t, err)
	require.Positive(f.t, rep.Expire.Files.Deleted)
	_, err = f.removeOrphans(OrphanOptions{})
	require.NoError(f.t, err)
	require.Equal(f.t, rows, tabletest.Rows(f.t, f.load()))
}

func TestOwnership_VersionHint(t *testing.T) {
	t.Parallel()
	newHinted := func(t *testing.T, hadoopNames bool) (f *fixture, hintFile string) {
		t.Parallel()
		f = newFixture(t, fixtureOptions{})
		file := strings.TrimPrefix(tabletest.AppendFiles(t, f.createTable(f.ident), 3, 2).MetadataLocation(), "file://")
		hint, hintFile := strings.TrimSuffix(filepath.Base(file), ".metadata.json"), parentDir(file)+"/"+versionHintFile
		if hadoopNames {
			hint = "4\n"
			require.NoError(t, os.Rename(file, parentDir(file)+"/v4.metadata.json"))
			f.pointEntry(f.ident, "file://"+parentDir(file)+"/v4.metadata.json")
		}
		require.NoError(t, os.WriteFile(hintFile, []byte(hint), 0o600))
		return f, hintFile
	}

	for name, hadoopNames := range map[string]bool{"a version number": true, "a file name": false} {
		t.Run(name, func(t *testing.T) {
			f, _ := newHinted(t, hadoopNames)
			f.requireDeletesRejected(f, versionHintFile)
			f.requireCommitsRejected(f, versionHintFile)

			f.maintainer.AllowExternallyManaged = true
			f.requireMaintained()
		})
	}

	t.Run("writers have moved to the catalog", func(t *testing.T) {
		f, hintFile := newHinted(t, true)
		tabletest.AppendFiles(t, f.load(), 1, 2)
		_, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
		require.NoError(t, err)
		f.requireDeletesRejected(f, "old version v4.metadata.json")

		require.NoError(t, os.Remove(hintFile))
		tabletest.AppendFiles(t, f.load(), 2, 2)
		f.requireMaintained()
	})

	t.Run("the hinted snapshot has expired", func(t *testing.T) {
		f, _ := newHinted(t, true)
		tx := tabletest.AppendFiles(t, f.load(), 1, 2).NewTransaction()
		require.NoError(t, tx.ExpireSnapshots(table.WithOlderThan(0), table.WithRetainLast(1)))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
		f.requireMaintained()
	})
}

func TestOwnership_StaleEntryInAnotherCatalog(t *testing.T) {
	testenv.SkipIfShort(t)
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
			first := newFixture(t, fixtureOptions{})
			props := []string{"write.metadata.previous-versions-max", "1"}
			if c.gzip {
				props = append(props, table.MetadataCompressionKey, "gzip")
			}
			if c.elsewhere {
				props = append(props, table.WriteMetadataPathKey, "file://"+first.dir+"/elsewhere")
			}
			tbl := tabletest.AppendFiles(t, first.createTable(first.ident, withProps(props...)), 3, 2)
			second := first.inSecondCatalog()
			if c.compact {
				_, err := second.compact(CompactOptions{Plan: smallPlanOptions()})
				require.NoError(t, err)
			}
			tabletest.AppendFiles(t, tbl, c.commits, 2)

			if c.unlink {
				logged := slices.Concat(first.loggedVersions(), second.loggedVersions())
				for _, p := range first.storedVersions() {
					if !slices.Contains(logged, p) {
						require.NoError(t, os.Remove(p))
					}
				}
			}

			second.requireDeletesRejected(first, "stale")
			if !c.compact { // Otherwise there is no work.
				second.requireCommitsRejected(first, "stale")
			}
		})
	}
}

func TestOwnership_HadoopWriterIsAhead(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createExpirable(3)
	ahead := tabletest.AppendFiles(t, f.inSecondCatalog().load(), 1, 2)
	file := strings.TrimPrefix(ahead.MetadataLocation(), "file://")
	require.NoError(t, os.Rename(file, parentDir(file)+"/v5.metadata.json"))
	require.NoError(t, os.WriteFile(parentDir(file)+"/version-hint.text", []byte("5\n"), 0o600))

	// Without the hint, this write would make v5 look like the loser of a commit race.
	tabletest.AppendFiles(t, f.load(), 1, 2)
	f.requireDeletesRejected(f, "v5.metadata.json")
}

func TestOwnership_DivergedByOneCommit(t *testing.T) {
	first := newFixture(t, fixtureOptions{})
	tbl := first.createWithFiles(3)
	second := first.inSecondCatalog()
	_, err := second.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(t, err)
	tbl = tabletest.AppendFiles(t, tbl, 1, 2)
	rows := tabletest.Rows(t, tbl)

	rep, err := second.expire(ExpireOptions{RetainLast: 1})
	require.NoError(t, err)
	require.Contains(t, rep.Reason, tbl.MetadataLocation())

	first.ageAllFiles()
	orphan := first.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
	rep, err = second.removeOrphans(OrphanOptions{})
	require.NoError(t, err)
	require.Contains(t, rep.Reason, tbl.MetadataLocation())

	require.NoFileExists(t, orphan)
	require.Subset(t, first.files(), first.reachableFiles())
	require.Equal(t, rows, tabletest.Rows(t, first.load()))
}

func TestOwnership_DuplicateRegistration(t *testing.T) {
	for _, alias := range []table.Identifier{{"ns", "alias"}, {"ns", "EVENTS"}, {"NS", "events"}, {"other", "alias"}} {
		t.Run("same version as "+identString(alias), func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			f.registerMetadata(alias, f.createExpirable(3).MetadataLocation())
			f.requireDeletesRejected(f, identString(alias))
		})
	}

	t.Run("another namespace, both written once", func(t *testing.T) {
		f := newFixture(t, fixtureOptions{})
		tbl := f.createExpirable(3)
		ahead := tabletest.AppendFiles(t, f.inSecondCatalog().load(), 1, 2)
		f.registerMetadata(table.Identifier{"other", "alias"}, ahead.MetadataLocation())
		tabletest.AppendFiles(t, tbl, 1, 2)
		f.requireDeletesRejected(f, "other.alias")
	})
}

func TestOwnership_AnotherTableWritesIntoTheLocation(t *testing.T) {
	for _, guest := range []table.Identifier{{"ns", "guest"}, {"other", "guest"}} {
		t.Run(identString(guest), func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			tbl := f.createWithFiles(2)
			tabletest.AppendFiles(t, f.createTable(guest, withProps(table.WriteDataPathKey, tbl.Location()+"/data")), 1, 2)
			f.ageAllFiles()
			before := f.allFiles()

			_, err := f.removeOrphans(OrphanOptions{})
			require.ErrorIs(t, err, outcome.ErrSkipped)
			require.ErrorContains(t, err, identString(guest))
			f.requireDeleted(before)
		})
	}
}

func TestOwnership_AnotherTableWritesThroughSymlink(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	require.NoError(t, os.Symlink(strings.TrimPrefix(f.createWithFiles(2).Location(), "file://"), f.dir+"/link"))
	tabletest.AppendFiles(t, f.createTable(table.Identifier{"other", "guest"}, withProps(table.WriteDataPathKey, "file://"+f.dir+"/link/data")), 1, 2)
	f.ageAllFiles()

	_, err := f.removeOrphans(OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.ErrorContains(t, err, "other.guest")
}

// A commit through a catalog that is then discarded leaves the same files as a failed commit.
func TestOwnership_FailedCommitDoesNotBlockCleanup(t *testing.T) {
	for name, after := range map[string]func(f *fixture, failed *table.Table){
		"the writer retried": func(f *fixture, _ *table.Table) { tabletest.AppendFiles(f.t, f.load(), 1, 2) },
		"the writer cleaned up": func(f *fixture, failed *table.Table) {
			require.NoError(f.t, os.Remove(strings.TrimPrefix(failed.CurrentSnapshot().ManifestList, "file://")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			f.createWithFiles(3)
			after(f, tabletest.AppendFiles(t, f.inSecondCatalog().load(), 1, 2))

			_, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
			require.NoError(t, err)
			_, err = f.expire(ExpireOptions{RetainLast: 1})
			require.NoError(t, err)
			f.ageAllFiles()
			_, err = f.removeOrphans(OrphanOptions{})
			require.NoError(t, err)

			require.Equal(t, f.reachableFiles(), f.files())
			require.ElementsMatch(t, f.loggedVersions(), f.storedVersions())
		})
	}

	t.Run("the table stayed idle", func(t *testing.T) {
		f := newFixture(t, fixtureOptions{})
		tbl := f.createWithFiles(3)
		second := f.inSecondCatalog()
		tabletest.AppendFiles(t, second.load(), 1, 2)
		second.editMetadata(func(meta map[string]any) { meta["last-updated-ms"] = time.Now().Add(-tenDays).UnixMilli() })
		f.ageAllFiles()
		orphan := f.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
		before := f.allFiles()

		_, err := f.removeOrphans(OrphanOptions{})
		require.NoError(t, err)
		f.requireDeleted(before, orphan)
	})
}

func TestOwnership_ConcurrentCommitsAreNotDivergence(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	loaded := tabletest.AppendFiles(t, f.createTable(f.ident, withProps("write.metadata.previous-versions-max", "1")), 1, 2)
	tabletest.AppendFiles(t, f.load(), 5, 2)
	orphan := f.writeOrphan(loaded.Location(), "data/stray.parquet", tenDays)
	before := f.allFiles()

	rep, err := f.maintainer.Orphans(t.Context(), loaded, OrphanOptions{OlderThan: MinOrphanAge})
	require.NoError(t, err)
	require.Empty(t, rep.Orphans.Skipped)
	f.requireDeleted(before, orphan)
}

func TestOwnership_FailedCommitWhileWriterDeletesOldVersions(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	loaded := tabletest.AppendFiles(t, f.createTable(f.ident, withProps("write.metadata.previous-versions-max", "1")), 1, 2)
	kept := f.loggedVersions()

	tabletest.AppendFiles(t, f.load(), 2, 2)
	failed := tabletest.AppendFiles(t, f.inSecondCatalog().load(), 1, 2)
	tabletest.AppendFiles(t, f.load(), 5, 2)

	// As with delete-after-commit, nothing links the current version to the failed commit's base.
	kept = slices.Concat(kept, f.loggedVersions(), []string{strings.TrimPrefix(failed.MetadataLocation(), "file://")})
	for _, p := range f.storedVersions() {
		if !slices.Contains(kept, p) {
			require.NoError(t, os.Remove(p))
		}
	}
	orphan := f.writeOrphan(loaded.Location(), "data/stray.parquet", tenDays)
	before := f.allFiles()

	_, err := f.maintainer.Orphans(t.Context(), loaded, OrphanOptions{OlderThan: MinOrphanAge})
	require.NoError(t, err)
	f.requireDeleted(before, orphan)
}

func TestOwnership_ExpireWithoutListPermission(t *testing.T) {
	f := newFixture(t, fixtureOptions{wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.List {
			return storetest.Fault{Err: fs.ErrPermission}
		}
		return storetest.Fault{}
	}).Wrap})
	f.createExpirable(3)

	rep, err := f.expire(ExpireOptions{RetainLast: 1})
	require.NoError(t, err)
	require.Positive(t, rep.Expire.Files.Deleted)
	require.Equal(t, f.reachableFiles(), f.files())
}

func TestOwnership_NessieTable(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createExpirable(3)
	f.commitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"nessie.commit.id": "2e1cfa82", table.GCEnabledKey: "true"}))
	f.requireDeletesRejected(f, "Nessie GC")
}

func TestOrphans_DeletesOldMetadata(t *testing.T) {
	for name, c := range map[string]struct {
		codec        string
		commits, gap int
	}{
		"above the ratio limit": {codec: "none", commits: 110},
		"gzip":                  {codec: "gzip", commits: 10},
		"gap in the history":    {codec: "none", commits: 20, gap: 8},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			tbl := f.createTable(f.ident, withProps("write.metadata.previous-versions-max", "3", table.MetadataCompressionKey, c.codec))
			rows := tabletest.Rows(t, tabletest.AppendFiles(t, tbl, 2, 2))
			for i := range c.commits {
				f.commitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"n": strconv.Itoa(i)}))
			}
			for _, p := range f.storedVersions()[5 : 5+c.gap] {
				require.NoError(t, os.Remove(p))
			}
			f.ageAllFiles()
			recent := f.storedVersions()[1]
			f.setAge(recent, time.Hour)

			_, err := f.removeOrphans(OrphanOptions{})
			require.NoError(t, err)
			require.Len(t, f.loggedVersions(), 4)
			require.ElementsMatch(t, append(f.loggedVersions(), recent), f.storedVersions())
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		})
	}
}

func TestOrphans_DryRunAboveRatioLimitListsFiles(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(2)
	for i := range 100 {
		f.writeOrphan(tbl.Location(), fmt.Sprintf("data/stray-%d.parquet", i), tenDays)
	}
	before := f.allFiles()

	rep, err := f.removeOrphans(OrphanOptions{DryRun: true})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Len(t, rep.Orphans.Files, 100)
	require.Contains(t, rep.Reason, "--max-orphan-ratio")
	require.NotRegexp(t, "dry.run", rep.Reason)
	f.requireDeleted(before)
}

func TestDeleteAfterCommit_FollowsTableProperties(t *testing.T) {
	const enabled = table.MetadataDeleteAfterCommitEnabledKey
	for name, c := range map[string]struct {
		props   []string
		deleted int
	}{
		"enabled":     {props: []string{enabled, "true"}, deleted: 1},
		"default":     {},
		"gc disabled": {props: []string{enabled, "true", table.GCEnabledKey, "false"}},
		"Nessie":      {props: []string{enabled, "true", "nessie.commit.id", "2e1cfa82"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			tabletest.AppendFiles(t, f.createTable(f.ident, withProps(append(c.props, "write.metadata.previous-versions-max", "2")...)), 2, 2)
			before, logged := f.allFiles(), f.loggedVersions()

			rep, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
			require.NoError(t, err)
			require.Equal(t, outcome.Done, rep.Status)
			f.requireDeleted(before, logged[:c.deleted]...)
		})
	}
}
