// Package steptest runs maintenance steps in tests, through the public API. A [Fixture] is a table in a SQLite catalog in a
// temporary directory. Everything is real except the claim, which the test controls.
//
// The package imports every step, so only external test packages can use it.
package steptest

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/parquet/splice"
	"compactor/internal/step/compact"
	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// Main runs the tests of a package that uses fixtures, and fails if they leak a goroutine.
func Main(m *testing.M) {
	testenv.Main(m,
		// database/sql runs this goroutine for each open SQLite catalog. It exits asynchronously after the
		// catalog is closed.
		goleak.IgnoreAnyFunction("database/sql.(*DB).connectionOpener"))
}

// Fixture is a catalog, the name of a table in it, and the settings of the steps that maintain the table.
type Fixture struct {
	T       *testing.T
	Dir     string // contains the catalog database and the warehouse
	Ident   table.Identifier
	Catalog *Catalog
	Claim   *Claimer

	// A test may change these fields between steps.
	Settings     map[string]string // configuration keys, as flags set them
	YAML         string            // the configuration file, if any
	Commit       commit.Config     // nonzero fields replace those of a step
	CommitWait   time.Duration     // see ownership.Options
	Verify       bool              // applies to every compaction
	WrapRewriter func(compact.Rewriter) compact.Rewriter

	direct    *catalog.Catalog
	decoded   *sync.Map // see decodeOnce
	faults    engine.Faults
	ctx       context.Context // see WithContext
	loaded    *table.Table    // see From
	warehouse string
	s3        store.S3Options
}

// Options configures a Fixture.
type Options struct {
	Wrap   func(store.Backend) store.Backend // wraps the storage that steps use
	Faults engine.Faults
	Verify bool // see engine.Options
	// Lake, if not nil, holds the warehouse. The methods that inspect or edit files do not support it.
	Lake *testenv.Lake
}

// New returns a fixture whose table does not exist yet.
func New(t *testing.T, o Options) *Fixture {
	t.Helper()
	f := &Fixture{T: t, Dir: t.TempDir(), Ident: table.Identifier{"ns", "events"}, Verify: o.Verify, faults: o.Faults}
	f.warehouse = "file://" + filepath.Join(f.Dir, "warehouse")
	if l := o.Lake; l != nil {
		f.warehouse, f.s3 = l.Warehouse, store.S3Options{Endpoint: l.S3Endpoint, Region: l.Region, AccessKeyID: l.AccessKey, SecretAccessKey: l.SecretKey}
	}

	f.connect(o.Wrap)
	return f
}

// connect opens the catalog and chooses settings under which small, new tables need work and nothing waits long.
func (f *Fixture) connect(wrap func(store.Backend) store.Backend) {
	f.direct = f.OpenCatalog(nil)
	f.Catalog = &Catalog{Catalog: f.OpenCatalog(wrap)}
	f.decoded = &sync.Map{}
	f.Claim = &Claimer{}
	f.Commit = commit.Config{Catalog: f.Catalog, Claimer: f.Claim, Version: "test", ResolveTimeout: time.Second}
	f.CommitWait = time.Millisecond
	f.Settings = map[string]string{
		"claim.mode":                    string(claim.ModeFile),
		"claim.max_hold":                "0",
		"defaults.expire.older_than":    "0",
		"defaults.orphans.grace_period": "0",
	}
}

// NewOpenCountingFixture returns a fixture and the number of times that it opens each file with the suffix.
func NewOpenCountingFixture(t *testing.T, suffix string) (*Fixture, map[string]int) {
	t.Helper()
	opens := map[string]int{}
	return New(t, Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Open && strings.HasSuffix(c.Path, suffix) {
			opens[c.Path]++
		}
		return storetest.Fault{}
	}).Wrap}), opens
}

// OpenCatalog opens a new connection to the catalog. If wrap is not nil, it wraps the storage
// backend.
func (f *Fixture) OpenCatalog(wrap func(store.Backend) store.Backend) *catalog.Catalog {
	f.T.Helper()
	cat, err := registry.Open(context.Background(), catalog.Options{
		Catalog: catalog.Settings{
			Type: "sql", Name: "test", URI: "sqlite:" + filepath.Join(f.Dir, "catalog.db"),
			Warehouse: f.warehouse,
		},
		Storage: store.Options{Wrap: wrap, S3: f.s3},
	})
	require.NoError(f.T, err)
	f.T.Cleanup(func() { require.NoError(f.T, cat.Close()) })
	return cat
}

// Load loads the table, bypassing all hooks and injected faults.
func (f *Fixture) Load() *table.Table {
	f.T.Helper()
	tbl, err := f.direct.LoadTable(context.Background(), f.Ident)
	require.NoError(f.T, err)
	return tbl
}

// CommitUpdates commits updates directly, bypassing all hooks and injected faults.
func (f *Fixture) CommitUpdates(updates ...table.Update) {
	f.T.Helper()
	_, _, err := f.direct.CommitTable(context.Background(), f.Ident, nil, updates)
	require.NoError(f.T, err)
}

// EditMetadata edits the table's current metadata file in place.
func (f *Fixture) EditMetadata(change func(map[string]any)) {
	f.T.Helper()
	path := strings.TrimPrefix(f.Load().MetadataLocation(), "file://")
	data, err := os.ReadFile(path)
	require.NoError(f.T, err)
	var meta map[string]any
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber() // Snapshot IDs would lose precision as float64.
	require.NoError(f.T, decoder.Decode(&meta))

	change(meta)

	data, err = json.Marshal(meta)
	require.NoError(f.T, err)
	require.NoError(f.T, os.WriteFile(path, data, 0o600))
}

// WhileRewriting returns faults that only call do, before each output row group is built.
func WhileRewriting(do func()) engine.Faults {
	return engine.Faults{BeforeRowGroup: func(rowGroups []splice.RowGroup) []splice.RowGroup {
		do()
		return rowGroups
	}}
}
