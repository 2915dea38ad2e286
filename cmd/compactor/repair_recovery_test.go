package main

import (
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/oracle"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// recovery is a table of oracle.Java.Create that a test breaks, and then recovers as check advises.
type recovery struct {
	*fixture

	java    *oracle.Java
	catalog *catalog.Catalog
	dir     string
	rows    []string // before the table was broken
}

func newRecovery(t *testing.T, java *oracle.Java, version int) *recovery {
	tbl := java.Create(t, version)
	require.NoError(t, tbl.Catalog.(io.Closer).Close()) // compactor's own catalog takes its place.
	config := filepath.Join(t.TempDir(), "compactor.yaml")
	writeTextFile(t, config, fmt.Sprintf("catalog: {type: sql, name: test, uri: %s/catalog.db, warehouse: 'file://%[1]s'}\nclaim: {mode: file, dir: %s}\n"+
		"defaults: {expire: {enabled: true}, orphans: {enabled: true}}\n", tbl.Dir, filepath.Dir(config)))
	r := &recovery{fixture: &fixture{t: t, env: map[string]string{"COMPACTOR_CONFIG": config}}, java: java, dir: tbl.Dir}
	r.catalog = catalogtest.Open(t, catalog.Options{Catalog: catalog.Settings{Type: "sql", Name: "test", URI: tbl.Dir + "/catalog.db"}})
	r.rows = r.read()
	return r
}

func (r *recovery) read() []string {
	rows, err := r.java.Read(r.t, r.current().MetadataLocation(), "")
	require.NoError(r.t, err)
	return rows
}

func (r *recovery) victim() *checktest.Table { return checktest.Open(r.t, r.current()) }

func (r *recovery) current() *table.Table {
	return catalogtest.Load(r.t, r.catalog, table.Identifier{"db", "t"})
}

func (r *recovery) requireExit(code int, args string) string {
	r.t.Helper()
	out := r.compactor(strings.Fields(args)...)
	require.Equal(r.t, code, out.code, "%s: %s", args, out.stdout+out.stderr)
	return testenv.WithoutCatalogFlags(out.stdout)
}

var printedRepair = regexp.MustCompile(`(move it away)?[^,;]*?compactor (repair [^),;]*)`)

// followFix applies the first printed fix that contains choice, after a dry run. It returns the command.
func (r *recovery) followFix(checkFlags, choice string) string {
	r.t.Helper()
	var doc struct{ Tables []check.Report }
	require.NoError(r.t, json.Unmarshal([]byte(r.requireExit(6, "check -o json db.t "+checkFlags)), &doc))
	finding := doc.Tables[0].Findings[0]

	fixes := printedRepair.FindAllStringSubmatch(finding.Fix, -1)
	i := slices.IndexFunc(fixes, func(fix []string) bool { return strings.Contains(fix[2], choice) })
	require.GreaterOrEqual(r.t, i, 0, finding.Fix)
	if strings.Contains(fixes[i][0], "move it away") {
		require.NoError(r.t, os.Remove(strings.TrimPrefix(finding.File, "file://")))
	}

	command := strings.ReplaceAll(fixes[i][2], "'", "")
	var planned, done struct {
		Tables []struct {
			Steps []struct{ Repair map[string]any }
		}
	}
	require.NoError(r.t, json.Unmarshal([]byte(r.requireExit(0, command+" -o json --dry-run")), &planned))
	r.requireExit(6, "check db.t "+checkFlags)
	report := r.requireExit(0, command+" -o json")
	requireValidReport(r.t, report)
	require.NoError(r.t, json.Unmarshal([]byte(report), &done))
	require.Equal(r.t, planned, done)
	return command
}

// requireWorking requires that Java reads want, also after maintenance and after its own expiration.
func (r *recovery) requireWorking(want []string) {
	r.t.Helper()
	require.Equal(r.t, want, r.read())
	r.requireExit(0, "check --read-data db.t")
	r.env["COMPACTOR_DEFAULTS_COMPACT_MIN_INPUT_FILES"] = "2"
	r.env["COMPACTOR_DEFAULTS_COMPACT_MIN_PARTITION_IDLE"] = "0s"
	r.requireExit(0, "run db.t")
	require.Equal(r.t, want, r.read())

	r.requireExit(0, "expire db.t --older-than 0s --dry-run")
	r.java.Expire(r.t, r.dir)
	require.Equal(r.t, want, r.read())

	r.requireExit(0, "expire db.t --older-than 0s")
	old := time.Now().Add(-30 * 24 * time.Hour)
	require.NoError(r.t, filepath.WalkDir(r.dir, func(path string, _ fs.DirEntry, _ error) error { return os.Chtimes(path, old, old) }))
	r.requireExit(0, "orphans db.t")
	r.requireExit(0, "check --read-data --all-snapshots db.t")
	require.Equal(r.t, want, r.read())
}

// edited returns the original rows without those that start with prefix, and with the rows in added.
func (r *recovery) edited(prefix string, added ...string) []string {
	rows := slices.DeleteFunc(slices.Clone(r.rows), func(row string) bool { return prefix != "" && strings.HasPrefix(row, prefix) })
	return slices.Sorted(slices.Values(append(rows, added...)))
}

// commit adds and removes files without validation, as Flink does.
func (r *recovery) commit(remove []checktest.File, add ...checktest.File) {
	tbl := r.current()
	changes := manifest.FileChanges{SnapshotID: *history.Head(tbl), Operation: table.OpOverwrite}
	for _, f := range remove {
		changes.Remove = append(changes.Remove, f.DataFile)
	}
	for _, f := range add {
		changes.Add = append(changes.Add, manifest.AddedFile{File: f.DataFile})
	}
	staged, err := new(manifest.Replacement).Stage(r.t.Context(), tbl, tableio.New(), changes, nil)
	require.NoError(r.t, err)
	_, _, err = r.catalog.CommitTable(r.t.Context(), staged.Identifier, staged.Requirements, staged.Updates)
	require.NoError(r.t, err)
}

const deletedByKey = "21,b,s21"

func TestRecovery_PrintedFixesEndInAWorkingTable(t *testing.T) {
	t.Parallel()
	java := oracle.Start(t)
	cases := disasters()
	for _, c := range checktest.Corruptions() {
		cases[c.Name] = func(r *recovery) []string {
			if c.Inject(r.victim()) == "" {
				return r.rows
			}

			// The corruptions affect the files of the last commit.
			switch command := r.followFix(fmt.Sprint("--read-data=", c.ReadData), ""); {
			case strings.Contains(command, "--rollback-to"):
				return r.edited("5", deletedByKey)
			case strings.Contains(command, "--drop-missing-files"):
				return r.edited("5")
			case strings.Contains(command, "--drop-missing-delete-files"):
				return r.edited("", deletedByKey)
			}
			return r.rows
		}
	}

	for name, breakAndFix := range cases {
		for _, version := range []int{2, 3} {
			if _, isDisaster := disasters()[name]; version == 2 && !isDisaster && !testenv.FullSweeps {
				continue
			}
			t.Run(fmt.Sprintf("v%d %s", version, name), func(t *testing.T) {
				r := newRecovery(t, java, version)
				r.requireWorking(breakAndFix(r))
			})
		}
	}
}

// disasters returns functions that break and fix a table, and return its expected rows.
func disasters() map[string]func(*recovery) []string {
	const compact = "compact db.t --rewrite-all --min-partition-idle 0s"
	return map[string]func(*recovery) []string{
		"old manifest and its files deleted": func(r *recovery) []string {
			victim := r.victim()
			files := victim.Files(checktest.IsData)
			for _, f := range files[len(files)-2:] {
				victim.Remove(f.FilePath())
			}
			victim.Remove(files[len(files)-1].Manifest)
			require.Contains(r.t, r.requireExit(6, "repair db.t --drop-missing-manifests --max-missing-ratio 0.3"), "2 of 5 data files")

			r.followFix("", "--drop-missing-manifests")
			r.rows = r.edited("1")
			return r.edited("2")
		},
		"delete manifest deleted": func(r *recovery) []string {
			r.victim().Remove(r.victim().Files(isEqualityDelete)[0].Manifest)
			require.Contains(r.t, r.requireExit(6, "repair db.t --drop-missing-manifests"), "would return")
			r.followFix("", "--drop-missing-manifests")
			return r.edited("", deletedByKey)
		},
		"older manifest list truncated": func(r *recovery) []string {
			r.victim().Truncate(history.Current(r.current().Metadata())[1].ManifestList)
			require.Contains(r.t, r.requireExit(1, "orphans db.t -o json"), "compactor check db.t --all-snapshots")
			r.followFix("--all-snapshots", "")
			require.Len(r.t, r.current().Metadata().Snapshots(), 1, "no ancestor is left detached")
			return r.rows
		},
		"metadata file deleted": func(r *recovery) []string {
			r.victim().Remove(r.current().MetadataLocation())
			require.Contains(r.t, r.requireExit(6, "repair db.t -o json"), "--repoint-to")
			r.followFix("", "--repoint-to")
			return r.edited("5", deletedByKey)
		},
		"metadata file deleted next to failed commits": func(r *recovery) []string {
			tbl, victim := r.current(), r.victim()
			log := history.MetadataLog(tbl.Metadata())
			previous := log[len(log)-1]
			writeRival(victim, previous)
			writeRival(victim, tbl.MetadataLocation())
			victim.Remove(tbl.MetadataLocation())
			require.Contains(r.t, r.followFix("", "--repoint-to"), previous)
			r.append()
			return r.edited("5", deletedByKey, "60,b,s60")
		},
		"metadata file truncated": func(r *recovery) []string {
			r.victim().Truncate(r.current().MetadataLocation())
			r.followFix("", "--repoint-to")
			return r.edited("5", deletedByKey)
		},
		"all files committed twice": func(r *recovery) []string {
			r.commit(nil, r.victim().Files(func(iceberg.DataFile) bool { return true })...)
			r.followFix("", "--drop-duplicate-files")
			return r.rows
		},
		"upsert committed twice": func(r *recovery) []string {
			// Maintenance has removed the upsert's equality deletes, and a row of its data file was deleted since.
			keys := r.victim().Files(isEqualityDelete)
			data := r.victim().Files(checktest.IsData)
			r.commit(keys)
			r.commit(nil, append(keys, data[len(data)-2], data[len(data)-1])...)
			r.followFix("", "--drop-duplicate-files")
			return r.edited("", deletedByKey) // The equality deletes do not apply to the files of their own commit.
		},
		"compaction output deleted": func(r *recovery) []string {
			r.requireExit(0, compact)
			victim := r.victim()
			outputs := victim.Files(checktest.IsData)
			r.append()
			for _, f := range outputs {
				victim.Remove(f.FilePath())
			}
			require.Contains(r.t, r.requireExit(6, "repair db.t --drop-missing-files --max-missing-ratio 1 -o json"), "its inputs still exist")

			r.followFix("", "")
			require.Len(r.t, r.current().Metadata().Snapshots(), 1, "no snapshot has DELETED entries for live files")
			return r.edited("", "60,b,s60")
		},
		"compaction output and a later manifest deleted": func(r *recovery) []string {
			r.requireExit(0, compact)
			output := r.victim().Files(checktest.IsData)[0]
			appended := r.append()
			victim := r.victim()
			victim.Remove(output.FilePath())
			victim.Remove(appended)
			require.Contains(r.t, r.requireExit(6, "repair db.t --drop-missing-files --drop-missing-manifests --max-missing-ratio 1"), "its inputs still exist")

			r.requireExit(0, "repair db.t --drop-missing-files --drop-missing-manifests --expire-broken")
			return r.rows
		},
		"manifest of a compaction deleted": func(r *recovery) []string {
			r.requireExit(0, compact)
			return r.loseManifest()
		},
		"rewritten manifest deleted": func(r *recovery) []string {
			r.requireExit(0, "manifests db.t")
			return r.loseManifest()
		},
		"manifest without live entries deleted": func(r *recovery) []string {
			r.requireExit(0, compact)
			_, manifests, err := manifest.OpenSnapshot(r.t.Context(), r.current(), r.current().CurrentSnapshot())
			require.NoError(r.t, err)
			i := slices.IndexFunc(manifests, func(m iceberg.ManifestFile) bool { return m.AddedDataFiles()+m.ExistingDataFiles() == 0 })
			r.victim().Remove(manifests[i].FilePath())
			require.Equal(r.t, "repair db.t --expire-broken", r.followFix("", ""))
			return r.rows
		},
	}
}

// writeRival writes the metadata file of a commit that has lost against the commit of winner.
func writeRival(victim *checktest.Table, winner string) string {
	dir, name := path.Split(winner)
	number, _, _ := strings.Cut(name, "-")
	return victim.Write(dir+number+"-"+uuid.NewString()+".metadata.json", victim.Read(winner))
}

// append appends one row, and returns its manifest.
func (r *recovery) append() string {
	tabletest.Append(r.t, r.current(), `[{"id": 60, "p": "b", "s": "s60"}]`)
	return r.victim().Files(func(df iceberg.DataFile) bool { return checktest.IsData(df) && df.LowerBoundValues()[1][0] == 60 })[0].Manifest
}

// loseManifest appends a row, deletes the manifest of an earlier file, and follows the first fix.
func (r *recovery) loseManifest() []string {
	lost := r.victim().Files(checktest.IsData)[0].Manifest
	r.append()
	r.victim().Remove(lost)
	require.Contains(r.t, r.requireExit(6, "repair db.t --drop-missing-manifests --max-missing-ratio 1"), "its inputs still exist")
	r.followFix("", "")
	return r.edited("", "60,b,s60")
}

func isEqualityDelete(df iceberg.DataFile) bool {
	return df.ContentType() == iceberg.EntryContentEqDeletes
}

func TestRepair_RollbackAndRepointStateTheLoss(t *testing.T) {
	t.Parallel()
	config, first := sampleTable(t)
	onBranch := tabletest.AppendToBranch(t, first, "audit", tabletest.SequentialRows(100, 1))
	last := tabletest.Append(t, onBranch, tabletest.SequentialRows(200, 1))
	r := &recovery{fixture: &fixture{t: t, env: map[string]string{"COMPACTOR_CONFIG": config}}}
	audit, rollBack := onBranch.SnapshotByName("audit").SnapshotID, "repair watched.events --rollback-to "

	require.Contains(t, r.requireExit(2, rollBack+"1 --drop-missing-files -o json"), "cannot be combined")
	require.Contains(t, r.compactor(strings.Fields(fmt.Sprint(rollBack, audit, " -o json"))...).stdout, "is not a retained ancestor")
	require.Contains(t, r.requireExit(3, "repair watched.events -o json --repoint-to "+first.MetadataLocation()), "use --rollback-to")
	_, other := sampleTable(t)
	require.Contains(t, r.compactor("repair", "watched.events", "-o", "json", "--repoint-to", other.MetadataLocation()).stdout, "another table")

	out := r.requireExit(0, fmt.Sprint(rollBack, *history.Head(first), " --branch audit"))
	require.Contains(t, out, "gave up 1 commit")
	require.Contains(t, out, fmt.Sprint("snapshot ", audit))
	head := *history.Head(last)
	require.NoError(t, last.Refresh(t.Context()))
	require.Equal(t, []int64{head, *history.Head(first)}, []int64{*history.Head(last), last.SnapshotByName("audit").SnapshotID})
}

func TestRepair_RESTCatalog(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	first := tabletest.AppendFilesInOneCommit(t, f.create(), 1, 2)
	rows := tabletest.Rows(t, first)
	tabletest.Append(t, first, tabletest.SequentialRows(10, 1))

	rolledBack := f.runOnTable("repair", "--rollback-to", fmt.Sprint(*history.Head(first)))
	require.Zero(t, rolledBack.code, rolledBack.stdout)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
	require.Contains(t, f.runOnTable("repair", "--repoint-to", first.MetadataLocation()).stdout, "use --rollback-to")

	victim := checktest.Open(t, f.load())
	previous := history.MetadataLog(f.load().Metadata())
	victim.Remove(f.load().MetadataLocation())
	checked := f.runOnTable("check")
	require.Equal(t, 6, checked.code, checked.stdout)
	require.Regexp(t, "--repoint-to '?"+regexp.QuoteMeta(previous[len(previous)-1]), checked.stdout)

	f.catalog.Handle(testenv.Rule{
		Match: func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/register") }, Times: 2,
		Action: testenv.RespondWithoutForward(http.StatusForbidden, `{"error": {"code": 403, "message": "denied"}}`),
	})
	require.Equal(t, 1, f.runOnTable("repair", "--repoint-to", previous[len(previous)-1], "--dry-run").code)
	require.Equal(t, 1, f.runOnTable("repair", "--repoint-to", previous[len(previous)-1]).code)
	require.Equal(t, 6, f.runOnTable("check").code, "a table that could not be registered is not dropped")

	repointed := f.runOnTable("repair", "--repoint-to", previous[len(previous)-1])
	require.Zero(t, repointed.code, repointed.stdout)
	require.Contains(t, repointed.stdout, "may delete its grants")
	require.Len(t, tabletest.Rows(t, f.load()), len(rows)+1)
	require.Zero(t, f.runOnTable("run").code)
}

func TestRepair_KeepsCommitsWhileFilesCanBeRestored(t *testing.T) {
	t.Parallel()
	f := newVersionedFixture(t)
	first := tabletest.AppendFilesInOneCommit(t, f.create(), 1, 2)
	last := tabletest.Append(t, first, tabletest.SequentialRows(10, 1))
	victim := checktest.Open(t, last)

	for _, c := range []struct{ lost, flag, target string }{
		{last.CurrentSnapshot().ManifestList, "--rollback-to", fmt.Sprint(*history.Head(first))},
		{last.MetadataLocation(), "--repoint-to", first.MetadataLocation()},
	} {
		victim.Remove(c.lost)
		refused := f.runOnTable("repair", c.flag, c.target)
		require.Equal(t, 6, refused.code, refused.stdout)
		require.Contains(t, refused.stdout, "copy-object")
		forced := f.runOnTable("repair", c.flag, c.target, "--ignore-versions", "--dry-run")
		require.Zero(t, forced.code, forced.stdout)
	}
}

func TestCheck_NamesAmbiguousVersions(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	first := tabletest.AppendFilesInOneCommit(t, f.create(), 1, 2)
	last := tabletest.Append(t, first, tabletest.SequentialRows(10, 1))
	victim := checktest.Open(t, last)
	rival, successor := writeRival(victim, first.MetadataLocation()), writeRival(victim, last.MetadataLocation())
	victim.Remove(last.MetadataLocation())
	finding := func() check.Finding {
		var doc struct{ Tables []check.Report }
		require.NoError(t, json.Unmarshal([]byte(f.runOnTable("check").stdout), &doc))
		return doc.Tables[0].Findings[0]
	}

	require.Equal(t, []string{first.MetadataLocation()}, finding().Candidates, "the log of a failed commit names its base")
	victim.Remove(successor)
	require.ElementsMatch(t, []string{first.MetadataLocation(), rival}, finding().Candidates)
	require.Contains(t, finding().Message, "ambiguous")
}

// A REST catalog does not tell the previous metadata file, so only the listing finds version 0.
func TestCheck_NamesFirstVersion(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	created := f.create()
	last := tabletest.AppendFilesInOneCommit(t, created, 1, 2)
	checktest.Open(t, last).Remove(last.MetadataLocation())

	var doc struct{ Tables []check.Report }
	require.NoError(t, json.Unmarshal([]byte(f.runOnTable("check").stdout), &doc))
	require.Equal(t, []string{created.MetadataLocation()}, doc.Tables[0].Findings[0].Candidates)
}

func TestRepair_RestoresEveryKindOfFile(t *testing.T) {
	t.Parallel()
	f := newVersionedFixture(t)
	tabletest.AppendFiles(t, f.create(), 5, 2)
	require.Zero(t, f.compact().code)
	require.Zero(t, f.runOnTable("statistics").code)
	tbl, objects := f.load(), f.objects()
	victim := checktest.Open(t, tbl)
	needed := slices.DeleteFunc(slices.Clone(objects), func(o string) bool { return slices.Contains(history.MetadataLog(tbl.Metadata()), o) })

	for _, lost := range [][]string{{history.Current(tbl.Metadata())[2].ManifestList}, needed} {
		for _, path := range lost {
			victim.Remove(victim.Truncate(path)) // The previous version is corrupt.
		}
		checked := f.runOnTable("check", "--all-snapshots")
		require.Contains(t, testenv.WithoutCatalogFlags(checked.stdout), `loses nothing: compactor repair `+f.name()+`"`)

		for _, dryRun := range []string{"--dry-run=true", "--dry-run=false"} {
			require.Equal(t, 6, f.runOnTable("check", "--all-snapshots").code)
			r := f.runOnTable("repair", "--expire-broken", dryRun)
			require.Zero(t, r.code, r.stdout)
			require.NotContains(t, r.stdout, "broken_snapshots_expired")
			requireValidReport(t, r.stdout)
		}
		require.Equal(t, objects, f.objects())
		require.Zero(t, f.runOnTable("check", "--all-snapshots", "--read-data").code)
	}
}

func TestRepair_KilledBetweenItsCommits(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, breakTable := range map[string]func(f *fixture) (flags []string){
		"inputs put back": func(f *fixture) []string {
			require.Zero(f.t, f.compact().code)
			checktest.Open(f.t, f.load()).Remove(tabletest.Files(f.t, f.load())[0])
			return nil
		},
		"rollback": func(f *fixture) []string {
			head := tabletest.Append(f.t, f.load(), tabletest.SequentialRows(100, 1)).CurrentSnapshot()
			checktest.Open(f.t, f.load()).Remove(head.ManifestList)
			return []string{"--rollback-to", fmt.Sprint(*head.ParentSnapshotID)}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			rows := tabletest.Rows(t, tabletest.AppendFiles(t, f.create(), 5, 2))
			flags := append(breakTable(f), "--expire-broken")

			var commits atomic.Int32
			second := make(chan struct{})
			f.catalog.Handle(testenv.Rule{
				Match:  func(r *http.Request) bool { return f.commitMatcher()(r.Method, r.URL.Path) && commits.Add(1) == 2 },
				Before: func(*http.Request) { close(second) }, Action: testenv.StallWithoutForward(),
			})
			p := f.start(f.args("repair", flags...)...)
			select {
			case <-second:
			case <-time.After(time.Minute):
				require.FailNow(t, "no second commit", p.result(time.Second).stdout)
			}
			require.NoError(t, p.cmd.Process.Kill())
			p.wait(time.Minute)

			checked := f.runOnTable("check")
			require.Equal(t, 6, checked.code, checked.stdout)
			require.Contains(t, checked.stdout, check.UnfinishedRepair)
			if name == "inputs put back" {
				require.Equal(t, 6, f.compact().code)
			}
			require.Equal(t, "done", f.runOnTable("repair").step(t).Status)
			require.Zero(t, f.runOnTable("check", "--all-snapshots").code)
			require.Equal(t, rows, tabletest.Rows(t, f.load()))
		})
	}
}
