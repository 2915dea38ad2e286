package catalogtest

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
)

// Backend is a running catalog for one conformance check.
type Backend struct {
	Options   catalog.Options
	Namespace string // has no tables, and may not exist yet

	// These break the connection of the next commit, before or after the catalog applies it. Only one
	// request is affected, so a client that repeated it would get through. They are nil for an
	// embedded catalog.
	LoseRequest, LoseResponse func()
}

// HTTPBackend returns a Backend whose commits, recognized by matchCommit, pass through proxy.
func HTTPBackend(o catalog.Options, namespace string, proxy *testenv.Proxy, matchCommit func(*http.Request) bool) Backend {
	return Backend{
		Options: o, Namespace: namespace,
		LoseRequest:  func() { proxy.Handle(testenv.Rule{Match: matchCommit, Times: 1, Action: testenv.DropWithoutForward()}) },
		LoseResponse: func() { proxy.Handle(testenv.Rule{Match: matchCommit, Times: 1, Action: testenv.ForwardThenClose()}) },
	}
}

// conformance is an open backend with one empty table.
type conformance struct {
	Backend

	catalog *catalog.Catalog
	ident   table.Identifier
	base    *table.Table // as it was created
}

// RunConformance checks the behavior that maintenance requires of every catalog type.
func RunConformance(t *testing.T, start func(*testing.T) Backend) {
	for name, check := range map[string]func(conformance, *testing.T){
		"listing":               conformance.checkListing,
		"not found":             conformance.checkNotFound,
		"header":                conformance.checkHeader,
		"entry ID":              conformance.checkEntryID,
		"storage":               conformance.checkStorage,
		"commit":                conformance.checkCommit,
		"two snapshots":         conformance.checkTwoSnapshots,
		"stale commit":          conformance.checkStaleCommit,
		"repoint":               conformance.checkRepoint,
		"large metadata":        conformance.checkLargeMetadata,
		"race":                  conformance.checkRace,
		"dropped and recreated": conformance.checkDroppedAndRecreated,
		"lost request":          func(c conformance, t *testing.T) { c.checkLostMessage(t, c.LoseRequest, 0) },
		"lost response":         func(c conformance, t *testing.T) { c.checkLostMessage(t, c.LoseResponse, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			c := conformance{Backend: start(t)}
			c.catalog = Open(t, c.Options)
			c.ident = CreateTable(t, c.catalog, c.Namespace, "events")
			c.base = Load(t, c.catalog, c.ident)
			check(c, t)
		})
	}
}

// commitSnapshot commits a child of base's current snapshot. Its manifest list does not exist.
func commitSnapshot(ctx context.Context, c *catalog.Catalog, base *table.Table, id int64) error {
	snapshot := &table.Snapshot{
		SnapshotID: id, SequenceNumber: base.Metadata().LastSequenceNumber() + 1, TimestampMs: time.Now().UnixMilli(),
		ManifestList: fmt.Sprintf("%s/metadata/snap-%d.avro", base.Location(), id), Summary: &table.Summary{Operation: table.OpAppend},
	}
	if parent := base.CurrentSnapshot(); parent != nil {
		snapshot.ParentSnapshotID = &parent.SnapshotID
	}

	_, _, err := c.CommitTable(ctx, base.Identifier(),
		[]table.Requirement{table.AssertTableUUID(base.Metadata().TableUUID()), table.AssertRefSnapshotID(table.MainBranch, snapshot.ParentSnapshotID)},
		[]table.Update{table.NewAddSnapshotUpdate(snapshot), table.NewSetSnapshotRefUpdate(table.MainBranch, id, table.BranchRef, 0, 0, 0)})
	return err
}

// WalkNamespace returns the tables of a top-level namespace.
func WalkNamespace(t *testing.T, c *catalog.Catalog, namespace string) []table.Identifier {
	t.Helper()
	var tables []table.Identifier
	for ident, err := range c.Walk(t.Context(), func(ns table.Identifier) bool { return ns[0] == namespace }) {
		require.NoError(t, err)
		tables = append(tables, ident)
	}
	return tables
}

func (c conformance) checkListing(t *testing.T) {
	other := CreateTable(t, c.catalog, c.Namespace, "other")
	require.ElementsMatch(t, []table.Identifier{c.ident, other}, WalkNamespace(t, c.catalog, c.Namespace))
	require.Equal(t, c.ident, c.base.Identifier())
}

