package engine

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/extensions"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/variant"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/puffin"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// icebergGoTestdata returns the path of a directory in the iceberg-go module, whose test data
// includes files from other writers.
func icebergGoTestdata(t testing.TB, subdir string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/apache/iceberg-go").Output()
	require.NoError(t, err)
	dir := filepath.Join(strings.TrimSpace(string(out)), subdir)
	require.DirExists(t, dir)
	return dir
}

// addInPlace adds a Parquet file to an unpartitioned table without copying it.
func (e *fixture) addInPlace(path string) {
	e.T.Helper()
	info, err := os.Stat(path)
	require.NoError(e.T, err)
	pf, err := file.OpenParquetFile(path, false)
	require.NoError(e.T, err)
	rows := pf.NumRows()
	require.NoError(e.T, pf.Close())

	b, err := iceberg.NewDataFileBuilder(e.Load().Spec(), iceberg.EntryContentData, "file://"+path, iceberg.ParquetFile, nil, nil, nil, rows, info.Size())
	require.NoError(e.T, err)
	e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.AddDataFiles(e.T.Context(), []iceberg.DataFile{b.FirstRowID(0).Build()}, nil, table.WithoutAutoNameMapping()))
	})
}

// readVariants returns the encoded values of the variant column by row number, omitting nulls.
func (e *fixture) readVariants() map[int]string {
	e.T.Helper()
	_, batches, err := e.Load().Scan().ToArrowRecords(e.T.Context())
	require.NoError(e.T, err)

	out, row := make(map[int]string), 0
	for rec, err := range batches {
		require.NoError(e.T, err)
		column := rec.Column(1).(*extensions.VariantArray)
		for i := range int(rec.NumRows()) {
			if !column.Storage().IsNull(i) {
				v, err := column.Value(i)
				require.NoError(e.T, err)
				out[row] = describeVariant(v)
			}
			row++
		}
		rec.Release()
	}
	return out
}

// shreddedCases returns the names of the shredded variant files. Readers must reject those in bad.
func shreddedCases(t *testing.T) (dir string, good, bad []string) {
	t.Helper()
	dir = icebergGoTestdata(t, "table/testdata/shredded_variant")
	files, err := filepath.Glob(filepath.Join(dir, "case-*.parquet"))
	require.NoError(t, err)

	for _, path := range files {
		name := strings.TrimSuffix(filepath.Base(path), ".parquet")
		switch name {
		case "case-043-INVALID", "case-084-INVALID", "case-125-INVALID": // Readers may accept or reject them.
		case "case-040", "case-042", "case-087", "case-127", "case-128", "case-137":
			bad = append(bad, name)
		default:
			good = append(good, name)
		}
	}

	require.Greater(t, len(good), 8)
	require.Len(t, bad, 6)
	return dir, good, bad
}

var idVariantSchema = iceberg.NewSchema(0,
	iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int32, Required: true},
	iceberg.NestedField{ID: 2, Name: "var", Type: iceberg.VariantType{}})

func TestRewrite_JavaShreddedVariants(t *testing.T) {
	testenv.SkipIfShort(t)
	dir, good, bad := shreddedCases(t)
	for _, name := range good {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
			e.addInPlace(filepath.Join(dir, name+".parquet"))
			before := e.readVariants()

			// The first rewrite keeps the shredding if it can, and the second removes it.
			e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
			assert.Equal(t, before, e.readVariants())
			e.setShredding(false)
			e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
			after := e.readVariants()
			assert.Equal(t, before, after)

			golden, err := filepath.Glob(filepath.Join(dir, name+"_row-*.variant.bin"))
			require.NoError(t, err)
			for _, path := range golden {
				var row int
				_, err := fmt.Sscanf(strings.TrimPrefix(filepath.Base(path), name), "_row-%d.variant.bin", &row)
				require.NoError(t, err)
				raw, err := os.ReadFile(path)
				require.NoError(t, err)
				meta, err := variant.NewMetadata(raw)
				require.NoError(t, err)
				want, err := variant.New(raw[:meta.SizeBytes()], raw[meta.SizeBytes():])
				require.NoError(t, err)
				assert.Equal(t, describeVariant(want), after[row], "row %d", row)
			}
		})
	}

	for _, name := range bad {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, idVariantSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
			e.addInPlace(filepath.Join(dir, name+".parquet"))
			e.setShredding(false) // Otherwise the values need not be assembled, and stay as they are.

			results, err := New(Options{}).Rewrite(t.Context(), e.Load(), tableio.New(), e.plan(planner.Options{RewriteAll: true}).Groups)
			require.NoError(t, err)
			require.Error(t, results[0].Err)
			assert.Empty(t, e.FilesOnDisk())
		})
	}
}

