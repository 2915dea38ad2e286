package sql

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icesql "github.com/apache/iceberg-go/catalog/sql"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"github.com/uptrace/bun/driver/sqliteshim"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/testing/storetest"
)

// openSQLite opens the database at path with the given pragma instead of the catalog's pragmas.
func openSQLite(t *testing.T, path, pragma string) *sql.DB {
	t.Helper()
	db, err := sql.Open(sqliteshim.ShimName, "file:"+path+"?_pragma="+pragma)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

func TestSQL_ReadOnlyOrLockedDatabaseRejectsCommit(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "catalog.db")
	b := &backend{settings: catalog.Settings{URI: path, Warehouse: "file://" + dir, Timeout: time.Minute}}
	c, err := catalog.Open(t.Context(), catalog.Type{New: func(catalog.Options) catalog.Backend { return b }}, catalog.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	ctx, ident := storetest.Context(t.Context(), c.Store()), table.Identifier{"ns", "t"}
	require.NoError(t, c.Client().CreateNamespace(ctx, ident[:1], nil))
	_, err = c.Client().CreateTable(ctx, ident, iceberg.NewSchema(0))
	require.NoError(t, err)

	requireRejected := func(pragma string) {
		t.Helper()
		defer func(db *sql.DB) { b.db = db }(b.db)
		b.db = openSQLite(t, path, pragma)
		_, _, err := c.CommitTable(t.Context(), ident, nil,
			[]table.Update{table.NewSetPropertiesUpdate(iceberg.Properties{"mark": "x"})})
		require.Equal(t, catalog.Rejected, catalog.Classify(err), "%v", err)
		tbl, err := c.LoadTable(t.Context(), ident)
		require.NoError(t, err)
		require.NotContains(t, tbl.Properties(), "mark")
	}
	requireRejected("query_only(1)") // Simulates a read-only mount.

	lock, err := openSQLite(t, path, "busy_timeout(0)").Conn(t.Context())
	require.NoError(t, err)
	_, err = lock.ExecContext(t.Context(), "BEGIN IMMEDIATE")
	require.NoError(t, err)
	requireRejected("busy_timeout(0)")
	_, err = lock.ExecContext(t.Context(), "ROLLBACK")
	require.NoError(t, err)
	require.NoError(t, lock.Close())
}

// newSQLTable creates a table in a new SQL catalog. If faults is not nil, it injects faults into
// the catalog's store.
func newSQLTable(t *testing.T, faults func(storetest.Call) storetest.Fault) (c *catalog.Catalog, tbl *table.Table, database *sql.DB) {
	t.Helper()
	dir, o := t.TempDir(), store.Options{}
	if faults != nil {
		o.Wrap = storetest.New(faults).Wrap
	}
	file := filepath.Join(dir, "catalog.db")
	c, err := catalog.Open(t.Context(), Type(), catalog.Options{Catalog: catalog.Settings{URI: file, Warehouse: "file://" + dir}, Storage: o})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })

	ctx, ident := storetest.Context(t.Context(), c.Store()), table.Identifier{"ns", "t"}
	require.NoError(t, c.Client().CreateNamespace(ctx, ident[:1], nil))
	tbl, err = c.Client().CreateTable(ctx, ident, iceberg.NewSchema(0))
	require.NoError(t, err)
	return c, tbl, openSQLite(t, file, "busy_timeout(10000)")
}

func commitProperties(c *catalog.Catalog, properties iceberg.Properties) error {
	_, _, err := c.CommitTable(context.Background(), table.Identifier{"ns", "t"}, nil, []table.Update{table.NewSetPropertiesUpdate(properties)})
	return err
}

func metadataFiles(t *testing.T, tbl *table.Table) []string {
	t.Helper()
	files, err := filepath.Glob(strings.TrimPrefix(tbl.Location(), "file://") + "/metadata/*")
	require.NoError(t, err)
	return files
}

