package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// scheduledTable is a local table with work for every step, and a schedule that enables deletion.
type scheduledTable struct {
	*steptest.Fixture

	cli *fixture
}

func newScheduledTable(t *testing.T) *scheduledTable {
	t.Helper()
	f := &scheduledTable{Fixture: steptest.New(t, steptest.Options{})}
	f.cli = &fixture{t: t, env: map[string]string{
		"COMPACTOR_CATALOG_URI": "sqlite:" + f.Dir + "/catalog.db", "COMPACTOR_CLAIM_MODE": "none",
		"COMPACTOR_DEFAULTS_EXPIRE_ENABLED": "true", "COMPACTOR_DEFAULTS_EXPIRE_OLDER_THAN": "0s", "COMPACTOR_DEFAULTS_ORPHANS_ENABLED": "true",
	}}
	f.CreateWithSnapshots(2)
	return f
}

// run runs a command line, requires an exit code, and returns the output.
func (f *scheduledTable) run(wantCode int, command string) string {
	f.T.Helper()
	r := f.cli.compactor(strings.Fields(command)...)
	require.Equal(f.T, wantCode, r.code, "%s\n%s%s", command, r.stdout, r.stderr)
	return testenv.WithoutCatalogFlags(r.stdout)
}

// runPrintedCommand runs the command that output recommends.
func (f *scheduledTable) runPrintedCommand(output string) {
	f.T.Helper()
	match := regexp.MustCompile(`(?m)run: compactor (.*)$`).FindStringSubmatch(output)
	require.NotNil(f.T, match, output)
	f.run(0, match[1])
}

// requireMaintained requires that a run expires the history, removes an orphan, and keeps the rows.
func (f *scheduledTable) requireMaintained() {
	f.T.Helper()
	rows := tabletest.Rows(f.T, f.Load())
	orphan := f.write("data/stray.parquet")
	require.NoError(f.T, os.RemoveAll(f.dir()+"/_compactor/hint.json")) // It may let the run skip the search.
	output := f.run(0, "run ns.events")
	require.NoFileExists(f.T, orphan, output)
	require.Len(f.T, f.Load().Metadata().Snapshots(), 1, output)
	require.Equal(f.T, rows, tabletest.Rows(f.T, f.Load()))
	require.Empty(f.T, f.run(0, "run -q ns.events"))
}

func (f *scheduledTable) dir() string { return strings.TrimPrefix(f.Load().Location(), "file://") }

func (f *scheduledTable) write(name string) string {
	return f.WriteOrphan(f.dir(), name, steptest.TenDays)
}

func (f *scheduledTable) drop(ident ...string) {
	require.NoError(f.T, f.Catalog.Client().DropTable(storetest.Context(f.T.Context(), f.Catalog.Store()), ident))
}

// recreate drops the table without purging and creates another in its location. It returns the old table.
func (f *scheduledTable) recreate() *table.Table {
	old := f.Load()
	f.drop(f.Ident...)
	f.CreateWithSnapshots(2)
	return old
}

// commitElsewhere appends through another catalog, long enough ago that the commits are not in flight.
func (f *scheduledTable) commitElsewhere(commits int) {
	writer := f.InSecondCatalog()
	tabletest.AppendFiles(f.T, writer.Load(), commits, 2)
	writer.EditMetadata(func(meta map[string]any) { meta["last-updated-ms"] = time.Now().Add(-30 * time.Second).UnixMilli() })
}

// A safeguard stops the step on a dangerous table, ends once its advice is followed, and ignores a healthy
// table that resembles the dangerous one.
type safeguard struct {
	danger, lookAlike func(*scheduledTable)
	advice            string // in the report
	follow            func(f *scheduledTable, output string)
	runCode           int // of a scheduled run; 0 if nobody has to act
}

