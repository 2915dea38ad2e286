package commit_test

import (
	"fmt"
	"maps"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

const audit = steptest.AuditBranch

// publish fast-forwards main to the audit branch, under the condition that Iceberg's libraries check.
func publish(f *steptest.Fixture) {
	f.T.Helper()
	tbl := f.Load()
	require.True(f.T, table.IsAncestorOf(*history.Head(f.LoadAudit()), *history.Head(tbl), tbl.SnapshotByID), "main must be an ancestor of the branch")
	f.PointRef(table.MainBranch, table.BranchRef, audit)
}

// newPublishedTable returns a table with four files and 12 rows, whose last write was published from the audit branch.
func newPublishedTable(t *testing.T) *steptest.Fixture {
	f := steptest.New(t, steptest.Options{})
	f.Settings["defaults.compact.min_input_files"] = "2"
	f.CreateWithSnapshots(3)
	f.AppendToBranch(audit, 100)
	publish(f)
	return f
}

func refsOf(f *steptest.Fixture) map[string]table.SnapshotRef {
	return maps.Collect(f.Load().Metadata().Refs())
}

func TestFollowers_StagingBranchStaysPublishable(t *testing.T) {
	f := newPublishedTable(t)
	f.Settings["defaults.expire.enabled"] = "true"
	for day := range 4 {
		steps, err := f.Run(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, []string{audit}, steps[result.StepCompact].MovedBranches)
		require.Len(t, tabletest.Files(t, f.Load()), 1)

		steps, err = f.Run(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, outcome.NothingToDo, steps[result.StepCompact].Status)

		for i := range 4 {
			f.AppendToBranch(audit, 1000+100*day+10*i)
		}
		want := tabletest.Rows(t, f.LoadAudit())
		require.Len(t, want, 24+12*day)
		publish(f)
		require.Equal(t, want, tabletest.Rows(t, f.Load()))
	}
}

func TestFollowers_NeedEvidenceOfPublishing(t *testing.T) {
	for name, test := range map[string]struct {
		prepare func(*steptest.Fixture)
		moved   []string
	}{
		"fast-forward": {func(*steptest.Fixture) {}, []string{audit}},
		"write.wap.enabled": {func(f *steptest.Fixture) {
			f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.wap.enabled": "true"}))
			f.AppendToBranch(table.MainBranch, 200)
			f.PointRef("next, please", table.BranchRef, table.MainBranch)
		}, []string{"next, please"}},
		"an earlier move, but no backup": {func(f *steptest.Fixture) {
			f.RewriteAll()
			f.PointRef("backup", table.BranchRef, table.MainBranch)
		}, []string{audit}},
		"no tag": {func(f *steptest.Fixture) { f.PointRef("release", table.TagRef, table.MainBranch) }, []string{audit}},
		"a backup of an ordinary table": {func(f *steptest.Fixture) {
			f.AppendToBranch(table.MainBranch, 200)
			f.PointRef("backup", table.BranchRef, table.MainBranch)
		}, nil},
		"a backup after a rollback": {func(f *steptest.Fixture) {
			f.CommitUpdates(table.NewSetSnapshotRefUpdate(table.MainBranch, *f.Load().CurrentSnapshot().ParentSnapshotID, table.BranchRef, 0, 0, 0))
			f.PointRef("backup", table.BranchRef, table.MainBranch)
		}, nil},
		"a branch that is ahead": {func(f *steptest.Fixture) { f.AppendToBranch(audit, 200) }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			f := newPublishedTable(t)
			test.prepare(f)
			want, rows := refsOf(f), f.RowsOfRefs()

			rep, err := f.Apply(steptest.DryRun(maintenance.CompactOptions{RewriteAll: true}, true))
			require.NoError(t, err)
			require.Equal(t, test.moved, rep.MovedBranches)
			require.Equal(t, want, refsOf(f))

			rep = f.RewriteAll()
			require.Equal(t, test.moved, rep.MovedBranches)
			for _, name := range append(test.moved, table.MainBranch) {
				ref := want[name]
				ref.SnapshotID = *rep.SnapshotAfter
				want[name] = ref
			}
			require.Equal(t, want, refsOf(f))
			require.Equal(t, rows, f.RowsOfRefs())
		})
	}
}

func TestFollowers_EveryCommitThatKeepsRows(t *testing.T) {
	for name, step := range map[string]func(*steptest.Fixture) maintenance.Step{
		"manifests":  func(*steptest.Fixture) maintenance.Step { return maintenance.ManifestsOptions{} },
		"conversion": func(*steptest.Fixture) maintenance.Step { return steptest.ConvertOptions() },
		"publish": func(f *steptest.Fixture) maintenance.Step {
			return maintenance.PublishOptions{Results: f.RunTasks(f.Load())}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateWithEqualityDeletes("3")
			f.AppendToBranch(audit, 100)
			publish(f)
			f.CommitUpdates(table.NewSetSnapshotRefUpdate(audit, *history.Head(f.Load()), table.BranchRef, 1e9, 2e9, 3))
			want, rows := refsOf(f)[audit], f.RowsOfRefs()
			options := step(f)

			if name != "publish" { // It has no dry run.
				rep, err := f.Apply(steptest.DryRun(options, true))
				require.NoError(t, err)
				require.Equal(t, []string{audit}, rep.MovedBranches)
			}
			rep, err := f.Apply(options)
			require.NoError(t, err)
			require.Equal(t, []string{audit}, rep.MovedBranches)
			require.NotEqual(t, want.SnapshotID, *history.Head(f.Load()))
			want.SnapshotID = *history.Head(f.Load())
			require.Equal(t, want, refsOf(f)[audit], "the branch keeps its retention")
			require.Equal(t, rows, f.RowsOfRefs())
			require.Equal(t, []string{audit}, f.RewriteAll().MovedBranches, "the move is evidence for the next commit")
		})
	}
}

