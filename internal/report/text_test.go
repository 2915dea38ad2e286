package report

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/report/layout"
	"compactor/internal/result"
	"compactor/internal/store"
)

func TestReport_ExpiredOnlyAfterCommit(t *testing.T) {
	for committed, verb := range map[bool]string{false: "expires", true: "expired"} {
		text := FormatRun(result.Run{Tables: []result.Table{{Table: "db.events", Steps: []result.Step{{
			Step: "expire", Status: outcome.Failed,
			Expire: &result.Expire{Snapshots: []result.ExpiredSnapshot{{ID: 7}}},
			Rounds: []result.Round{{Committed: committed}},
		}}}}}, layout.Options{Verbose: true})
		assert.Regexp(t, `(?m)^    `+verb+` +snapshot 7 `, text)
	}
}

func TestReport_Render(t *testing.T) {
	report := result.Run{Tables: []result.Table{{Table: "db.events", ExitCode: 1, Steps: []result.Step{
		{
			Step: result.StepCompact, Status: outcome.Done, Before: result.TableSize{Files: 1200}, SnapshotAfter: new(int64(987)),
			Rewritten: result.Change{FilesIn: 1200, FilesOut: 1, BytesIn: 2048, BytesOut: 1024},
			Pages:     &result.Pages{ChunksConverted: 1},
			Rounds:    []result.Round{{Committed: true}},
		},
		{Step: result.StepExpire, Status: outcome.Failed, Reason: "access denied", Expire: &result.Expire{Snapshots: []result.ExpiredSnapshot{{ID: 7}}}},
	}}}}
	render := func(opts layout.Options) string {
		return FormatRun(report, opts)
	}

	assert.Equal(t, `db.events: a person must act (exit code 1)
  compact  rewrote 1,200 files (2.0 KiB) into 1 file (1.0 KiB)
  expire   failed: access denied

Total: 1,200 files compacted; took 0s
`, render(layout.Options{}))

	for _, detail := range []string{"none -> 987", "pages     1 column chunk converted\n", "1 round,"} {
		assert.Contains(t, render(layout.Options{Verbose: true}), detail)
	}
	for line := range strings.SplitSeq(render(layout.Options{Width: 30}), "\n") {
		assert.LessOrEqual(t, len(line), 30, line)
	}
}

func TestReport_StatesTheCauseOfOverdueRowsOnce(t *testing.T) {
	for _, failure := range []string{"all rows are old; check the writer", "access denied"} {
		step := result.Step{Step: result.StepTTL, Status: outcome.Failed, Overdue: []result.Overdue{{Policy: "ttl", Files: 2, Cause: "all rows are old", Fix: "check the writer"}}}
		require.Error(t, Explain(&step, "", errors.New(failure)))

		text := FormatRun(result.Run{Tables: []result.Table{{Table: "db.events", ExitCode: 1, Steps: []result.Step{step}}}}, layout.Options{})
		assert.Contains(t, text, "failed: "+failure)
		assert.Contains(t, text, "ttl is not met in 2 data files")
		assert.Equal(t, 1, strings.Count(text, "all rows are old; check the writer"), text)
	}
}

func TestReport_SumsUpTheClaim(t *testing.T) {
	const second = result.Seconds(time.Second)
	step := result.Step{Step: result.StepStatistics, Status: outcome.Done, ClaimWait: second, ClaimHold: 2 * second, Rounds: []result.Round{{Committed: true}, {}}}
	tables := []result.Table{{Table: "db.a", Steps: []result.Step{step}}, {Table: "db.b", Steps: []result.Step{step}}}
	for mode, want := range map[string]string{
		"bakery": "Total: 2 commits made; took 0s\nClaim: bakery mode, 2 commits, waited 2s, held 4s\n",
		"none":   "Total: 2 commits made; took 0s\n",
	} {
		text := FormatRun(result.Run{ClaimMode: mode, Tables: tables}, layout.Options{})
		assert.Contains(t, text, want+"\n2 tables")
	}
}

