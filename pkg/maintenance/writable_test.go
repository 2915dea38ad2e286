package maintenance

import (
	"context"
	"errors"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/tabletest"
)

func TestCheckWriteLocations(t *testing.T) {
	check := func(location string, props iceberg.Properties) error {
		meta, err := table.NewMetadata(tabletest.Schema(), iceberg.UnpartitionedSpec, table.UnsortedSortOrder, location, props)
		require.NoError(t, err)
		return checkWriteLocations(table.New(table.Identifier{"n", "t"}, meta, location+"/metadata/v1.metadata.json", nil, nil))
	}

	for _, location := range []string{
		"s3://b/n/t", "s3://b/n/t/", "S3://b/n/t", "s3a://b/env=a/t+1", "s3://b/n/a%20b", "s3://b/n.db/it's(1)", "file:///w/n/t", "/w/n/t",
		"abfss://c@a.dfs.core.windows.net/t",
	} {
		require.NoError(t, check(location, nil), location)
		require.NoError(t, check(location, iceberg.Properties{table.ObjectStoreEnabledKey: "true"}), location)
	}

	for _, location := range []string{"s3://b//n/t", "s3://b/n/a b", "s3://b/n/t#1", "s3://b/n/t?1", "s3://b/n/ä", "file:///w/a b"} {
		err := check(location, nil)
		require.ErrorIs(t, err, outcome.ErrSkipped, location)
		require.NoError(t, check(location, iceberg.Properties{table.WriteDataPathKey: "s3://b/data/t/", table.WriteMetadataPathKey: "s3://b/meta/t"}),
			"%s: setting the suggested properties fixes the error", location)
	}

	require.ErrorIs(t, check("s3://b/n/%zz", nil), outcome.ErrSkipped, "iceberg-go cannot parse the location")
	require.ErrorContains(t, check("s3://b/n/t", iceberg.Properties{table.WriteDataPathKey: "s3://b/d d"}), table.WriteDataPathKey)
	require.ErrorContains(t, check("s3://b/n/t", iceberg.Properties{table.WriteMetadataPathKey: "s3://b/d d"}), table.WriteMetadataPathKey)
}

// A table whose commits are certain to fail is skipped before any work is done.
func TestSteps_SkipUncommittableTable(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithSnapshots(6)
	before := f.allFiles()
	f.cat.afterLoad = func(tbl *table.Table) *table.Table {
		return table.New(tbl.Identifier(), tbl.Metadata(), tbl.Location()+"/metadata/first.metadata.json", tbl.FS, nil)
	}
	loaded, err := f.cat.LoadTable(t.Context(), f.ident)
	require.NoError(t, err)

	for name, run := range map[string]func() (result.Step, error){
		result.StepCompact: func() (result.Step, error) { return f.maintainer.Compact(t.Context(), loaded, CompactOptions{}) },
		result.StepManifests: func() (result.Step, error) {
			return f.maintainer.RewriteManifests(t.Context(), loaded, ManifestsOptions{})
		},
		result.StepStatistics: func() (result.Step, error) { return f.maintainer.Statistics(t.Context(), loaded, StatisticsOptions{}) },
		result.StepExpire: func() (result.Step, error) {
			return f.maintainer.Expire(t.Context(), loaded, ExpireOptions{RetainLast: 1})
		},
	} {
		rep, err := run()
		require.ErrorIs(t, err, outcome.ErrSkipped, name)
		require.Contains(t, rep.Reason, "first.metadata.json", name)
	}

	require.Zero(t, f.claim.acquired)
	require.Equal(t, before, f.allFiles())
}

type nonAtomicCatalog struct{ Catalog }

func (nonAtomicCatalog) CheckAtomicCommits(context.Context, table.Identifier) error {
	return errors.ErrUnsupported
}

func TestCompact_FailsBeforeWorkWithoutAtomicCommits(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithSnapshots(6)
	before := f.allFiles()
	loaded, err := f.cat.LoadTable(t.Context(), f.ident)
	require.NoError(t, err)
	f.maintainer.Catalog = nonAtomicCatalog{f.cat}

	_, err = f.maintainer.Compact(t.Context(), loaded, CompactOptions{})
	require.ErrorIs(t, err, errors.ErrUnsupported)
	require.NotErrorIs(t, err, outcome.ErrSkipped)
	require.Zero(t, f.claim.acquired)
	require.Equal(t, before, f.allFiles())
}

func TestSteps_SkipLocationThatNeedsEscaping(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithSnapshots(6)
	f.commitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: f.load().Location() + "/d d"}))
	before, rows := f.allFiles(), tabletest.Rows(t, f.load())

	for _, dry := range []bool{true, false} {
		rep, err := f.compact(CompactOptions{DryRun: dry})
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.Equal(t, outcome.Skipped, rep.Status)
		require.Contains(t, rep.Reason, "d%20d")

		rep, err = f.rewriteManifests(ManifestsOptions{DryRun: dry})
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.Equal(t, outcome.Skipped, rep.Status)
	}

	require.Equal(t, before, f.allFiles())
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}
