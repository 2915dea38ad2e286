package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/history"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/testing/tabletest"
)

// undoFixture is a table with a history that a test expires, and then tries to get back.
type undoFixture struct {
	*fixture

	before *table.Table
	rows   map[int64][]string // of each snapshot of before
}

// newUndoFixture returns the guide's table in a SQL catalog. Only a flag selects that catalog.
func newUndoFixture(t *testing.T) *undoFixture {
	dir := t.TempDir()
	f := &fixture{t: t, config: filepath.Join(dir, "it's a lake.yaml"), ident: table.Identifier{"sales", "orders"}}
	f.useEmbeddedCatalog(dir, "file://"+dir+"/lake", store.Options{}, "claim: {mode: file, dir: "+dir+"}\n")
	return writeHistory(f)
}

// writeHistory creates a table with eight snapshots. Only the first five have the files that a compaction replaced.
func writeHistory(f *fixture) *undoFixture {
	tabletest.AppendFiles(f.t, f.create(), 5, 2)
	require.Zero(f.t, f.compact().code)
	tabletest.AppendFiles(f.t, f.load(), 2, 1)
	u := &undoFixture{fixture: f, before: f.load()}
	u.rows = u.readSnapshots()
	return u
}

func (u *undoFixture) readSnapshots() map[int64][]string {
	tbl, rows := u.load(), map[int64][]string{}
	for _, id := range history.IDs(tbl.Metadata().Snapshots()) {
		rows[id] = tabletest.Rows(u.t, tbl, table.WithSnapshotID(id))
	}
	return rows
}

// mustRun runs a command on the table, and returns its text report.
func (u *undoFixture) mustRun(args ...string) string {
	u.t.Helper()
	r := u.compactor(append(args, "-c", u.config, u.name())...)
	require.Zero(u.t, r.code, r.stdout+r.stderr)
	return r.stdout
}

func (u *undoFixture) expire(retainLast string, flags ...string) *result.Expire {
	return u.runOnTable("expire", append(flags, "--older-than", "0s", "--retain-last", retainLast)...).step(u.t).Expire
}

func (u *undoFixture) restore(flags ...string) result.Restore {
	r := u.runOnTable("restore", flags...)
	require.Zero(u.t, r.code, r.stdout+r.stderr)
	requireValidReport(u.t, r.stdout)
	var doc struct {
		Tables []struct {
			Steps []struct{ Restore result.Restore }
		}
	}
	require.NoError(u.t, json.Unmarshal([]byte(r.stdout), &doc))
	return doc.Tables[0].Steps[0].Restore
}

// commandsOfReport returns the commands of a text report.
func commandsOfReport(report string) (commands []string) {
	for _, m := range regexp.MustCompile(`(?m)^ +command +(.*)$`).FindAllStringSubmatch(report, -1) {
		commands = append(commands, m[1])
	}
	return commands
}

// follow runs commands as a shell would.
func (u *undoFixture) follow(commands []string) {
	require.NotEmpty(u.t, commands)
	for _, command := range commands {
		r := u.compactor(shellWords(u.t, command)...)
		require.Zero(u.t, r.code, "%s: %s", command, r.stdout+r.stderr)
	}
}

// requireUndone requires that every snapshot is back, and stays readable through maintenance and a write.
func (u *undoFixture) requireUndone() {
	require.Equal(u.t, u.rows, u.readSnapshots())
	require.Contains(u.t, u.mustRun("check", "--all-snapshots"), ": intact\n")
	u.mustRun("run", "--expire", "--orphans")
	tabletest.AppendFiles(u.t, u.load(), 1, 1)
	u.mustRun("orphans", "--older-than", "0s", "--"+riskFlag, "--grace-period", "0")
	require.Subset(u.t, u.readSnapshots(), u.rows)
}

func TestUndo_FollowsTheGuide(t *testing.T) {
	t.Parallel()
	u := newUndoFixture(t)
	require.NotContains(t, u.mustRun("expire", "--older-than", "0s", "--dry-run"), "metadata file")
	require.Contains(t, u.mustRun("expire", "--older-than", "0s"), "metadata file "+u.before.MetadataLocation()+"\n")

	blocks := slices.DeleteFunc(docBlocks(t, "docs/guides/recovery.md"), func(b docBlock) bool { return b.section != "Undo an expiration" })
	report := u.mustRun(shellWords(t, strings.Replace(blocks[0].body, u.name(), "", 1))...)
	require.Contains(t, report, "this does not put expired snapshots back")
	require.Len(t, u.load().Metadata().Snapshots(), 1)

	flags := regexp.MustCompile(`repair|--repoint-to|--discard-commit`)
	require.Equal(t, []string{"repair", "--repoint-to", "repair", "--discard-commit"}, flags.FindAllString(strings.Join(commandsOfReport(report), "\n"), -1))

	// The first command announces the second, and does not offer to go back.
	commands := commandsOfReport(report)
	repointed := u.compactor(shellWords(t, commands[0])...)
	require.Zero(t, repointed.code, repointed.stdout)
	require.Equal(t, commands[1:], commandsOfReport(repointed.stdout))
	require.NotContains(t, repointed.stdout, "--repoint-to")
	require.NotContains(t, repointed.stdout, "problem")

	u.follow(commands[1:])
	require.Empty(t, u.restore("--all-runs", "--dry-run").Expirations)
	u.requireUndone()
}

