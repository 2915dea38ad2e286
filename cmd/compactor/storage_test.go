package main

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/inspect"
	"compactor/internal/result"
	"compactor/internal/testing/tabletest"
)

// localTable is the table of sampleTable, with the commands that answer an operator's questions.
type localTable struct {
	*recovery

	tbl *table.Table
}

func newLocalTable(t *testing.T) localTable {
	config, tbl := sampleTable(t)
	return localTable{&recovery{fixture: &fixture{t: t, env: map[string]string{"COMPACTOR_CONFIG": config}}}, tbl}
}

func (l localTable) decode(args string, into any) string {
	out := l.requireExit(0, args+" watched.events -o json")
	require.NoError(l.t, json.Unmarshal([]byte(out), into))
	return out
}

func (l localTable) storage() inspect.Storage {
	var doc inspect.Report
	l.decode("inspect", &doc)
	return doc.Tables[0].Storage
}

func (l localTable) totals(args string) result.Totals {
	var doc struct{ Totals result.Totals }
	l.decode(args, &doc)
	return doc.Totals
}

func (l localTable) setProperties(props iceberg.Properties) {
	require.NoError(l.t, l.tbl.Refresh(l.t.Context()))
	tx := l.tbl.NewTransaction()
	require.NoError(l.t, tx.SetProperties(props))
	_, err := tx.Commit(l.t.Context())
	require.NoError(l.t, err)
}

// filesOnDisk returns the sizes of all files in the table's location.
func (l localTable) filesOnDisk() map[string]int64 {
	sizes := map[string]int64{}
	require.NoError(l.t, filepath.Walk(strings.TrimPrefix(l.tbl.Location(), "file://"), func(path string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			sizes[path] = info.Size()
		}
		return err
	}))
	return sizes
}

// bytesOnDisk returns the size of all files but metadata files and records.
func (l localTable) bytesOnDisk() (bytes int64) {
	for path, size := range l.filesOnDisk() {
		if !strings.HasSuffix(path, ".json") {
			bytes += size
		}
	}
	return bytes
}

// listedStorage inspects the table with a listing, and requires that its totals match the disk.
func (l localTable) listedStorage() inspect.Storage {
	var doc inspect.Report
	l.decode("inspect --estimate-orphans", &doc)
	s := doc.Tables[0].Storage

	var total int64
	for _, size := range l.filesOnDisk() {
		total += size
	}
	require.Equal(l.t, total, s.Listed.Total)
	require.Equal(l.t, total, s.Total())
	require.Empty(l.t, s.Omitted)
	return s
}

func holderKinds(s inspect.Storage) (kinds []string) {
	for _, h := range s.Holders {
		kinds = append(kinds, strings.TrimSpace(strings.TrimPrefix(h.Kind, inspect.HeldBySetting)+" "+h.Name))
	}
	return kinds
}

func TestStorage_PredictionsMatchTheDisk(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	tabletest.AppendToBranch(t, l.tbl, "audit", tabletest.SequentialRows(100, 1))
	require.NoError(t, l.tbl.Refresh(t.Context()))
	tabletest.AppendFiles(t, l.tbl, 20, 10)

	l.requireExit(0, "statistics watched.events")

	planned, done := l.totals("compact -n"), l.totals("compact")
	require.Equal(t, []int{1, 26, 1}, []int{planned.Tables, planned.FilesRead, planned.FilesWritten})
	require.Equal(t, planned.BytesRead, done.BytesRead)

	recent := l.storage()
	require.Equal(t, l.bytesOnDisk(), recent.Total())
	require.ElementsMatch(t, []string{"retention", "branch audit"}, holderKinds(recent))
	require.Zero(t, recent.Reclaimable)
	require.Contains(t, l.requireExit(0, "inspect -v watched.events"), "metadata.json files and unreferenced files in the table's location")
	require.Zero(t, l.totals("run").ReclaimableBytes)

	l.setProperties(iceberg.Properties{"compactor.expire.older-than": "0s"})
	old, before := l.storage(), l.bytesOnDisk()
	require.Equal(t, []string{"branch audit"}, holderKinds(old))
	estimate := l.totals("run").ReclaimableBytes
	require.Positive(t, estimate)
	require.LessOrEqual(t, estimate, old.Reclaimable)
	require.Regexp(t, `expire +not enabled; it should free at least \d.*; enable it with run --expire`, l.requireExit(0, "run watched.events"))

	require.Equal(t, old.Reclaimable, l.totals("expire -n --use-trash=false").BytesFreed)
	require.Equal(t, old.Reclaimable, l.totals("expire").BytesTrashed)
	require.ElementsMatch(t, []string{"trash", "branch audit"}, holderKinds(l.storage()))
	require.Equal(t, old.Reclaimable, l.listedStorage().Listed.Trash)
	require.Equal(t, old.Reclaimable, l.totals("orphans --grace-period 0").BytesFreed)
	require.Equal(t, before-old.Reclaimable, l.bytesOnDisk())
	require.Equal(t, l.bytesOnDisk(), l.storage().Total())
}

