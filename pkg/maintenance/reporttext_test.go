package maintenance

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
)

func TestReport_ExpiredOnlyAfterCommit(t *testing.T) {
	for committed, verb := range map[bool]string{false: "expires", true: "expired"} {
		var text strings.Builder
		require.NoError(t, Report{Tables: []TableReport{{Table: "db.events", Steps: []StepReport{{
			Step: "expire", Status: outcome.Failed,
			Expire: &ExpireReport{Snapshots: []ExpiredSnapshot{{ID: 7}}},
			Rounds: []RoundReport{{Committed: committed}},
		}}}}}.Render(&text, TextOptions{Verbose: true}))
		assert.Regexp(t, `(?m)^    `+verb+` +snapshot 7 `, text.String())
	}
}

func TestReport_Render(t *testing.T) {
	report := Report{Tables: []TableReport{{Table: "db.events", Steps: []StepReport{
		{
			Step: StepCompact, Status: outcome.Done, Before: TableSize{Files: 1200}, SnapshotAfter: new(int64(987)),
			Rewritten: Change{FilesIn: 1200, FilesOut: 1, BytesIn: 2048, BytesOut: 1024},
			Engines:   []EngineStats{{Engine: "splice", Groups: 1, ChunksConverted: 1}},
			Rounds:    []RoundReport{{Committed: true}},
		},
		{Step: StepExpire, Status: outcome.Failed, Reason: "access denied", Expire: &ExpireReport{Snapshots: []ExpiredSnapshot{{ID: 7}}}},
	}}}}
	render := func(opts TextOptions) string {
		var b strings.Builder
		require.NoError(t, report.Render(&b, opts))
		return b.String()
	}

	assert.Equal(t, `db.events
  compact  rewrote 1,200 files (2.0 KiB) into 1 file (1.0 KiB)
  expire   failed: access denied

Total: 1,200 files compacted (0s)
`, render(TextOptions{}))

	for _, detail := range []string{"none -> 987", "splice, 1 group, 1 column chunk converted\n", "1 round,"} {
		assert.Contains(t, render(TextOptions{Verbose: true}), detail)
	}
	for line := range strings.SplitSeq(render(TextOptions{Width: 30}), "\n") {
		assert.LessOrEqual(t, len(line), 30, line)
	}
}

func TestFormatTable_DryRunDetailsNeedVerbose(t *testing.T) {
	t.Parallel()
	report := TableReport{Steps: []StepReport{
		{Step: StepCompact, Status: outcome.Planned, Plan: &PlanReport{SnapshotID: 987}},
		{Step: StepManifests, Status: outcome.Planned, Manifests: &ManifestsReport{Before: 8, After: 1}},
	}}

	for _, detail := range []string{"987", "8 -> 1"} {
		require.NotContains(t, formatTable(report, TextOptions{}), detail)
		require.Contains(t, formatTable(report, TextOptions{Verbose: true}), detail)
	}
}

func TestFormatFileKinds_OmitsZeroCounts(t *testing.T) {
	t.Parallel()
	require.Equal(t, "2 manifests, 1 manifest list", formatFileKinds(FileSweep{Manifests: 2, ManifestLists: 1}))
}

func TestReport_OmitsRepetition(t *testing.T) {
	idle := []StepReport{{Status: outcome.NothingToDo, Reason: "no small files"}, {Status: outcome.NothingToDo, Reason: "no old snapshots"}}
	report := Report{Tables: []TableReport{
		{Table: "db.a", Status: outcome.NothingToDo, Steps: idle},
		{Table: "db.b", Status: outcome.NothingToDo, Steps: idle},
		{Table: "db.c", Status: outcome.Failed, ExitCode: 1, Steps: []StepReport{
			{Status: outcome.Failed, Reason: "1 skipped or failed: disk full", Failed: []Skip{{Subject: "group 1", Reason: "disk full"}}},
		}},
	}}

	var text, verbose strings.Builder
	require.NoError(t, report.WriteText(&text))
	assert.Contains(t, text.String(), "db.a  nothing to do\ndb.b  nothing to do\n")
	assert.Equal(t, 1, strings.Count(text.String(), "disk full"))

	require.NoError(t, report.Render(&verbose, TextOptions{Verbose: true}))
	assert.Contains(t, verbose.String(), "no old snapshots")
}