func safeguards() map[string]safeguard {
	setEnv := func(key, value string) func(*scheduledTable, string) {
		return func(f *scheduledTable, _ string) { f.cli.env["COMPACTOR_DEFAULTS_"+key] = value }
	}
	dropOther := func(f *scheduledTable, _ string) { f.drop("ns", "other") }
	other := table.Identifier{"ns", "other"}
	writeOrphans := func(f *scheduledTable) {
		dir := f.dir()
		for i := range 100 {
			f.WriteOrphan(dir, fmt.Sprintf("data/%d.parquet", i), steptest.TenDays)
		}
	}
	versionHintAtCurrent := func(f *scheduledTable) {
		writeTextFile(f.T, f.dir()+"/metadata/version-hint.text", filepath.Base(f.Load().MetadataLocation()))
	}
	removeVersionHint := func(f *scheduledTable, _ string) {
		require.NoError(f.T, os.Remove(f.dir()+"/metadata/version-hint.text"))
	}
	liveFile := func(f *scheduledTable) string {
		return strings.TrimPrefix(tabletest.Files(f.T, f.Load())[0], "file://")
	}
	setMetadataPath := func(f *scheduledTable, dir string) {
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteMetadataPathKey: "file://" + f.Dir + dir}))
		setEnv("EXPIRE_LOCATIONS", f.Dir)(f, "")
	}

	return map[string]safeguard{
		"second name": {
			danger: func(f *scheduledTable) { f.RegisterMetadata(other, f.Load().MetadataLocation()) },
			lookAlike: func(f *scheduledTable) { // A relocated copy keeps the UUID.
				relocated := steptest.New(f.T, steptest.Options{})
				location := relocated.CreateWithFiles(1).MetadataLocation()
				relocated.EditMetadata(func(meta map[string]any) { meta["table-uuid"] = f.Load().Metadata().TableUUID() })
				f.RegisterMetadata(other, location)
			},
			advice: "Remove a catalog entry", follow: dropOther, runCode: 3,
		},
		"unregistered commits": {
			danger: func(f *scheduledTable) {
				f.commitElsewhere(1)
				f.commitElsewhere(1)
			},
			lookAlike: func(f *scheduledTable) { // The writer has tried again.
				f.commitElsewhere(1)
				tabletest.AppendFiles(f.T, f.Load(), 1, 2)
			},
			advice: "--discard-commit", follow: (*scheduledTable).runPrintedCommand,
		},
		"stale entry": {
			danger: func(f *scheduledTable) { f.commitElsewhere(2) },
			lookAlike: func(f *scheduledTable) { // Old versions have left the log.
				f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.metadata.previous-versions-max": "1"}))
			},
			advice: "move their metadata files out", runCode: 3,
			follow: func(f *scheduledTable, _ string) {
				for _, file := range f.StoredVersions()[len(f.LoggedVersions()):] {
					require.NoError(f.T, os.Remove(file))
				}
			},
		},
		"copy": {
			danger: func(f *scheduledTable) {
				require.NoError(f.T, os.CopyFS(f.Dir+"/copy", os.DirFS(f.dir()+"/metadata")))
				f.PointEntry(f.Ident, "file://"+f.Dir+"/copy/"+filepath.Base(f.Load().MetadataLocation()))
			},
			lookAlike: func(f *scheduledTable) { setMetadataPath(f, "/elsewhere") },
			advice:    "write.metadata.path", follow: func(f *scheduledTable, _ string) { setMetadataPath(f, "/copy") }, runCode: 3,
		},
		"another format": {
			danger:    func(f *scheduledTable) { f.write("_delta_log/00000000000000000000.json") },
			lookAlike: func(f *scheduledTable) { f.write("export/_delta_log/00000000000000000000.json") },
			advice:    "allow_externally_managed", follow: setEnv("ALLOW_EXTERNALLY_MANAGED", "true"),
		},
		"version hint": {
			danger:    versionHintAtCurrent,
			lookAlike: func(f *scheduledTable) { f.write("metadata/version-hint.text") },
			advice:    "delete it", follow: removeVersionHint,
		},
		"old version hint": {
			danger: func(f *scheduledTable) {
				versionHintAtCurrent(f)
				tabletest.AppendFiles(f.T, f.Load(), 1, 2)
			},
			lookAlike: func(f *scheduledTable) { // Its snapshot has expired.
				hinted := filepath.Base(f.Load().MetadataLocation())
				tabletest.AppendFiles(f.T, f.Load(), 1, 2)
				f.run(0, "expire ns.events")
				writeTextFile(f.T, f.dir()+"/metadata/version-hint.text", hinted)
			},
			advice: "delete it", follow: removeVersionHint, runCode: 3,
		},
		"shared data directory": {
			danger: func(f *scheduledTable) {
				tabletest.AppendFiles(f.T, f.CreateTable(other, steptest.WithProps(table.WriteDataPathKey, f.Load().Location()+"/data")), 1, 2)
			},
			lookAlike: func(f *scheduledTable) {
				f.CreateTable(other, steptest.WithProps(table.WriteDataPathKey, f.Load().Location()+"2/data"))
			},
			advice: "only one table uses", follow: dropOther,
		},
		"renamed and recreated": {
			danger: func(f *scheduledTable) {
				f.RegisterMetadata(other, f.recreate().MetadataLocation())
				setEnv("ORPHANS_TRASH_DROPPED_TABLES", "true")(f, "")
			},
			lookAlike: func(f *scheduledTable) { f.recreate() },
			advice:    "only one table uses", follow: dropOther,
		},
		"location shared with another catalog": {
			danger: func(f *scheduledTable) {
				second := f.InSecondCatalog()
				f.recreate()
				tabletest.AppendFiles(f.T, second.Load(), 1, 2)
				setEnv("ORPHANS_TRASH_DROPPED_TABLES", "true")(f, "")
			},
			lookAlike: func(f *scheduledTable) { // It was only maintained before it was dropped.
				second := f.InSecondCatalog()
				f.recreate()
				second.RewriteAll()
			},
			advice: "--dropped-table", follow: (*scheduledTable).runPrintedCommand,
		},
		"orphan ratio": {
			danger: func(f *scheduledTable) {
				writeOrphans(f)
				setEnv("ORPHANS_GRACE_PERIOD", "0")(f, "")
			},
			lookAlike: writeOrphans,
			advice:    "orphans.max_ratio", follow: setEnv("ORPHANS_MAX_RATIO", "1"), runCode: 3,
		},
		"missing live file": {
			danger: func(f *scheduledTable) { require.NoError(f.T, os.Remove(liveFile(f))) },
			lookAlike: func(f *scheduledTable) { // Only the history lacks it.
				require.NoError(f.T, os.Remove(liveFile(f)))
				f.run(0, "repair ns.events --drop-missing-files")
				require.Contains(f.T, f.run(0, "orphans ns.events"), "older snapshots are missing 1 file")
			},
			advice: "compactor check ns.events", runCode: 6,
			follow: func(f *scheduledTable, _ string) {
				require.Contains(f.T, f.run(6, "check ns.events"), "compactor repair ns.events --drop-missing-files")
				f.run(0, "repair ns.events --drop-missing-files")
			},
		},
		"live files behind a link": {
			danger: func(f *scheduledTable) {
				require.NoError(f.T, os.Rename(f.dir()+"/data", f.dir()+"/metadata/moved"))
				require.NoError(f.T, os.Symlink("metadata/moved", f.dir()+"/data"))
			},
			lookAlike: func(f *scheduledTable) { require.NoError(f.T, os.Symlink("data", f.dir()+"/latest")) },
			advice:    "replace the symbolic link", runCode: 3,
			follow: func(f *scheduledTable, _ string) {
				require.NoError(f.T, os.Remove(f.dir()+"/data"))
				require.NoError(f.T, os.Rename(f.dir()+"/metadata/moved", f.dir()+"/data"))
			},
		},
		"lost tag": {
			danger: func(f *scheduledTable) {
				first := f.Load().Metadata().Snapshots()[0].SnapshotID
				f.CommitUpdates(table.NewSetSnapshotRefUpdate("audit", first, table.TagRef, 0, 0, 0))
				f.CommitUpdates(table.NewRemoveSnapshotRefUpdate("audit"), table.NewRemoveSnapshotsUpdate([]int64{first}, false))
			},
			lookAlike: func(f *scheduledTable) { // It was dropped before its snapshot expired.
				first := f.Load().Metadata().Snapshots()[0].SnapshotID
				f.CommitUpdates(table.NewSetSnapshotRefUpdate("audit", first, table.TagRef, 0, 0, 0))
				f.CommitUpdates(table.NewRemoveSnapshotRefUpdate("audit"))
				f.CommitUpdates(table.NewRemoveSnapshotsUpdate([]int64{first}, false))
			},
			advice: "--accept-lost-ref audit", follow: (*scheduledTable).runPrintedCommand, runCode: 3,
		},
	}
}

