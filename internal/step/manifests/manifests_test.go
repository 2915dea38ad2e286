package manifests_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/step/manifests"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestRewriteManifests_ConflictAfterRetryTimeout(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.Commit.RetryTimeout = time.Nanosecond
	f.CreateWithSnapshots(4)
	files := f.Files()
	f.Catalog.BeforeCommit = func() { tabletest.Append(t, f.Load(), `[{"id":999,"s":"foreign"}]`) }

	rep, err := f.Apply(maintenance.ManifestsOptions{})
	require.ErrorIs(t, err, outcome.ErrConflict)
	require.Equal(t, outcome.Conflict, rep.Status)
	require.Len(t, f.Files(), len(files)+3, "only the other writer's data file, manifest and manifest list are new")
	require.Len(t, tabletest.Rows(t, f.Load()), 13)
}

// After a lost response, the manifest rewrite's commit must not be confused with a compaction
// commit of the same run.
func TestRewriteManifests_LostResponse(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	direct := f.OpenCatalog(nil)
	tabletest.Create(storetest.Context(context.Background(), direct.Store()), t, direct.Client(), f.Ident, tabletest.Schema())
	tabletest.AppendFiles(t, f.Load(), 3, 3)
	_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)

	tabletest.AppendFiles(t, f.Load(), 3, 3)
	lost := &catalog.CommitError{Outcome: catalog.Unknown, Status: http.StatusGatewayTimeout, Sent: true, Err: fmt.Errorf("gateway")}
	f.Catalog.ReplaceCommitErr = func(error) error { return lost }

	rep, err := f.Apply(maintenance.ManifestsOptions{})
	require.NoError(t, err)
	require.True(t, rep.Rounds[0].ConfirmedByReload)
	require.Equal(t, f.Load().CurrentSnapshot().SnapshotID, *rep.SnapshotAfter)
	require.Equal(t, result.StepManifests, f.Load().CurrentSnapshot().Summary.Properties[history.KeyRound])
}

// Deletion vectors and row IDs are preserved.
func TestRewriteManifests_FormatV3(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	direct := f.OpenCatalog(nil)
	tabletest.Create(storetest.Context(context.Background(), direct.Store()), t, direct.Client(), f.Ident, tabletest.Schema(),
		icebergcatalog.WithProperties(iceberg.Properties{table.PropertyFormatVersion: "3"}))
	tbl := tabletest.AppendFiles(t, f.Load(), 5, 3)
	for i := range 4 {
		tbl = tabletest.DeleteWhere(t, tbl, iceberg.EqualTo(iceberg.Reference("id"), int64(3*i)))
	}
	rows, before := tabletest.Rows(t, tbl), manifests.ChecksumOf(t, tbl)
	require.Len(t, rows, 11)
	require.Equal(t, int64(9), before.Entries())

	rep, err := f.Apply(maintenance.ManifestsOptions{})
	require.NoError(t, err)
	require.Len(t, rep.Manifests.Groups, 2)
	require.Equal(t, 2, rep.Manifests.After)
	require.Equal(t, before, manifests.ChecksumOf(t, f.Load()))
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))

	tbl = tabletest.Append(t, f.Load(), tabletest.SequentialRows(100, 3))
	require.Len(t, tabletest.Rows(t, tbl), 14)
}

// A filter skips manifests in which no file can match. Delete files are matched by partition only.
func TestRewriteManifests_Where(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreatePartitioned(2)
	for i := range 8 {
		tabletest.Append(t, f.Load(), fmt.Sprintf(`[{"id":%d,"p":%q},{"id":%d,"p":%[2]q}]`, 2*i, []string{"a", "b"}[i%2], 2*i+1))
	}
	for i := range 8 {
		tabletest.DeleteWhere(t, f.Load(), iceberg.EqualTo(iceberg.Reference("id"), int64(2*i)))
	}
	rows := tabletest.Rows(t, f.Load())
	_, err := f.Apply(maintenance.ManifestsOptions{Where: "nope = 1"})
	require.ErrorIs(t, err, outcome.ErrUsage)
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"compactor.manifests.where": "nope = 1"}))
	_, err = f.Apply(maintenance.ManifestsOptions{})
	f.CommitUpdates(table.NewRemovePropertiesUpdate([]string{"compactor.manifests.where"}))
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.ErrorContains(t, err, "no column nope")

	for _, c := range []struct {
		where  string
		merged []int
	}{{"id > 100", nil}, {"id in (1, 5)", []int{4}}, {"p = 'a'", []int{4}}, {"p = 'a'", nil}, {"", []int{5, 5}}} {
		rep, err := f.Apply(maintenance.ManifestsOptions{Where: c.where})
		require.NoError(t, err)
		var merged []int
		for _, g := range rep.Manifests.Groups {
			merged = append(merged, len(g.Manifests))
		}
		require.Equal(t, c.merged, merged, "%q: %s", c.where, rep.Reason)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	}
}

func TestRewriteManifests_LeavesLargeManifestAlone(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tabletest.AppendFiles(t, tabletest.AppendFilesInOneCommit(t, f.CreateTable(f.Ident), 20, 1), 3, 1)

	rep, err := f.Apply(maintenance.ManifestsOptions{})
	require.NoError(t, err)
	require.Equal(t, []int{4, 3, 2}, []int{rep.Manifests.Before, rep.Manifests.Rewritten, rep.Manifests.After})

	// The large manifest is merged once the others have half as many entries.
	tabletest.AppendFiles(t, f.Load(), 4, 1)
	rep, err = f.Apply(maintenance.ManifestsOptions{})
	require.NoError(t, err)
	require.Equal(t, 1, rep.Manifests.After)
}
