package maintenance

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/tableio"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

const auditBranch = "audit"

type branchStep = func(context.Context, *fixture, *table.Table) (result.Step, error)

// branchSteps lists the ways to commit to a branch. Each has work after createWithBranch.
var branchSteps = map[string]branchStep{
	"compact":   compactStep(CompactOptions{Plan: smallPlanOptions()}),
	"unclaimed": compactStep(CompactOptions{Plan: smallPlanOptions(), Unclaimed: true}),
	"filtered":  compactStep(CompactOptions{Plan: planner.Options{MinInputFiles: 2, Where: "id >= 100"}}),
	"deletes":   compactStep(CompactOptions{Plan: planner.Options{MinInputFiles: 100, DeleteRatioThreshold: 1}, RewriteDeletes: true}),
	"general engine": func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		f.maintainer.Rewriter = engine.New(engine.Options{Engine: engine.EngineGeneral, Verify: true})
		return f.maintainer.Compact(ctx, tbl, CompactOptions{Plan: smallPlanOptions()})
	},
	"manifests": func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		return f.maintainer.RewriteManifests(ctx, tbl, ManifestsOptions{})
	},
	"shard": func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		return f.maintainer.CompactShard(ctx, tbl, CompactOptions{Plan: smallPlanOptions()}, Shard{Run: "run", Count: 1}, 1)
	},
}

func onAudit(run branchStep) branchStep {
	return func(ctx context.Context, f *fixture, tbl *table.Table) (result.Step, error) {
		view, err := OnBranch(tbl, auditBranch)
		require.NoError(f.t, err)
		return run(ctx, f, view)
	}
}

// createWithBranch creates a table with position deletes, and a branch that is two appends ahead of main.
func (f *fixture) createWithBranch() {
	f.createWithPositionDeletes()
	f.appendToBranch(auditBranch, 100)
	f.appendToBranch(auditBranch, 200)
}

func (f *fixture) appendToBranch(branch string, firstID int) {
	tabletest.AppendToBranch(f.t, f.load(), branch, tabletest.SequentialRows(firstID, 3))
}

func (f *fixture) loadAudit() *table.Table { return branchview.Table(f.load(), auditBranch) }

func (f *fixture) runOnAudit(step string) (result.Step, error) {
	return onAudit(branchSteps[step])(f.t.Context(), f, f.load())
}

func (f *fixture) commitDirectly(updates ...table.Update) {
	_, _, err := f.openCatalog(nil).CommitTable(f.t.Context(), f.ident, nil, updates)
	require.NoError(f.t, err)
}

// pointRef points a ref at the snapshot of another, and clears its retention settings.
func (f *fixture) pointRef(name string, kind table.RefType, at string) {
	f.commitDirectly(table.NewSetSnapshotRefUpdate(name, f.load().SnapshotByName(at).SnapshotID, kind, 0, 0, 0))
}

func (f *fixture) setAuditRetention() {
	f.commitDirectly(table.NewSetSnapshotRefUpdate(auditBranch, *currentHead(f.loadAudit()), table.BranchRef, 9e9, 8e9, 7))
}

func (f *fixture) dropAudit() { f.commitDirectly(table.NewRemoveSnapshotRefUpdate(auditBranch)) }

// rowsOfRefs returns the name and the rows of each ref.
func (f *fixture) rowsOfRefs() (rows []string) {
	tbl := f.load()
	for _, name := range slices.Sorted(maps.Keys(maps.Collect(tbl.Metadata().Refs()))) {
		rows = slices.Concat(rows, []string{name}, tabletest.Rows(f.t, branchview.Table(tbl, name)))
	}
	return rows
}

// branchInvariants returns what a commit to the branch must not change.
func (f *fixture) branchInvariants() []any {
	tbl, settings := f.load(), f.loadAudit().Metadata().Ref()
	settings.SnapshotID = 0
	return []any{f.rowsOfRefs(), settings, currentHead(tbl), slices.Collect(tbl.Metadata().SnapshotLogs())}
}

// afterRoundLoads calls change once, just after a round has loaded the table under the claim.
func (f *fixture) afterRoundLoads(change func()) {
	f.cat.afterLoad = func(tbl *table.Table) *table.Table {
		if f.claim.held {
			f.cat.afterLoad = nil
			change()
		}
		return tbl
	}
}

