package interop

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/catalog/rest"
	icebergtable "github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

var updateFixtures = flag.Bool("update-fixtures", false, "save the tables that the engines write under testdata")

// fixtureIndex is the member of a fixture archive that describes the table.
const fixtureIndex = "fixture.json"

// fixture describes a table that a real engine wrote. It is stored in testdata/ENGINE/TABLE.zip
// together with every file under the table's location, byte for byte.
type fixture struct {
	Location string   `json:"location"`
	Metadata string   `json:"metadata"` // Location of the current metadata file.
	Rows     []string `json:"rows"`     // As the engine read them, in a format that the test chooses.
}

func fixturePath(engine, table string) string { return filepath.Join("testdata", engine, table+".zip") }

// newReferenceHarness creates a namespace in Iceberg's reference catalog. It does not need Python.
func newReferenceHarness(t *testing.T) *harness {
	t.Helper()
	return newHarnessOn(t, testenv.SharedLake(t))
}

// newHarnessOn creates the namespace of a lake.
func newHarnessOn(t *testing.T, lake *testenv.Lake) *harness {
	t.Helper()
	h := &harness{t: t, lake: lake, bucket: lake.Bucket, claim: claim.ModeNone}
	require.NoError(t, h.catalog().Client().CreateNamespace(t.Context(), icebergtable.Identifier{lake.Namespace}, nil))
	return h
}

// storage gives access to the lake's objects, also while the test cleans up.
func (h *harness) storage() *store.FS { return h.catalog().Store().FS(context.Background(), nil) }

// objects lists the objects under a location.
func (h *harness) objects(location string) []string {
	h.t.Helper()
	var paths []string
	for object, err := range h.storage().List(context.Background(), strings.TrimSuffix(location, "/")+"/") {
		require.NoError(h.t, err)
		paths = append(paths, object.Path)
	}
	return paths
}

// readVerbatim reads an object as it is stored. ReadFile would normalize the names in an Avro schema.
func readVerbatim(t *testing.T, storage *store.FS, path string) []byte {
	t.Helper()
	info, err := storage.Stat(path)
	require.NoError(t, err)
	file, _, err := storage.OpenTail(path, info.Size())
	require.NoError(t, err)
	content, err := io.ReadAll(io.NewSectionReader(file, 0, info.Size()))
	require.NoError(t, err)
	require.NoError(t, file.Close())
	return content
}

// register adds an existing table to the catalog.
func (h *harness) register(table, metadata string) {
	h.t.Helper()
	cat := h.catalog()
	client, ok := cat.Client().(*rest.Catalog)
	require.True(h.t, ok, "the catalog client is a %T", cat.Client())
	_, err := client.RegisterTable(storetest.Context(h.t.Context(), cat.Store()), icebergtable.Identifier{h.lake.Namespace, table}, metadata)
	require.NoError(h.t, err)
}

// saveFixture stores a table of the reference catalog as a fixture, if -update-fixtures is set.
func (h *harness) saveFixture(engine, table string, rows []string) {
	h.t.Helper()
	if !*updateFixtures {
		return
	}

	var archive bytes.Buffer
	members := zip.NewWriter(&archive)
	add := func(name string, content []byte) {
		member, err := members.Create(name)
		require.NoError(h.t, err)
		_, err = member.Write(content)
		require.NoError(h.t, err)
	}

	tbl, storage := h.load(table), h.storage()
	location := strings.TrimSuffix(tbl.Location(), "/")
	index, err := json.MarshalIndent(fixture{Location: location, Metadata: tbl.MetadataLocation(), Rows: rows}, "", "  ")
	require.NoError(h.t, err)
	add(fixtureIndex, index)
	for _, path := range h.objects(location) {
		add(strings.TrimPrefix(path, location+"/"), readVerbatim(h.t, storage, path))
	}

	require.NoError(h.t, members.Close())
	path := fixturePath(engine, table)
	require.NoError(h.t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(h.t, os.WriteFile(path, archive.Bytes(), 0o644))
}

// loadFixture uploads a fixture, registers it in the reference catalog under the name it was saved
// with, and returns the rows that were saved with it.
//
// Manifests and delete files contain absolute paths, so the files go back to their original
// location. Two tests must therefore not use the same fixture concurrently.
func (h *harness) loadFixture(engine, table string) []string {
	h.t.Helper()
	archive, err := zip.OpenReader(fixturePath(engine, table))
	require.NoError(h.t, err)
	defer func() { require.NoError(h.t, archive.Close()) }()

	var saved fixture
	index, err := fs.ReadFile(archive, fixtureIndex)
	require.NoError(h.t, err)
	require.NoError(h.t, json.Unmarshal(index, &saved))

	// An earlier test may have left its version of the table at the location.
	storage := h.storage()
	_, err = storage.DeleteFiles(h.t.Context(), h.objects(saved.Location))
	require.NoError(h.t, err)
	for _, member := range archive.File {
		if member.Name == fixtureIndex {
			continue
		}
		content, err := fs.ReadFile(archive, member.Name)
		require.NoError(h.t, err)
		require.NoError(h.t, storage.WriteFile(saved.Location+"/"+member.Name, content))
	}

	h.register(table, saved.Metadata)
	h.dropAtEnd(table)
	h.requireIntact(table)
	return saved.Rows
}

// dropAtEnd removes a table from the catalog when the test ends. Otherwise it would share its
// location with the next copy of the fixture.
func (h *harness) dropAtEnd(table string) {
	client := h.catalog().Client()
	h.t.Cleanup(func() {
		assert.NoError(h.t, client.DropTable(context.Background(), icebergtable.Identifier{h.lake.Namespace, table}))
	})
}

// everyStep is a `compactor run` with all five steps enabled. It compacts any two small files,
// verifies the output, and expires all snapshots that it may.
func (h *harness) everyStep(table string) (code int, steps []step, log string) {
	h.t.Helper()
	cmd := h.command("run", "--expire", "--orphans", "--verify", "--output", "json", h.table(table))
	cmd.Env = append(cmd.Env,
		"COMPACTOR_DEFAULTS_STATISTICS_ENABLED=true", "COMPACTOR_DEFAULTS_COMPACT_MIN_INPUT_FILES=2", "COMPACTOR_DEFAULTS_EXPIRE_OLDER_THAN=0s")
	return h.runJSON(cmd)
}

// runEveryStep is everyStep for a table on which all steps must succeed. It returns the steps by name.
func (h *harness) runEveryStep(table string) map[string]step {
	h.t.Helper()
	h.requireIntact(table)
	code, steps, log := h.everyStep(table)
	require.Zero(h.t, code, "%+v\n%s", steps, log)
	require.Len(h.t, steps, 5, log)
	h.requireIntact(table)

	byName := make(map[string]step)
	for _, s := range steps {
		byName[s.Step] = s
	}
	return byName
}

// rewriteAndRunEveryStep is runEveryStep with a compaction that rewrites every file.
func (h *harness) rewriteAndRunEveryStep(table string) map[string]step {
	h.t.Helper()
	h.requireIntact(table)
	code, steps, log := h.compactor(table, "compact", "--rewrite-all", "--verify")
	require.Zero(h.t, code, "%+v\n%s", steps, log)

	byName := h.runEveryStep(table)
	byName["compact"] = steps[0]
	return byName
}
