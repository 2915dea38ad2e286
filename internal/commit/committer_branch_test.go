package commit_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

type branchStep = func(context.Context, *steptest.Fixture, *table.Table) (result.Step, error)

// branchSteps lists the ways to commit to a branch. Each has work after createWithBranch.
var branchSteps = map[string]branchStep{
	"compact":   compactStep(maintenance.CompactOptions{MinInputFiles: 2}),
	"unclaimed": compactStep(maintenance.CompactOptions{MinInputFiles: 2, ClaimScope: "commit"}),
	"filtered":  compactStep(maintenance.CompactOptions{MinInputFiles: 2, Where: "id >= 100"}),
	"deletes":   compactStep(maintenance.CompactOptions{MinInputFiles: 100, DeleteRatioThreshold: 1, RewriteDeletes: new(true)}),
	"verified": func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		f.Verify = true
		return f.WithContext(ctx).From(tbl).Apply(maintenance.CompactOptions{MinInputFiles: 2})
	},
	"manifests": func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		return f.WithContext(ctx).From(tbl).Apply(maintenance.ManifestsOptions{})
	},
	"shard": func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		return f.WithContext(ctx).From(tbl).Apply(maintenance.CompactOptions{MinInputFiles: 2, Shard: &maintenance.Shard{Run: "run", Count: 1}})
	},
}

func onAudit(run branchStep) branchStep {
	return func(ctx context.Context, f *steptest.Fixture, tbl *table.Table) (result.Step, error) {
		view, err := branchview.Select(tbl, steptest.AuditBranch)
		require.NoError(f.T, err)
		return run(ctx, f, view)
	}
}

// createWithBranch creates a table with position deletes, and a branch that is two appends ahead of main.
func createWithBranch(f *steptest.Fixture) {
	f.CreateWithPositionDeletes()
	f.AppendToBranch(steptest.AuditBranch, 100)
	f.AppendToBranch(steptest.AuditBranch, 200)
}

func runOnAudit(f *steptest.Fixture, step string) (result.Step, error) {
	return onAudit(branchSteps[step])(f.T.Context(), f, f.Load())
}

func setAuditRetention(f *steptest.Fixture) {
	f.CommitUpdates(table.NewSetSnapshotRefUpdate(steptest.AuditBranch, *history.Head(f.LoadAudit()), table.BranchRef, 9e9, 8e9, 7))
}

func dropAudit(f *steptest.Fixture) {
	f.CommitUpdates(table.NewRemoveSnapshotRefUpdate(steptest.AuditBranch))
}

func TestOnBranch_ChangesOnlyTheBranch(t *testing.T) {
	testenv.Integration(t)
	for name := range branchSteps {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{Verify: true})
			createWithBranch(f)
			setAuditRetention(f)
			f.AppendToBranch(table.MainBranch, -10)
			want, parent := f.BranchInvariants(), history.Head(f.LoadAudit())

			rep, err := runOnAudit(f, name)
			require.NoError(t, err)
			require.Equal(t, outcome.Done, rep.Status, rep.Reason)
			require.Equal(t, steptest.AuditBranch, rep.Branch)
			require.Equal(t, parent, f.LoadAudit().CurrentSnapshot().ParentSnapshotID)
			require.Equal(t, history.Head(f.LoadAudit()), rep.SnapshotAfter)
			require.Equal(t, want, f.BranchInvariants())

			require.Equal(t, rep.Step == result.StepManifests, history.LastCompaction(f.LoadAudit().Metadata()).IsZero())
			require.Zero(t, history.LastCompaction(f.Load().Metadata()))
		})
	}
}

func TestOnBranch_ConcurrentChanges(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, change := range map[string]func(*steptest.Fixture){
		"append to the branch": func(f *steptest.Fixture) { f.AppendToBranch(steptest.AuditBranch, 300) },
		"append to main":       func(f *steptest.Fixture) { f.AppendToBranch(table.MainBranch, 300) },
		"main fast-forwarded":  func(f *steptest.Fixture) { f.PointRef(table.MainBranch, table.BranchRef, steptest.AuditBranch) },
		"branch replaced":      func(f *steptest.Fixture) { f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch) },
		"retention changed":    setAuditRetention,
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			createWithBranch(f)
			var want []any
			f.AfterRoundLoads(func() {
				change(f)
				want = f.BranchInvariants()
			})

			rep, err := runOnAudit(f, "compact")
			require.NoError(t, err)
			require.Empty(t, rep.KeptFiles)
			require.Equal(t, 1, f.Catalog.Commits, "not every catalog would reject an outdated request")
			require.Equal(t, table.OpReplace, f.LoadAudit().CurrentSnapshot().Summary.Operation)
			require.Equal(t, want, f.BranchInvariants())
		})
	}
}