func TestOnBranch_ChangesOnlyTheBranch(t *testing.T) {
	testenv.SkipIfShort(t)
	for name := range branchSteps {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{verify: true})
			f.createWithBranch()
			f.setAuditRetention()
			f.appendToBranch(table.MainBranch, -10)
			want, parent := f.branchInvariants(), currentHead(f.loadAudit())

			rep, err := f.runOnAudit(name)
			require.NoError(t, err)
			require.Equal(t, outcome.Done, rep.Status, rep.Reason)
			require.Equal(t, auditBranch, rep.Branch)
			require.Equal(t, parent, f.loadAudit().CurrentSnapshot().ParentSnapshotID)
			require.Equal(t, currentHead(f.loadAudit()), rep.SnapshotAfter)
			require.Equal(t, want, f.branchInvariants())

			require.Equal(t, rep.Step == result.StepManifests, LastCompaction(f.loadAudit().Metadata()).IsZero())
			require.Zero(t, LastCompaction(f.load().Metadata()))
		})
	}
}

func TestOnBranch_ConcurrentChanges(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, change := range map[string]func(*fixture){
		"append to the branch": func(f *fixture) { f.appendToBranch(auditBranch, 300) },
		"append to main":       func(f *fixture) { f.appendToBranch(table.MainBranch, 300) },
		"main fast-forwarded":  func(f *fixture) { f.pointRef(table.MainBranch, table.BranchRef, auditBranch) },
		"branch replaced":      func(f *fixture) { f.pointRef(auditBranch, table.BranchRef, table.MainBranch) },
		"retention changed":    (*fixture).setAuditRetention,
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			f.createWithBranch()
			var want []any
			f.afterRoundLoads(func() {
				change(f)
				want = f.branchInvariants()
			})

			rep, err := f.runOnAudit("compact")
			require.NoError(t, err)
			require.Empty(t, rep.KeptFiles)
			require.Equal(t, table.OpReplace, f.loadAudit().CurrentSnapshot().Summary.Operation)
			require.Equal(t, want, f.branchInvariants())
		})
	}
}

// The request meets its requirements, but another branch has taken its sequence number and row IDs.
func TestOnBranch_OtherBranchCommitsFirst(t *testing.T) {
	for ours, theirs := range map[string]string{auditBranch: table.MainBranch, table.MainBranch: auditBranch} {
		f := newFixture(t, fixtureOptions{})
		f.createTable(f.ident, withProps("format-version", "3"))
		f.appendToBranch(ours, 0)
		f.appendToBranch(ours, 10)
		var other table.Metadata
		f.cat.beforeCommit = func() {
			f.appendToBranch(theirs, 20)
			other, f.cat.beforeCommit = f.load().Metadata(), nil
		}

		_, err := branchSteps["compact"](t.Context(), f, branchview.Table(f.load(), ours))
		require.NoError(t, err)
		require.Equal(t, 2, f.cat.commits)
		head := f.load().SnapshotByName(ours)
		require.Equal(t, other.LastSequenceNumber()+1, head.SequenceNumber)
		require.Equal(t, other.NextRowID(), *head.FirstRowID)
	}
}

func TestOnBranch_BranchDisappears(t *testing.T) {
	for message, change := range map[string]func(*fixture){
		`no branch "audit" (branches: main)`:              (*fixture).dropAudit,
		`"audit" is a tag, not a branch (branches: main)`: func(f *fixture) { f.pointRef(auditBranch, table.TagRef, auditBranch) },
	} {
		f := newFixture(t, fixtureOptions{})
		f.createWithBranch()
		files := f.files()
		f.afterRoundLoads(func() { change(f) })

		_, err := f.runOnAudit("compact")
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.ErrorContains(t, err, message)
		require.Zero(t, f.cat.commits)
		require.Equal(t, files, f.files())
	}
}

