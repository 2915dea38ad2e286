package report

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
)

func TestReport_ExpiredOnlyAfterCommit(t *testing.T) {
	for committed, verb := range map[bool]string{false: "expires", true: "expired"} {
		var text strings.Builder
		require.NoError(t, Write(&text, result.Run{Tables: []result.Table{{Table: "db.events", Steps: []result.Step{{
			Step: "expire", Status: outcome.Failed,
			Expire: &result.Expire{Snapshots: []result.ExpiredSnapshot{{ID: 7}}},
			Rounds: []result.Round{{Committed: committed}},
		}}}}}, TextOptions{Verbose: true}))
		assert.Regexp(t, `(?m)^    `+verb+` +snapshot 7 `, text.String())
	}
}

func TestReport_Render(t *testing.T) {
	report := result.Run{Tables: []result.Table{{Table: "db.events", Steps: []result.Step{
		{
			Step: result.StepCompact, Status: outcome.Done, Before: result.TableSize{Files: 1200}, SnapshotAfter: new(int64(987)),
			Rewritten: result.Change{FilesIn: 1200, FilesOut: 1, BytesIn: 2048, BytesOut: 1024},
			Pages:     &result.Pages{ChunksConverted: 1},
			Rounds:    []result.Round{{Committed: true}},
		},
		{Step: result.StepExpire, Status: outcome.Failed, Reason: "access denied", Expire: &result.Expire{Snapshots: []result.ExpiredSnapshot{{ID: 7}}}},
	}}}}
	render := func(opts TextOptions) string {
		var b strings.Builder
		require.NoError(t, Write(&b, report, opts))
		return b.String()
	}

	assert.Equal(t, `db.events
  compact  rewrote 1,200 files (2.0 KiB) into 1 file (1.0 KiB)
  expire   failed: access denied

Total: 1,200 files compacted; took 0s
`, render(TextOptions{}))

	for _, detail := range []string{"none -> 987", "pages     1 column chunk converted\n", "1 round,"} {
		assert.Contains(t, render(TextOptions{Verbose: true}), detail)
	}
	for line := range strings.SplitSeq(render(TextOptions{Width: 30}), "\n") {
		assert.LessOrEqual(t, len(line), 30, line)
	}
}

func TestReport_EndsWithTheClaim(t *testing.T) {
	const second = result.Seconds(time.Second)
	step := result.Step{Step: result.StepStatistics, Status: outcome.Done, ClaimWait: second, ClaimHold: 2 * second, Rounds: []result.Round{{Committed: true}, {}}}
	tables := []result.Table{{Table: "db.a", Steps: []result.Step{step}}, {Table: "db.b", Steps: []result.Step{step}}}
	for mode, want := range map[string]string{
		"bakery": "Total: 2 commits made; took 0s\nClaim: bakery mode, 2 commits, waited 2s, held 4s\n",
		"none":   "Total: 2 commits made; took 0s\n",
	} {
		var text strings.Builder
		require.NoError(t, Write(&text, result.Run{ClaimMode: mode, Tables: tables}, TextOptions{}))
		assert.True(t, strings.HasSuffix(text.String(), want), text.String())
	}
}

func TestFormatTable_DryRunDetailsNeedVerbose(t *testing.T) {
	t.Parallel()
	report := result.Table{Steps: []result.Step{
		{Step: result.StepCompact, Status: outcome.Planned, Plan: &result.Plan{SnapshotID: 987}},
		{Step: result.StepManifests, Status: outcome.Planned, Manifests: &result.Manifests{Before: 8, After: 1}},
	}}

	for _, detail := range []string{"987", "8 -> 1"} {
		require.NotContains(t, formatTable(report, TextOptions{}, true), detail)
		require.Contains(t, formatTable(report, TextOptions{Verbose: true}, true), detail)
	}
}

func TestFormatFileKinds_OmitsZeroCounts(t *testing.T) {
	t.Parallel()
	require.Equal(t, "2 manifests, 1 manifest list", formatFileKinds(result.FileSweep{Manifests: 2, ManifestLists: 1}))
}

