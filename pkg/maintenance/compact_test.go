package maintenance

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/tableio"
	"compactor/internal/testing/tabletest"
)

// requireUnchanged checks that the table and its files are unchanged and the claim is released.
func (f *fixture) requireUnchanged(before *table.Table, files []string) {
	f.t.Helper()
	current := f.load()
	require.Equal(f.t, before.MetadataLocation(), current.MetadataLocation(), "nothing was committed")
	require.Equal(f.t, files, f.files(), "no file was added or deleted")
	require.False(f.t, f.claim.held, "the claim was released")
}

func TestCompact_SetsNoProperties(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(6)
	require.Empty(t, tbl.Properties())

	rep, err := f.compact(CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Empty(t, f.load().Properties(), "the name mapping that iceberg-go adds is dropped")
	require.Equal(t, 1, f.cat.commits)
}

func TestCompact_ClaimLostBeforeCommit(t *testing.T) {
	for name, loseClaim := range map[string]func(*fixture){
		"context canceled": func(f *fixture) { f.claim.cancel(errors.New("connection closed")) },
		"verification fails": func(f *fixture) {
			f.claim.verifyErr = outcome.ErrClaimLost
		},
	} {
		t.Run(name, func(t *testing.T) {
			var f *fixture
			f = newFixture(t, fixtureOptions{beforeWrite: func(b arrow.RecordBatch) arrow.RecordBatch {
				loseClaim(f)
				return b
			}})
			before, files := f.createWithFiles(6), []string(nil)
			files = f.files()

			rep, err := f.compact(CompactOptions{})
			require.ErrorIs(t, err, outcome.ErrClaimLost)
			require.Equal(t, outcome.Lost, rep.Status)
			require.Zero(t, f.cat.commits)
			f.requireUnchanged(before, files)
		})
	}
}

// No further group is rewritten after the claim is lost.
func TestCompact_StopsWhenClaimIsLost(t *testing.T) {
	var f *fixture
	batches := 0
	f = newFixture(t, fixtureOptions{beforeWrite: func(b arrow.RecordBatch) arrow.RecordBatch {
		batches++
		f.claim.cancel(errors.New("connection closed"))
		return b
	}})
	f.createWithFiles(6)
	_, err := f.compact(CompactOptions{Plan: planner.Options{RewriteAll: true, MaxGroupBytes: 1}})
	require.ErrorIs(t, err, outcome.ErrClaimLost)
	require.Equal(t, 1, batches)
}

// A process that was paused sees a request time out before it learns that it lost the claim.
func TestCompact_TimeoutAfterClaimLoss(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(6)
	f.maintainer.Catalog = timeoutCatalog{f.maintainer.Catalog, f.claim}

	for _, verify := range []error{nil, outcome.ErrClaimLost} {
		f.claim.verifyErr = verify
		_, err := f.compact(CompactOptions{})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, verify != nil, errors.Is(err, outcome.ErrClaimLost))
	}
}

// timeoutCatalog is a Catalog whose LoadTable times out while the claim is held.
type timeoutCatalog struct {
	Catalog
	claim *fakeClaim
}

func (c timeoutCatalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if c.claim.held {
		return nil, context.DeadlineExceeded
	}
	return c.Catalog.LoadTable(ctx, ident)
}

// The row count check detects a row that the writer dropped. --verify detects values that were
// swapped between rows.
func TestCompact_DetectsCorruptOutput(t *testing.T) {
	for name, c := range map[string]struct {
		hook   func(arrow.RecordBatch) arrow.RecordBatch
		verify bool
	}{
		"row dropped":    {hook: dropLastRow},
		"values swapped": {hook: swapFirstTwo, verify: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{beforeWrite: c.hook})
			if c.verify {
				f.maintainer.Rewriter = engine.New(engine.Options{Verify: true}).WithFaults(engine.Faults{BeforeWrite: c.hook})
			}
			before := f.createWithFiles(6)
			files := f.files()

			rep, err := f.compact(CompactOptions{})
			require.ErrorIs(t, err, outcome.ErrIntegrity)
			require.Equal(t, outcome.Halt, rep.Status)
			require.Zero(t, f.cat.commits)
			f.requireUnchanged(before, files)
		})
	}
}

func dropLastRow(b arrow.RecordBatch) arrow.RecordBatch {
	defer b.Release()
	return b.NewSlice(0, max(0, b.NumRows()-1))
}