func TestFollowers_OnlyMainHasThem(t *testing.T) {
	f := newPublishedTable(t)
	f.PointRef("other", table.BranchRef, table.MainBranch)
	before := refsOf(f)

	require.Empty(t, f.From(f.LoadAudit()).RewriteAll().MovedBranches)
	require.NotEqual(t, before[audit], refsOf(f)[audit])
	before[audit] = refsOf(f)[audit]
	require.Equal(t, before, refsOf(f))
}

// In format version 1, no sequence number reveals the write.
func TestFollowers_ConcurrentWriteIsNotOverwritten(t *testing.T) {
	for _, version := range []string{"1", "2"} {
		f := steptest.New(t, steptest.Options{})
		f.Settings["defaults.compact.min_input_files"] = "2"
		tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, version, "write.wap.enabled", "true")), 5, 3)
		f.PointRef(audit, table.BranchRef, table.MainBranch)
		f.Catalog.BeforeCommit = func() {
			f.Catalog.BeforeCommit = nil
			f.AppendToBranch(audit, 200)
		}

		steps, err := f.Run(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, outcome.LimitationUnpublishedBranch, steps[result.StepCompact].Limitation)
		require.Empty(t, steps[result.StepCompact].MovedBranches)
		require.Empty(t, steps[result.StepCompact].KeptFiles)
		publish(f)
		require.Len(t, tabletest.Rows(t, f.Load()), 18)
	}
}

func TestFollowers_ChangeDuringTheRewrite(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*steptest.Fixture)
		moved  []string
	}{
		"created": {func(f *steptest.Fixture) { f.PointRef("next", table.BranchRef, table.MainBranch) }, []string{audit, "next"}},
		"dropped": {func(f *steptest.Fixture) { f.CommitUpdates(table.NewRemoveSnapshotRefUpdate(audit)) }, nil},
		"tagged":  {func(f *steptest.Fixture) { f.PointRef(audit, table.TagRef, table.MainBranch) }, nil},
		"retention": {func(f *steptest.Fixture) {
			f.CommitUpdates(table.NewSetSnapshotRefUpdate(audit, *history.Head(f.Load()), table.BranchRef, 1e9, 0, 0))
		}, []string{audit}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newPublishedTable(t)
			var want map[string]table.SnapshotRef
			f.AfterRoundLoads(func() {
				test.change(f)
				want = refsOf(f)
			})

			rep := f.RewriteAll()
			for _, name := range append(test.moved, table.MainBranch) {
				ref := want[name]
				ref.SnapshotID = *rep.SnapshotAfter
				want[name] = ref
			}
			require.Equal(t, want, refsOf(f))
		})
	}
}

func TestFollowers_RollbackTakesThemAlong(t *testing.T) {
	f := newPublishedTable(t)
	target, rows := history.Head(f.Load()), tabletest.Rows(t, f.Load())
	f.RewriteAll()
	f.AppendToBranch(audit, 200)
	publish(f)
	f.PointRef("backup", table.BranchRef, table.MainBranch)
	backup := refsOf(f)["backup"]

	for _, dryRun := range []bool{true, false} {
		rep, err := f.Apply(steptest.DryRun(maintenance.RepairOptions{RollbackTo: target}, dryRun))
		require.NoError(t, err)
		require.Equal(t, []string{audit}, rep.MovedBranches)
		require.Contains(t, rep.Repair.Notes[0], "branch "+audit+" gives up the same commits")
		require.Contains(t, rep.Repair.Notes[1], fmt.Sprint("roll it back too: compactor repair ns.events --branch backup --rollback-to ", *target))
	}
	require.Equal(t, backup, refsOf(f)["backup"], "it has the rows that the rollback gives up")
	publish(f)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	require.Equal(t, target, history.Head(f.Load()))
}

func TestFollowers_RollbackLeavesMovedBackup(t *testing.T) {
	for _, wapEnabled := range []string{"true", "false"} {
		f := newPublishedTable(t)
		f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.wap.enabled": wapEnabled}))
		target := f.Load().CurrentSnapshot().ParentSnapshotID
		f.PointRef("backup", table.BranchRef, table.MainBranch)
		require.Equal(t, []string{audit, "backup"}, f.RewriteAll().MovedBranches)
		backup := refsOf(f)["backup"]

		rep, err := f.Apply(maintenance.RepairOptions{RollbackTo: target})
		require.NoError(t, err)
		require.Equal(t, []string{audit}, rep.MovedBranches)
		require.Equal(t, backup, refsOf(f)["backup"])
		require.Equal(t, target, history.Head(f.LoadAudit()))
	}
}