func TestReport_OmitsRepetition(t *testing.T) {
	idle := []result.Step{{Status: outcome.NothingToDo, Reason: "no small files"}, {Status: outcome.NothingToDo, Reason: "no old snapshots"}}
	report := result.Run{Tables: []result.Table{
		{Table: "db.a", Status: outcome.NothingToDo, Steps: idle},
		{Table: "db.b", Status: outcome.NothingToDo, Steps: idle},
		{Table: "db.c", Status: outcome.Failed, ExitCode: 1, Steps: []result.Step{
			{Status: outcome.Failed, Reason: "1 skipped or failed: disk full", Failed: []planner.Skip{{Subject: "group 1", Reason: "disk full"}}},
		}},
	}}

	var text, verbose strings.Builder
	require.NoError(t, Write(&text, report, TextOptions{}))
	assert.Contains(t, text.String(), "2 with nothing to do")
	assert.NotContains(t, text.String(), "db.a")
	assert.Equal(t, 1, strings.Count(text.String(), "disk full"))

	require.NoError(t, Write(&verbose, report, TextOptions{Verbose: true}))
	assert.Contains(t, verbose.String(), "no old snapshots")
}

func TestFormatPages_OmitsZeroCounts(t *testing.T) {
	all := result.Pages{
		Moved: 1001, Recompressed: 6, Encoded: 54, ChunksConverted: 7,
		BytesMoved: 4 << 20, BytesEncoded: 1 << 20, BytesCopied: 9 << 20, NotCopied: map[string]int{"rows were deleted": 2},
	}
	assert.Equal(t, "1,001 pages moved, 6 pages recompressed, 54 pages encoded, 7 column chunks converted, 4.0 MiB moved, 1.0 MiB encoded, "+
		"9.0 MiB copied server-side, no server-side copy: rows were deleted", formatPages(all))
	assert.Equal(t, "2 column chunks converted, 10 B encoded", formatPages(result.Pages{ChunksConverted: 2, BytesEncoded: 10}))
}

func TestWrite_StatesCaveatsOnce(t *testing.T) {
	var run result.Run
	for _, name := range []string{"db.a", "db.b", "db.c"} {
		steps := []result.Step{
			{Status: outcome.Done, Code: result.Expired, Expire: &result.Expire{Files: result.FileSweep{LeftCode: result.LeftDeletesDisabled}}},
			{Status: outcome.NothingToDo, Code: result.NoOrphans, Orphans: &result.Orphans{UploadErr: store.ErrListNotSigned}},
		}
		for i := range steps {
			require.NoError(t, Explain(&steps[i], name, nil))
		}
		run.Tables = append(run.Tables, result.Table{Table: name, Status: outcome.Done, Steps: steps})
	}

	var text strings.Builder
	require.NoError(t, Write(&text, run, TextOptions{}))
	for _, caveat := range []string{"uploads may remain", "s3.delete-enabled"} {
		assert.Equal(t, 1, strings.Count(text.String(), caveat), text.String())
	}
}

func TestFormatCheckSummary_CountsVerdicts(t *testing.T) {
	tables := []CheckedTable{
		{Report: check.Report{Table: "db.a", Status: check.Intact, Findings: []check.Finding{{Severity: check.Warning}}}},
		{Report: check.Report{Table: "db.b", Status: check.Broken}},
		{Report: check.Report{Table: "db.c"}, Err: assert.AnError},
	}
	assert.Equal(t, "\n4 tables: 1 intact, 1 broken (db.b), 1 could not be checked (db.c), 1 unsupported; 1 warning\n", FormatCheckSummary(tables, 1, TextOptions{}))
	assert.Empty(t, FormatCheckSummary(tables[:1], 1, TextOptions{Quiet: true}))
}

