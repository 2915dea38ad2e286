package compact_test

import (
	"context"
	"os"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/step/compact"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// contendedClaimer lets another writer change the table before each acquisition of the claim.
type contendedClaimer struct {
	*steptest.Claimer

	beforeAcquire func(n int) error // n is the number of the acquisition, starting at 1
	n             int
}

func (c *contendedClaimer) Acquire(ctx context.Context, req commit.ClaimRequest) (commit.Claim, error) {
	c.n++
	if err := c.beforeAcquire(c.n); err != nil {
		return nil, err
	}
	return c.Claimer.Acquire(ctx, req)
}

// Another writer changes the table between an unclaimed rewrite and its commit.
func TestUnclaimed_ConcurrentChanges(t *testing.T) {
	const before = 6 * 3 // rows
	byID := func(id int64) iceberg.BooleanExpression { return iceberg.EqualTo(iceberg.Reference("id"), id) }
	for name, c := range map[string]struct {
		opts   maintenance.CompactOptions
		change func(f *steptest.Fixture, n int) error
		err    error
		rows   int
		claims int
		files  int // data files after the step
	}{
		"no change": {change: func(*steptest.Fixture, int) error { return nil }, rows: before, claims: 1, files: 1},
		"an append": {change: func(f *steptest.Fixture, _ int) error {
			tabletest.Append(f.T, f.Load(), `[{"id":99}]`)
			return nil
		}, rows: before + 1, claims: 1, files: 2},
		"a row is deleted": {change: func(f *steptest.Fixture, _ int) error {
			tabletest.DeleteWhere(f.T, f.Load(), byID(1))
			return nil
		}, rows: before - 1, claims: 1, files: 1},
		"a row is deleted during a sort": {opts: maintenance.CompactOptions{SortBy: "id desc", MinInputFiles: 2}, change: func(f *steptest.Fixture, _ int) error {
			tabletest.DeleteWhere(f.T, f.Load(), byID(1))
			return nil
		}, rows: before - 1, claims: 1, files: 1},
		"a file is replaced": {change: func(f *steptest.Fixture, n int) error {
			if n == 1 {
				tbl := f.Load()
				tx := tbl.NewTransaction()
				added := []iceberg.DataFile{tabletest.WriteFile(f.T, tbl, tabletest.SequentialRows(50, 3))}
				require.NoError(f.T, tx.ReplaceDataFilesWithDataFiles(f.T.Context(), steptest.CurrentFiles(f.T, tbl)[:1], added, nil))
				_, err := tx.Commit(f.T.Context())
				return err
			}
			return nil
		}, rows: before, claims: 2, files: 2},
		"another compaction": {change: func(f *steptest.Fixture, _ int) error {
			other := f.OtherProcess()
			_, err := other.Apply(maintenance.CompactOptions{})
			return err
		}, rows: before, claims: 1, files: 1},
		"the planned snapshot expires": {change: func(f *steptest.Fixture, _ int) error {
			tabletest.Append(f.T, f.Load(), `[{"id":99}]`)
			other := f.OtherProcess()
			_, err := other.Apply(maintenance.ExpireOptions{})
			return err
		}, rows: before + 1, claims: 1, files: 2},
		"the claim is not granted": {change: func(*steptest.Fixture, int) error { return outcome.ErrClaimHeld }, err: outcome.ErrClaimHeld, rows: before, claims: 1, files: 6},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			f.CreateWithFiles(6)
			claims := &contendedClaimer{Claimer: f.Claim, beforeAcquire: func(n int) error { return c.change(f, n) }}
			f.Commit.Claimer = claims
			c.opts.ClaimScope = "commit"

			rep, err := f.Apply(c.opts)
			require.ErrorIs(t, err, c.err, "%+v", rep)
			require.Len(t, tabletest.Rows(t, f.Load()), c.rows)
			require.Len(t, tabletest.Files(t, f.Load()), c.files)
			require.Equal(t, c.claims, claims.n)
			require.Subset(t, f.ReachableFiles(), f.Files(), "no orphan files remain")
		})
	}
}

// temporaryFileRewriter opens a temporary file for each rewrite, as a sort does.
type temporaryFileRewriter struct {
	compact.Rewriter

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
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	rewriter := &temporaryFileRewriter{dir: t.TempDir()}
	f.WrapRewriter = func(r compact.Rewriter) compact.Rewriter {
		rewriter.Rewriter = r
		return rewriter
	}

	_, err := f.Apply(maintenance.CompactOptions{ClaimScope: "commit", SortBy: "id desc", MinInputFiles: 2})
	require.NoError(t, err)
	require.Len(t, rewriter.opened, 1)
	require.ErrorIs(t, rewriter.opened[0].Close(), os.ErrClosed)
}
