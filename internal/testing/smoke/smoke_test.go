// Package smoke tests the compactor binary end to end. It creates a fragmented table in a new
// namespace, runs every maintenance step, and checks claims, commits, rows, files and exit codes. It uses
// local test servers unless the environment variables listed in scripts/smoke.sh select others.
package smoke

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/demo"
	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

func TestMain(m *testing.M) { testenv.Main(m) }

const (
	realm      = "smoke"
	writerName = "smoke writer"

	// commandTimeout ends a command that hangs, so that the test can still print its output.
	commandTimeout = 10 * time.Minute
)

// settings holds the addresses and credentials of the servers.
type settings struct {
	CatalogURI, Credential, Warehouse          string
	S3Endpoint, S3Region, AccessKey, SecretKey string // Empty keys select vended credentials.
	Postgres                                   string // Empty selects file locks.
}

func TestSmoke(t *testing.T) {
	testenv.Integration(t)
	s := settings{
		CatalogURI: os.Getenv("SMOKE_CATALOG_URI"), Credential: os.Getenv("SMOKE_CATALOG_CREDENTIAL"), Warehouse: os.Getenv("SMOKE_WAREHOUSE"),
		S3Endpoint: os.Getenv("SMOKE_S3_ENDPOINT"), S3Region: cmp.Or(os.Getenv("SMOKE_S3_REGION"), "us-east-1"),
		AccessKey: os.Getenv("SMOKE_S3_ACCESS_KEY_ID"), SecretKey: os.Getenv("SMOKE_S3_SECRET_ACCESS_KEY"),
		Postgres: os.Getenv("SMOKE_POSTGRES"),
	}
	if s.CatalogURI == "" {
		s = localSettings(t)
	}
	runSmoke(t, s)
}

func localSettings(t *testing.T) settings {
	lake := testenv.SharedLake(t)
	return settings{
		CatalogURI: lake.CatalogURI, Credential: lake.AccessKey + ":" + lake.SecretKey, Warehouse: lake.Warehouse,
		S3Endpoint: lake.S3Endpoint, S3Region: lake.Region, AccessKey: lake.AccessKey, SecretKey: lake.SecretKey,
		Postgres: testenv.Postgres(t).DSN,
	}
}

// With soft deletion, Lakekeeper forbids clients to delete files. Without STS, it signs their
// requests, of which an old release leaves out listings.
func TestSmoke_Lakekeeper(t *testing.T) {
	testenv.Integration(t)
	lake := testenv.NewLakekeeper(t, testenv.LakekeeperOptions{SoftDelete: true, RemoteSigning: true, IsOld: true})
	runSmoke(t, settings{CatalogURI: lake.CatalogURI, Warehouse: lake.Warehouse})
}

type job struct {
	binary string
	env    []string
	cat    *catalog.Catalog
	ident  table.Identifier
	writer claim.Claimer // takes the claim as another writer of the table
}

// newJob creates a fragmented table in a new namespace.
func newJob(t *testing.T, s settings) job {
	dir := t.TempDir()
	j := job{binary: testenv.CompactorBinary(t), ident: table.Identifier{"smoke_" + strings.ToLower(rand.Text()[:8]), "events"}}
	j.env = slices.Concat(os.Environ(), s.writeConfig(t, dir))
	j.cat = s.openCatalog(t)
	j.writer = j.openWriter(t, s, dir)

	ctx := storetest.Context(t.Context(), j.cat.Store())
	t.Logf("creating %s", j.name())
	_, err := demo.Create(ctx, j.cat.Client(), j.ident)
	require.NoError(t, err)
	require.NoError(t, demo.Fill(ctx, j.cat, j.ident))
	return j
}

func (j job) name() string { return strings.Join(j.ident, ".") }

func (j job) key() claim.Key {
	return claim.Key{Realm: realm, Namespace: j.ident[:1], Table: j.ident[1]}
}

func (j job) drop(t *testing.T) {
	t.Helper()
	ctx := storetest.Context(t.Context(), j.cat.Store())
	require.NoError(t, j.cat.Client().DropTable(ctx, j.ident))
	require.NoError(t, j.cat.Client().DropNamespace(ctx, j.ident[:1]))
}