// swapFirstTwo swaps the first two values of column s.
func swapFirstTwo(b arrow.RecordBatch) arrow.RecordBatch {
	if b.NumRows() < 2 {
		return b
	}
	defer b.Release()

	cols := append([]arrow.Array(nil), b.Columns()...)
	col, ok := cols[1].(*array.String)
	if !ok {
		panic(fmt.Sprintf("column s is %T", cols[1]))
	}

	sb := array.NewStringBuilder(memory.DefaultAllocator)
	defer sb.Release()
	for i := range col.Len() {
		switch i {
		case 0:
			sb.Append(col.Value(1))
		case 1:
			sb.Append(col.Value(0))
		default:
			sb.Append(col.Value(i))
		}
	}

	cols[1] = sb.NewArray()
	return array.NewRecordBatch(b.Schema(), cols, b.NumRows())
}

func TestCompact_PanicReleasesClaim(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(6)
	f.cat.beforeCommit = func() { panic("injected panic") }

	require.Panics(t, func() { _, _ = f.compact(CompactOptions{}) })
	require.False(t, f.claim.held)
}

func TestCompact_ConflictAfterRetryTimeout(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.maintainer.CommitRetryTimeout = time.Nanosecond
	tbl := f.createWithFiles(6)
	direct := f.load()
	tx := direct.NewTransaction()
	require.NoError(t, tx.SetProperties(iceberg.Properties{"commit.retry.num-retries": "5"}))
	_, err := tx.Commit(context.Background())
	require.NoError(t, err)

	f.cat.beforeCommit = func() { tabletest.Append(t, f.load(), `[{"id":999,"s":"foreign"}]`) }
	rep, err := f.compact(CompactOptions{})
	require.ErrorIs(t, err, outcome.ErrConflict)
	require.Equal(t, outcome.Conflict, rep.Status)
	require.Contains(t, rep.Reason, "operation append", "the reason identifies the concurrent snapshot")
	require.Equal(t, 1, f.cat.commits, "commit.retry.* properties are ignored")
	require.Len(t, tabletest.Files(t, f.load()), 7)
	require.Len(t, tabletest.Rows(t, tbl), 18)
}

func TestCompact_ReportsHeldClaim(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(6)
	f.claim.held = true

	rep, err := f.compact(CompactOptions{})
	require.ErrorIs(t, err, outcome.ErrClaimHeld)
	require.Equal(t, outcome.Held, rep.Status)
}

func TestCheckUpdates_SnapshotChange(t *testing.T) {
	ref := table.NewSetSnapshotRefUpdate("main", 1, table.BranchRef, 0, 0, 0)
	require.NoError(t, checkUpdates([]table.Update{ref}, "main", snapshotChange{}))
	for name, u := range map[string]table.Update{
		"property":         table.NewSetPropertiesUpdate(iceberg.Properties{"a": "b"}),
		"location":         table.NewSetLocationUpdate("s3://elsewhere"),
		"remove snapshots": table.NewRemoveSnapshotsUpdate([]int64{1}, false),
		"other ref":        table.NewSetSnapshotRefUpdate("audit", 1, table.BranchRef, 0, 0, 0),
	} {
		require.ErrorIs(t, checkUpdates([]table.Update{ref, u}, "main", snapshotChange{}), outcome.ErrIntegrity, name)
	}
}

func TestCheckAssertsHead(t *testing.T) {
	parent, other := int64(1), int64(2)
	require.NoError(t, checkAssertsHead([]table.Requirement{table.AssertRefSnapshotID("main", &parent)}, "main", &parent))
	require.ErrorIs(t, checkAssertsHead([]table.Requirement{table.AssertRefSnapshotID("main", &other)}, "main", &parent), outcome.ErrIntegrity)
	require.ErrorIs(t, checkAssertsHead([]table.Requirement{table.AssertRefSnapshotID("main", nil)}, "main", &parent), outcome.ErrIntegrity)
	require.ErrorIs(t, checkAssertsHead([]table.Requirement{table.AssertRefSnapshotID("audit", &parent)}, "main", &parent), outcome.ErrIntegrity)
	require.ErrorIs(t, checkAssertsHead(nil, "main", &parent), outcome.ErrIntegrity)
}