func TestFormatRun_DryRunDetailsNeedVerbose(t *testing.T) {
	t.Parallel()
	plan := &result.Plan{SnapshotID: 987, Groups: []result.GroupPlan{{Partition: "p=a"}}, Total: result.GroupTotals{Groups: 1}}
	for _, c := range []struct {
		step    result.Step
		details []string
	}{
		{result.Step{Step: result.StepCompact, Status: outcome.Planned, Plan: plan}, []string{"987", "p=a"}},
		{result.Step{Step: result.StepManifests, Status: outcome.Planned, Manifests: &result.Manifests{Before: 8, After: 1}}, []string{"8 -> 1"}},
	} {
		run := result.Run{Tables: []result.Table{{Steps: []result.Step{c.step}}}}
		for _, detail := range c.details {
			require.NotContains(t, FormatRun(run, layout.Options{}), detail)
			require.Contains(t, FormatRun(run, layout.Options{Verbose: true}), detail)
		}
	}
}

func TestFormatRun_EndsWithTheFailuresAndTheVerdict(t *testing.T) {
	var run result.Run
	for i := range 2000 {
		step := result.Step{Step: result.StepCompact, Status: outcome.Done, Rewritten: result.Change{FilesIn: 5 + i}}
		run.Tables = append(run.Tables, result.Table{Table: fmt.Sprint("db.t", i), Status: outcome.Done, Steps: []result.Step{step}})
	}
	run.Tables[1999].Steps[0] = result.Step{Step: result.StepTTL, Status: outcome.Done, Reason: "dropped 3 partitions", TTL: &result.TTL{Dropped: result.Dropped{Files: 3}}}
	for i := range 3 {
		step := result.Step{Step: result.StepCompact, Status: outcome.Failed, Reason: fmt.Sprintf("file %d: denied; check the permissions", i)}
		run.Tables[i] = result.Table{Table: fmt.Sprint("db.t", i), Status: outcome.Failed, ExitCode: 1, Cause: "denied", Steps: []result.Step{step}}
	}

	text := FormatRun(run, layout.Options{})
	assert.LessOrEqual(t, strings.Count(text, "\n"), 80)
	assert.Contains(t, text, "db.t1999: done\n  ttl  dropped 3 partitions\n")
	assert.True(t, strings.HasSuffix(text, `db.t0: a person must act (exit code 1)
  compact  failed: file 0: denied; check the permissions
  also     the same cause affects 2 more tables: db.t1, db.t2
2,000 tables: a person must act on 3, 1,997 done
`), text)

	colored := FormatRun(run, layout.Options{Color: true})
	for _, want := range []string{"\x1b[1;31mfailed\x1b[0m", "\x1b[32mcompact\x1b[0m", "\x1b[1;35mttl\x1b[0m"} {
		assert.Contains(t, colored, want)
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

	text := FormatRun(report, layout.Options{})
	assert.Contains(t, text, "2 without work")
	assert.NotContains(t, text, "db.a")
	assert.Equal(t, 1, strings.Count(text, "disk full"))

	verbose := FormatRun(report, layout.Options{Verbose: true})
	assert.Contains(t, verbose, "no old snapshots")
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

	text := FormatRun(run, layout.Options{})
	for _, caveat := range []string{"uploads may remain", "s3.delete-enabled"} {
		assert.Equal(t, 1, strings.Count(text, caveat), text)
	}
}

func TestFormatChecks_CountsVerdicts(t *testing.T) {
	tables := []CheckedTable{
		{Report: check.Report{Table: "db.a", Status: check.Intact, Findings: []check.Finding{{Severity: check.Warning}}}},
		{Report: check.Report{Table: "db.b", Status: check.Broken, Findings: []check.Finding{
			{Severity: check.Error, File: "one", Fix: "run compactor repair"}, {Severity: check.Error, File: "two", Fix: "run compactor repair"},
		}}},
		{Report: check.Report{Table: "db.c"}, Err: assert.AnError},
	}
	text := FormatChecks(Checks{Outcomes: tables, Unsupported: 1}, true, layout.Options{})
	assert.True(t, strings.HasSuffix(text, "\n4 tables: a person must act on 2, 1 intact, 1 skipped, 1 warning\n"), text)
	assert.Contains(t, text, "db.b: a person must act (broken, 2 errors)\n")
	assert.Equal(t, 1, strings.Count(text, "compactor repair"))
	assert.Empty(t, FormatChecks(Checks{Outcomes: tables[:1], Unsupported: 1}, true, layout.Options{Quiet: true}))
}

func TestWrite_ListsOnlyEventfulTables(t *testing.T) {
	idle := result.Step{Status: outcome.NothingToDo}
	with := func(s result.Step) result.Table { return result.Table{Status: s.Status, Steps: []result.Step{s}} }
	render := func(tables ...result.Table) string {
		return FormatRun(result.Run{Tables: tables}, layout.Options{})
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
	assert.Contains(t, render(with(idle), with(disabled)), "1 without work, 1 disabled")
}

func TestFormatChecks_ListsOnlyFindings(t *testing.T) {
	healthy := CheckedTable{Report: check.Report{Table: "db.a", Status: check.Intact, NotChecked: []string{"contents"}}}
	warned := CheckedTable{Report: check.Report{Table: "db.b", Status: check.Intact, Findings: []check.Finding{{Severity: check.Warning}}}}
	other := CheckedTable{Report: check.Report{Table: "db.c", Status: check.Intact, NotChecked: []string{"contents", "older snapshots"}}}
	format := func(o layout.Options, tables ...CheckedTable) string {
		return FormatChecks(Checks{Outcomes: tables}, len(tables) > 1, o)
	}

	assert.Equal(t, format(layout.Options{}, warned)+"\nNot checked: contents in db.a\n\n2 tables: 2 intact, 1 warning\n", format(layout.Options{}, healthy, warned))
	assert.Equal(t, "Not checked: contents; older snapshots in db.c\n\n2 tables: 2 intact\n", format(layout.Options{}, healthy, other))
	assert.Contains(t, format(layout.Options{Verbose: true}, healthy, warned), "db.a: intact")
	assert.Contains(t, format(layout.Options{}, healthy), "db.a: intact")
}

func TestTotal_PromisesNoFileCountForAMove(t *testing.T) {
	for repartitions, want := range map[bool]string{false: "into 1 file (", true: "into an unknown number of files ("} {
		plan := &result.Plan{Total: result.GroupTotals{Files: 60, Outputs: 1, Repartitions: repartitions}}
		step := result.Step{Step: result.StepCompact, Status: outcome.Planned, Plan: plan}
		require.Contains(t, total(result.Run{DryRun: true, Tables: []result.Table{{Steps: []result.Step{step}}}}), want)
	}
}

func TestStepRow_ReportsRemovedDeleteFiles(t *testing.T) {
	s := result.Step{Status: outcome.Done, Rewritten: result.Change{FilesIn: 6, FilesOut: 1}}
	assert.Equal(t, "rewrote 6 files (0 B) into 1 file (0 B)", stepRow(s, false).Text)

	s.DeletesRemoved = 14
	assert.Equal(t, "rewrote 6 files (0 B) into 1 file (0 B); 14 delete files removed", stepRow(s, false).Text)
}

func TestWithoutRepeatedPath_KeepsOtherPaths(t *testing.T) {
	assert.Equal(t, "read manifest s3://b/m.avro: denied", withoutRepeatedPath("read manifest s3://b/m.avro: open s3://b/m.avro: denied"))
	assert.Equal(t, "file s3://b/a: open s3://b/c: denied", withoutRepeatedPath("file s3://b/a: open s3://b/c: denied"))
}

func TestRunVerdict_DryRunThatWouldSkipAFile(t *testing.T) {
	for limitation, want := range map[outcome.Limitation]verdict{"": mustAct, outcome.LimitationArchived: due} {
		step := result.Step{Status: outcome.Planned, Skipped: []planner.Skip{{Limitation: limitation}}}
		assert.Equal(t, want, runVerdict(result.Table{Status: outcome.Planned, Steps: []result.Step{step}}))
	}
}
