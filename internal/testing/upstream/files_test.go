package upstream_test

import (
	"bytes"
	"os"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/localtable"
	"compactor/internal/testing/tabletest"
)

// writeManifest returns a manifest of spec 7, whose only file has the given partition value.
func writeManifest(t *testing.T, version int, typ iceberg.Type, value any) (iceberg.ManifestFile, []byte) {
	t.Helper()
	schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "c", Type: typ})
	spec := iceberg.NewPartitionSpecID(7, iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "groesse", Transform: iceberg.IdentityTransform{}})
	file, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentData, "f", iceberg.ParquetFile, map[int]any{1000: value}, nil, nil, 5, 1)
	require.NoError(t, err)

	var content bytes.Buffer
	entry := iceberg.NewManifestEntry(iceberg.EntryStatusADDED, new(int64(1)), new(int64(1)), new(int64(1)), file.Build())
	m, err := iceberg.WriteManifest("m.avro", &content, version, spec, schema, 1, []iceberg.ManifestEntry{entry})
	require.NoError(t, err)
	return m, content.Bytes()
}

// readEdited reads a valid manifest after replacing a string in its header with one of the same length.
func readEdited(t *testing.T, from, to string) ([]iceberg.ManifestEntry, error) {
	t.Helper()
	m, content := writeManifest(t, 2, iceberg.PrimitiveTypes.String, "a")
	_, err := iceberg.ReadManifest(m, bytes.NewReader(content), true)
	require.NoError(t, err)
	require.Len(t, to, len(from))
	return iceberg.ReadManifest(m, bytes.NewReader(bytes.ReplaceAll(content, []byte(from), []byte(to))), true)
}

// Workaround: our own manifest writer (docs/adr/0001-guarded-commit-outside-the-library.md).
func TestManifest_OmitsEmptyBounds(t *testing.T) {
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: iceberg.IdentityTransform{}})
	tbl := localtable.New(t, localtable.IDStringSchema, spec, nil).AppendJSON(`{"s":""}`)
	manifests, err := tbl.CurrentSnapshot().Manifests(iceio.LocalFS{})
	require.NoError(t, err)
	require.Nil(t, manifests[0].Partitions()[0].LowerBound)
}

// Workaround: the manifest writer of package manifest.
func TestManifest_OmitsScaleZero(t *testing.T) {
	_, content := writeManifest(t, 2, iceberg.DecimalTypeOf(9, 0), iceberg.Decimal{Val: decimal128.FromI64(1)})
	require.Contains(t, string(content), `"precision"`)
	require.NotContains(t, string(content), `"scale"`)
}

// Workaround: manifest.NormalizeNames.
func TestManifest_RejectsNonASCIINames(t *testing.T) {
	_, err := readEdited(t, "groesse", "größe")
	require.ErrorContains(t, err, "größe")
}

// Workaround: manifest.NormalizeNames.
func TestManifest_ResolvesFieldsByName(t *testing.T) {
	_, err := readEdited(t, "record_count", "recordsCount")
	require.ErrorContains(t, err, "missing field")
}

// Workaround: manifest.Reader.normalize.
func TestManifest_RequiresContentHeader(t *testing.T) {
	_, err := readEdited(t, "content\x08data", "ignored\x08data")
	require.ErrorContains(t, err, "content")
}

// Workaround: manifest.readSpecID.
func TestManifest_WithoutListGetsSpecZero(t *testing.T) {
	_, content := writeManifest(t, 1, iceberg.PrimitiveTypes.String, "a")
	path := t.TempDir() + "/m.avro"
	require.NoError(t, os.WriteFile(path, content, 0o600))

	manifests, err := table.Snapshot{ManifestLocations: []string{path}}.Manifests(iceio.LocalFS{})
	require.NoError(t, err)
	require.Zero(t, manifests[0].PartitionSpecID())
}

type lowercaseFormat struct{ iceberg.DataFile }

func (lowercaseFormat) FileFormat() iceberg.FileFormat { return "puffin" }

// Workaround: manifest.Canonical.
func TestManifest_FormatIsCaseSensitive(t *testing.T) {
	file, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentPosDeletes, "p", iceberg.PuffinFile, nil, nil, nil, 1, 1)
	require.NoError(t, err)
	require.True(t, table.IsDeletionVector(file.Build()))
	require.False(t, table.IsDeletionVector(lowercaseFormat{file.Build()}))
}

// Workaround: store, rewrite.localFiles.
func TestLocalFS_UnescapesPaths(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, iceio.LocalFS{}.WriteFile("file://"+dir+"/a%20b", nil))
	require.FileExists(t, dir+"/a b")
}

// Workaround: our own commits (docs/adr/0001-guarded-commit-outside-the-library.md).
func TestTransaction_AddsNameMapping(t *testing.T) {
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	require.NotContains(t, e.AppendSeries(0, 1).Properties(), table.DefaultNameMappingKey)
	old, _ := e.Files()
	output := tabletest.WriteFile(t, e.Load(), `[{"id":0}]`)

	tbl := e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.ReplaceDataFilesWithDataFiles(t.Context(), old, []iceberg.DataFile{output}, nil))
	})
	require.Contains(t, tbl.Properties(), table.DefaultNameMappingKey)
}