func TestSafeguards_AdviceEndsTheRefusal(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, s := range safeguards() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newScheduledTable(t)
			s.danger(f)
			f.AgeAllFiles()
			data := slices.DeleteFunc(f.Files(), func(p string) bool { return !strings.HasSuffix(p, ".parquet") })

			output := f.run(s.runCode, "run ns.events")
			require.Contains(t, output, s.advice)
			require.Subset(t, f.Files(), data)

			s.follow(f, output)
			f.requireMaintained()
		})
	}
}

func TestSafeguards_IgnoreHealthyLookAlikes(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, s := range safeguards() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newScheduledTable(t)
			s.lookAlike(f)
			f.AgeAllFiles()
			f.requireMaintained()
			f.run(0, "check --all")
		})
	}
}

func TestLocations_PrintedLineFreesEarlierGarbage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ key, dir, isHashed string }{
		"data path":                     {table.WriteDataPathKey, "/warehouse/elsewhere", "false"},
		"the warehouse":                 {table.WriteDataPathKey, "/warehouse", "false"},
		"hashed paths in the warehouse": {table.WriteDataPathKey, "/warehouse", "true"},
		"metadata path":                 {table.WriteMetadataPathKey, "/warehouse/elsewhere", "false"},
		"metadata path in the location": {table.WriteMetadataPathKey, "/warehouse/ns.db/events/meta", "false"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newScheduledTable(t)
			f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{c.key: "file://" + f.Dir + c.dir, table.ObjectStoreEnabledKey: c.isHashed}))
			for range 3 {
				tabletest.AppendFiles(t, f.Load(), 5, 2)
				require.Contains(t, f.run(3, "run ns.events"), "rewrote")
			}
			rows := tabletest.Rows(t, f.Load())

			// An idle run repeats the advice, also if it has several tables, and so starts with a precheck.
			f.run(3, "run ns.events")
			f.CreateTable(table.Identifier{"ns", "other"})
			output := f.run(3, "run --all --quiet")
			require.Contains(t, output, "any file in it deleted")
			line := regexp.MustCompile(`- \{match: .*\}\}`).FindString(output)
			require.NotEmpty(t, line, output)
			writeTextFile(t, f.Dir+"/compactor.yaml", "tables:\n  "+line)
			f.cli.env["COMPACTOR_CONFIG"] = f.Dir + "/compactor.yaml"
			require.NotContains(t, f.run(0, "run --all"), "locations")
			require.NotContains(t, f.run(0, "restore ns.events"), "could not")

			f.AgeTrash(steptest.TenDays)
			f.run(0, "expire ns.events")
			require.NoError(t, os.RemoveAll(f.dir()+"/_compactor/hint.json"))
			require.NoError(t, os.RemoveAll(filepath.Dir(f.dir())+"/other"))
			require.Equal(t, f.ReachableFiles(), f.Files())
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}

