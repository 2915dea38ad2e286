package main

import (
	"encoding/json"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/action"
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
	var doc action.Inspection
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

// bytesOnDisk returns the size of all files but manifest lists and metadata files.
func (l localTable) bytesOnDisk() (bytes int64) {
	require.NoError(l.t, filepath.Walk(strings.TrimPrefix(l.tbl.Location(), "file://"), func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() && !strings.HasPrefix(info.Name(), "snap-") && !strings.HasSuffix(info.Name(), ".json") {
			bytes += info.Size()
		}
		return err
	}))
	return bytes
}

func holderKinds(s inspect.Storage) (kinds []string) {
	for _, h := range s.Holders {
		kinds = append(kinds, h.Label())
	}
	return kinds
}

func TestStorage_PredictionsMatchTheDisk(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	tabletest.AppendToBranch(t, l.tbl, "audit", tabletest.SequentialRows(100, 1))
	require.NoError(t, l.tbl.Refresh(t.Context()))
	tabletest.AppendFiles(t, l.tbl, 20, 10)

	planned, done := l.totals("compact -n"), l.totals("compact")
	require.Equal(t, []int{1, 26, 1}, []int{planned.Tables, planned.FilesRead, planned.FilesWritten})
	require.Equal(t, planned.BytesRead, done.BytesRead)

	recent := l.storage()
	require.Equal(t, l.bytesOnDisk(), recent.Total())
	require.ElementsMatch(t, []string{"retention", "branch audit"}, holderKinds(recent))
	require.Zero(t, recent.Reclaimable)
	require.Zero(t, l.totals("run").ReclaimableBytes)

	l.setProperties(iceberg.Properties{"compactor.expire.older-than": "0s"})
	old, before := l.storage(), l.bytesOnDisk()
	require.Equal(t, []string{"branch audit"}, holderKinds(old))
	estimate := l.totals("run").ReclaimableBytes
	require.Positive(t, estimate)
	require.LessOrEqual(t, estimate, old.Reclaimable)
	require.Regexp(t, `expire +disabled by the policy; it would free about \d.*; enable it with run --expire`, l.requireExit(0, "run watched.events"))

	require.Equal(t, old.Reclaimable, l.totals("expire -n").BytesFreed)
	require.Equal(t, old.Reclaimable, l.totals("expire --use-trash").BytesTrashed)
	require.ElementsMatch(t, []string{"trash", "branch audit"}, holderKinds(l.storage()))
	require.GreaterOrEqual(t, l.totals("orphans --grace-period 0").BytesFreed, old.Reclaimable, "the trash also has manifest lists")
	require.Equal(t, before-old.Reclaimable, l.bytesOnDisk())
	require.Equal(t, l.bytesOnDisk(), l.storage().Total())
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
	require.Equal(t, l.storage().Reclaimable, l.totals("expire").BytesFreed)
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
	}

	l := newLocalTable(t)
	l.setProperties(iceberg.Properties{"write.data.path": "file://" + t.TempDir()})
	require.NoError(t, l.tbl.Refresh(t.Context()))
	tabletest.AppendFiles(t, l.tbl, 1, 1)
	l.setProperties(iceberg.Properties{"write.data.path": l.tbl.Location() + "/data", "compactor.expire.older-than": "0s"})
	l.requireExit(0, "compact watched.events")

	before := l.storage()
	require.Equal(t, []string{"outside"}, holderKinds(before))
	require.Equal(t, before.Reclaimable, l.totals("expire").BytesFreed)
}

func TestHistory_ListsOurCommits(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	require.Equal(t, "watched.events: no commit by compactor in 1 retained snapshot of branch main\n", l.requireExit(0, "history watched.events"))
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

	require.Regexp(t, `(?s)compact +\d+ +6 → 1 .*Total: 2 commits, 5 fewer files`, l.requireExit(0, "history watched.events"))
	l.requireExit(2, "history watched.events --branch missing")
	l.requireExit(2, "history watched.*")
}

func TestExpire_NamesWhatKeepsOldSnapshots(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	const expire = "expire watched.events --older-than 0s"
	require.Contains(t, l.requireExit(0, expire), "the current snapshot always stays")

	tabletest.AppendFiles(t, l.tbl, 3, 1)
	require.Contains(t, l.requireExit(0, "expire watched.events --retain-last 10"), "no snapshot is old enough")
	require.Contains(t, l.requireExit(0, expire+" --retain-last 10"), "no snapshot can expire; expire.retain_last keeps 3 old snapshots\n")

	require.NoError(t, l.tbl.Refresh(t.Context()))
	tabletest.AppendToBranch(t, l.tbl, "audit", tabletest.SequentialRows(100, 1))
	l.requireExit(0, expire)
	require.Contains(t, l.requireExit(0, expire), "no snapshot can expire; branches or tags point at 1 old snapshot\n")
}
