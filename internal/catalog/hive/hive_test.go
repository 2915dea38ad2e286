package hive_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/apache/thrift/lib/go/thrift"
	hms "github.com/beltran/gohive/hive_metastore"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

func hiveOptions(uri, dir string) catalog.Options {
	return catalog.Options{Catalog: catalog.Settings{Type: "hive", URI: uri, Warehouse: "file://" + dir}}
}

// hiveFixture is a table in a real metastore. catalog connects through proxy, and other directly.
type hiveFixture struct {
	t       *testing.T
	server  *testenv.HiveMetastore
	proxy   *thriftProxy
	catalog *catalog.Catalog
	other   *hms.ThriftHiveMetastoreClient
	ident   table.Identifier
	table   *table.Table
}

func newHiveFixture(t *testing.T) *hiveFixture {
	t.Helper()
	f := &hiveFixture{t: t, server: testenv.SharedHiveMetastore(t)}
	f.proxy = newThriftProxy(t, f.server.Addr)
	for _, removed := range []string{"get_table", "get_table_objects_by_name"} { // in Hive 4.0.1
		f.proxy.handle(removed, loseThriftRequest)
	}
	f.catalog = catalogtest.Open(t, hiveOptions(f.proxy.uri, t.TempDir()))
	f.ident = catalogtest.CreateTable(t, f.catalog, f.server.Namespace, "events")
	f.table = catalogtest.Load(t, f.catalog, f.ident)

	conn, err := net.Dial("tcp", f.server.Addr)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	f.other = hms.NewThriftHiveMetastoreClientFactory(thrift.NewStreamTransportRW(conn), thrift.NewTBinaryProtocolFactoryConf(nil))
	return f
}

func (f *hiveFixture) commit(ctx context.Context) error {
	return catalogtest.Commit(ctx, f.t, f.catalog, f.table, "ours")
}

func (f *hiveFixture) mark() string {
	return catalogtest.Load(f.t, f.catalog, f.ident).Properties()["mark"]
}

func (f *hiveFixture) entry() *hms.Table {
	entry, err := f.other.GetTable(f.t.Context(), f.ident[0], f.ident[1])
	require.NoError(f.t, err)
	return entry
}

// overwrite alters the table unconditionally, as a writer that relies on the lock does.
func (f *hiveFixture) overwrite(entry *hms.Table) {
	environment := &hms.EnvironmentContext{Properties: map[string]string{"DO_NOT_UPDATE_STATS": "true"}}
	assert.NoError(f.t, f.other.AlterTableWithEnvironmentContext(f.t.Context(), f.ident[0], f.ident[1], entry, environment))
}

func (f *hiveFixture) setParameter(key, value string) {
	entry := f.entry()
	entry.Parameters[key] = value
	f.overwrite(entry)
}

// lock requests the table's lock as Iceberg Java does.
func (f *hiveFixture) lock() *hms.LockResponse {
	component := hms.NewLockComponent()
	component.Type, component.Level, component.Dbname, component.Tablename = hms.LockType_EXCLUSIVE, hms.LockLevel_TABLE, f.ident[0], &f.ident[1]
	response, err := f.other.Lock(f.t.Context(), &hms.LockRequest{Component: []*hms.LockComponent{component}, User: "spark", Hostname: "driver"})
	require.NoError(f.t, err)
	return response
}

func (f *hiveFixture) unlock(id int64) {
	assert.NoError(f.t, f.other.Unlock(f.t.Context(), &hms.UnlockRequest{Lockid: id}))
}

func (f *hiveFixture) lockIDs() []int64 {
	response, err := f.other.ShowLocks(f.t.Context(), &hms.ShowLocksRequest{Dbname: &f.ident[0]})
	require.NoError(f.t, err)
	var ids []int64
	for _, lock := range response.Locks {
		ids = append(ids, lock.Lockid)
	}
	return ids
}