func TestRewrite_ExternalGeometries(t *testing.T) {
	dir := icebergGoTestdata(t, "table/testdata/geo")
	for name, typ := range map[string]iceberg.Type{
		"geospatial": iceberg.GeometryType{}, "geospatial-with-nan": iceberg.GeometryType{}, "crs-default": iceberg.GeometryType{},
		"crs-geography": v3Types(t)["geography"],
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "group", Type: iceberg.PrimitiveTypes.String},
				iceberg.NestedField{ID: 2, Name: "wkt", Type: iceberg.PrimitiveTypes.String}, iceberg.NestedField{ID: 3, Name: "geometry", Type: typ}),
				*iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3", "schema.name-mapping.default": `[{"field-id":1,"names":["group"]},
					{"field-id":2,"names":["wkt"]},{"field-id":3,"names":["geometry","geography"]}]`})
			e.addInPlace(filepath.Join(dir, name+".parquet"))
			res := e.compact(planner.Options{RewriteAll: true}, Options{}).results[0]

			assert.Len(t, e.rows(), int(res.RowsIn), "iceberg-go reads the output, although it cannot read the input")
			stored := footerOf(t, res.Outputs[0]).Schema.Column(2).LogicalType().String()
			assert.Contains(t, strings.ToLower(stored), typ.Type())
		})
	}
}

// copyVectors copies the blobs of a Puffin file unchanged into a new Puffin file, in which they
// reference the given data files. It returns the new deletion vectors.
func (e *fixture) copyVectors(golden string, data ...string) []iceberg.DataFile {
	e.T.Helper()
	in, err := os.Open(golden)
	require.NoError(e.T, err)
	defer func() { require.NoError(e.T, in.Close()) }()
	r, err := puffin.NewReader(in)
	require.NoError(e.T, err)
	blobs, err := r.ReadAllBlobs()
	require.NoError(e.T, err)
	require.Len(e.T, blobs, len(data))

	path := filepath.Join(e.Dir, "t/data", filepath.Base(golden))
	out, err := os.Create(path)
	require.NoError(e.T, err)
	defer func() { require.NoError(e.T, out.Close()) }()
	w, err := puffin.NewWriter(out)
	require.NoError(e.T, err)
	var copies []puffin.BlobMetadata
	for i, blob := range blobs {
		copied, err := w.AddBlob(puffin.BlobMetadataInput{Type: puffin.BlobTypeDeletionVector, SnapshotID: -1, SequenceNumber: -1,
			Fields: blob.Metadata.Fields, Properties: map[string]string{
				"referenced-data-file": data[i], "cardinality": blob.Metadata.Properties["cardinality"]}}, blob.Data)
		require.NoError(e.T, err)
		copies = append(copies, copied)
	}
	require.NoError(e.T, w.Finish())
	info, err := out.Stat()
	require.NoError(e.T, err)

	var vectors []iceberg.DataFile
	for i, copied := range copies {
		deleted, err := strconv.ParseInt(blobs[i].Metadata.Properties["cardinality"], 10, 64)
		require.NoError(e.T, err)
		b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentPosDeletes, "file://"+path, iceberg.PuffinFile,
			nil, nil, nil, deleted, info.Size())
		require.NoError(e.T, err)
		vectors = append(vectors, b.ReferencedDataFile(data[i]).ContentOffset(copied.Offset).ContentSizeInBytes(copied.Length).Build())
	}
	return vectors
}

func TestRewrite_JavaDeletionVectors(t *testing.T) {
	dir := icebergGoTestdata(t, "table/dv/testdata/deletes")
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": "3"})
	var paths []string
	for i := range 3 {
		e.AppendSeries(1000*i, 300)
		for _, f := range e.plan(planner.Options{}).Snapshot.Data {
			if !slices.Contains(paths, f.Path()) {
				paths = append(paths, f.Path())
			}
		}
	}

	vectors := append(e.copyVectors(filepath.Join(dir, "single-blob-dv.puffin"), paths[0]),
		e.copyVectors(filepath.Join(dir, "multi-blob-dv.puffin"), paths[1], paths[2])...)
	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.NewRowDelta(nil).AddDeletes(vectors...).Commit(t.Context()))
	})

	out := e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})

	assert.EqualValues(t, 10, sumRows(out.results).RowsDeleted)
	rows := strings.Join(e.rows(), "\n")
	for _, id := range []int{1, 3, 5, 7, 9, 1000, 1100, 1200, 2050, 2150} {
		assert.NotContains(t, rows, fmt.Sprintf("id=%d/", id))
	}
	require.Len(t, e.rows(), 890)
	_, deletes := e.Files()
	assert.Empty(t, deletes)
}