func TestCompact_MaxRounds(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(24)
	before := tabletest.Rows(t, tbl)
	size := tabletest.LargestFileSize(t, tbl)
	o := CompactOptions{MaxHold: time.Nanosecond, MaxRounds: 2, Plan: planner.Options{TargetFileSize: 4 * size, MaxGroupBytes: 7 * size, MinInputFiles: 2}}

	rep, err := f.compact(o)
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Len(t, rep.Rounds, 2)
	require.Positive(t, rep.GroupsLeft)
	require.Equal(t, rep.Groups, rep.GroupsLeft+2)
	require.Equal(t, 2, f.claim.acquired)
	require.Equal(t, before, tabletest.Rows(t, f.load()))
}

// integrityFailingRewriter reports an integrity failure for the first group, as an engine does when
// a file's row count differs from its manifest entry.
type integrityFailingRewriter struct{ *engine.Rewriter }

func (s integrityFailingRewriter) RewritePart(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group, _ int) ([]engine.Result, error) {
	return s.Rewrite(ctx, tbl, files, groups)
}

func (s integrityFailingRewriter) Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]engine.Result, error) {
	results, err := s.Rewriter.Rewrite(ctx, tbl, files, groups)
	if err == nil {
		_, err = s.RemoveOutputs(ctx, tbl, results[:1])
		results[0].Outputs, results[0].Err = nil, fmt.Errorf("expected 29 rows, read 30: %w", outcome.ErrIntegrity)
	}
	return results, err
}

func TestCompact_IntegrityFailureHaltsRound(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	before := f.createWithFiles(24)
	files, size := f.files(), tabletest.LargestFileSize(t, before)
	f.maintainer.Rewriter = integrityFailingRewriter{f.maintainer.Rewriter.(*engine.Rewriter)}

	rep, err := f.compact(CompactOptions{Plan: planner.Options{TargetFileSize: 4 * size, MaxGroupBytes: 7 * size, MinInputFiles: 2}})
	require.Greater(t, rep.Groups, 1)
	require.ErrorIs(t, err, outcome.ErrIntegrity)
	require.Equal(t, outcome.Halt, rep.Status)
	require.Zero(t, f.cat.commits, "the other groups are not committed either")
	f.requireUnchanged(before, files)
}

// An integrity failure also halts the step when a worker rewrote the group.
func TestPublish_IntegrityFailureHalts(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(8)
	rows := tabletest.Rows(t, tbl)
	f.maintainer.Rewriter = integrityFailingRewriter{f.maintainer.Rewriter.(*engine.Rewriter)}

	rep, err := f.maintainer.Publish(t.Context(), tbl, f.runTasks(tbl))
	require.ErrorIs(t, err, outcome.ErrIntegrity)
	require.Equal(t, outcome.Halt, rep.Status)
	require.Zero(t, f.cat.commits)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}

// failingRewriter fails the first groups that it is asked to rewrite.
type failingRewriter struct {
	Rewriter

	groups int // number of groups left to fail
}

func (b *failingRewriter) Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]engine.Result, error) {
	if b.groups--; b.groups < 0 {
		return b.Rewriter.Rewrite(ctx, tbl, files, groups)
	}
	return []engine.Result{{Group: groups[0], Err: fs.ErrNotExist}}, nil
}

// Groups that always fail may be planned first in every run. They must not count toward MaxRounds,
// or the other groups would starve.
func TestCompact_FailedGroupsDoNotUseRounds(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	size := tabletest.LargestFileSize(t, f.createWithFiles(24))
	f.maintainer.Rewriter = &failingRewriter{f.maintainer.Rewriter, 2}

	rep, err := f.compact(CompactOptions{
		MaxHold: time.Minute, MaxRounds: 1, RequestsPerSecond: 1, // Groups are tried one at a time.
		Plan: planner.Options{TargetFileSize: 4 * size, MaxGroupBytes: 7 * size, MinInputFiles: 2},
	})
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Len(t, rep.Failed, 2)
	require.Equal(t, 1, f.cat.commits)
}

// The memory limit applies to groups, and not to the number of files in the table.
func TestCompact_SkipsGroupAboveMemoryLimit(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(5)

	rep, err := f.compact(CompactOptions{Plan: planner.Options{Memory: 1 << 10}})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Equal(t, outcome.Skipped, rep.Status)
	require.Regexp(t, "^group of 5 files.* bytes of memory, but the limit is 1024", rep.Reason)
}