func TestHiveCommit_WaitsForLockHolder(t *testing.T) {
	f := newHiveFixture(t)
	held := f.lock()
	f.proxy.handleOnce("check_lock", beforeThriftRequest(func() {
		f.setParameter("team", "sales")
		f.unlock(held.Lockid)
	}))
	f.proxy.handleOnce(hiveAlter, beforeThriftRequest(func() {
		queued := f.lock()
		assert.Equal(t, hms.LockState_WAITING, queued.State)
		f.unlock(queued.Lockid)
	}))

	require.NoError(t, f.commit(t.Context()))
	require.Equal(t, "sales", f.entry().Parameters["team"])
	require.Empty(t, f.lockIDs())
}

func TestHiveCommit_ConflictsWithOtherWriter(t *testing.T) {
	for method, wantFiles := range map[string]int{"lock": 1, hiveAlter: 2} { // The second writer ignores locks.
		f := newHiveFixture(t)
		f.proxy.handleOnce(method, beforeThriftRequest(func() { f.setParameter("metadata_location", "theirs") }))

		require.Equal(t, catalog.Conflict, catalog.Classify(f.commit(t.Context())), method)
		require.Equal(t, "theirs", f.entry().Parameters["metadata_location"])
		require.Empty(t, f.lockIDs())

		files, err := os.ReadDir(strings.TrimPrefix(f.table.Location(), "file:") + "/metadata")
		require.NoError(t, err)
		require.Len(t, files, wantFiles, "only a file that the metastore never heard of is removed")
	}
}

func TestHiveCommit_ReleasesLockAfterFault(t *testing.T) {
	for name, c := range map[string]struct {
		method  string
		fault   thriftHandler
		outcome catalog.Outcome
		mark    string
	}{
		"lock response":      {"lock", loseThriftResponse, catalog.Rejected, ""},
		"heartbeat response": {"heartbeat", loseThriftResponse, catalog.Rejected, ""},
		"alter request":      {hiveAlter, loseThriftRequest, catalog.Unknown, ""},
		"alter response":     {hiveAlter, loseThriftResponse, catalog.Unknown, "ours"},
		"unlock request":     {"unlock", loseThriftRequest, catalog.Committed, "ours"},
		"unlock response":    {"unlock", loseThriftResponse, catalog.Committed, "ours"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newHiveFixture(t)
			f.proxy.handleOnce(c.method, c.fault)

			err := f.commit(t.Context())
			require.Equal(t, c.outcome, catalog.Classify(err), err)
			require.Equal(t, c.mark, f.mark())
			require.Empty(t, f.lockIDs())
		})
	}
}

func TestHiveCommit_CancellationLeavesTheQueue(t *testing.T) {
	f := newHiveFixture(t)
	held := f.lock()

	ctx, cancel := context.WithCancel(t.Context())
	f.proxy.handleOnce("check_lock", beforeThriftRequest(cancel))
	require.ErrorIs(t, f.commit(ctx), context.Canceled)
	require.Equal(t, []int64{held.Lockid}, f.lockIDs())

	// This lock request reaches the metastore only after the client has searched for it in vain.
	ctx, cancel = context.WithCancel(t.Context())
	searched := make(chan struct{})
	f.proxy.handleOnce("lock", beforeThriftRequest(func() { cancel(); <-searched }))
	f.proxy.handleOnce("show_locks", func(request []byte, forward func([]byte) []byte) []byte {
		defer close(searched)
		return forward(request)
	})
	unlocked := make(chan struct{}, 1)
	f.proxy.handleOnce("unlock", beforeThriftRequest(func() { unlocked <- struct{}{} }))
	require.Equal(t, catalog.Rejected, catalog.Classify(f.commit(ctx)))
	require.Len(t, unlocked, 1)
	require.Equal(t, []int64{held.Lockid}, f.lockIDs())
}

func TestHiveCommit_DetectsExpiredLock(t *testing.T) {
	for method, outcome := range map[string]catalog.Outcome{"heartbeat": catalog.Rejected, hiveAlter: catalog.Unknown} {
		f := newHiveFixture(t)
		f.proxy.handleOnce(method, beforeThriftRequest(func() { f.unlock(f.lockIDs()[0]) }))
		require.Equal(t, outcome, catalog.Classify(f.commit(t.Context())), method)
	}
}