func TestUndo_SeveralExpirations(t *testing.T) {
	t.Parallel()
	for name, selectRuns := range map[string]func(first string) []string{
		"all runs":  func(string) []string { return []string{"--all-runs"} },
		"dry run":   func(string) []string { return []string{"--all-runs", "--dry-run"} },
		"first run": func(first string) []string { return []string{"--run", first} },
	} {
		t.Run(name, func(t *testing.T) {
			u := newUndoFixture(t)
			first, second := u.expire("5"), u.expire("1")
			require.Equal(t, u.before.MetadataLocation(), first.PreviousMetadata)
			require.Equal(t, []result.Expiration{
				{Run: first.Files.Trash.Run, Snapshots: 3, MetadataFile: first.PreviousMetadata},
				{Run: second.Files.Trash.Run, Snapshots: 4, MetadataFile: second.PreviousMetadata},
			}, u.restore("--all-runs", "--dry-run").Expirations)

			u.follow(u.restore(selectRuns(first.Files.Trash.Run)...).Undo.Commands)
			u.requireUndone()
		})
	}
}

// One run of the trash has the files of two commits, as after the expiration of a very long history.
func TestUndo_FilesThatOrphanRemovalTook(t *testing.T) {
	t.Parallel()
	u := newUndoFixture(t)
	u.expire("5", "--keep-files")
	u.expire("1", "--keep-files")
	u.mustRun("orphans", "--older-than", "0s", "--"+riskFlag, "--max-orphan-ratio", "1")

	undo := u.restore("--all-runs").Undo
	require.Equal(t, u.before.MetadataLocation(), undo.MetadataFile)
	u.follow(undo.Commands)
	u.requireUndone()
}

func TestUndo_NeverGivesUpAChange(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*undoFixture){
		"write":      func(u *undoFixture) { tabletest.AppendFiles(u.t, u.load(), 1, 1) },
		"compaction": func(u *undoFixture) { u.mustRun("compact", "--rewrite-all") },
		"writes that shorten the log": func(u *undoFixture) {
			localTable{&recovery{fixture: u.fixture}, u.load()}.setProperties(iceberg.Properties{table.MetadataPreviousVersionsMaxKey: "2"})
			tabletest.AppendFiles(u.t, u.load(), 5, 1)
		},
		"property": func(u *undoFixture) {
			localTable{&recovery{fixture: u.fixture}, u.load()}.setProperties(iceberg.Properties{"owner": "sales"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			u := newUndoFixture(t)
			u.expire("1")
			outdated := u.restore("--all-runs").Undo.Commands
			change(u)

			report := u.mustRun("restore", "--all-runs")
			require.Empty(t, commandsOfReport(report))
			require.Contains(t, report, ", still in "+u.before.MetadataLocation()+"\n")
			require.Contains(t, report, "do not register that file under a second name")

			current := u.load().MetadataLocation()
			require.Equal(t, 3, u.compactor(shellWords(t, outdated[0])...).code)
			u.compactor(shellWords(t, outdated[1])...) // It may trash the file, if that has left the metadata log.
			require.Equal(t, current, u.load().MetadataLocation())
			u.mustRun("check")
		})
	}
}

func TestUndo_WithoutTheMetadataFile(t *testing.T) {
	t.Parallel()
	u := newUndoFixture(t)
	run := u.expire("1").Files.Trash.Run
	for _, location := range history.MetadataLog(u.load().Metadata()) {
		require.NoError(t, os.Remove(strings.TrimPrefix(location, "file://")))
	}

	restored := u.restore("--all-runs")
	require.Equal(t, []result.Expiration{{Run: run}}, restored.Expirations)
	require.Nil(t, restored.Undo)
}

func TestUndo_NoAdviceForOrphans(t *testing.T) {
	t.Parallel()
	u := newUndoFixture(t)
	u.expire("1")
	writeTextFile(t, strings.TrimPrefix(u.before.Location(), "file://")+"/metadata/snap-1-0-failed.avro", "stray")
	run := u.runOnTable("orphans", "--older-than", "0s", "--"+riskFlag).step(t).Orphans.Trash.Run

	require.Regexp(t, `^sales.orders: done\n  restore +restored 1 file \(5 B\)\n    run .*\n +kept until .*\n\nTotal`, u.mustRun("restore", "--run", run))
	require.Empty(t, u.restore().Expirations, "a listing restores nothing")
}

// The reference catalog cannot overwrite an entry.
func TestUndo_CatalogWithoutOverwrite(t *testing.T) {
	t.Parallel()
	u := writeHistory(newFixture(t))
	u.expire("1")
	undo := u.restore("--all-runs").Undo
	expired := u.load().MetadataLocation()

	refused := u.compactor(append(shellWords(t, undo.Commands[0]), "-o", "json")...)
	require.Equal(t, 3, refused.code, refused.stdout)
	require.Contains(t, refused.step(t).Reason, catalog.DropManual)
	require.Contains(t, refused.step(t).Reason, undo.MetadataFile)
	require.NotContains(t, refused.stdout, "drop_table")
	require.Equal(t, expired, u.load().MetadataLocation())
	require.Zero(t, u.catalog.Count(isDrop))

	u.dropEntry()
	u.register(undo.MetadataFile)
	u.follow(undo.Commands[1:])
	u.requireUndone()
}
