package maintenance

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/testing/tabletest"
)

func TestMain(m *testing.M) {
	store.Register()
	goleak.VerifyTestMain(m,
		// database/sql runs this goroutine for each open SQLite catalog. It exits asynchronously after the
		// catalog is closed.
		goleak.IgnoreAnyFunction("database/sql.(*DB).connectionOpener"))
}

// fixture is a table in a SQLite catalog in a temporary directory. Everything is real except the
// claim, which the test controls.
type fixture struct {
	t          *testing.T
	dir        string
	cat        *hookedCatalog
	claim      *fakeClaim
	maintainer *Maintainer
	ident      table.Identifier
}

type fixtureOptions struct {
	wrap        func(store.Backend) store.Backend
	beforeWrite func(arrow.RecordBatch) arrow.RecordBatch
	verify      bool
}

func newFixture(t *testing.T, o fixtureOptions) *fixture {
	t.Helper()
	dir := t.TempDir()
	f := &fixture{t: t, dir: dir, claim: newFakeClaim(), ident: table.Identifier{"ns", "events"}}
	f.cat = &hookedCatalog{Catalog: f.openCatalog(o.wrap)}
	f.maintainer = &Maintainer{
		Catalog: f.cat, Claimer: f.claim,
		Rewriter: engine.New(engine.Options{Parallel: 1, Verify: o.verify}).WithFaults(engine.Faults{BeforeWrite: o.beforeWrite}),
		Version:  "test", RunID: t.Name(), Log: zerolog.Nop(),
		ResolveTimeout: time.Second, commitWait: time.Millisecond,
	}
	return f
}

// openCatalog opens a new connection to the catalog. If wrap is not nil, it wraps the storage
// backend.
func (f *fixture) openCatalog(wrap func(store.Backend) store.Backend) *catalog.Catalog {
	f.t.Helper()
	cat, err := registry.Open(context.Background(), catalog.Options{
		Catalog: catalog.Settings{
			Type: "sql", Name: "test", URI: "sqlite:" + filepath.Join(f.dir, "catalog.db"),
			Warehouse: "file://" + filepath.Join(f.dir, "warehouse"),
		},
		Storage: store.Options{Wrap: wrap},
	})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, cat.Close()) })
	return cat
}

// createWithFiles creates the table with n data files of three rows each, in a single snapshot.
func (f *fixture) createWithFiles(n int) *table.Table {
	f.t.Helper()
	direct := f.openCatalog(nil)
	tabletest.Create(direct.Context(context.Background()), f.t, direct.Client(), f.ident, tabletest.Schema())
	return tabletest.AppendFilesInOneCommit(f.t, f.load(), n, 3)
}

// load loads the table, bypassing all hooks and injected faults.
func (f *fixture) load() *table.Table {
	f.t.Helper()
	tbl, err := f.openCatalog(nil).LoadTable(context.Background(), f.ident)
	require.NoError(f.t, err)
	return tbl
}

// editMetadata edits the table's current metadata file in place.
func (f *fixture) editMetadata(change func(map[string]any)) {
	f.t.Helper()
	path := strings.TrimPrefix(f.load().MetadataLocation(), "file://")
	data, err := os.ReadFile(path)
	require.NoError(f.t, err)
	var meta map[string]any
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber() // Snapshot IDs would lose precision as float64.
	require.NoError(f.t, decoder.Decode(&meta))

	change(meta)

	data, err = json.Marshal(meta)
	require.NoError(f.t, err)
	require.NoError(f.t, os.WriteFile(path, data, 0o600))
}

// smallPlanOptions returns options that compact as few as two files.
func smallPlanOptions() planner.Options { return planner.Options{MinInputFiles: 2} }

func (f *fixture) compact(o CompactOptions) (result.Step, error) {
	f.t.Helper()
	tbl, err := f.cat.LoadTable(context.Background(), f.ident)
	if err != nil {
		return result.Step{}, err
	}
	return f.maintainer.Compact(context.Background(), tbl, o)
}

// files returns the sorted paths of all files in the warehouse except metadata.json files.
func (f *fixture) files() []string {
	f.t.Helper()
	var out []string
	require.NoError(f.t, filepath.WalkDir(filepath.Join(f.dir, "warehouse"), func(p string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && !strings.HasSuffix(p, ".metadata.json") {
			out = append(out, p)
		}
		return err
	}))
	slices.Sort(out)
	return out
}

// hookedCatalog counts commit attempts and lets a test intercept loads and commits.
type hookedCatalog struct {
	*catalog.Catalog
	beforeCommit     func()
	beforeLoad       func()
	afterLoad        func(*table.Table) *table.Table // replaces the result of a successful load
	afterCommit      func()
	replaceCommitErr func(error) error // replaces the result of a commit that was sent
	nextCommitErr    error             // returned once, instead of sending the next commit
	commits          int
	failingLoads     int // number of upcoming loads that fail
}

func (h *hookedCatalog) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if h.beforeLoad != nil {
		h.beforeLoad()
	}
	if h.failingLoads > 0 {
		h.failingLoads--
		return nil, errors.New("catalog unavailable")
	}

	tbl, err := h.Catalog.LoadTable(ctx, ident)
	if err == nil && h.afterLoad != nil {
		tbl = h.afterLoad(tbl)
	}
	return tbl, err
}