// A conversion of equality deletes adds two snapshots in one commit, and may move a second branch.
func (c conformance) checkTwoSnapshots(t *testing.T) {
	require.NoError(t, commitSnapshot(t.Context(), c.catalog, c.base, 1))
	_, _, err := c.catalog.CommitTable(t.Context(), c.ident, nil, []table.Update{
		table.NewSetSnapshotRefUpdate("audit", 1, table.BranchRef, 0, 0, 0), table.NewSetPropertiesUpdate(iceberg.Properties{"write.wap.enabled": "true"}),
	})
	require.NoError(t, err)

	base := Load(t, c.catalog, c.ident)
	snapshot := func(id int64) *table.Snapshot {
		return &table.Snapshot{
			SnapshotID: id, ParentSnapshotID: new(id - 1), SequenceNumber: id, TimestampMs: time.Now().UnixMilli(),
			ManifestList: fmt.Sprintf("%s/metadata/snap-%d.avro", base.Location(), id), Summary: &table.Summary{Operation: table.OpReplace, Properties: iceberg.Properties{}},
		}
	}
	req := manifest.NewRequest(base, snapshot(2), snapshot(3))
	_, _, err = c.catalog.CommitTable(t.Context(), c.ident, req.Requirements, req.Updates)
	require.NoError(t, err)

	tbl := Load(t, c.catalog, c.ident)
	require.Equal(t, []int64{3, 2, 1}, history.IDs(history.Current(tbl.Metadata())))
	require.EqualValues(t, 3, tbl.SnapshotByName("audit").SnapshotID)
}

func (c conformance) checkNotFound(t *testing.T) {
	_, err := c.catalog.LoadTable(t.Context(), table.Identifier{c.Namespace, "event"})
	require.ErrorIs(t, err, icecat.ErrNoSuchTable)
	require.ErrorContains(t, err, "has events")

	_, err = c.catalog.LoadTable(t.Context(), table.Identifier{"missing", "events"})
	require.ErrorIs(t, err, icecat.ErrNoSuchTable)
}

func (c conformance) checkStorage(t *testing.T) {
	fileIO, err := c.base.FS(t.Context())
	require.NoError(t, err)
	require.IsType(t, &store.FS{}, fileIO)
	files, path := fileIO.(*store.FS), c.base.Location()+"/data/x.parquet"
	require.NoError(t, files.WriteFile(path, []byte("x")))

	var listed []string
	for object, err := range files.List(t.Context(), c.base.Location()) {
		require.NoError(t, err)
		listed = append(listed, object.Path)
	}
	require.Contains(t, listed, path)
}

func (c conformance) checkCommit(t *testing.T) {
	require.NoError(t, c.catalog.CheckWritable())
	require.NoError(t, Commit(t.Context(), t, c.catalog, c.base, "one"))

	for _, reader := range []*catalog.Catalog{c.catalog, Open(t, c.Options)} {
		require.Equal(t, "one", Load(t, reader, c.ident).Properties()["mark"])
	}
}

func (c conformance) checkStaleCommit(t *testing.T) {
	require.NoError(t, commitSnapshot(t.Context(), Open(t, c.Options), c.base, 1))
	before := Load(t, c.catalog, c.ident).MetadataLocation()

	err := commitSnapshot(t.Context(), c.catalog, c.base, 2)
	require.Equal(t, catalog.Conflict, catalog.Classify(err), "%v", err)
	require.Equal(t, before, Load(t, c.catalog, c.ident).MetadataLocation())
}

func (c conformance) checkRepoint(t *testing.T) {
	require.NoError(t, commitSnapshot(t.Context(), c.catalog, c.base, 1))
	lost := Load(t, c.catalog, c.ident).MetadataLocation()
	target, err := c.catalog.LoadVersion(t.Context(), c.ident, c.base.MetadataLocation())
	require.NoError(t, err)
	if !c.catalog.IsMetastore() {
		require.ErrorIs(t, c.catalog.Repoint(t.Context(), lost, target), catalog.ErrNotOverwritten)
	}
	require.NoError(t, c.catalog.Files(t.Context(), lost).WithoutScope().Remove(lost))

	err = c.catalog.Repoint(t.Context(), c.base.MetadataLocation(), target)
	require.Equal(t, catalog.Conflict, catalog.Classify(err), "%v", err)
	require.NoError(t, c.catalog.Repoint(t.Context(), lost, target))
	require.Equal(t, c.base.MetadataLocation(), Load(t, c.catalog, c.ident).MetadataLocation())
}

func (c conformance) checkRace(t *testing.T) {
	writers := []*catalog.Catalog{c.catalog, c.catalog, Open(t, c.Options), Open(t, c.Options)}
	current := c.base
	for round := 1; round <= 5; round++ {
		errs := make([]error, len(writers))
		var commits sync.WaitGroup
		for i, writer := range writers {
			commits.Go(func() { errs[i] = commitSnapshot(t.Context(), writer, current, int64(10*round+i)) })
		}
		commits.Wait()

		winner := slices.Index(errs, nil)
		require.NotEqual(t, -1, winner, "%v", errs)
		for _, err := range slices.Delete(errs, winner, winner+1) {
			require.Equal(t, catalog.Conflict, catalog.Classify(err), "%v", err)
		}
		current = Load(t, c.catalog, c.ident)
		require.EqualValues(t, 10*round+winner, current.CurrentSnapshot().SnapshotID)
		require.Len(t, current.Metadata().Snapshots(), round)
	}
}