// A delayed commit applies while another writer holds the lock, and that writer then overwrites it.
func TestHiveLoadTable_HidesCommitThatWillBeOverwritten(t *testing.T) {
	f := newHiveFixture(t)
	ctx, cancel := context.WithCancel(t.Context())
	deliver, delivered := make(chan struct{}), make(chan struct{})
	f.proxy.handleOnce(hiveAlter, func(request []byte, forward func([]byte) []byte) []byte {
		defer close(delivered)
		cancel()
		<-deliver
		return forward(request)
	})
	assert.Equal(t, catalog.Unknown, catalog.Classify(f.commit(ctx)))

	held, theirs := f.lock(), f.entry()
	close(deliver)
	<-delivered
	require.NotEqual(t, f.table.MetadataLocation(), f.entry().Parameters["metadata_location"])

	f.proxy.handleOnce("check_lock", beforeThriftRequest(func() {
		f.overwrite(theirs)
		f.unlock(held.Lockid)
	}))
	require.Empty(t, f.mark())
}

func TestHiveCommit_HonorsLockSettings(t *testing.T) {
	for _, c := range []struct {
		table, catalog string
		locks          int
	}{{"", "", 1}, {"false", "", 0}, {"", "false", 0}, {"true", "false", 1}} {
		f := newHiveFixture(t)
		if c.table != "" {
			update := table.NewSetPropertiesUpdate(iceberg.Properties{"engine.hive.lock-enabled": c.table})
			_, _, err := f.catalog.CommitTable(t.Context(), f.ident, nil, []table.Update{update})
			require.NoError(t, err)
		}
		o := hiveOptions(f.proxy.uri, t.TempDir())
		o.Catalog.Properties = map[string]string{"iceberg.engine.hive.lock-enabled": c.catalog}

		f.proxy.handleOnce(hiveAlter, beforeThriftRequest(func() { assert.Len(t, f.lockIDs(), c.locks, c) }))
		require.NoError(t, catalogtest.Commit(t.Context(), t, catalogtest.Open(t, o), f.table, "ours"))
	}
}

func TestHiveCommit_PreservesEntryAndUpdatesStatistics(t *testing.T) {
	f := newHiveFixture(t)
	entry := f.entry()
	entry.Owner, entry.OwnerType, entry.Retention = "analysts", hms.PrincipalType_ROLE, 7
	entry.Sd.Cols[0].Comment, entry.Sd.Parameters = "the key", map[string]string{"a": "b"}
	entry.Parameters["comment"], entry.Parameters["numFiles"] = "all events", "90"
	f.overwrite(entry)
	thisTable := fmt.Sprintf(`"DB_ID" IN (SELECT "DB_ID" FROM "DBS" WHERE "NAME" = '%s')`, f.ident[0])
	f.server.Database.Exec(t, `UPDATE "TBLS" SET "VIEW_ORIGINAL_TEXT" = NULL WHERE `+thisTable)
	want := f.entry()

	snapshot := &table.Snapshot{
		SnapshotID: 5, SequenceNumber: 1, TimestampMs: time.Now().UnixMilli(), ManifestList: "list.avro",
		Summary: &table.Summary{Operation: table.OpReplace, Properties: iceberg.Properties{"total-data-files": "1", "total-files-size": "2", "total-records": "3"}},
	}
	_, location, err := f.catalog.CommitTable(t.Context(), f.ident, nil, []table.Update{
		table.NewAddSnapshotUpdate(snapshot), table.NewSetSnapshotRefUpdate(table.MainBranch, 5, table.BranchRef, -1, -1, -1),
	})
	require.NoError(t, err)

	maps.Copy(want.Parameters, map[string]string{
		"metadata_location": location, "previous_metadata_location": f.table.MetadataLocation(),
		"numFiles": "1", "totalSize": "2", "numRows": "3", "snapshot-count": "1", "current-snapshot-id": "5",
		"current-snapshot-timestamp-ms": strconv.FormatInt(snapshot.TimestampMs, 10),
		"current-snapshot-summary":      `{"total-data-files":"1","total-files-size":"2","total-records":"3"}`,
	})
	require.Equal(t, want, f.entry())

	// The generated structs cannot tell null from an empty string.
	var viewText *string
	require.NoError(t, f.server.Database.Conn(t).QueryRow(t.Context(), `SELECT "VIEW_ORIGINAL_TEXT" FROM "TBLS" WHERE `+thisTable).Scan(&viewText))
	require.Nil(t, viewText)
}

