package commit_test

import (
	"context"
	"errors"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/commit"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/pkg/maintenance"
)

// A table whose commits are certain to fail is skipped before any work is done.
func TestSteps_SkipUncommittableTable(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithSnapshots(6)
	before := f.AllFiles()
	f.Catalog.AfterLoad = func(tbl *table.Table) *table.Table {
		return table.New(tbl.Identifier(), tbl.Metadata(), tbl.Location()+"/metadata/first.metadata.json", tbl.FS, nil)
	}
	loaded, err := f.Catalog.LoadTable(t.Context(), f.Ident)
	require.NoError(t, err)

	for name, run := range map[string]func() (result.Step, error){
		result.StepCompact: func() (result.Step, error) { return f.From(loaded).Apply(maintenance.CompactOptions{}) },
		result.StepManifests: func() (result.Step, error) {
			return f.From(loaded).Apply(maintenance.ManifestsOptions{})
		},
		result.StepStatistics: func() (result.Step, error) { return f.From(loaded).Apply(maintenance.StatisticsOptions{}) },
		result.StepExpire: func() (result.Step, error) {
			return f.From(loaded).Apply(maintenance.ExpireOptions{RetainLast: 1})
		},
	} {
		rep, err := run()
		require.ErrorIs(t, err, outcome.ErrSkipped, name)
		require.Contains(t, rep.Reason, "first.metadata.json", name)
	}

	require.Zero(t, f.Claim.Acquired())
	require.Equal(t, before, f.AllFiles())
}

type nonAtomicCatalog struct{ commit.Catalog }

func (nonAtomicCatalog) CheckAtomicCommits(context.Context, table.Identifier) error {
	return errors.ErrUnsupported
}

func TestCompact_FailsBeforeWorkWithoutAtomicCommits(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithSnapshots(6)
	before := f.AllFiles()
	loaded, err := f.Catalog.LoadTable(t.Context(), f.Ident)
	require.NoError(t, err)
	f.Commit.Catalog = nonAtomicCatalog{f.Catalog}

	_, err = f.From(loaded).Apply(maintenance.CompactOptions{})
	require.ErrorIs(t, err, errors.ErrUnsupported)
	require.NotErrorIs(t, err, outcome.ErrSkipped)
	require.Zero(t, f.Claim.Acquired())
	require.Equal(t, before, f.AllFiles())
}
