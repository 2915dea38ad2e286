package main

import (
	"context"
	"net/http"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// Catalogs respond differently to a commit on a table that was dropped or renamed during the
// rewrite. Every such response must be reported as a rejection.
func TestCompact_TableDroppedOrRenamed(t *testing.T) {
	t.Parallel()
	for name, removeTable := range map[string]func(*fixture) error{
		"dropped": func(f *fixture) error {
			return f.directCatalog.Client().DropTable(storetest.Context(context.Background(), f.directCatalog.Store()), f.ident)
		},
		"renamed": func(f *fixture) error {
			_, err := f.directCatalog.Client().RenameTable(storetest.Context(context.Background(), f.directCatalog.Store()), f.ident, table.Identifier{f.ident[0], "other"})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.EachCatalog(t, func(t *testing.T, lake *testenv.Lake) {
				f := newFixtureOn(t, lake)
				tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)
				f.catalog.Handle(testenv.Rule{
					Match: func(r *http.Request) bool { return f.commitMatcher()(r.Method, r.URL.Path) }, Times: 1,
					Before: func(*http.Request) { require.NoError(t, removeTable(f)) },
				})

				r := f.compact()
				require.Equal(t, 1, r.code, r.stdout+r.stderr)
				require.Contains(t, r.step(t).Reason, "rejected by the catalog")
			})
		})
	}
}

// DROP without PURGE leaves a table's files behind, and a new table with the same name shares their
// location. Orphan removal keeps the old files unless it is told otherwise. It deletes the old
// metadata files too, so later runs do not need the flag.
func TestOrphans_DroppedTableAtSameLocation(t *testing.T) {
	t.Parallel()
	f := newFixtureOn(t, testenv.SharedLake(t))
	old := tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)
	oldObjects := f.objects()
	require.NoError(t, f.directCatalog.Client().DropTable(storetest.Context(context.Background(), f.directCatalog.Store()), f.ident))
	recreated := tabletest.AppendFilesInOneCommit(t, f.create(), 3, 2)
	require.Equal(t, old.Location(), recreated.Location())
	require.Subset(t, f.objects(), oldObjects)
	f.backdateObjects()

	r := f.orphans()
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	uuid := old.Metadata().TableUUID().String()
	require.Contains(t, r.stdout, uuid)
	require.Subset(t, f.objects(), oldObjects)

	r = f.orphans("--dropped-table", uuid)
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, len(oldObjects), r.orphanStep(t).Orphans.Deleted)
	require.NotSubset(t, f.objects(), oldObjects[:1])
	require.Equal(t, tabletest.Rows(t, recreated), tabletest.Rows(t, f.load()))

	r = f.orphans()
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, 2, f.orphans("--dropped-table", "events").code, "--dropped-table requires a UUID")
}