// The files of an unfinished cleanup are also orphans, and some of them are already gone.
func TestStorage_CountsEachFileOnce(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	l.requireExit(0, "statistics watched.events")
	tabletest.AppendFiles(t, l.tbl, 3, 1)
	written := l.totals("compact").BytesWritten
	l.setProperties(iceberg.Properties{
		"compactor.expire.enabled": "true", "compactor.orphans.enabled": "true", "compactor.statistics.enabled": "false",
		"compactor.manifests.enabled": "false", "write.metadata.previous-versions-max": "2", "compactor.expire.use-trash": "false",
	})
	l.requireExit(0, "expire watched.events --older-than 0s --max-deletes 2")
	for name, size := range map[string]int{"data/lost.parquet": 1000, "notes.txt": 30, "data/_SUCCESS": 4} {
		require.NoError(t, os.WriteFile(filepath.Join(strings.TrimPrefix(l.tbl.Location(), "file://"), name), make([]byte, size), 0o600))
	}

	recent := l.listedStorage()
	recentText := l.requireExit(0, "inspect --estimate-orphans watched.events")
	before := l.filesOnDisk()
	for path := range before {
		require.NoError(t, os.Chtimes(path, time.Time{}, time.Now().AddDate(0, 0, -10)))
	}
	old := l.listedStorage()
	require.Equal(t, recent.Listed, old.Listed)
	require.Equal(t, []int64{written, 0, 34}, []int64{old.Listed.LiveData, old.Listed.History, old.Listed.Other})

	planned := l.totals("run -n")
	done := l.totals("run")
	require.Equal(t, planned, done)

	var files int
	var bytes int64
	after := l.filesOnDisk()
	for path, size := range before {
		if _, exists := after[path]; !exists && filepath.Base(path) != "cleanup.json" {
			files++
			bytes += size
		}
	}
	require.Equal(t, files, done.FilesDeleted+done.FilesTrashed)
	require.Equal(t, bytes, done.BytesFreed+done.BytesTrashed)
	require.Equal(t, bytes, old.Reclaimable)
	require.Equal(t, bytes, old.Listed.Orphans)
	require.Equal(t, done.BytesFreed, recent.Reclaimable)
	require.Contains(t, recentText, fmt.Sprintf(", %d more recent", done.FilesTrashed))
	require.Zero(t, l.listedStorage().Reclaimable)
}

func TestStorage_NamesStreams(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	tx := l.tbl.NewTransaction()
	file := tabletest.WriteFile(t, l.tbl, tabletest.SequentialRows(100, 1))
	require.NoError(t, tx.AddDataFiles(t.Context(), []iceberg.DataFile{file}, tabletest.FlinkSummary("job", "operator", 1)))
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)
	l.requireExit(0, "compact watched.events")

	l.setProperties(iceberg.Properties{"compactor.expire.older-than": "0s"})
	require.Equal(t, []string{"stream"}, holderKinds(l.storage()))
	require.Zero(t, l.totals("run").ReclaimableBytes)
	require.Equal(t, l.storage().Reclaimable, l.totals("expire").BytesTrashed)
}

func TestStorage_NamesWhatExpirationKeeps(t *testing.T) {
	t.Parallel()
	for want, props := range map[string]iceberg.Properties{
		"gc.enabled":        {"gc.enabled": "false"},
		"expire.keep_files": {"compactor.expire.keep-files": "true"},
		"invalid retention": {"compactor.expire.retain-last": "many"},
	} {
		l := newLocalTable(t)
		l.requireExit(0, "compact watched.events")
		props["compactor.expire.older-than"] = "0s"
		l.setProperties(props)

		require.Equal(t, []string{want}, holderKinds(l.storage()))
		require.Zero(t, l.storage().Reclaimable+l.totals("run").ReclaimableBytes, want)
		require.Zero(t, l.listedStorage().Reclaimable, want)
	}

	l := newLocalTable(t)
	l.setProperties(iceberg.Properties{"write.data.path": "file://" + t.TempDir()})
	require.NoError(t, l.tbl.Refresh(t.Context()))
	tabletest.AppendFiles(t, l.tbl, 1, 1)
	l.setProperties(iceberg.Properties{"write.data.path": l.tbl.Location() + "/data", "compactor.expire.older-than": "0s"})
	l.requireExit(0, "compact watched.events")

	before := l.storage()
	require.Equal(t, []string{"outside"}, holderKinds(before))
	require.Equal(t, before.Reclaimable, l.totals("expire").BytesTrashed)
}

