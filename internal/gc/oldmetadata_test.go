package gc_test

import (
	"context"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog/rest"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestDeleteAfterCommit_KeepsMetadataOfDuplicateRegistration(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	props := steptest.WithProps(table.MetadataDeleteAfterCommitEnabledKey, "true", "write.metadata.previous-versions-max", "1")
	tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident, props), 2, 2)
	f.RegisterMetadata(table.Identifier{"ns", "alias"}, tbl.MetadataLocation())
	tabletest.AppendFiles(t, tbl, 1, 2)
	before := f.AllFiles()

	rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	f.RequireDeleted(before)
}

func TestDeleteAfterCommit_FollowsTableProperties(t *testing.T) {
	const enabled = table.MetadataDeleteAfterCommitEnabledKey
	for name, c := range map[string]struct {
		props   []string
		deleted int
	}{
		"enabled":     {props: []string{enabled, "true"}, deleted: 1},
		"default":     {},
		"gc disabled": {props: []string{enabled, "true", table.GCEnabledKey, "false"}},
		"Nessie":      {props: []string{enabled, "true", "nessie.commit.id", "2e1cfa82"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(append(c.props, "write.metadata.previous-versions-max", "2")...)), 2, 2)
			before, logged := f.AllFiles(), f.LoggedVersions()

			rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
			require.NoError(t, err)
			require.Equal(t, outcome.Done, rep.Status)
			f.RequireDeleted(before, logged[:c.deleted]...)
		})
	}
}

// catalogInListingOutage is a catalog whose listing has an outage.
type catalogInListingOutage struct{ *steptest.Catalog }

func (catalogInListingOutage) Walk(context.Context, func(table.Identifier) bool) iter.Seq2[table.Identifier, error] {
	return func(yield func(table.Identifier, error) bool) { yield(nil, rest.ErrServiceUnavailable) }
}

// The table's owner can put any path into the metadata log. Only the table's own old version may be deleted.
func TestDeleteOldMetadata_KeepsOtherFilesInTheLog(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateTable(f.Ident, steptest.WithProps(table.MetadataDeleteAfterCommitEnabledKey, "true"))
	other := f.CreateTable(table.Identifier{"ns", "other"})
	unlisted := "file://" + f.Dir + "/unlisted"
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.metadata.previous-versions-max": "1"}))
	oldVersion := f.LoggedVersions()[0]

	copyOf := func(tbl *table.Table, dir, name string) string {
		content, err := os.ReadFile(strings.TrimPrefix(tbl.MetadataLocation(), "file://"))
		require.NoError(t, err)
		path := f.WriteOrphan(dir, name, 0)
		require.NoError(t, os.WriteFile(path, content, 0o600))
		return path
	}
	log := []string{
		copyOf(other, tbl.Location(), "metadata/other-table.metadata.json"),
		copyOf(tbl, tbl.Location(), "metadata/backup.json"),
		copyOf(tbl, tbl.Location(), "backup/"+filepath.Base(oldVersion)),
		copyOf(tbl, unlisted, "out-of-scope.metadata.json"),
		f.WriteOrphan(tbl.Location(), "metadata/no-table.metadata.json", 0),
		oldVersion,
	}
	f.EditMetadata(func(meta map[string]any) {
		var entries []any
		for _, path := range log {
			entries = append(entries, map[string]any{"metadata-file": "file://" + path, "timestamp-ms": meta["last-updated-ms"]})
		}
		meta["metadata-log"] = entries
		meta["properties"].(map[string]any)[table.WriteMetadataPathKey] = unlisted
	})
	base := f.Load()
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"a": "b"}))
	before := f.AllFiles()

	require.NoError(t, gc.DeleteOldMetadata(t.Context(), newOwnerOf(f), base, f.Load().Metadata()))
	f.RequireDeleted(before, oldVersion)
}

func TestDeleteOldMetadata_NeedsPermissionAndCertainty(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	f.CreateTable(f.Ident, steptest.WithProps(table.MetadataDeleteAfterCommitEnabledKey, "true", "write.metadata.previous-versions-max", "1"))
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"a": "b"}))
	base, oldVersion := f.Load(), f.LoggedVersions()[0]
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"a": "c"}))
	committed, before := f.Load().Metadata(), f.AllFiles()

	require.NoError(t, gc.DeleteOldMetadata(t.Context(), newOwnerOf(f), withDeletesDisabled(f, base), committed))
	f.RequireDeleted(before)

	// The outage may hide a second registration, whose current version is the old file.
	inOutage := ownership.NewChecker(ownership.Options{Catalog: catalogInListingOutage{f.Catalog}}, newOwnerOf(f).Reload)
	require.NoError(t, gc.DeleteOldMetadata(t.Context(), inOutage, base, committed))
	f.RequireDeleted(before)

	require.NoError(t, gc.DeleteOldMetadata(t.Context(), newOwnerOf(f), base, committed))
	f.RequireDeleted(before, oldVersion)
}
