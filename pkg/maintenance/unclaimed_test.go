package maintenance

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/tableio"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// contendedClaimer lets another writer change the table before each acquisition of the claim.
type contendedClaimer struct {
	*fakeClaim

	beforeAcquire func(n int) error // n is the number of the acquisition, starting at 1
	n             int
}

func (c *contendedClaimer) Acquire(ctx context.Context, ident table.Identifier) (Claim, error) {
	c.n++
	if err := c.beforeAcquire(c.n); err != nil {
		return nil, err
	}
	return c.fakeClaim.Acquire(ctx, ident)
}

// Another writer changes the table between an unclaimed rewrite and its commit.
func TestUnclaimed_ConcurrentChanges(t *testing.T) {
	const before = 6 * 3 // rows
	byID := func(id int64) iceberg.BooleanExpression { return iceberg.EqualTo(iceberg.Reference("id"), id) }
	for name, c := range map[string]struct {
		opts   CompactOptions
		change func(f *fixture, n int) error
		err    error
		rows   int
		claims int
		files  int // data files after the step
	}{
		"no change": {change: func(*fixture, int) error { return nil }, rows: before, claims: 1, files: 1},
		"an append": {change: func(f *fixture, _ int) error {
			tabletest.Append(f.t, f.load(), `[{"id":99}]`)
			return nil
		}, rows: before + 1, claims: 1, files: 2},
		"a row is deleted": {change: func(f *fixture, _ int) error {
			tabletest.DeleteWhere(f.t, f.load(), byID(1))
			return nil
		}, rows: before - 1, claims: 1, files: 1},
		"a row is deleted during a sort": {opts: CompactOptions{Plan: planner.Options{SortBy: "id desc", MinInputFiles: 2}}, change: func(f *fixture, _ int) error {
			tabletest.DeleteWhere(f.t, f.load(), byID(1))
			return nil
		}, rows: before - 1, claims: 1, files: 1},
		"a file is replaced": {change: func(f *fixture, n int) error {
			if n == 1 {
				tbl := f.load()
				tx := tbl.NewTransaction()
				added := []iceberg.DataFile{tabletest.WriteFile(f.t, tbl, tabletest.SequentialRows(50, 3))}
				require.NoError(f.t, tx.ReplaceDataFilesWithDataFiles(f.t.Context(), currentFiles(f.t, tbl)[:1], added, nil))
				_, err := tx.Commit(f.t.Context())
				return err
			}
			return nil
		}, rows: before, claims: 2, files: 1},
		"another compaction": {change: func(f *fixture, _ int) error {
			other := *f.maintainer
			other.Claimer = newFakeClaim()
			_, err := other.Compact(f.t.Context(), f.load(), CompactOptions{})
			return err
		}, rows: before, claims: 1, files: 1},
		"the planned snapshot expires": {change: func(f *fixture, _ int) error {
			tabletest.Append(f.t, f.load(), `[{"id":99}]`)
			other := *f.maintainer
			other.Claimer = newFakeClaim()
			_, err := other.Expire(f.t.Context(), f.load(), ExpireOptions{})
			return err
		}, rows: before + 1, claims: 1, files: 2},
		"the claim is not granted": {change: func(*fixture, int) error { return outcome.ErrClaimHeld }, err: outcome.ErrClaimHeld, rows: before, claims: 1, files: 6},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, fixtureOptions{})
			f.createWithFiles(6)
			claims := &contendedClaimer{fakeClaim: f.claim, beforeAcquire: func(n int) error { return c.change(f, n) }}
			f.maintainer.Claimer = claims
			c.opts.Unclaimed = true

			rep, err := f.maintainer.Compact(t.Context(), f.load(), c.opts)
			require.ErrorIs(t, err, c.err, "%+v", rep)
			require.Len(t, tabletest.Rows(t, f.load()), c.rows)
			require.Len(t, tabletest.Files(t, f.load()), c.files)
			require.Equal(t, c.claims, claims.n)
			require.Subset(t, f.reachableFiles(), f.files(), "no orphan files remain")
		})
	}
}

// conflictingRewriter fails every group with rewrite.ErrChanged in its first calls to Rebase.
type conflictingRewriter struct {
	Rewriter

	failures int // number of calls left to fail
}

func (b *conflictingRewriter) Rebase(ctx context.Context, tbl *table.Table, files *tableio.Files, head *planner.Plan, checked engine.CheckResult, results []engine.Result) (engine.CheckResult, error) {
	if b.failures--; b.failures < 0 {
		return b.Rewriter.Rebase(ctx, tbl, files, head, checked, results)
	}

	for i := range results {
		results[i].Err = engine.ErrChanged
	}
	return engine.CheckResult{}, nil
}