func TestSQL_FullDiskRejectsCommit(t *testing.T) {
	failingOp := storetest.Op("")
	c, tbl, _ := newSQLTable(t, func(call storetest.Call) storetest.Fault {
		if call.Op == failingOp {
			return storetest.Fault{Err: syscall.ENOSPC}
		}
		return storetest.Fault{}
	})
	before := metadataFiles(t, tbl)

	for _, failingOp = range []storetest.Op{storetest.Create, storetest.Write, storetest.Close} {
		err := commitProperties(c, iceberg.Properties{"mark": "x"})
		require.ErrorIs(t, err, syscall.ENOSPC)
		require.Equal(t, catalog.Rejected, catalog.Classify(err), "%s: %v", failingOp, err)
		require.Equal(t, before, metadataFiles(t, tbl), "no partial file is left behind")
	}
}

// CanCommit must fail for exactly the metadata file names and codecs that a commit does not
// support.
func TestCanCommit_ChecksFileNameAndCodec(t *testing.T) {
	c, tbl, database := newSQLTable(t, nil)
	dir, id := tbl.Location()+"/metadata/", uuid.NewString()
	content, err := os.ReadFile(strings.TrimPrefix(tbl.MetadataLocation(), "file://"))
	require.NoError(t, err)

	for name, supported := range map[string]bool{
		"v1.metadata.json": true, "1-" + id + ".metadata.json": true, "00001-" + id + ".none.metadata.json": true, "00001-" + strings.ToUpper(id) + ".metadata.json": true,
		"first.metadata.json": false, "v1.none.metadata.json": false, id + ".metadata.json": false, "00001-" + id[1:] + "x.metadata.json": false, "00001-" + id + ".json": false,
	} {
		require.NoError(t, os.WriteFile(strings.TrimPrefix(dir, "file://")+name, content, 0o600))
		_, err := database.ExecContext(t.Context(), "UPDATE iceberg_tables SET metadata_location = ?", dir+name)
		require.NoError(t, err)
		current, err := c.LoadTable(t.Context(), tbl.Identifier())
		require.NoError(t, err)

		if err := commitProperties(c, iceberg.Properties{"mark": "x"}); supported {
			require.NoError(t, err, name)
			require.NoError(t, c.CanCommit(current), name)
		} else {
			require.Equal(t, catalog.Rejected, catalog.Classify(err), "%s: %v", name, err)
			require.ErrorContains(t, c.CanCommit(current), name)
		}
	}

	for codec, supported := range map[string]bool{"": false, "none": true, "GZIP": true, "zstd": true, "lz4": false} {
		meta, err := table.NewMetadata(iceberg.NewSchema(0), nil, table.UnsortedSortOrder, tbl.Location(), iceberg.Properties{table.MetadataCompressionKey: codec})
		require.NoError(t, err)
		require.Equal(t, supported, c.CanCommit(table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), nil, nil)) == nil, codec)
	}
}

// Iceberg Java treats codec names as case-insensitive.
func TestSQL_UppercaseCodec(t *testing.T) {
	c, tbl, _ := newSQLTable(t, nil)
	file := strings.TrimPrefix(tbl.MetadataLocation(), "file://")
	content, err := os.ReadFile(file)
	require.NoError(t, err)
	var metadata map[string]any
	require.NoError(t, json.Unmarshal(content, &metadata))
	metadata["properties"] = iceberg.Properties{table.MetadataCompressionKey: "GZIP"}
	content, err = json.Marshal(metadata)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, content, 0o600))

	require.NoError(t, commitProperties(c, iceberg.Properties{"mark": "x"}))
	current, err := c.LoadTable(t.Context(), tbl.Identifier())
	require.NoError(t, err)
	require.Equal(t, iceberg.Properties{"mark": "x", table.MetadataCompressionKey: "GZIP"}, current.Properties())
	require.Contains(t, current.MetadataLocation(), ".gz.metadata.json")
}