// The request meets its requirements, but another branch has taken its sequence number and row IDs.
func TestOnBranch_OtherBranchCommitsFirst(t *testing.T) {
	for ours, theirs := range map[string]string{steptest.AuditBranch: table.MainBranch, table.MainBranch: steptest.AuditBranch} {
		f := steptest.New(t, steptest.Options{})
		f.CreateTable(f.Ident, steptest.WithProps("format-version", "3"))
		f.AppendToBranch(ours, 0)
		f.AppendToBranch(ours, 10)
		var other table.Metadata
		f.Catalog.BeforeCommit = func() {
			f.AppendToBranch(theirs, 20)
			other, f.Catalog.BeforeCommit = f.Load().Metadata(), nil
		}

		_, err := branchSteps["compact"](t.Context(), f, branchview.Table(f.Load(), ours))
		require.NoError(t, err)
		require.Equal(t, 2, f.Catalog.Commits)
		head := f.Load().SnapshotByName(ours)
		require.Equal(t, other.LastSequenceNumber()+1, head.SequenceNumber)
		require.Equal(t, other.NextRowID(), *head.FirstRowID)
	}
}

func TestOnBranch_BranchDisappears(t *testing.T) {
	for message, change := range map[string]func(*steptest.Fixture){
		`no branch "audit" (branches: main)`:              dropAudit,
		`"audit" is a tag, not a branch (branches: main)`: func(f *steptest.Fixture) { f.PointRef(steptest.AuditBranch, table.TagRef, steptest.AuditBranch) },
	} {
		f := steptest.New(t, steptest.Options{})
		createWithBranch(f)
		files := f.Files()
		f.AfterRoundLoads(func() { change(f) })

		_, err := runOnAudit(f, "compact")
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.ErrorContains(t, err, message)
		require.Zero(t, f.Catalog.Commits)
		require.Equal(t, files, f.Files())
	}
}

// Only a move of the branch itself shows that a lost request can no longer apply.
func TestOnBranch_ResolvesOutcome(t *testing.T) {
	lost := errors.New("connection reset")
	for name, c := range map[string]struct {
		inject func(*steptest.Fixture)
		want   error
	}{
		"response lost": {func(f *steptest.Fixture) { f.Catalog.ReplaceCommitErr = func(error) error { return lost } }, nil},
		"dropped":       {dropAudit, outcome.ErrSkipped},
		"request lost, dropped": {func(f *steptest.Fixture) {
			dropAudit(f)
			f.Catalog.NextCommitErr = lost
		}, outcome.ErrAmbiguous},
		"request lost, main moved": {func(f *steptest.Fixture) {
			f.PointRef(table.MainBranch, table.BranchRef, steptest.AuditBranch)
			f.Catalog.NextCommitErr = lost
		}, outcome.ErrAmbiguous},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := steptest.New(t, steptest.Options{})
				f.CreateWithFiles(1)
				f.AppendToBranch(steptest.AuditBranch, 100)
				var files []string
				f.Catalog.BeforeCommit = func() {
					c.inject(f)
					files = f.Files()
				}

				rep, err := runOnAudit(f, "compact")
				require.ErrorIs(t, err, c.want)
				require.Equal(t, 1, rep.Rounds[0].Attempts, "after a needless conflict, the request would be sent without a check of the branch")
				require.Equal(t, 1, f.Catalog.Commits)
				require.Equal(t, files, f.Files())
			})
		})
	}
}

// The check before the last retry finds that the branch has moved, but the throttled request itself has moved it.
func TestOnBranch_LateRequestIsNoConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithFiles(1)
		f.AppendToBranch(steptest.AuditBranch, 100)
		gateway := &delayingCatalog{Catalog: f.Catalog, response: tooManyRequests(0)}
		f.Commit.Catalog, f.Commit.MaxAttempts = gateway, 2
		f.Catalog.BeforeCommit = func() { f.AfterRoundLoads(func() { require.NoError(t, gateway.deliver()) }) }

		rep, err := runOnAudit(f, "compact")
		require.NoError(t, err)
		require.Equal(t, 1, f.Catalog.Commits)
		require.Equal(t, history.Head(f.LoadAudit()), rep.Rounds[0].SnapshotID)
	})
}

