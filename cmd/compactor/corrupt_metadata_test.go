package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// corruptionFixture is a table in a local directory, with an intact backup to restore it from.
type corruptionFixture struct {
	fixture

	dir, backupDir string
	liveIDs        []int64 // IDs of the intact table's rows
	intactRows     []string
}

// newCorruptionFixture creates a table with deletion vectors and snapshots that can expire.
func newCorruptionFixture(t *testing.T) *corruptionFixture {
	t.Helper()
	config, cat := newEmbeddedCatalog(t)
	ident := table.Identifier{"watched", "events"}
	tabletest.Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), ident, tabletest.Schema(), props("format-version", "3"))
	tbl, err := cat.LoadTable(t.Context(), ident)
	require.NoError(t, err)
	const deletedID = int64(5)
	tbl = tabletest.DeleteWhere(t, tabletest.AppendFiles(t, tbl, 3, 10), iceberg.EqualTo(iceberg.Reference("id"), deletedID))
	require.NotEmpty(t, tabletest.DeleteFilePaths(t, tbl))
	require.NoError(t, cat.Close())

	d := &corruptionFixture{fixture: fixture{t: t, env: map[string]string{}, config: config}, dir: filepath.Dir(config), backupDir: t.TempDir()}
	d.liveIDs = slices.DeleteFunc(d.storedIDs(), func(id int64) bool { return id == deletedID })
	require.Len(t, d.liveIDs, 29)
	for _, path := range listFilesUnder(t, d.dir) {
		if filepath.Ext(path) == ".avro" {
			raw, err := os.ReadFile(path)
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(path, tabletest.DecompressAvro(t, raw), 0o600))
		}
	}

	d.intactRows, err = d.readRows()
	require.NoError(t, err)
	require.NoError(t, os.CopyFS(d.backupDir, os.DirFS(d.dir)))
	return d
}

// storedIDs returns the IDs of the rows in all Parquet files, whether or not the table references them.
func (f *corruptionFixture) storedIDs() (ids []int64) {
	for _, path := range listFilesUnder(f.t, f.dir) {
		if filepath.Ext(path) != ".parquet" {
			continue
		}

		raw, err := os.ReadFile(path)
		require.NoError(f.t, err)
		rows, err := pqarrow.ReadTable(f.t.Context(), bytes.NewReader(raw), nil, pqarrow.ArrowReadProperties{}, memory.DefaultAllocator)
		require.NoError(f.t, err)
		for _, chunk := range rows.Column(0).Data().Chunks() {
			ids = append(ids, arrow.GetValues[int64](chunk.Data(), 1)...)
		}
		rows.Release()
	}
	return ids
}

// readRows returns the rows that a reader of the table sees. It converts a panic into an error.
func (f *corruptionFixture) readRows() (rows []string, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("reader panicked: %v", p)
		}
	}()

	cat, err := registry.Open(context.Background(), catalog.Options{Catalog: catalog.Settings{
		Type: "sql", URI: filepath.Join(f.dir, "catalog.db"), Warehouse: "file://" + f.dir + "/lake",
	}})
	require.NoError(f.t, err)
	defer func() { require.NoError(f.t, cat.Close()) }()
	tbl, err := cat.LoadTable(context.Background(), table.Identifier{"watched", "events"})
	if err != nil || tbl.CurrentSnapshot() == nil {
		return nil, err
	}

	// Read the manifests first. The scan would panic on a corrupt manifest in another goroutine,
	// where the panic cannot be recovered.
	reader, err := manifest.NewReader(context.Background(), tbl)
	require.NoError(f.t, err)
	manifests, err := reader.List(*tbl.CurrentSnapshot())
	if err == nil {
		err = reader.All(context.Background(), manifests, func(int, iceberg.ManifestEntry) {})
	}
	if err != nil {
		return nil, err
	}
	return tabletest.RowsErr(context.Background(), tbl)
}

// TestCorruptMetadata truncates each metadata file and flips bits in it, one corruption at a time.
// Every step must exit cleanly and use bounded memory. If the corrupt table was still readable, its
// rows must not change. Otherwise, every row must still be in a data file. That may be a new file,
// because the intact files of such a table are still compacted.
func TestCorruptMetadata(t *testing.T) {
	testenv.SkipIfShort(t)
	d := newCorruptionFixture(t)
	n := 0
	checkSampled := func(file string, corrupted []byte, desc string) {
		n++
		if n%corruptionStride == 0 {
			d.checkCorruption(file, corrupted, file+": "+desc)
		}
	}

	for _, path := range listFilesUnder(t, filepath.Join(d.backupDir, "lake")) {
		if filepath.Ext(path) == ".parquet" {
			continue
		}

		file := strings.TrimPrefix(path, d.backupDir)
		original, err := os.ReadFile(path)
		require.NoError(t, err)
		for _, size := range []int{0, len(original) / 2, len(original) - 1} {
			checkSampled(file, original[:size], fmt.Sprintf("%d of %d bytes", size, len(original)))
		}

		for offset := n % 64; offset < len(original); offset += 64 {
			if surrounding := original[max(0, offset-len(d.dir)):min(len(original), offset+len("file://"+d.dir))]; bytes.Contains(surrounding, []byte(d.dir)) {
				continue // A corrupt path could point outside the test's directory.
			}
			corrupted := slices.Clone(original)
			corrupted[offset] ^= []byte{0x80, 0x01, 0xff}[n%3]
			checkSampled(file, corrupted, fmt.Sprintf("byte %d, the last of %q", offset, corrupted[max(0, offset-30):offset+1]))
		}
	}

	t.Logf("tested %d corruptions", n/corruptionStride)
}

// checkCorruption restores the table, overwrites one file, runs every step and checks the result.
func (f *corruptionFixture) checkCorruption(file string, corrupted []byte, desc string) {
	t := f.t
	t.Helper()
	require.NoError(t, os.RemoveAll(f.dir))
	require.NoError(t, os.CopyFS(f.dir, os.DirFS(f.backupDir)))
	require.NoError(t, os.WriteFile(f.dir+file, corrupted, 0o600))
	rows, readErr := f.readRows()

	var before, after runtime.MemStats
	for _, args := range [][]string{
		{"orphans", "--older-than", "0s", "--risk-deleting-files-in-flight"}, {"manifests"}, {"compact", "--min-input-files", "2"}, {"expire", "--older-than", "0s"},
	} {
		runtime.ReadMemStats(&before)
		r := f.compactor(slices.Concat(args, []string{"--config", f.config, "-o", "json", "watched.events"})...)
		runtime.ReadMemStats(&after)
		assert.Contains(t, []int{0, 1, 3, 6, 12}, r.code, "%s: %v: %s%s", desc, args, r.stdout, r.stderr)
		assert.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(256<<20), "%s: %v", desc, args)
	}

	if readErr != nil {
		assert.Subset(t, f.storedIDs(), f.liveIDs, "%s: %v", desc, readErr)
		return
	}

	rowsAfter, err := f.readRows()
	assert.NoError(t, err, desc)

	// The test's reader finds manifest fields by name. compactor, like Iceberg Java, uses their IDs, so a
	// rewrite can undo the effect of a corrupt name.
	if !slices.Equal(rowsAfter, f.intactRows) {
		assert.Equal(t, rows, rowsAfter, desc)
	}
}
