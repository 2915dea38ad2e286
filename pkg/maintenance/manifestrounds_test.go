package maintenance

import (
	"fmt"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/tableio"
	"compactor/internal/testing/testenv"
)

// createWithManifests creates a table with n manifests of one file each. The files do not exist.
func (f *fixture) createWithManifests(n int) {
	f.createWithSnapshots(1)
	t, tbl := f.t, f.load()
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
	direct := f.openCatalog(nil)
	_, _, err = direct.Client().CommitTable(direct.Context(t.Context()), f.ident, staged.Requirements, staged.Updates)
	require.NoError(t, err)
}

func TestRewriteManifests_SeveralRoundsAndBatches(t *testing.T) {
	testenv.SkipIfShort(t)
	const n = 200
	f := newFixture(t, fixtureOptions{})
	f.createWithManifests(n)
	before := checksumOf(t, f.load())
	o := ManifestsOptions{MaxHold: time.Nanosecond, Memory: 64 << 10}

	rep, err := f.rewriteManifests(o)
	require.NoError(t, err)
	require.Greater(t, len(rep.Rounds), 1)
	require.Len(t, rep.Rounds, f.claim.acquired)
	require.Equal(t, &result.Manifests{Before: n, After: 1, Rewritten: n, Created: 1, Entries: n, Groups: rep.Manifests.Groups}, rep.Manifests)
	require.Equal(t, before, checksumOf(t, f.load()))
	require.NotEqual(t, roundManifests, f.load().CurrentSnapshot().Summary.Properties[SummaryRound])

	rep, err = f.rewriteManifests(o)
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
}

func TestManifestPlan_TakesEarlierOutputsLast(t *testing.T) {
	manifests := []iceberg.ManifestFile{iceberg.NewManifestFile(2, "output", 5<<20, 0, 1).Build()}
	for i := range 200 {
		manifests = append(manifests, iceberg.NewManifestFile(2, fmt.Sprint("input", i), 8<<10, 0, 1).Build())
	}
	all := manifestPlan{groups: []manifestGroup{newManifestGroup(0, iceberg.ManifestContentData, manifests, DefaultManifestSize)}}

	round, rest := all.take(50*mergeCost(manifests[1]), map[string]int64{"output": 1})
	require.Equal(t, filePaths(manifests[1:51]), round.groups[0].Manifests)
	require.Contains(t, rest, "output")
}

func TestRewriteManifests_KeepsOrderAcrossBatches(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithManifests(30)
	paths := func() (out []string) {
		tbl := f.load()
		files, err := manifest.LiveDataFiles(t.Context(), tbl, tbl.CurrentSnapshot())
		require.NoError(t, err)
		for _, file := range files {
			out = append(out, file.FilePath())
		}
		return out
	}
	before := paths()

	rep, err := f.rewriteManifests(ManifestsOptions{Memory: 1 << 10})
	require.NoError(t, err)
	require.Equal(t, 1, rep.Manifests.After)
	require.Equal(t, before, paths())
}