// The commit must remove its own metadata file, because orphan removal skips metadata files.
func TestSQL_ConflictRemovesMetadataFile(t *testing.T) {
	var concurrentCommit func()
	c, tbl, database := newSQLTable(t, func(call storetest.Call) storetest.Fault {
		if concurrentCommit != nil && call.Op == storetest.Close {
			concurrentCommit()
		}
		return storetest.Fault{}
	})
	require.NoError(t, commitProperties(c, iceberg.Properties{"mark": "x"}))
	before := metadataFiles(t, tbl)
	concurrentCommit = func() { // Another writer rolls the table back after our commit has loaded it.
		if _, err := database.ExecContext(t.Context(), "UPDATE iceberg_tables SET metadata_location = ?", tbl.MetadataLocation()); err != nil {
			t.Error(err)
		}
	}

	require.Equal(t, catalog.Conflict, catalog.Classify(commitProperties(c, iceberg.Properties{"mark": "y"})))
	require.Equal(t, before, metadataFiles(t, tbl))
}

// Opening an existing database must not modify it. Changing the journal mode would lock out
// clients with read-only access to the file.
func TestSQL_OpenDoesNotModifyDatabase(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "catalog.db")
	existing, err := icesql.NewCatalog("theirs", openSQLite(t, path, "journal_mode(DELETE)"), icesql.SQLite, iceberg.Properties{"warehouse": "file://" + dir})
	require.NoError(t, err)
	open := func(name string) (*catalog.Catalog, error) {
		return catalog.Open(t.Context(), Type(), catalog.Options{Catalog: catalog.Settings{MustExist: true, Name: name, URI: path, Warehouse: "file://" + dir}})
	}

	empty, err := open("ours")
	require.NoError(t, err, "an empty database accepts any catalog name")
	require.NoError(t, empty.Close())

	require.NoError(t, existing.CreateNamespace(t.Context(), table.Identifier{"ns"}, nil))
	before, err := os.ReadFile(path)
	require.NoError(t, err)

	_, err = open("ours")
	require.ErrorContains(t, err, `only "theirs": select one with --catalog NAME`)

	c, err := open("theirs")
	require.NoError(t, err)
	_, err = c.ListNamespaces(t.Context(), nil)
	require.NoError(t, err)
	require.NoError(t, c.Close())

	after, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, before, after)
}

// fakeSQLiteError is a driver error with a primary or extended result code.
type fakeSQLiteError int

func (e fakeSQLiteError) Error() string { return fmt.Sprintf("SQLite result %d", int(e)) }
func (e fakeSQLiteError) Code() int     { return int(e) }

func TestIsSQLiteRejection(t *testing.T) {
	for err, want := range map[error]bool{
		fakeSQLiteError(sqliteReadOnly): true, fakeSQLiteError(sqliteReadOnly | 3<<8): true, fakeSQLiteError(sqliteFull): true, fakeSQLiteError(sqliteCantOpen | 2<<8): true,
		fakeSQLiteError(sqliteBusy): false, // returned by COMMIT
		fakeSQLiteError(10):         false, // SQLITE_IOERR can occur after the change is applied
		fakeSQLiteError(9):          false, // SQLITE_INTERRUPT
	} {
		require.Equal(t, want, isSQLiteRejection(err), "%v", err)
	}

	require.True(t, isSQLiteRejection(fmt.Errorf("error updating table information: %w", fakeSQLiteError(sqliteBusy))))
}

func TestSQL_ErrorNamesCorruptMetadataFile(t *testing.T) {
	dir := t.TempDir()
	c, err := catalog.Open(t.Context(), Type(), catalog.Options{Catalog: catalog.Settings{URI: filepath.Join(dir, "catalog.db"), Warehouse: "file://" + dir}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	ctx, ident := storetest.Context(t.Context(), c.Store()), table.Identifier{"ns", "t"}
	require.NoError(t, c.Client().CreateNamespace(ctx, ident[:1], nil))
	tbl, err := c.Client().CreateTable(ctx, ident, iceberg.NewSchema(0))
	require.NoError(t, err)

	for _, content := range []string{"", "{", `{"format-version": 2}`} {
		require.NoError(t, os.WriteFile(strings.TrimPrefix(tbl.MetadataLocation(), "file://"), []byte(content), 0o600))
		_, err = c.LoadTable(t.Context(), ident)
		require.ErrorContains(t, err, tbl.MetadataLocation())
	}
}
