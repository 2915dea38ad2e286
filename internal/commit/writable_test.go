package commit_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/commit"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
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

// serverCatalog poses as a catalog whose server writes the metadata files.
type serverCatalog struct{ commit.Catalog }

func (serverCatalog) IsMetastore() bool { return false }

// A rewrite under other field IDs than those of the stored files would lose the values of those columns.
func TestCheckWritable_ComparesServedSchema(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	stored := f.CreateTable(f.Ident)
	raw, err := json.Marshal(stored.Metadata())
	require.NoError(t, err)
	renumbered, err := table.ParseMetadataString(strings.NewReplacer(`"id":2,`, `"id":3,`, `"last-column-id":2`, `"last-column-id":3`).Replace(string(raw)))
	require.NoError(t, err)
	f.Commit.Catalog = serverCatalog{f.Catalog}

	for name, test := range map[string]struct {
		served  table.Metadata
		readErr error
		want    error
	}{
		"same field IDs":  {stored.Metadata(), nil, nil},
		"other field IDs": {renumbered, nil, outcome.ErrSkipped},
		"storage outage":  {renumbered, storetest.ErrInjected, storetest.ErrInjected},
	} {
		var isLoaded atomic.Bool
		loaded, err := f.OpenCatalog(storetest.New(func(c storetest.Call) (fault storetest.Fault) {
			if isLoaded.Load() && c.Op == storetest.Open && c.Path == stored.MetadataLocation() {
				fault.Err = test.readErr
			}
			return fault
		}).Wrap).LoadTable(t.Context(), f.Ident)
		require.NoError(t, err)
		isLoaded.Store(true)

		tbl := table.New(f.Ident, test.served, loaded.MetadataLocation(), loaded.FS, nil)
		require.ErrorIs(t, commit.Begin(f.Commit, "test", tbl).CheckWritable(t.Context(), tbl), test.want, name)
	}
}