func (c conformance) checkDroppedAndRecreated(t *testing.T) {
	require.NoError(t, c.catalog.Client().DropTable(storetest.Context(t.Context(), c.catalog.Store()), c.ident))
	err := commitSnapshot(t.Context(), c.catalog, c.base, 1)
	require.Contains(t, []catalog.Outcome{catalog.Rejected, catalog.Conflict}, catalog.Classify(err), "%v", err)
	require.Empty(t, WalkNamespace(t, c.catalog, c.Namespace))

	recreated := Load(t, c.catalog, CreateTable(t, c.catalog, c.Namespace, "events"))
	err = commitSnapshot(t.Context(), c.catalog, c.base, 1)
	require.Equal(t, catalog.Conflict, catalog.Classify(err), "%v", err)
	require.Equal(t, recreated.MetadataLocation(), Load(t, c.catalog, c.ident).MetadataLocation())
}

// A repeated request would succeed or conflict, so an unknown outcome shows that there was only one.
func (c conformance) checkLostMessage(t *testing.T, lose func(), wantSnapshots int) {
	if lose == nil {
		t.Skip("an embedded catalog has no connection to lose")
	}

	lose()
	err := commitSnapshot(t.Context(), c.catalog, c.base, 1)
	require.Equal(t, catalog.Unknown, catalog.Classify(err), "%v", err)

	current := Load(t, c.catalog, c.ident)
	require.Len(t, current.Metadata().Snapshots(), wantSnapshots)
	require.NoError(t, commitSnapshot(t.Context(), c.catalog, current, 2), "the client recovers")
}

func (c conformance) checkHeader(t *testing.T) {
	header, err := c.catalog.LoadHeader(t.Context(), c.ident)
	require.NoError(t, err)
	require.Equal(t, c.base.Metadata().TableUUID().String(), header.UUID)
	require.Equal(t, c.base.Location(), header.Location)
	require.Equal(t, c.base.MetadataLocation(), header.Path)
	require.Subset(t, map[string]string(c.base.Properties()), header.Properties)

	_, err = c.catalog.LoadHeader(t.Context(), table.Identifier{c.Namespace, "absent"})
	require.ErrorIs(t, err, icecat.ErrNoSuchTable)
}

func (c conformance) checkEntryID(t *testing.T) {
	require.NoError(t, commitSnapshot(t.Context(), c.catalog, c.base, 1))
	written := Load(t, c.catalog, c.ident).MetadataLocation()
	id, err := Open(t, c.Options).EntryID(t.Context(), c.ident)
	require.NoError(t, err)
	otherID, err := c.catalog.EntryID(t.Context(), CreateTable(t, c.catalog, c.Namespace, "other"))
	require.NoError(t, err)

	require.NotEqual(t, id, otherID)
	require.Equal(t, c.catalog.IsMetastore(), metadatafile.IsMarked(written, id))
	require.False(t, metadatafile.IsMarked(written, otherID))
	require.False(t, metadatafile.IsMarked(c.base.MetadataLocation(), id))
}

// checkLargeMetadata checks that a version is parsed once, and is reused only while it is current.
func (c conformance) checkLargeMetadata(t *testing.T) {
	snapshot := &table.Snapshot{
		SnapshotID: 1, SequenceNumber: 1, TimestampMs: time.Now().UnixMilli(), ManifestList: c.base.Location() + "/metadata/snap-1.avro",
		Summary: &table.Summary{Operation: table.OpAppend, Properties: iceberg.Properties{"padding": strings.Repeat("x", 200<<10)}},
	}
	committed, _, err := c.catalog.CommitTable(t.Context(), c.ident, []table.Requirement{table.AssertTableUUID(c.base.Metadata().TableUUID())},
		[]table.Update{table.NewAddSnapshotUpdate(snapshot)})
	require.NoError(t, err)

	loaded := Load(t, c.catalog, c.ident)
	require.Same(t, loaded.Metadata(), Load(t, c.catalog, c.ident).Metadata())
	if c.catalog.IsMetastore() {
		require.Same(t, committed, loaded.Metadata())
	}

	require.NoError(t, commitSnapshot(t.Context(), Open(t, c.Options), loaded, 2))
	require.Equal(t, catalog.Conflict, catalog.Classify(commitSnapshot(t.Context(), c.catalog, loaded, 3)))
	require.Equal(t, int64(2), Load(t, c.catalog, c.ident).CurrentSnapshot().SnapshotID)
}