// runSmoke creates a table, runs every step and drops the table. On failure, the table is kept for
// debugging.
func runSmoke(t *testing.T, s settings) {
	j := newJob(t, s)
	name := j.name()
	before := j.loadState(t)
	require.Equal(t, []int{500, 3, 21, 197938}, []int{len(before.data), len(before.deletes), before.snapshots, int(before.rows.Rows)})

	// The store's clock counts seconds, so the orphan is planted well before it is removed.
	plantOrphan(t, before.table)

	j.run(t, 0, "config", "validate")
	j.run(t, 0, "inspect", name)
	j.run(t, 0, "run", "--dry-run", name)
	j.run(t, 0, "claim", "status", name)
	j.run(t, 10, "claim", "exec", name, "--", j.binary, "compact", "--claim-timeout", "1s", name)
	require.Equal(t, before.table.MetadataLocation(), j.loadState(t).table.MetadataLocation(), "the table must be unchanged")

	// The first run compacts the table, and the second is a no-op.
	requireReport(t, j.runBetweenWriters(t, 1, "run", "--output", "json", name), "done", demo.Files)
	after := j.loadState(t)
	require.Len(t, after.data, len(demo.Regions()))
	require.Empty(t, after.deletes)
	require.Equal(t, []any{before.rows, before.tagged}, []any{after.rows, after.tagged})
	requireReport(t, j.run(t, 0, "run", "--output", "json", name), "nothing-to-do", 0)

	// Expiration removes the older snapshots and their files, except those that the tag references.
	j.runBetweenWriters(t, 1, "expire", "--older-than", "0s", name)
	after = j.loadState(t)
	require.Equal(t, 2, after.snapshots)
	require.Equal(t, []any{before.rows, before.tagged}, []any{after.rows, after.tagged})
	for _, path := range before.data {
		require.Equal(t, slices.Contains(after.tagged, path), exists(t, after.table, path), path)
	}

	j.run(t, 0, "manifests", name)
	j.replaceStatistics(t, name, after.table)
	j.removeOrphan(t, name, after.table)
	j.run(t, 0, "compact", name)
	require.Equal(t, before.rows, j.loadState(t).rows)
	j.drop(t)
}

// replaceStatistics computes statistics for one column and then for all, and checks what the catalog stored.
func (j job) replaceStatistics(t *testing.T, name string, tbl *table.Table) {
	t.Helper()
	j.run(t, 0, "statistics", "--partitions=false", "--columns", tbl.Schema().Field(0).Name, name)
	j.run(t, 0, "statistics", "--partitions=false", name)

	tbl, err := j.cat.LoadTable(t.Context(), j.ident)
	require.NoError(t, err)
	stored := slices.Collect(tbl.Metadata().Statistics())
	require.Len(t, stored, 1)
	require.Greater(t, len(stored[0].BlobMetadata), 1)
}

func orphanPath(tbl *table.Table) string { return tbl.Location() + "/data/orphan.parquet" }

func plantOrphan(t *testing.T, tbl *table.Table) {
	t.Helper()
	require.NoError(t, fileSystem(t, tbl).WriteFile(orphanPath(tbl), []byte("PAR1")))
}

// removeOrphan expects orphans to remove a file under the claim, or to explain itself if the catalog
// signs no list requests.
func (j job) removeOrphan(t *testing.T, name string, tbl *table.Table) {
	t.Helper()
	for _, err := range fileSystem(t, tbl).List(t.Context(), tbl.Location()) {
		if errors.As(err, new(*store.SignError)) {
			require.Contains(t, string(j.run(t, 3, "orphans", "--output", "json", name)), "does not sign list requests")
			return
		}
		require.NoError(t, err)
	}

	// A yield can abandon a slow delete, which the store may then execute during another writer's claim.
	require.True(t, exists(t, tbl, orphanPath(tbl)))
	j.runBetweenWriters(t, 0, "orphans", "--max-hold", "0", "--older-than", "0s", "--risk-deleting-files-in-flight", name)
	require.False(t, exists(t, tbl, orphanPath(tbl)))
}

// openWriter installs the bakery, unless the test uses file locks, and returns a claimer.
func (j job) openWriter(t *testing.T, s settings, dir string) claim.Claimer {
	cfg := claim.Config{Mode: claim.ModeFile, Dir: dir}
	if s.Postgres != "" {
		j.run(t, 0, "claim", "install", "--node", "smoke")
		cfg = claim.Config{Mode: claim.ModeBakery, DSN: s.Postgres}
	}
	cfg.Holder = writerName
	writer, err := claim.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, writer.Close()) })
	return writer
}

// runBetweenWriters runs compactor in competition with other writers, and returns its standard output.
// compactor must make the given number of commits, and change the table only under its claim.
func (j job) runBetweenWriters(t *testing.T, commits int, args ...string) []byte {
	t.Helper()
	before := j.observe(t)
	output, err := j.takeTurns(t, args...)
	require.NoError(t, err)
	require.Equal(t, commits, slices.Index(j.observe(t).metadataFiles, before.metadataFiles[0]), "number of commits")
	return output
}

var errUnclaimedChange = errors.New("compactor changed the table while another writer held the claim")

