package ttl_test

import (
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/scalar"
	"compactor/internal/step/ttl"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// overdueOf checks the table, which must be intact.
func overdueOf(f *steptest.Fixture) []maintenance.Overdue {
	f.T.Helper()
	rep, err := f.Maintainer().Check(f.T.Context(), maintenance.Tables{Names: []table.Identifier{f.Ident}}, maintenance.CheckOptions{})
	require.Equal(f.T, "intact", rep.Tables[0].Status, err)
	if len(rep.Tables[0].Overdue) > 0 {
		require.Equal(f.T, 7, outcome.Of(err).ExitCode)
	} else {
		require.NoError(f.T, err)
	}
	return rep.Tables[0].Overdue
}

func requireOverdue(f *steptest.Fixture, files int, cause, fix string) {
	f.T.Helper()
	found := overdueOf(f)
	require.Len(f.T, found, 1)
	require.Equal(f.T, files, found[0].Files)
	require.Contains(f.T, found[0].Cause, cause)
	require.Contains(f.T, found[0].Fix, fix)
}

func run(f *steptest.Fixture) result.Step {
	f.T.Helper()
	steps, err := f.Run(maintenance.CompactOptions{})
	require.NoError(f.T, err)
	return steps[result.StepTTL]
}

func setPartitioned(f *steptest.Fixture, isPartitioned bool) {
	tx := f.Load().NewTransaction()
	update := tx.UpdateSpec(true)
	if isPartitioned {
		update.AddField("ts", iceberg.DayTransform{}, "ts_day")
	} else {
		update.RemoveField("ts_day")
	}
	require.NoError(f.T, update.Commit())
	_, err := tx.Commit(f.T.Context())
	require.NoError(f.T, err)
}

func TestOverdue_StartsAWeekAfterThePartitionIsDue(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 37, null)
	require.Empty(t, overdueOf(f))

	tabletest.Append(t, f.Load(), rowsOf(38))
	requireOverdue(f, 1, "no run has dropped", "compactor run ns.events")
	require.WithinDuration(t, time.Now().Truncate(day).Add(-7*day), overdueOf(f)[0].Since, time.Minute)

	require.Empty(t, run(f).Overdue)
	require.Empty(t, overdueOf(f))
}

func TestOverdue_LateRowsWaitForTheNextRun(t *testing.T) {
	for name, ages := range map[string][]int{"after a drop": {0, 32}, "before the first drop": {0}} {
		t.Run(name, func(t *testing.T) {
			f := newEvents(t, steptest.Options{}, "2", ages...)
			run(f)
			tabletest.Append(t, f.Load(), rowsOf(400))
			require.Empty(t, overdueOf(f))

			// The wait has an end.
			f.EditMetadata(func(meta map[string]any) { shiftTimes(meta, -8*day) })
			requireOverdue(f, 1, "no run has dropped", "compactor run")
		})
	}
}

// shiftTimes moves the times of a table's snapshots.
func shiftTimes(meta map[string]any, by time.Duration) {
	for _, list := range []string{"snapshots", "snapshot-log"} {
		for _, element := range meta[list].([]any) {
			entry := element.(map[string]any)
			ms, _ := scalar.IntegerFromJSON(entry["timestamp-ms"])
			entry["timestamp-ms"] = ms + by.Milliseconds()
		}
	}
}

func TestOverdue_OlderSpec(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0)
	setPartitioned(f, false)
	tabletest.Append(t, f.Load(), rowsOf(36, 50))
	tabletest.Append(t, f.Load(), rowsOf(null))
	setPartitioned(f, true)
	require.Empty(t, overdueOf(f), "the file's newest row is not overdue")

	setPartitioned(f, false)
	tabletest.Append(t, f.Load(), rowsOf(40, 50))
	setPartitioned(f, true)
	require.Len(t, run(f).Overdue, 1)
	requireOverdue(f, 1, "older partition spec", "run compactor compact --rewrite-all ns.events, and then compactor run ns.events")

	f.RewriteAll()
	require.Empty(t, run(f).Overdue)
	require.Empty(t, overdueOf(f))
	requireAges(t, f.Load(), 0, null)
}

func TestOverdue_CurrentSpecHasLostTheField(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0)
	setPartitioned(f, false)
	tabletest.Append(t, f.Load(), rowsOf(1, 20))
	require.Empty(t, overdueOf(f))

	tabletest.Append(t, f.Load(), rowsOf(1, 50))
	requireOverdue(f, 1, "no longer partitioned by the time in ts", "add the partition field again")

	setPartitioned(f, true)
	f.RewriteAll()
	run(f)
	require.Empty(t, overdueOf(f))
	requireAges(t, f.Load(), 0, 1, 1, 20)
}

func TestOverdue_FileWithoutBoundsIsAsOldAsItsObject(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0)
	setPartitioned(f, false)
	written := tabletest.WriteFile(t, f.Load(), rowsOf(50))
	b, err := iceberg.NewDataFileBuilder(f.Load().Spec(), iceberg.EntryContentData, written.FilePath(), iceberg.ParquetFile, nil, nil, nil, 1, written.FileSizeBytes())
	require.NoError(t, err)
	f.CommitUnchecked(nil, b.Build())
	setPartitioned(f, true)
	require.Empty(t, overdueOf(f))

	f.SetAge(strings.TrimPrefix(written.FilePath(), "file://"), 38*day)
	requireOverdue(f, 1, "older partition spec", "--rewrite-all")
}

func TestOverdue_NamesWhatStopsTheStep(t *testing.T) {
	for cause, stop := range map[string]func(*steptest.Fixture){
		"never removes a table's last rows": func(f *steptest.Fixture) {
			tabletest.DeleteWhere(t, f.Load(), iceberg.EqualTo(iceberg.Reference("id"), int64(0)))
		},
		"table disabled": func(f *steptest.Fixture) {
			f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"compactor.disabled": "true"}))
		},
		"branch backup moves with main": func(f *steptest.Fixture) {
			f.PointRef("backup", table.BranchRef, table.MainBranch)
			f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.wap.enabled": "true"}))
		},
		"no column gone": func(f *steptest.Fixture) {
			f.YAML = "tables: [{match: ns.events, ttl: {column: gone, older_than: 30d}}]"
		},
	} {
		t.Run(cause, func(t *testing.T) {
			f := newEvents(t, steptest.Options{}, "3", 0, 50)
			stop(f)
			found := overdueOf(f)
			require.Len(t, found, 1)
			require.Contains(t, found[0].Cause, cause)
		})
	}
}

func TestTTL_RecognizesABacklog(t *testing.T) {
	for name, c := range map[string]struct {
		ages []int
		want bool
	}{
		"a shortened policy":     {[]int{0, 1, 32, 40}, true},
		"a large daily drop":     {[]int{0, 31, 32, 37}, false},
		"a few late rows":        {[]int{0, 1, 2, 400}, false},
		"over a quarter is late": {[]int{0, 1, 400}, true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newEvents(t, steptest.Options{}, "2", c.ages...)
			rep, err := f.Apply(steptest.Tuned(maintenance.TTLOptions{}, func(o *ttl.Options) { o.RoundFiles = 1 }))
			require.NoError(t, err)
			require.Equal(t, c.want, rep.TTL.IsBacklog)
		})
	}
}