func TestHistory_ListsOurCommits(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	require.Equal(t, "watched.events: branch main has 1 snapshot, none by compactor\n", l.requireExit(0, "history watched.events"))
	done := l.totals("compact")
	l.requireExit(0, "expire watched.events --older-than 0s")
	require.NoError(t, l.tbl.Refresh(t.Context()))
	compaction := *history.Head(l.tbl)
	tabletest.AppendFiles(t, l.tbl, 5, 1)
	l.requireExit(0, "manifests watched.events")

	var h inspect.History
	requireMatchesSchemaFile(t, historySchema, l.decode("history", &h))
	require.Len(t, h.Commits, 2)
	first, second := h.Commits[0], h.Commits[1]
	require.Equal(t, []string{"compact", "manifests"}, []string{first.Step, second.Step})
	require.Equal(t, compaction, first.SnapshotID)
	require.Equal(t, inspect.Size{DataFiles: 6, Bytes: done.BytesRead}, *first.Before, "its parent has expired")
	require.Equal(t, inspect.Size{DataFiles: 1, Bytes: done.BytesWritten}, *first.After)
	require.Equal(t, second.Before, second.After)
	require.True(t, first.HasParentExpired)
	require.NoError(t, l.tbl.Refresh(t.Context()))
	require.Equal(t, l.tbl.CurrentSnapshot().ParentSnapshotID, second.ParentID)

	want := fmt.Sprintf(`(?s)^watched.events: 2 commits, 5 fewer files.*The record begins: 20.*compact +\d+ +expired +6 → 1 .*manifests +%d +%d `, second.SnapshotID, *second.ParentID)
	require.Regexp(t, want, l.requireExit(0, "history watched.events"))
	l.requireExit(2, "history watched.events --branch missing")
}

func TestHistory_ListsRemovals(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	tabletest.AppendFiles(t, l.tbl, 2, 1)
	expired := l.compactor("expire", "watched.events", "--older-than", "0s", "-o", "json").step(t).Expire.Files
	writeTextFile(t, strings.TrimPrefix(l.tbl.Location(), "file://")+"/data/stray.parquet", "stray")
	l.requireExit(0, "orphans watched.events --older-than 0s --"+riskFlag)

	var h inspect.History
	requireMatchesSchemaFile(t, historySchema, l.decode("history", &h))
	require.Empty(t, h.Commits)
	require.Len(t, h.Removals, 2)
	first, second := h.Removals[0], h.Removals[1]
	require.Equal(t, []any{"expired", expired.Trash.Run, expired.Trash.Due, int64(2)}, []any{first.Kind, first.Run, first.Due, first.Files})
	require.Equal(t, []any{"orphans", int64(1), int64(len("stray"))}, []any{second.Kind, second.Files, second.Bytes})
	require.Regexp(t, `expired +2 .* `+first.Run+`\n.* orphans +1 +5 B .* `+second.Run, l.requireExit(0, "history watched.events"))

	l.requireExit(0, "orphans watched.events --grace-period 0")
	require.NotContains(t, l.requireExit(0, "history watched.events"), "TRASH")
}

func TestExpire_NamesWhatKeepsOldSnapshots(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	const expire = "expire watched.events --older-than 0s"
	require.Contains(t, l.requireExit(0, expire), "nothing to expire (retention 0s)\n")

	tabletest.AppendFiles(t, l.tbl, 3, 1)
	require.Contains(t, l.requireExit(0, "expire watched.events --retain-last 10"), "nothing to expire (retention 5d)\n")
	require.Contains(t, l.requireExit(0, expire+" --retain-last 10"), "nothing to expire (retention 0s); expire.retain_last keeps 3 old snapshots")

	require.NoError(t, l.tbl.Refresh(t.Context()))
	tabletest.AppendToBranch(t, l.tbl, "audit", tabletest.SequentialRows(100, 1))
	l.requireExit(0, expire)
	require.Contains(t, l.requireExit(0, expire), "keeps 1 old snapshot")
}