func TestCheckAtomicCommits_ProbesOldMetastoreWithoutWriting(t *testing.T) {
	f := newHiveFixture(t)
	before := f.entry()
	f.proxy.handle("getVersion", func(request []byte, forward func([]byte) []byte) []byte {
		return bytes.Replace(forward(request), []byte("\x054.0.0"), []byte("\x033.0"), 1)
	})
	require.NoError(t, catalogtest.Open(t, hiveOptions(f.proxy.uri, t.TempDir())).CheckAtomicCommits(t.Context(), f.ident))

	// Like Hive 3.1, the server now ignores the condition.
	f.proxy.handle(hiveAlter, func(request []byte, forward func([]byte) []byte) []byte {
		return forward(bytes.ReplaceAll(request, []byte("expected_parameter"), []byte("ignored__parameter")))
	})
	require.ErrorContains(t, f.catalog.CheckAtomicCommits(t.Context(), f.ident), "upgrade it to Hive 4")
	require.Equal(t, catalog.Rejected, catalog.Classify(f.commit(t.Context())))
	require.Equal(t, before, f.entry())
}

func TestHiveCommit_ClassifiesMetaException(t *testing.T) {
	f := newHiveFixture(t)
	f.proxy.handleOnce(hiveAlter, failAlter(t, "a listener failed"))
	require.Equal(t, catalog.Unknown, catalog.Classify(f.commit(t.Context())))

	f.proxy.handleOnce(hiveAlter, failAlter(t, "ERROR 42818: Comparisons between 'CLOB (UCS_BASIC)' and 'CLOB (UCS_BASIC)' are not supported."))
	require.Equal(t, catalog.Rejected, catalog.Classify(f.commit(t.Context())))
	require.ErrorContains(t, f.catalog.CheckAtomicCommits(t.Context(), f.ident), "on Derby")
}

func failAlter(t *testing.T, message string) thriftHandler {
	t.Helper()
	response := thrift.NewTMemoryBuffer()
	protocol := thrift.NewTBinaryProtocolConf(response, nil)
	result := hms.ThriftHiveMetastoreAlterTableWithEnvironmentContextResult{O2: &hms.MetaException{Message: message}}
	require.NoError(t, protocol.WriteMessageBegin(t.Context(), hiveAlter, thrift.REPLY, 1))
	require.NoError(t, result.Write(t.Context(), protocol))
	return func([]byte, func([]byte) []byte) []byte { return response.Bytes() }
}

func TestHive_RejectsUnsupportedTables(t *testing.T) {
	f := newHiveFixture(t)
	f.setParameter("metadata_hash", "c2hh")
	require.ErrorContains(t, f.commit(t.Context()), "encrypted tables are not supported")

	f.setParameter("metadata_location", "hdfs://namenode/events/metadata/v1.metadata.json")
	_, err := f.catalog.LoadTable(t.Context(), f.ident)
	require.ErrorContains(t, err, "HDFS and other Hadoop file systems are not supported")
}