// Only a move of the branch itself shows that a lost request can no longer apply.
func TestOnBranch_ResolvesOutcome(t *testing.T) {
	testenv.SkipIfShort(t)
	lost := errors.New("connection reset")
	for name, c := range map[string]struct {
		inject func(*fixture)
		want   error
	}{
		"response lost": {func(f *fixture) { f.cat.replaceCommitErr = func(error) error { return lost } }, nil},
		"dropped":       {(*fixture).dropAudit, outcome.ErrSkipped},
		"request lost, dropped": {func(f *fixture) {
			f.dropAudit()
			f.cat.nextCommitErr = lost
		}, outcome.ErrAmbiguous},
		"request lost, main moved": {func(f *fixture) {
			f.pointRef(table.MainBranch, table.BranchRef, auditBranch)
			f.cat.nextCommitErr = lost
		}, outcome.ErrAmbiguous},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			f.createWithBranch()
			var files []string
			f.cat.beforeCommit = func() {
				c.inject(f)
				files = f.files()
			}

			_, err := f.runOnAudit("compact")
			require.ErrorIs(t, err, c.want)
			require.Equal(t, 1, f.cat.commits)
			require.Equal(t, files, f.files())
		})
	}
}

func TestOnBranch_InheritsStatisticsOfItsAncestors(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(2)
	f.pointRef(auditBranch, table.BranchRef, table.MainBranch)
	analyzeMain := func() string {
		_, err := f.maintainer.Statistics(t.Context(), f.loadAudit(), StatisticsOptions{})
		require.NoError(t, err)
		return nearestStatistics(f.load().Metadata(), currentHead(f.load())).StatisticsPath
	}
	shared := analyzeMain()
	f.appendToBranch(table.MainBranch, 100)
	require.NotEqual(t, shared, analyzeMain())

	rep, err := f.runOnAudit("compact")
	require.NoError(t, err)
	inherited := nearestStatistics(f.load().Metadata(), rep.SnapshotAfter)
	require.Equal(t, *rep.SnapshotAfter, inherited.SnapshotID)
	require.Equal(t, shared, inherited.StatisticsPath)
}

func TestOnBranch_WritesToMainLeaveItIdle(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createTable(f.ident, withProps("format-version", "1"))
	f.appendToBranch(auditBranch, 0)
	f.appendToBranch(auditBranch, 10)
	f.editMetadata(func(meta map[string]any) {
		for _, snapshot := range meta["snapshots"].([]any) {
			snapshot.(map[string]any)["timestamp-ms"] = time.Now().Add(-tenDays).UnixMilli()
		}
	})
	f.appendToBranch(table.MainBranch, 20)

	rep, err := f.maintainer.Compact(t.Context(), f.loadAudit(), CompactOptions{Plan: planner.Options{MinInputFiles: 2, MinPartitionIdle: time.Hour}})
	require.NoError(t, err)
	require.Equal(t, 2, rep.Rewritten.FilesIn, rep.Reason)
}

// commitSameManifests adds a snapshot that changes no files.
func (f *fixture) commitSameManifests(tbl *table.Table) {
	_, listed, err := manifest.OpenSnapshot(f.t.Context(), tbl, tbl.CurrentSnapshot())
	require.NoError(f.t, err)
	var manifests []manifest.File
	for _, m := range listed {
		manifests = append(manifests, manifest.NewFile(m))
	}

	commit, err := manifest.Begin(f.t.Context(), tbl, tableio.New())
	require.NoError(f.t, err)
	staged, err := commit.Stage(f.t.Context(), time.Now(), manifests, map[string]string{})
	require.NoError(f.t, err)
	f.commitDirectly(staged.Updates...)
}

// After an upgrade to format version 3, each branch assigns different row IDs to the same files.
func TestOnBranch_ReplacedBranchKeepsRowIDs(t *testing.T) {
	for _, step := range []string{"compact", "manifests"} {
		f := newFixture(t, fixtureOptions{})
		f.createWithSnapshots(4)
		f.commitDirectly(table.NewUpgradeFormatVersionUpdate(3))
		f.pointRef(auditBranch, table.BranchRef, table.MainBranch)
		for _, branch := range []string{auditBranch, table.MainBranch} {
			f.commitSameManifests(branchview.Table(f.load(), branch))
		}
		want := tabletest.Rows(t, f.load(), table.WithRowLineage())
		require.NotEqual(t, want, tabletest.Rows(t, f.loadAudit(), table.WithRowLineage()))
		f.afterRoundLoads(func() { f.pointRef(auditBranch, table.BranchRef, table.MainBranch) })

		_, err := f.runOnAudit(step)
		require.NoError(t, err)
		require.Equal(t, want, tabletest.Rows(t, f.loadAudit(), table.WithRowLineage()), step)
	}
}
