package manifest

import (
	"bytes"
	"io/fs"
	"runtime"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/testing/tabletest"
)

// singleFileIO is a read-only file system that returns the same content for every path.
type singleFileIO []byte

func (i singleFileIO) Open(string) (icebergio.File, error) {
	return memoryFile{bytes.NewReader(i)}, nil
}
func (singleFileIO) Remove(string) error { return fs.ErrPermission }

type memoryFile struct{ *bytes.Reader }

func (f memoryFile) Stat() (fs.FileInfo, error) { return f, nil }
func (memoryFile) Close() error                 { return nil }
func (memoryFile) Name() string                 { return "file.avro" }
func (memoryFile) Mode() fs.FileMode            { return 0 }
func (memoryFile) ModTime() time.Time           { return time.Time{} }
func (memoryFile) IsDir() bool                  { return false }
func (memoryFile) Sys() any                     { return nil }

// FuzzManifest reads arbitrary bytes as a manifest and as a manifest list. Reading must return
// entries or an error, without panicking or allocating excessively.
func FuzzManifest(f *testing.F) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "p", Type: iceberg.PrimitiveTypes.String})
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})

	var manifests [4]iceberg.ManifestFile // by version
	for version := 1; version <= 3; version++ {
		df, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentData, "s3://b/t/1.parquet", iceberg.ParquetFile, map[int]any{1000: "x"}, nil, nil, 7, 100)
		if err != nil {
			f.Fatal(err)
		}
		id, sequence := int64(1), int64(1)
		entry := iceberg.NewManifestEntry(iceberg.EntryStatusADDED, &id, &sequence, &sequence, df.Build())
		var file, list bytes.Buffer
		if manifests[version], err = iceberg.WriteManifest("m.avro", &file, version, spec, sc, id, []iceberg.ManifestEntry{entry}); err != nil {
			f.Fatal(err)
		}
		if err := iceberg.WriteManifestList(version, &list, id, nil, &sequence, 0, manifests[version:version+1]); err != nil {
			f.Fatal(err)
		}
		f.Add(tabletest.DecompressAvro(f, file.Bytes()), version)
		f.Add(tabletest.DecompressAvro(f, list.Bytes()), version)
	}

	f.Fuzz(func(t *testing.T, raw []byte, version int) {
		if version < 1 || version > 3 {
			return
		}

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r := Reader{Storage: singleFileIO(raw), AllFields: true, Deleted: true}
		for e, err := range r.Entries(t.Context(), manifests[version]) {
			if err == nil {
				e.DataFile().Partition()
			}
		}
		_, _ = r.List(table.Snapshot{ManifestList: "list.avro"})
		_, _ = checkDecimalScale(r.Storage, manifests[version])

		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 256<<20 {
			t.Fatalf("reading %d bytes allocated %d MiB", len(raw), allocated>>20)
		}
	})
}