func TestHiveWalk_ListsOnlyIcebergTables(t *testing.T) {
	f := newHiveFixture(t)
	for name, kind := range map[string][2]string{
		"plain": {"EXTERNAL_TABLE", ""}, "report": {"VIRTUAL_VIEW", "ICEBERG-VIEW"}, "lowercase": {"EXTERNAL_TABLE", "iceberg"},
	} {
		entry := f.entry()
		entry.ID, entry.TableName, entry.TableType, entry.Parameters["table_type"] = nil, name, kind[0], kind[1]
		require.NoError(t, f.other.CreateTable(t.Context(), entry))
	}

	var names []string
	for ident, err := range f.catalog.Walk(t.Context(), func(ns table.Identifier) bool { return ns[0] == f.ident[0] }) {
		require.NoError(t, err)
		names = append(names, ident[1])
	}
	require.ElementsMatch(t, []string{"events", "lowercase"}, names)

	_, err := f.catalog.LoadTable(t.Context(), table.Identifier{f.ident[0], "plain"})
	require.ErrorContains(t, err, "not an Iceberg table")
	_, err = f.catalog.LoadTable(t.Context(), table.Identifier{f.ident[0], "report"})
	require.ErrorContains(t, err, "it is a view")
	_, err = f.catalog.LoadTable(t.Context(), table.Identifier{f.ident[0], "evnts"})
	require.ErrorIs(t, err, icecat.ErrNoSuchTable)
	require.ErrorContains(t, err, "has events")

	canonical, err := f.catalog.CanonicalName(t.Context(), table.Identifier{strings.ToUpper(f.ident[0]), "Events"})
	require.NoError(t, err)
	require.Equal(t, f.ident, canonical)
}

func TestOpenHive_FailsOverAndSetsUser(t *testing.T) {
	f := newHiveFixture(t)
	users := make(chan []byte, 1)
	f.proxy.handleOnce("set_ugi", func(request []byte, forward func([]byte) []byte) []byte {
		users <- request
		return forward(request)
	})

	o := hiveOptions("thrift://127.0.0.1:1, "+f.proxy.uri+","+f.server.URI, t.TempDir())
	o.Catalog.Properties = map[string]string{"ugi": "maintenance:lake"}
	c := catalogtest.Open(t, o)
	require.Len(t, users, 1)
	require.Regexp(t, "(?s)maintenance.*lake", string(<-users))

	f.proxy.handle("getVersion", loseThriftRequest)
	require.NoError(t, catalogtest.Commit(t.Context(), t, c, f.table, "ours"))
}

func TestOpenHive_ErrorsNameTheFix(t *testing.T) {
	responding := func(response string) string {
		return serveThrift(t, func(conn net.Conn) {
			readThriftMessage(conn)
			_, _ = io.WriteString(conn, response)
		})
	}
	silentSASL := serveThrift(t, func(conn net.Conn) {
		start := make([]byte, 6)
		_, _ = io.ReadFull(conn, start)
		if start[0] == 1 {
			_, _ = io.WriteString(conn, "\x03\x00\x00\x00\x1cUnsupported mechanism type ?")
		}
	})

	for want, settings := range map[string]catalog.Settings{
		"other SASL authentication":       {URI: silentSASL},
		"such as thrift://metastore:9083": {URI: "metastore:9083"},
		"check catalog.uri":               {URI: "thrift://127.0.0.1:1"},
		"Kerberos is not supported":       {URI: "thrift://127.0.0.1:1", Properties: map[string]string{"hive.kerberos-authentication": "True"}},
		"requires Kerberos":               {URI: responding("\x04\x00\x00\x00\x13Invalid status -128")},
		"requires TLS":                    {URI: responding("\x15\x03\x03\x00\x02\x02\x50")},
		"not a Hive Metastore":            {URI: responding("HTTP/1.1 400 Bad Request\r\n\r\n")},
		"value of hive.metastore.uris":    {URI: responding("")},
		"catalog.timeout":                 {URI: serveThrift(t, func(conn net.Conn) { _, _ = io.Copy(io.Discard, conn) }), Timeout: 200 * time.Millisecond},
	} {
		settings.Type = "hive"
		_, err := registry.Open(t.Context(), catalog.Options{Catalog: settings})
		assert.ErrorContains(t, err, want)
	}
}
