package maintenance

import (
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// newOpenCountingFixture returns a fixture and the number of times that it opens each file with the suffix.
func newOpenCountingFixture(t *testing.T, suffix string) (*fixture, map[string]int) {
	t.Helper()
	opens := map[string]int{}
	return newFixture(t, fixtureOptions{wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Open && strings.HasSuffix(c.Path, suffix) {
			opens[c.Path]++
		}
		return storetest.Fault{}
	}).Wrap}), opens
}

func TestExpire_ReadsNoManifestOnceClaimed(t *testing.T) {
	f, opens := newOpenCountingFixture(t, ".avro")
	f.createExpirable(5)
	clear(opens)
	f.maintainer.Claimer = hookedClaimer{fakeClaim: f.claim, before: func() {
		require.NotEmpty(t, opens)
		clear(opens)
	}}

	rep, err := f.expire(ExpireOptions{CleanExpiredMetadata: true})
	require.NoError(t, err)
	require.Empty(t, opens)
	require.Equal(t, 4, rep.Expire.Files.ContentFiles)
	require.Equal(t, f.reachableFiles(), f.files())
}

func TestExpire_KeepsFileAddedAgainAfterPreflight(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	replaced := tabletest.Files(t, f.createWithFiles(3))
	_, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(t, err)
	f.cat.afterCommit = func() {
		tx := f.load().NewTransaction()
		require.NoError(t, tx.AddFiles(t.Context(), replaced[:1], nil, false))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
	}

	rep, err := f.expire(ExpireOptions{})
	require.NoError(t, err)
	require.Equal(t, 2, rep.Expire.Files.ContentFiles)
	require.Equal(t, f.reachableFiles(), f.files())
}

func TestPathFingerprints_SurviveAnyCorruptByte(t *testing.T) {
	fingerprints := func(path string, rows int64) [2]uint64 {
		b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, path, iceberg.ParquetFile, nil, nil, nil, rows, 1000)
		require.NoError(t, err)
		return pathFingerprints(b.Build())
	}

	const path = "s3://lake/events/data/a.parquet"
	want := fingerprints(path, 3)
	for i := range len(path) {
		got := fingerprints(path[:i]+"#"+path[i+1:], 4) // Entries of one Puffin file differ in their row counts.
		require.NotEqual(t, want[i%2], got[i%2])
		require.Equal(t, want[1-i%2], got[1-i%2])
	}
}
