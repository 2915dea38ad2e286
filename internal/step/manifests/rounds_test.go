package manifests_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/step/manifests"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// createWithManifests creates a table with n manifests of one file each. The files do not exist.
func createWithManifests(f *steptest.Fixture, n int) {
	f.CreateWithSnapshots(1)
	t, tbl := f.T, f.Load()
	c, err := manifest.Begin(t.Context(), tbl, tableio.New())
	require.NoError(t, err)
	w, err := c.Writer(0, iceberg.ManifestContentData, 1)
	require.NoError(t, err)
	for i := range n {
		path := fmt.Sprintf("%s/data/%d.parquet", tbl.Location(), i)
		b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentData, path, iceberg.ParquetFile, nil, nil, nil, 7, 100)
		require.NoError(t, err)
		require.NoError(t, w.Add(b.Build(), nil))
	}
	manifests, err := w.Close()
	require.NoError(t, err)

	staged, err := c.Stage(t.Context(), time.Now(), manifests, iceberg.Properties{})
	require.NoError(t, err)
	direct := f.OpenCatalog(nil)
	_, _, err = direct.Client().CommitTable(storetest.Context(t.Context(), direct.Store()), f.Ident, staged.Requirements, staged.Updates)
	require.NoError(t, err)
}

func TestRewriteManifests_SeveralRoundsAndBatches(t *testing.T) {
	testenv.SkipIfShort(t)
	const n = 200
	f := steptest.New(t, steptest.Options{})
	createWithManifests(f, n)
	before := manifests.ChecksumOf(t, f.Load())
	f.Commit.MaxHold = time.Nanosecond
	o := steptest.Tuned(maintenance.ManifestsOptions{}, func(o *manifests.Options) { o.Memory = 64 << 10 })

	rep, err := f.Apply(o)
	require.NoError(t, err)
	require.Greater(t, len(rep.Rounds), 1)
	require.Len(t, rep.Rounds, f.Claim.Acquired())
	require.Equal(t, &result.Manifests{Before: n, After: 1, Rewritten: n, Created: 1, Entries: n, Groups: rep.Manifests.Groups}, rep.Manifests)
	require.Equal(t, before, manifests.ChecksumOf(t, f.Load()))
	require.NotEqual(t, result.StepManifests, f.Load().CurrentSnapshot().Summary.Properties[history.KeyRound])

	rep, err = f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
}

func TestRewriteManifests_KeepsOrderAcrossBatches(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	createWithManifests(f, 30)
	paths := func() (out []string) {
		tbl := f.Load()
		files, err := manifest.LiveDataFiles(t.Context(), tbl, tbl.CurrentSnapshot())
		require.NoError(t, err)
		for _, file := range files {
			out = append(out, file.FilePath())
		}
		return out
	}
	before := paths()

	rep, err := f.Apply(steptest.Tuned(maintenance.ManifestsOptions{}, func(o *manifests.Options) { o.Memory = 1 << 10 }))
	require.NoError(t, err)
	require.Equal(t, 1, rep.Manifests.After)
	require.Equal(t, before, paths())
}