// A group that another writer changed is rewritten again, a limited number of times.
func TestUnclaimed_RetriesAreBounded(t *testing.T) {
	for times, want := range map[int]error{2: nil, 3: outcome.ErrPartial} {
		f := newFixture(t, fixtureOptions{})
		f.createWithFiles(6)
		f.maintainer.Rewriter = &conflictingRewriter{f.maintainer.Rewriter, times}

		rep, err := f.compact(CompactOptions{Unclaimed: true})
		require.ErrorIs(t, err, want, "%+v", rep)
		require.Equal(t, 3, f.claim.acquired)
		require.Subset(t, f.reachableFiles(), f.files(), "no orphan files remain")
	}
}

// Finished work is committed even if BeforeRound prevents the next round.
func TestCompact_BeforeRoundStopsStep(t *testing.T) {
	errTimeLimit := errors.New("time limit reached")
	for _, unclaimed := range []bool{false, true} {
		f := newFixture(t, fixtureOptions{})
		f.createWithFiles(6)
		roundsStarted := 0
		f.maintainer.BeforeRound = func() error {
			if roundsStarted++; roundsStarted > 1 {
				return errTimeLimit
			}
			return nil
		}
		opts := CompactOptions{Plan: planner.Options{MinInputFiles: 2, MaxGroupBytes: 1, RewriteAll: true}, MaxHold: time.Nanosecond, Unclaimed: unclaimed}

		rep, err := f.maintainer.Compact(t.Context(), f.load(), opts)
		require.ErrorIs(t, err, errTimeLimit)
		require.Len(t, rep.Rounds, 1)
		require.Equal(t, 5, rep.GroupsLeft)
		require.Equal(t, rep.Before.Bytes-rep.Rewritten.BytesIn, rep.BytesLeft)

		var text strings.Builder
		require.NoError(t, report.Write(&text, result.Run{Tables: []result.Table{{Steps: []result.Step{rep}}, {Status: outcome.Deferred, Reason: "no time"}}}, report.TextOptions{}))
		require.Regexp(t, `Left for the next run: 5 files \(.*\) in 5 groups to compact, 1 table not reached`, text.String())
	}
}

// If the machine is suspended for a day, its output files may have been deleted as orphans, so they
// must not be committed.
func TestCompact_DiscardsOutputsOlderThanOrphanAge(t *testing.T) {
	for _, unclaimed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{beforeWrite: func(rows arrow.RecordBatch) arrow.RecordBatch {
				<-time.After(MinOrphanAge + time.Second)
				return rows
			}})
			f.createWithFiles(6)

			rep, err := f.compact(CompactOptions{Plan: planner.Options{SortBy: "id"}, Unclaimed: unclaimed})
			require.ErrorIs(t, err, outcome.ErrSkipped, "%+v", rep)
			require.Len(t, tabletest.Files(t, f.load()), 6)
			require.Subset(t, f.reachableFiles(), f.files(), "no orphan files remain")
		})
	}
}

// With RewriteAll, every new plan selects all files again.
func TestUnclaimed_EndsWithoutRoundLimit(t *testing.T) {
	testenv.SkipIfShort(t)
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(2)

	rewriter, rounds := &conflictingRewriter{Rewriter: f.maintainer.Rewriter}, 0
	f.maintainer.Rewriter = rewriter
	f.maintainer.BeforeRound = func() error {
		rounds++
		require.LessOrEqual(t, rounds, 2*maxTotalDiscardedRounds)
		rewriter.failures = rounds % 2
		return nil
	}

	_, err := f.compact(CompactOptions{Unclaimed: true, MaxHold: time.Nanosecond, Plan: planner.Options{RewriteAll: true, MaxGroupBytes: 1}})
	require.ErrorIs(t, err, outcome.ErrPartial)
}

// temporaryFileRewriter opens a temporary file for each rewrite, as a sort does.
type temporaryFileRewriter struct {
	Rewriter

	dir    string
	opened []*os.File
}

func (r *temporaryFileRewriter) Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]engine.Result, error) {
	file, err := os.CreateTemp(r.dir, "")
	if err != nil {
		return nil, err
	}
	files.KeepUntilClose(file)
	r.opened = append(r.opened, file)
	return r.Rewriter.Rewrite(ctx, tbl, files, groups)
}

func TestUnclaimed_ReleasesTemporaryFileAfterRound(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(2)
	rewriter := &temporaryFileRewriter{Rewriter: f.maintainer.Rewriter, dir: t.TempDir()}
	f.maintainer.Rewriter = rewriter

	_, err := f.maintainer.Compact(t.Context(), f.load(), CompactOptions{Unclaimed: true, Plan: planner.Options{SortBy: "id desc", MinInputFiles: 2}})
	require.NoError(t, err)
	require.Len(t, rewriter.opened, 1)
	require.ErrorIs(t, rewriter.opened[0].Close(), os.ErrClosed)
}