// takeTurns runs compactor, and holds the claim as another writer except for one turn each time that
// compactor queues. It returns compactor's standard output, or errUnclaimedChange.
//
// compactor may need any number of turns. It yields the claim to the waiting writer after claim.max_hold,
// and whenever it has to retry a request, and then queues again to commit.
func (j job) takeTurns(t *testing.T, args ...string) ([]byte, error) {
	t.Helper()
	held, err := j.writer.Acquire(t.Context(), j.key(), claim.AcquireOptions{})
	require.NoError(t, err)
	defer func() { assert.NoError(t, held.Release(t.Context())) }()
	before := j.observe(t)
	p := j.start(t, args...)

	for {
		hasExited := j.awaitQueuedOrExited(t, p)
		after := j.observe(t)
		if !reflect.DeepEqual(before, after) {
			return nil, fmt.Errorf("%w: it was %s, and is now %s", errUnclaimedChange, before, after)
		}
		if hasExited {
			return p.wait(t, 0), nil
		}

		// The next writer queues before this writer releases, so the claim is never free.
		next, err := j.writer.Acquire(t.Context(), j.key(), claim.AcquireOptions{
			OnWait: func(claim.Waiting) { assert.NoError(t, held.Release(t.Context())) },
		})
		require.NoError(t, err)
		held = next
		before = j.observe(t)
	}
}

// awaitQueuedOrExited waits until compactor queues for the claim or exits.
func (j job) awaitQueuedOrExited(t *testing.T, p *process) (hasExited bool) {
	for {
		select {
		case <-p.exited:
			return true
		case <-time.After(100 * time.Millisecond):
		}

		status, err := j.writer.Status(t.Context(), j.key())
		if err != nil {
			t.Logf("cannot read the claim's status; retrying: %v", err)
		} else if len(status.Waiters) > 0 {
			return false
		}
	}
}

// observation is the part of a table that compactor may change only under the claim.
type observation struct {
	metadataFiles []string // Newest first. Each commit adds one.
	hasOrphan     bool
}

func (o observation) String() string {
	return fmt.Sprintf("%s (orphan exists: %t)", o.metadataFiles[0], o.hasOrphan)
}

func (j job) observe(t *testing.T) observation {
	t.Helper()
	tbl, err := j.cat.LoadTable(t.Context(), j.ident)
	require.NoError(t, err)

	var files []string
	for entry := range tbl.Metadata().PreviousFiles() {
		files = append(files, entry.MetadataFile)
	}
	files = append(files, tbl.MetadataLocation())
	slices.Reverse(files)
	return observation{metadataFiles: files, hasOrphan: exists(t, tbl, orphanPath(tbl))}
}

// writeConfig writes a configuration file and returns environment variables for its path and
// secrets.
func (s settings) writeConfig(t *testing.T, dir string) []string {
	type section = map[string]any
	storage := section{"override_delete_disabled": true} // Safe because the test owns the table.
	if s.AccessKey != "" {
		s3 := section{"region": s.S3Region, "access_key_id": s.AccessKey}
		if s.S3Endpoint != "" {
			s3["endpoint"], s3["url_style"] = s.S3Endpoint, "path"
		}
		storage["s3"] = s3
	}

	// A claim's lease is half of the window. A busy machine can stall for longer than the default of 10 seconds.
	claims := section{"mode": "bakery", "realm": realm, "window": "2m"}
	if s.Postgres == "" {
		claims = section{"mode": "file", "dir": dir, "realm": realm}
	}

	raw, err := yaml.Marshal(section{
		"catalog": section{"type": "rest", "uri": s.CatalogURI, "warehouse": s.Warehouse}, "storage": storage, "claim": claims,
	})
	require.NoError(t, err)
	path := filepath.Join(dir, "compactor.yaml")
	require.NoError(t, os.WriteFile(path, raw, 0o600))

	env := []string{"COMPACTOR_CONFIG=" + path}
	for name, value := range map[string]string{
		"COMPACTOR_CATALOG_CREDENTIAL": s.Credential, "COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY": s.SecretKey, "COMPACTOR_CLAIM_POSTGRES": s.Postgres,
	} {
		if value != "" {
			env = append(env, name+"="+value)
		}
	}
	return env
}

func (s settings) openCatalog(t *testing.T) *catalog.Catalog {
	var o store.Options
	if s.AccessKey != "" {
		o.S3 = store.S3Options{Endpoint: s.S3Endpoint, Region: s.S3Region, AccessKeyID: s.AccessKey, SecretAccessKey: s.SecretKey}
		if s.S3Endpoint != "" {
			o.S3.URLStyle = store.StylePath
		}
	}

	cat, err := registry.Open(t.Context(), catalog.Options{
		Catalog: catalog.Settings{Type: "rest", Name: "smoke", URI: s.CatalogURI, Warehouse: s.Warehouse, Credential: s.Credential}, Storage: o,
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cat.Close()) })
	return cat
}

