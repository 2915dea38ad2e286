package main

import (
	"context"
	"net/http"
	"os"
	"strings"
	"testing"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// Catalogs respond differently to a commit on a table that was dropped or renamed during the
// rewrite. Every such response must be reported as a rejection.
func TestCompact_TableDroppedOrRenamed(t *testing.T) {
	testenv.Integration(t)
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
	id := old.Metadata().TableUUID().String()
	require.Contains(t, r.stdout, id)
	require.Subset(t, f.objects(), oldObjects)

	r = f.orphans("--dropped-table", id)
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, len(oldObjects), r.orphanStep(t).Orphans.Deleted)
	require.NotSubset(t, f.objects(), oldObjects[:1])
	require.Equal(t, tabletest.Rows(t, recreated), tabletest.Rows(t, f.load()))

	r = f.orphans()
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, 2, f.orphans("--dropped-table", "events").code, "--dropped-table requires a UUID")
}

func TestOrphans_VersionWithoutSnapshotsOwnsNoFiles(t *testing.T) {
	t.Parallel()
	f := newScheduledTable(t)
	const policy = "COMPACTOR_DEFAULTS_ORPHANS_TRASH_DROPPED_TABLES"
	dir := f.dir()
	empty := f.CreateTable(table.Identifier{"ns", "other"}, icebergcatalog.WithLocation(f.Load().Location()))
	inFlight := f.write("data/uncommitted.parquet")

	// PyIceberg's create_table_if_not_exists leaves such a file on every call.
	leftovers := []string{strings.TrimPrefix(empty.MetadataLocation(), "file://")}
	contents, err := os.ReadFile(leftovers[0])
	require.NoError(t, err)
	for range 200 {
		id := uuid.NewString()
		path := dir + "/metadata/00000-" + id + ".metadata.json"
		writeTextFile(t, path, strings.ReplaceAll(string(contents), empty.Metadata().TableUUID().String(), id))
		leftovers = append(leftovers, path)
	}
	f.AgeAllFiles()

	// An empty table that is in the catalog loses nothing.
	for _, value := range []string{"true", "false"} {
		f.cli.env[policy] = value
		require.Contains(t, f.run(3, "orphans ns.events"), "table ns.other also stores files")
		require.FileExists(t, inFlight)
	}

	f.drop("ns", "other")
	require.NotRegexp(t, "dropped|another", f.run(0, "orphans ns.events --grace-period 0"))
	require.NoFileExists(t, inFlight)
	f.requireMaintained()
	require.NotContains(t, f.run(0, "check --all"), "metadata.json")
	require.Subset(t, f.AllFiles(), leftovers)

	f.cli.env[policy] = "true"
	f.run(0, "orphans ns.events")
	for _, path := range leftovers {
		require.NoFileExists(t, path)
	}
}