// The third conflict is followed by a backoff. A request that ignored commits during it would restore the old
// retention, and snapshots that have to stay would expire.
func TestOnBranch_RetentionChangesDuringBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithFiles(1)
		f.AppendToBranch(steptest.AuditBranch, 100)
		f.Catalog.BeforeCommit = func() {
			f.AppendToBranch(steptest.AuditBranch, 1000*f.Catalog.Commits)
			if f.Catalog.Commits == 3 {
				f.Catalog.BeforeCommit = nil
				f.AfterRoundLoads(func() { setAuditRetention(f) })
			}
		}

		_, err := runOnAudit(f, "compact")
		require.NoError(t, err)
		require.Equal(t, new(7), f.LoadAudit().Metadata().Ref().MinSnapshotsToKeep)
	})
}

func TestOnBranch_InheritsStatisticsOfItsAncestors(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
	analyzeMain := func() string {
		_, err := f.From(f.LoadAudit()).Apply(maintenance.StatisticsOptions{})
		require.NoError(t, err)
		return history.NearestStatistics(f.Load().Metadata(), history.Head(f.Load())).StatisticsPath
	}
	shared := analyzeMain()
	f.AppendToBranch(table.MainBranch, 100)
	require.NotEqual(t, shared, analyzeMain())

	rep, err := runOnAudit(f, "compact")
	require.NoError(t, err)
	inherited := history.NearestStatistics(f.Load().Metadata(), rep.SnapshotAfter)
	require.Equal(t, *rep.SnapshotAfter, inherited.SnapshotID)
	require.Equal(t, shared, inherited.StatisticsPath)
}

func TestOnBranch_WritesToMainLeaveItIdle(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateTable(f.Ident, steptest.WithProps("format-version", "1"))
	f.AppendToBranch(steptest.AuditBranch, 0)
	f.AppendToBranch(steptest.AuditBranch, 10)
	f.EditMetadata(func(meta map[string]any) {
		for _, snapshot := range meta["snapshots"].([]any) {
			snapshot.(map[string]any)["timestamp-ms"] = time.Now().Add(-steptest.TenDays).UnixMilli()
		}
	})
	f.AppendToBranch(table.MainBranch, 20)

	rep, err := f.From(f.LoadAudit()).Apply(maintenance.CompactOptions{MinInputFiles: 2, MinPartitionIdle: time.Hour})
	require.NoError(t, err)
	require.Equal(t, 2, rep.Rewritten.FilesIn, rep.Reason)
}

// commitSameManifests adds a snapshot that changes no files.
func commitSameManifests(f *steptest.Fixture, tbl *table.Table) {
	_, listed, err := manifest.OpenSnapshot(f.T.Context(), tbl, tbl.CurrentSnapshot())
	require.NoError(f.T, err)
	var manifests []manifest.File
	for _, m := range listed {
		manifests = append(manifests, manifest.NewFile(m))
	}

	commit, err := manifest.Begin(f.T.Context(), tbl, tableio.New())
	require.NoError(f.T, err)
	staged, err := commit.Stage(f.T.Context(), time.Now(), manifests, map[string]string{})
	require.NoError(f.T, err)
	f.CommitUpdates(staged.Updates...)
}

// After an upgrade to format version 3, each branch assigns different row IDs to the same files.
func TestOnBranch_ReplacedBranchKeepsRowIDs(t *testing.T) {
	for _, step := range []string{"compact", "manifests"} {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithSnapshots(4)
		f.CommitUpdates(table.NewUpgradeFormatVersionUpdate(3))
		f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
		for _, branch := range []string{steptest.AuditBranch, table.MainBranch} {
			commitSameManifests(f, branchview.Table(f.Load(), branch))
		}
		want := tabletest.Rows(t, f.Load(), table.WithRowLineage())
		require.NotEqual(t, want, tabletest.Rows(t, f.LoadAudit(), table.WithRowLineage()))
		f.AfterRoundLoads(func() { f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch) })

		_, err := runOnAudit(f, step)
		require.NoError(t, err)
		require.Equal(t, want, tabletest.Rows(t, f.LoadAudit(), table.WithRowLineage()), step)
	}
}