func TestWrite_ListsOnlyEventfulTables(t *testing.T) {
	idle := result.Step{Status: outcome.NothingToDo}
	with := func(s result.Step) result.Table { return result.Table{Status: s.Status, Steps: []result.Step{s}} }
	render := func(tables ...result.Table) string {
		var text strings.Builder
		require.NoError(t, Write(&text, result.Run{Tables: tables}, TextOptions{}))
		return text.String()
	}

	for name, table := range map[string]result.Table{
		"db.idle":    with(idle),
		"db.late":    {Status: outcome.Deferred, Reason: "--max-duration was reached"},
		"db.half":    {Status: outcome.Deferred, Reason: "remaining steps not started", Steps: []result.Step{idle}},
		"db.stopped": {Status: outcome.Stopped, ExitCode: 143, Error: "not started"},
	} {
		table.Table = name
		text := render(slices.Repeat([]result.Table{table}, 1000)...)
		assert.Contains(t, text, "1,000 tables: ", name)
		assert.LessOrEqual(t, strings.Count(text, "\n"), 6, name)
		assert.Contains(t, render(table), name)
	}

	for name, table := range map[string]result.Table{
		"db.changed":   with(result.Step{Status: outcome.Done}),
		"db.planned":   with(result.Step{Status: outcome.Planned}),
		"db.locked":    with(result.Step{Status: outcome.Deferred}),
		"db.encrypted": with(result.Step{Status: outcome.Skipped, Limitation: outcome.LimitationEncryption}),
		"db.noted":     with(result.Step{Status: outcome.NothingToDo, Notes: []string{"a note"}}),
		"db.dropped":   with(result.Step{Status: outcome.NothingToDo, Code: result.TableDropped}),
		"db.failed":    {Status: outcome.Failed, ExitCode: 1, Error: "cannot load"},
	} {
		table.Table = name
		assert.Contains(t, render(with(idle), table), name)
	}

	disabled := result.Step{Step: result.StepCompact, Status: outcome.NothingToDo, Code: result.TableDisabled}
	assert.Contains(t, render(with(idle), with(disabled)), "(compact is disabled for 1)")
}

func TestFormatChecks_ListsOnlyFindings(t *testing.T) {
	healthy := CheckedTable{Report: check.Report{Table: "db.a", Status: check.Intact, NotChecked: []string{"contents"}}}
	warned := CheckedTable{Report: check.Report{Table: "db.b", Status: check.Intact, Findings: []check.Finding{{Severity: check.Warning}}}}
	tables := []CheckedTable{healthy, warned}

	assert.Equal(t, warned.Report.Text(false)+"\nNot checked: contents\n", FormatChecks(tables, TextOptions{}))
	other := CheckedTable{Report: check.Report{Table: "db.c", Status: check.Intact, NotChecked: []string{"contents", "older snapshots"}}}
	assert.Equal(t, "Not checked: contents; older snapshots in db.c\n", FormatChecks([]CheckedTable{healthy, other}, TextOptions{}))
	assert.Contains(t, FormatChecks(tables, TextOptions{Verbose: true}), "db.a: intact")
	assert.Contains(t, FormatChecks(tables[:1], TextOptions{}), "db.a: intact")
}

func TestTotal_PromisesNoFileCountForAMove(t *testing.T) {
	for repartitions, want := range map[bool]string{false: "into 1 file (", true: "into an unknown number of files ("} {
		plan := &result.Plan{Total: result.GroupTotals{Files: 60, Outputs: 1, Repartitions: repartitions}}
		step := result.Step{Step: result.StepCompact, Status: outcome.Planned, Plan: plan}
		require.Contains(t, total(result.Run{DryRun: true, Tables: []result.Table{{Steps: []result.Step{step}}}}), want)
	}
}

func TestStepSummary_ReportsRemovedDeleteFiles(t *testing.T) {
	s := result.Step{Status: outcome.Done, Rewritten: result.Change{FilesIn: 6, FilesOut: 1}}
	assert.Equal(t, "rewrote 6 files (0 B) into 1 file (0 B)", stepSummary(s))

	s.DeletesRemoved = 14
	assert.Equal(t, "rewrote 6 files (0 B) into 1 file (0 B); 14 delete files removed", stepSummary(s))
}