func TestDroppedTables_AreKeptUntilThePolicyTrashesThem(t *testing.T) {
	t.Parallel()
	f := newScheduledTable(t)
	f.recreate()
	f.recreate()
	old := f.AllFiles()
	f.recreate()
	f.AgeAllFiles()

	f.requireMaintained()
	require.Regexp(t, fmt.Sprintf(`kept %d files \(.*\) of 3 dropped.*orphans.trash_dropped_tables`, len(old)), f.run(0, "run --all"))
	require.Subset(t, f.AllFiles(), old)

	// A table that cannot be loaded may be one of them under a new name.
	f.cli.env["COMPACTOR_DEFAULTS_ORPHANS_TRASH_DROPPED_TABLES"] = "true"
	f.RegisterMetadata(table.Identifier{"ns", "other"}, "file:///absent.metadata.json")
	require.Contains(t, f.run(0, "run ns.events"), "--dropped-table")
	require.Subset(t, f.AllFiles(), old)

	f.drop("ns", "other")
	f.SetAge(f.dir()+"/_compactor/hint.json", 24*time.Hour)
	trashed := len(f.TrashFiles())
	f.run(0, "run --all")
	require.Len(t, f.TrashFiles(), trashed+len(old))
	require.NotContains(t, f.run(0, "run --all"), "dropped")
	f.run(0, "check --all")
}