func (h *hookedCatalog) CommitTable(ctx context.Context, ident table.Identifier, reqs []table.Requirement,
	updates []table.Update,
) (table.Metadata, string, error) {
	h.commits++
	if h.beforeCommit != nil {
		h.beforeCommit()
	}
	if err := h.nextCommitErr; err != nil {
		h.nextCommitErr = nil
		return nil, "", err
	}

	meta, loc, err := h.Catalog.CommitTable(ctx, ident, reqs, updates)
	if h.afterCommit != nil {
		h.afterCommit()
	}
	if h.replaceCommitErr != nil {
		err = h.replaceCommitErr(err)
	}
	return meta, loc, err
}

// fakeClaim is a Claimer and Claim that the test controls.
type fakeClaim struct {
	mu        sync.Mutex
	ctx       context.Context
	cancel    context.CancelCauseFunc
	held      bool
	acquired  int
	verifyErr error  // returned by Verify
	onVerify  func() // called at the start of Verify
}

func newFakeClaim() *fakeClaim { return &fakeClaim{} }

func (c *fakeClaim) Acquire(ctx context.Context, _ table.Identifier) (Claim, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held {
		return nil, outcome.ErrClaimHeld
	}

	c.ctx, c.cancel = context.WithCancelCause(ctx)
	c.held = true
	c.acquired++
	return c, nil
}

func (c *fakeClaim) Context() context.Context { return c.ctx }

func (c *fakeClaim) Verify(context.Context) (time.Time, error) {
	if c.onVerify != nil {
		c.onVerify()
	}
	if c.ctx.Err() != nil {
		return time.Time{}, outcome.ErrClaimLost
	}
	return time.Now().Add(10 * time.Second), c.verifyErr
}

func (c *fakeClaim) Release(context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = false
	c.cancel(errors.New("released"))
	return nil
}

// revoke cancels the claim if it is held.
func (c *fakeClaim) revoke() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held {
		c.cancel(errors.New("revoked"))
	}
}

func (c *fakeClaim) Waited() time.Duration { return 0 }

const tenDays = 240 * time.Hour

// createTable creates an empty table in the fixture's catalog.
func (f *fixture) createTable(ident table.Identifier, opts ...icebergcatalog.CreateTableOpt) *table.Table {
	f.t.Helper()
	direct := f.openCatalog(nil)
	tabletest.Create(direct.Context(context.Background()), f.t, direct.Client(), ident, tabletest.Schema(), opts...)
	tbl, err := direct.LoadTable(context.Background(), ident)
	require.NoError(f.t, err)
	return tbl
}

// withProps returns an option that sets table properties from alternating keys and values.
func withProps(kv ...string) icebergcatalog.CreateTableOpt {
	p := iceberg.Properties{}
	for i := 0; i+1 < len(kv); i += 2 {
		p[kv[i]] = kv[i+1]
	}
	return icebergcatalog.WithProperties(p)
}

// writeOrphan writes an unreferenced file of the given age under dir and returns its path.
func (f *fixture) writeOrphan(dir, relative string, age time.Duration) string {
	f.t.Helper()
	p := strings.TrimPrefix(dir, "file://") + "/" + relative
	require.NoError(f.t, os.MkdirAll(filepath.Dir(p), 0o755))
	require.NoError(f.t, os.WriteFile(p, []byte("stray"), 0o600))
	f.setAge(p, age)
	return p
}

func (f *fixture) setAge(p string, age time.Duration) {
	f.t.Helper()
	at := time.Now().Add(-age)
	require.NoError(f.t, os.Chtimes(p, at, at))
}

// allFiles returns all files of the fixture except the catalog database.
func (f *fixture) allFiles() []string {
	f.t.Helper()
	var out []string
	require.NoError(f.t, filepath.WalkDir(f.dir, func(p string, d os.DirEntry, err error) error {
		if err == nil && !d.IsDir() && !strings.Contains(filepath.Base(p), "catalog.db") {
			out = append(out, p)
		}
		return err
	}))
	return out
}

// ageAllFiles makes every file ten days old, so that no file is protected by its age.
func (f *fixture) ageAllFiles() {
	for _, p := range f.allFiles() {
		f.setAge(p, tenDays)
	}
}

func (f *fixture) removeOrphans(o OrphanOptions) (result.Step, error) {
	f.t.Helper()
	if o.OlderThan == 0 && !o.RiskInFlight {
		o.OlderThan = 72 * time.Hour
	}

	tbl, err := f.cat.LoadTable(context.Background(), f.ident)
	require.NoError(f.t, err)
	return f.maintainer.Orphans(context.Background(), tbl, o)
}

// requireDeleted checks that, of the files in before, exactly those in want were deleted, and that
// the claim was released.
func (f *fixture) requireDeleted(before []string, want ...string) {
	f.t.Helper()
	after := f.allFiles()
	var deleted []string
	for _, p := range before {
		if !slices.Contains(after, p) {
			deleted = append(deleted, p)
		}
	}

	require.ElementsMatch(f.t, want, deleted)
	require.False(f.t, f.claim.held, "the claim was released")
}
