package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/inspect"
	"compactor/internal/result"
	"compactor/internal/testing/tabletest"
)

func TestHistory_SumsUpSeveralTables(t *testing.T) {
	t.Parallel()
	n := newNeglectedTable(t, nil)
	n.requireExit(0, "run --all")
	n.requireExit(0, "expire --all --older-than 0s")

	// The files that a writer adds between two runs do not hide the effect of either.
	require.NoError(t, n.tbl.Refresh(t.Context()))
	tabletest.AppendFilesInOneCommit(t, n.tbl, 5, 20)
	n.requireExit(0, "compact watched.events --rewrite-all")
	for _, selection := range []string{"--all", "watched.*", "watched.events watched.empty"} {
		require.Regexp(t, `watched.events +20\S+ \S+ +compact, expire +13 → 1 .*\n\nThe record begins: .* for watched.events; .*\nTotal: 2 commits, 12 fewer files.*\n\n2 tables: 1 changed by compactor since 20`,
			n.requireExit(0, "history "+selection))
	}

	// After a day, only the time of the last change remains.
	n.now = func() time.Time { return time.Now().Add(25 * time.Hour) }
	var all inspect.Histories
	out := n.requireExit(0, "history --all --exclude *.empty -o json")
	requireMatchesSchemaFile(t, historiesSchema, out)
	require.NoError(t, json.Unmarshal([]byte(out), &all))
	require.Len(t, all.Tables, 1)
	require.Empty(t, all.Tables[0].Commits)
	require.WithinDuration(t, time.Now(), all.Tables[0].LastChange, time.Hour)
	require.Zero(t, all.Tables[0].RecordBegins, "the record covers the whole period")
	require.Contains(t, n.requireExit(0, "history --all --since 2d"), "2 commits")

	failed := n.compactor("history", "watched.events", "watched.absent")
	require.NotZero(t, failed.code)
	require.Regexp(t, `(?s)^watched.absent: a person must act.*2 tables: a person must act on 1, 0 changed`, failed.stdout)
}

func TestRun_ReportsCost(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	textfile := filepath.Join(t.TempDir(), "compactor.prom")
	f.env["COMPACTOR_METRICS_TEXTFILE"] = textfile
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 100)

	require.Contains(t, f.runOnTable("run", "--dry-run").stdout, `"bytes_uploaded": 0,`)

	f.s3.ResetRequests()
	out := f.runOnTable("run").stdout
	require.Equal(t, 1, strings.Count(out, "\n"), "a redirected report is one line")
	require.Contains(t, out, `"exit_code": 0, "tables": [{"table": `)
	var rep struct {
		Totals result.Totals
		Cost   map[string]float64
	}
	require.NoError(t, json.Unmarshal([]byte(out), &rep))
	require.EqualValues(t, len(f.s3.Requests()), rep.Cost["store_requests"])
	require.Greater(t, rep.Cost["bytes_downloaded"], float64(rep.Totals.BytesRead))
	require.Greater(t, rep.Cost["bytes_uploaded"], float64(rep.Totals.BytesWritten))
	require.Positive(t, rep.Cost["cpu_seconds"])
	require.Greater(t, rep.Cost["peak_memory_bytes"], float64(1<<20))

	metrics, err := os.ReadFile(textfile)
	require.NoError(t, err)
	require.Contains(t, string(metrics), fmt.Sprintf("\ncompactor_store_requests %d\n", len(f.s3.Requests())))
	require.Regexp(t, `\nCost: \d+ requests, .* downloaded, .* uploaded, [\d.]+s of CPU, .*iB of memory\n`, f.textOf("run"))
}

func TestBehind_NamesTablesNotReached(t *testing.T) {
	t.Parallel()
	n := newNeglectedTable(t, nil)
	require.Contains(t, n.requireExit(0, "run --all --max-duration 1ns"), "Behind: not reached: watched.empty, watched.events\n")
	require.Contains(t, n.seriesAfter("expire watched.empty"), "behind 1")
	require.Empty(t, n.seriesAfter("run --all"))
}

func TestBehind_NamesTableOfAvroFiles(t *testing.T) {
	t.Parallel()
	n := newNeglectedTable(t, nil)
	require.NoError(t, n.tbl.Refresh(t.Context()))
	tabletest.AppendFilesInOneCommit(t, n.tbl, 95, 1)
	n.setProperties(iceberg.Properties{"write.format.default": "avro"})

	require.Contains(t, n.requireExit(0, "run --all"), "Behind: not compacted until a setting changes: watched.events (103 files)\n")
	require.Equal(t, "neglected_files 103", n.seriesAfter("run --all --expire"))
	require.Regexp(t, `(?s)compaction skips 103 small files: .*avro.*Behind: watched.events \(103 files to merge\)`, n.requireExit(0, "inspect --all"))

	// No compaction would merge fewer files than this.
	n.setProperties(iceberg.Properties{"compactor.compact.min-input-files": "104"})
	require.Empty(t, n.seriesAfter("run --all"))
	require.NotContains(t, n.requireExit(0, "inspect --all"), "Behind")
}

func TestRun_LeadsWithWhatHappened(t *testing.T) {
	t.Parallel()
	n := newNeglectedTable(t, nil)
	planned := n.requireExit(0, "run --all --expire --dry-run")
	require.Equal(t, 1, strings.Count(planned, "the plan may change"))
	require.Regexp(t, `Total: would rewrite 8 data files \(.*\) into 1 file \(about [^)]*\)\n`, planned)
	require.NotContains(t, planned, "nothing to expire")
	for _, detailed := range []string{"--all -v", "watched.events"} {
		require.Contains(t, n.requireExit(0, "run --expire --dry-run "+detailed), "nothing to expire (retention 5d)")
	}
	require.Equal(t, 1, strings.Count(n.requireExit(0, "check --all"), "Not checked"))
}

func TestRun_MergesManifestsOnlyForGain(t *testing.T) {
	t.Parallel()
	n := newNeglectedTable(t, iceberg.Properties{"compactor.compact.enabled": "false"})
	require.NoError(t, n.tbl.Refresh(t.Context()))
	tbl := tabletest.AppendFiles(t, n.tbl, 7, 1)
	require.Contains(t, n.requireExit(0, "run watched.events"), "(10 in total); to eliminate 9 now, run compactor manifests")
	require.Contains(t, n.requireExit(0, "manifests watched.events --dry-run"), "would merge 10 manifests")

	tabletest.AppendFiles(t, tbl, 1, 1)
	require.Contains(t, n.requireExit(0, "run --all --dry-run"), "Total: would merge the manifests of 1 table\nTo do this: repeat the command without --dry-run")
	require.Contains(t, n.requireExit(0, "run --all"), "11 manifests merged into 1")
}