// run runs compactor, checks its exit code and returns its standard output.
func (j job) run(t *testing.T, want int, args ...string) []byte {
	t.Helper()
	return j.start(t, args...).wait(t, want)
}

// process is a run of compactor. Read its other fields only after exited is closed.
type process struct {
	exited         chan struct{}
	stdout, stderr bytes.Buffer
	state          *os.ProcessState
}

// start starts compactor. If the test fails for any reason, it prints compactor's output.
func (j job) start(t *testing.T, args ...string) *process {
	t.Helper()
	command := "compactor " + strings.Join(args, " ")
	t.Log(command)

	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	t.Cleanup(cancel)
	p := &process{exited: make(chan struct{})}
	cmd := exec.CommandContext(ctx, j.binary, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = j.env, &p.stdout, &p.stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // "claim exec" must stop its child.
	cmd.WaitDelay = 30 * time.Second
	require.NoError(t, cmd.Start())

	go func() {
		defer close(p.exited)
		_ = cmd.Wait() // The state has the exit code.
		p.state = cmd.ProcessState
	}()
	t.Cleanup(func() {
		<-p.exited
		if t.Failed() {
			t.Logf("output of %s (%s):\n%s%s", command, p.state, &p.stderr, &p.stdout)
		}
	})
	return p
}

// wait waits for compactor to exit, checks its exit code and returns its standard output.
func (p *process) wait(t *testing.T, want int) []byte {
	t.Helper()
	<-p.exited
	require.Equal(t, want, p.state.ExitCode(), "exit code")
	return p.stdout.Bytes()
}

// requireReport checks the compaction step's status and input file count in a JSON report.
func requireReport(t *testing.T, output []byte, status string, files int) {
	t.Helper()
	var doc struct {
		Tables []struct {
			Steps []struct {
				Status    string `json:"status"`
				Rewritten struct {
					FilesIn int `json:"files_in"`
				} `json:"rewritten"`
			} `json:"steps"`
		} `json:"tables"`
	}
	require.NoError(t, json.Unmarshal(output, &doc))

	require.Len(t, doc.Tables, 1)
	require.NotEmpty(t, doc.Tables[0].Steps)
	require.Equal(t, status, doc.Tables[0].Steps[0].Status)
	require.Equal(t, files, doc.Tables[0].Steps[0].Rewritten.FilesIn)
}

// tableState describes a table as read by iceberg-go.
type tableState struct {
	table     *table.Table
	rows      demo.Fingerprint
	data      []string // data files of the current snapshot
	deletes   []string // its delete files
	tagged    []string // data files of the tagged snapshot
	snapshots int
}

func (j job) loadState(t *testing.T) tableState {
	t.Helper()
	tbl, err := j.cat.LoadTable(t.Context(), j.ident)
	require.NoError(t, err)
	s := tableState{table: tbl, snapshots: len(tbl.Metadata().Snapshots())}
	s.rows, err = demo.ComputeFingerprint(t.Context(), tbl)
	require.NoError(t, err)
	s.data, s.deletes = snapshotFiles(t, tbl, tbl.CurrentSnapshot())
	s.tagged, _ = snapshotFiles(t, tbl, tbl.SnapshotByName(demo.Tag))
	t.Logf("%d data files, %d delete files, %d snapshots, %s", len(s.data), len(s.deletes), s.snapshots, s.rows)
	return s
}

func snapshotFiles(t *testing.T, tbl *table.Table, snapshot *table.Snapshot) (data, deletes []string) {
	t.Helper()
	require.NotNil(t, snapshot)
	fio, err := tbl.FS(t.Context())
	require.NoError(t, err)
	manifests, err := snapshot.Manifests(fio)
	require.NoError(t, err)

	for _, m := range manifests {
		for entry, err := range m.Entries(fio, true) {
			require.NoError(t, err)
			if m.ManifestContent() == iceberg.ManifestContentData {
				data = append(data, entry.DataFile().FilePath())
			} else {
				deletes = append(deletes, entry.DataFile().FilePath())
			}
		}
	}
	slices.Sort(data)
	return data, deletes
}

func fileSystem(t *testing.T, tbl *table.Table) *store.FS {
	t.Helper()
	fio, err := tbl.FS(t.Context())
	require.NoError(t, err)
	return fio.(*store.FS)
}

func exists(t *testing.T, tbl *table.Table, path string) bool {
	t.Helper()
	found, err := fileSystem(t, tbl).Exists(path)
	require.NoError(t, err)
	return found
}
