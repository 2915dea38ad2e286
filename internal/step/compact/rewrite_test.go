package compact_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/step/compact"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// overtakenRewriter lets another writer commit during every rewrite.
type overtakenRewriter struct {
	compact.Rewriter

	write func()
}

func (r overtakenRewriter) Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]engine.Result, error) {
	r.write()
	return r.Rewriter.Rewrite(ctx, tbl, files, groups)
}

// A copy-on-write writer deletes a row during every rewrite. With claim scope work, it causes a commit conflict.
func TestRequeue_WriterCannotStarveOtherFiles(t *testing.T) {
	testenv.Integration(t)
	const rowsPerFile = 10
	for name, test := range map[string]struct {
		files      int
		touched    []int // The files that the writer changes in turn.
		maxRounds  int
		isLate     bool // The time limit ends during the first round.
		wantRounds int
		wantFiles  int
	}{
		"one file":                       {files: 12, touched: []int{3}, wantRounds: 2, wantFiles: 2},
		"a limit of one round":           {files: 12, touched: []int{3}, maxRounds: 1, wantRounds: 2, wantFiles: 2},
		"a time limit":                   {files: 6, touched: []int{3}, isLate: true, wantRounds: 2, wantFiles: 2},
		"fewer than the minimum remain":  {files: 5, touched: []int{0}, wantRounds: 2, wantFiles: 2},
		"another file during each round": {files: 16, touched: []int{0, 1, 2, 3}, wantRounds: 5, wantFiles: 4 + 3},
	} {
		for _, scope := range []string{"work", "commit"} {
			t.Run(name+", "+scope, func(t *testing.T) {
				f := steptest.New(t, steptest.Options{})
				f.Commit.MaxRounds = test.maxRounds
				inputs := tabletest.Files(t, tabletest.AppendFiles(t, f.CreateTable(f.Ident), test.files, rowsPerFile))

				var rows []string
				writes := 0
				f.Commit.BeforeRound = func() error {
					if test.isLate && writes > 0 {
						return context.DeadlineExceeded
					}
					return nil
				}
				f.WrapRewriter = func(r compact.Rewriter) compact.Rewriter {
					return overtakenRewriter{r, func() {
						id := test.touched[writes%len(test.touched)]*rowsPerFile + writes
						writes++
						tbl, err := f.Load().Delete(t.Context(), iceberg.EqualTo(iceberg.Reference("id"), int64(id)), nil)
						require.NoError(t, err)
						rows = tabletest.Rows(t, tbl)
					}}
				}

				rep, err := f.Apply(maintenance.CompactOptions{ClaimScope: scope, MinInputFiles: 5})
				require.NoError(t, err)
				require.Equal(t, outcome.Done, rep.Status)
				require.Len(t, rep.Rounds, test.wantRounds)

				after := tabletest.Files(t, f.Load())
				require.Len(t, after, test.wantFiles)
				require.False(t, slices.ContainsFunc(after, func(path string) bool { return slices.Contains(inputs, path) }))
				require.Equal(t, rows, tabletest.Rows(t, f.Load()))
				require.Subset(t, f.ReachableFiles(), f.Files(), "no orphan files remain")
			})
		}
	}
}

// slowRebaser takes a minute to apply new deletes to the outputs.
type slowRebaser struct{ compact.Rewriter }

func (r slowRebaser) Rebase(ctx context.Context, tbl *table.Table, files *tableio.Files, head *planner.Plan, checked engine.CheckResult, results []engine.Result) (engine.CheckResult, error) { //nolint:revive // The interface has these parameters.
	checked, err := r.Rewriter.Rebase(ctx, tbl, files, head, checked, results)
	if slices.ContainsFunc(results, func(r engine.Result) bool { return r.Err == nil && len(r.Deletes) > 0 }) {
		<-time.After(time.Minute) // On the fake clock.
	}
	return checked, err
}

// A merge-on-read writer deletes a row of one file whenever the claim is free.
func TestRequeue_RebaseDoesNotChaseDeletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		tabletest.AppendFiles(t, f.CreateTable(f.Ident), 4, 20)
		f.Commit.MaxHold = 2 * time.Second
		f.Claim.SetContended(true)
		f.WrapRewriter = func(r compact.Rewriter) compact.Rewriter { return slowRebaser{r} }

		var rows []string
		f.Commit.Claimer = steptest.HookedClaimer{Claimer: f.Claim, Before: func() {
			rows = tabletest.Rows(t, tabletest.DeleteWhere(t, f.Load(), iceberg.EqualTo(iceberg.Reference("id"), int64(f.Claim.Acquired()))))
		}}

		rep, err := f.Apply(maintenance.CompactOptions{ClaimScope: "commit", MinInputFiles: 4})
		require.NoError(t, err)
		for _, round := range rep.Rounds {
			require.LessOrEqual(t, time.Duration(round.LongestHold), f.Commit.MaxHold, "by the fake clock")
		}
		require.Len(t, tabletest.Files(t, f.Load()), 2)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	})
}
