package maintenance

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/scalar"
	"compactor/internal/tableio"
	"compactor/internal/testing/tabletest"
)

func (f *fixture) rewriteManifests(o ManifestsOptions) (result.Step, error) {
	f.t.Helper()
	tbl, err := f.cat.LoadTable(context.Background(), f.ident)
	if err != nil {
		return result.Step{}, err
	}
	return f.maintainer.RewriteManifests(context.Background(), tbl, o)
}

// createWithSnapshots creates a table with n snapshots, each adding one small manifest, and returns
// its rows.
func (f *fixture) createWithSnapshots(n int) []string {
	f.t.Helper()
	direct := f.openCatalog(nil)
	tabletest.Create(direct.Context(context.Background()), f.t, direct.Client(), f.ident, tabletest.Schema())
	return tabletest.Rows(f.t, tabletest.AppendFiles(f.t, f.load(), n, 3))
}

func TestRewriteManifests_ConflictAfterRetryTimeout(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.maintainer.CommitRetryTimeout = time.Nanosecond
	f.createWithSnapshots(4)
	files := f.files()
	f.cat.beforeCommit = func() { tabletest.Append(t, f.load(), `[{"id":999,"s":"foreign"}]`) }

	rep, err := f.rewriteManifests(ManifestsOptions{})
	require.ErrorIs(t, err, outcome.ErrConflict)
	require.Equal(t, outcome.Conflict, rep.Status)
	require.Len(t, f.files(), len(files)+3, "only the other writer's data file, manifest and manifest list are new")
	require.Len(t, tabletest.Rows(t, f.load()), 13)
}

// After a lost response, the manifest rewrite's commit must not be confused with a compaction
// commit of the same run.
func TestRewriteManifests_LostResponse(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	direct := f.openCatalog(nil)
	tabletest.Create(direct.Context(context.Background()), t, direct.Client(), f.ident, tabletest.Schema())
	tabletest.AppendFiles(t, f.load(), 3, 3)
	_, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(t, err)

	tabletest.AppendFiles(t, f.load(), 3, 3)
	lost := &catalog.CommitError{Outcome: catalog.Unknown, Status: http.StatusGatewayTimeout, Sent: true, Err: fmt.Errorf("gateway")}
	f.cat.replaceCommitErr = func(error) error { return lost }

	rep, err := f.rewriteManifests(ManifestsOptions{})
	require.NoError(t, err)
	require.True(t, rep.Rounds[0].ConfirmedByReload)
	require.Equal(t, f.load().CurrentSnapshot().SnapshotID, *rep.SnapshotAfter)
	require.Equal(t, roundManifests, f.load().CurrentSnapshot().Summary.Properties[SummaryRound])
}

// Missing or duplicate entries prevent the commit.
func TestRewriteManifests_VerifiesEntries(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithSnapshots(4)
	ctx, tbl := context.Background(), f.load()

	plan, err := planManifests(ctx, tbl, ManifestsOptions{TargetSize: DefaultManifestSize}, nil)
	require.NoError(t, err)
	r, err := newManifestRewrite(ctx, tbl, tableio.New(), ManifestsOptions{TargetSize: DefaultManifestSize, Memory: 1 << 30})
	require.NoError(t, err)
	require.NoError(t, r.rewrite(ctx, plan))
	require.NoError(t, r.verify(ctx, tbl))

	complete := r.written
	r.written = nil
	require.ErrorIs(t, r.verify(ctx, tbl), outcome.ErrIntegrity, "a manifest is missing")

	r.written = slices.Concat(complete, complete)
	require.ErrorIs(t, r.verify(ctx, tbl), outcome.ErrIntegrity, "a manifest is duplicated")
}

func TestCompareValues_Ordering(t *testing.T) {
	t.Parallel()
	for _, list := range [][]any{
		{nil, int32(-1), int32(2), int32(10)}, {nil, int64(-5), int64(7)}, {nil, "a", "b"},
		{nil, iceberg.Date(1), iceberg.Date(20)}, {nil, iceberg.Timestamp(3), iceberg.Timestamp(200)}, {nil, false, true},
	} {
		for i := range list {
			for j := range list {
				require.Equal(t, i < j, scalar.CompareValues(list[i], list[j]) < 0, "%v %v", list[i], list[j])
				require.Equal(t, i == j, scalar.CompareValues(list[i], list[j]) == 0, "%v %v", list[i], list[j])
			}
		}
	}
}

// Deletion vectors and row IDs are preserved.
func TestRewriteManifests_FormatV3(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	direct := f.openCatalog(nil)
	tabletest.Create(direct.Context(context.Background()), t, direct.Client(), f.ident, tabletest.Schema(),
		icebergcatalog.WithProperties(iceberg.Properties{table.PropertyFormatVersion: "3"}))
	tbl := tabletest.AppendFiles(t, f.load(), 5, 3)
	for i := range 4 {
		tbl = tabletest.DeleteWhere(t, tbl, iceberg.EqualTo(iceberg.Reference("id"), int64(3*i)))
	}
	rows, before := tabletest.Rows(t, tbl), checksumOf(t, tbl)
	require.Len(t, rows, 11)
	require.Equal(t, int64(9), before.n)

	rep, err := f.rewriteManifests(ManifestsOptions{})
	require.NoError(t, err)
	require.Len(t, rep.Manifests.Groups, 2)
	require.Equal(t, 2, rep.Manifests.After)
	require.Equal(t, before, checksumOf(t, f.load()))
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	tbl = tabletest.Append(t, f.load(), tabletest.SequentialRows(100, 3))
	require.Len(t, tabletest.Rows(t, tbl), 14)
}

func checksumOf(t *testing.T, tbl *table.Table) entryChecksum {
	t.Helper()
	fio, err := tbl.FS(context.Background())
	require.NoError(t, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(fio)
	require.NoError(t, err)

	var d entryChecksum
	for _, m := range manifests {
		for e, err := range m.Entries(fio, true) {
			require.NoError(t, err)
			d.add(manifest.NewSpecs(tbl.Metadata()), e)
		}
	}
	return d
}

// A filter skips manifests in which no file can match. Delete files are matched by partition only.
func TestRewriteManifests_Where(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createPartitioned(2)
	for i := range 8 {
		tabletest.Append(t, f.load(), fmt.Sprintf(`[{"id":%d,"p":%q},{"id":%d,"p":%[2]q}]`, 2*i, []string{"a", "b"}[i%2], 2*i+1))
	}
	for i := range 8 {
		tabletest.DeleteWhere(t, f.load(), iceberg.EqualTo(iceberg.Reference("id"), int64(2*i)))
	}
	rows := tabletest.Rows(t, f.load())
	_, err := f.rewriteManifests(ManifestsOptions{Where: "nope = 1"})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.ErrorContains(t, err, "no column nope")

	for _, c := range []struct {
		where  string
		merged []int
	}{{"id > 100", nil}, {"id in (1, 5)", []int{4}}, {"p = 'a'", []int{4}}, {"p = 'a'", nil}, {"", []int{5, 5}}} {
		rep, err := f.rewriteManifests(ManifestsOptions{Where: c.where})
		require.NoError(t, err)
		var merged []int
		for _, g := range rep.Manifests.Groups {
			merged = append(merged, len(g.Manifests))
		}
		require.Equal(t, c.merged, merged, "%q: %s", c.where, rep.Reason)
		require.Equal(t, rows, tabletest.Rows(t, f.load()))
	}
}