func TestDiscardCommit_RejectsFilesInUse(t *testing.T) {
	t.Parallel()
	f := newScheduledTable(t)
	f.commitElsewhere(1)
	unregistered := f.StoredVersions()[len(f.LoggedVersions())]
	before := f.AllFiles()

	f.run(0, "repair ns.events --dry-run --discard-commit "+unregistered)
	for _, file := range append(f.LoggedVersions(), tabletest.Files(t, f.Load())[0], "absent.metadata.json") {
		f.run(2, "repair ns.events --discard-commit "+file)
	}
	f.RegisterMetadata(table.Identifier{"other", "t"}, "file://"+unregistered)
	f.run(3, "repair ns.events --discard-commit "+unregistered)
	require.NotContains(t, f.run(3, "expire ns.events"), "--discard-commit")
	require.Contains(t, f.run(6, "check --all --exclude other.*"), "also registered as other.t")
	f.RequireDeleted(before)
}

// Amazon S3 Tables answers list requests with status 405.
func TestRun_StoreWithoutListing(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	rows := tabletest.Rows(t, tabletest.AppendFiles(t, f.create(), 6, 2))
	f.s3.Handle(testenv.Rule{Match: isList, Action: testenv.RespondWithoutForward(http.StatusMethodNotAllowed, "<Error><Code>MethodNotAllowed</Code></Error>")})
	f.env["COMPACTOR_DEFAULTS_EXPIRE_OLDER_THAN"] = "0s"

	require.Subset(t, f.runEveryStep(0, f.name()), map[string]string{"compact": "done", "expire": "done", "orphans": "skipped listing"})
	require.Equal(t, tabletest.Files(t, f.load()), f.dataObjects())
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
	for _, command := range []string{"check", "inspect", "repair"} {
		r := f.runOnTable(command)
		require.Zero(t, r.code, r.stdout+r.stderr)
	}
}

func TestSecondName_BothNamesCanStay(t *testing.T) {
	t.Parallel()
	f := newScheduledTable(t)
	f.RegisterMetadata(table.Identifier{"ns", "other"}, f.Load().MetadataLocation())
	tabletest.AppendFiles(t, f.Load(), 4, 2)
	require.Contains(t, f.run(3, "expire ns.other"), "--exclude the name that writers do not use")

	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.GCEnabledKey: "false"}))
	f.run(0, "run --all --exclude ns.other")
	f.run(0, "check --all --exclude ns.other")
}

func TestRun_RecordDirectoryIsAFile(t *testing.T) {
	t.Parallel()
	f := newScheduledTable(t)
	f.write("_compactor")
	f.run(0, "run ns.events")
	require.Len(t, f.Load().Metadata().Snapshots(), 1)
}
