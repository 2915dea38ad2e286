package commit_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/report"
	"compactor/internal/report/layout"
	"compactor/internal/result"
	"compactor/internal/step/compact"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestCompact_MaxRounds(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(24)
	before := tabletest.Rows(t, tbl)
	size := tabletest.LargestFileSize(t, tbl)
	f.Commit.MaxHold, f.Commit.MaxRounds = time.Nanosecond, 2
	o := maintenance.CompactOptions{TargetFileSize: 4 * size, MaxGroupBytes: 7 * size, MinInputFiles: 2}

	rep, err := f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	require.Len(t, rep.Rounds, 2)
	require.Positive(t, rep.GroupsLeft)
	require.Equal(t, rep.Groups, rep.GroupsLeft+2)
	require.Equal(t, 2, f.Claim.Acquired())
	require.Equal(t, before, tabletest.Rows(t, f.Load()))
}

// conflictingRewriter fails every group with engine.ErrChanged in its first calls to Rebase.
type conflictingRewriter struct {
	compact.Rewriter

	failures int // number of calls left to fail
}

func (r *conflictingRewriter) Rebase(ctx context.Context, tbl *table.Table, files *tableio.Files, head *planner.Plan, checked engine.CheckResult, results []engine.Result) (engine.CheckResult, error) { //nolint:revive // The interface has these parameters.
	r.failures--
	if r.failures < 0 {
		return r.Rewriter.Rebase(ctx, tbl, files, head, checked, results)
	}

	for i := range results {
		results[i].Err = engine.ErrChanged
	}
	return engine.CheckResult{}, nil
}

// A group that another writer changed is rewritten again, a limited number of times.
func TestUnclaimed_RetriesAreBounded(t *testing.T) {
	for times, want := range map[int]error{2: nil, 100: outcome.ErrPartial} {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithFiles(6)
		f.WrapRewriter = func(r compact.Rewriter) compact.Rewriter { return &conflictingRewriter{r, times} }

		rep, err := f.Apply(maintenance.CompactOptions{ClaimScope: "commit"})
		require.ErrorIs(t, err, want, "%+v", rep)
		require.Equal(t, 3, f.Claim.Acquired())
		require.Subset(t, f.ReachableFiles(), f.Files(), "no orphan files remain")
	}
}

// Finished work is committed even if BeforeRound prevents the next round.
func TestCompact_BeforeRoundStopsStep(t *testing.T) {
	errTimeLimit := errors.New("time limit reached")
	for _, unclaimed := range []bool{false, true} {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithFiles(6)
		roundsStarted := 0
		f.Commit.BeforeRound = func() error {
			roundsStarted++
			if roundsStarted > 1 {
				return errTimeLimit
			}
			return nil
		}
		f.Commit.MaxHold = time.Nanosecond
		opts := steptest.Tuned(steptest.OneGroupPerFile(maintenance.CompactOptions{MinInputFiles: 2, RewriteAll: true}), func(o *compact.Options) { o.ClaimOnlyCommits = unclaimed })

		rep, err := f.Apply(opts)
		require.ErrorIs(t, err, errTimeLimit)
		require.Len(t, rep.Rounds, 1)
		require.Equal(t, 5, rep.GroupsLeft)
		require.Equal(t, rep.Before.Bytes-rep.Rewritten.BytesIn, rep.BytesLeft)

		text := report.FormatRun(result.Run{Tables: []result.Table{{Steps: []result.Step{rep}}, {Status: outcome.Deferred, Reason: "no time"}}}, layout.Options{})
		require.Regexp(t, `Left for the next run: 5 files \(.*\) in 5 groups to compact, 1 table not reached`, text)
	}
}

// Different kinds of failure spend one budget, and a commit restores it.
func TestRetryBudget_CountsAttemptsWithoutProgress(t *testing.T) {
	for maxAttempts, want := range map[int]outcome.Status{1: outcome.Partial, 2: outcome.Conflict, 3: outcome.Failed, 4: outcome.Done} {
		synctest.Test(t, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateWithFiles(2)
			f.Commit.MaxHold = time.Nanosecond
			f.Commit.MaxAttempts = maxAttempts

			// Each of the two groups loses its output, meets a conflict, and is throttled.
			rounds := 0
			var before []string
			f.Commit.BeforeRound = func() error {
				rounds++
				before = f.AllFiles()
				return nil
			}
			f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
				if rounds%2 == 1 {
					deleteNewDataFiles(f, before)
				}
			}}
			f.Catalog.BeforeCommit = func() {
				switch f.Catalog.Commits % 3 {
				case 1:
					tabletest.Append(t, f.Load(), tabletest.SequentialRows(100, 1))
				case 2:
					f.Catalog.NextCommitErr = tooManyRequests(0)
				}
			}

			rep, err := f.Apply(steptest.OneGroupPerFile(maintenance.CompactOptions{ClaimScope: "commit", RewriteAll: true}))
			require.Equal(t, want, rep.Status, "%d attempts: %v", maxAttempts, err)
		})
	}
}

// With RewriteAll, a new plan would select the files that the step has already written.
func TestUnclaimed_DiscardedRoundRepeatsNoWork(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)

	rewriter, rounds := &conflictingRewriter{}, 0
	f.WrapRewriter = func(r compact.Rewriter) compact.Rewriter {
		rewriter.Rewriter = r
		return rewriter
	}
	f.Commit.MaxHold = time.Nanosecond
	f.Commit.BeforeRound = func() error {
		rounds++
		rewriter.failures = 1 - rounds%2
		return nil
	}

	rep, err := f.Apply(steptest.OneGroupPerFile(maintenance.CompactOptions{ClaimScope: "commit", RewriteAll: true}))
	require.NoError(t, err)
	require.Equal(t, []int{3, 2}, []int{len(rep.Rounds), rep.Rewritten.FilesIn})
}
