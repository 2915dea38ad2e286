package snapshot

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

type modelKind int

const (
	modelData modelKind = iota
	modelEquality
	modelPositions     // without referenced_data_file
	modelFilePositions // with referenced_data_file
	modelVector
)

// modelFile is a file as the Iceberg specification sees it. The model shares no code with the package.
type modelFile struct {
	kind      modelKind
	path      string
	partition modelPartition
	sequence  int64
	targets   []string // the data files in which it deletes positions, sorted
	bounded   bool     // its entry has bounds of file_path
}

// Spec 0 is unpartitioned. Specs 1 and 2 differ, but have equal values.
type modelPartition struct {
	spec  int
	value string
}

type model struct{ data, deletes []modelFile }

// applies follows the section "Scan Planning" of the specification.
func (m model) applies(d, f modelFile) bool {
	if d.kind == modelEquality {
		return f.sequence < d.sequence && (d.partition == f.partition || d.partition.spec == 0)
	}
	if f.sequence > d.sequence || d.partition != f.partition || (d.kind != modelPositions && d.targets[0] != f.path) {
		return false
	}
	return d.kind == modelVector || !slices.ContainsFunc(m.deletes, func(v modelFile) bool { return v.kind == modelVector && m.applies(v, f) })
}

// affects reports whether ignoring d could restore rows of f.
func (m model) affects(d, f modelFile) bool {
	return m.applies(d, f) && (d.kind == modelEquality || slices.Contains(d.targets, f.path))
}

func pathsWhere(files []modelFile, selected func(modelFile) bool) []string {
	paths := []string{}
	for _, f := range files {
		if selected(f) {
			paths = append(paths, f.path)
		}
	}
	return paths
}

// newModel draws from few partitions and sequence numbers, so that every combination is common.
func newModel(seed uint64, dir string) (m model) {
	random := rand.New(rand.NewPCG(seed, 0))
	partitions := []modelPartition{{0, ""}, {1, "a"}, {1, "a"}, {1, "b"}, {2, "a"}}
	for i := range 8 {
		m.data = append(m.data, modelFile{
			path: fmt.Sprintf("%s/data-%d.parquet", dir, i), partition: partitions[random.IntN(len(partitions))], sequence: 1 + random.Int64N(4),
		})
	}

	hasVector := map[string]bool{}
	for i := range 12 {
		target := m.data[random.IntN(len(m.data))]
		d := modelFile{
			kind: modelEquality + modelKind(i%4), path: fmt.Sprintf("%s/delete-%d", dir, i), partition: target.partition,
			sequence: 1 + random.Int64N(4), targets: []string{target.path},
		}
		switch {
		case d.kind == modelEquality:
			d.targets = nil
		case d.kind == modelPositions: // Some targets are in other partitions.
			d.targets = pathsWhere(m.data, func(f modelFile) bool { return f.path == target.path || random.IntN(5) == 0 })
			d.bounded = random.IntN(2) == 0
		case d.kind == modelVector && hasVector[target.path]:
			continue
		case d.kind == modelVector:
			hasVector[target.path] = true
			d.sequence = max(d.sequence, target.sequence)
		}
		m.deletes = append(m.deletes, d)
	}
	m.data = m.data[2:] // The deletes of these files are left behind.
	return m
}

const modelMetadata = `{
	"format-version": 3, "table-uuid": "00000000-0000-4000-8000-000000000001", "location": %q, "next-row-id": 100,
	"last-sequence-number": 9, "last-updated-ms": 1, "last-column-id": 1, "last-partition-id": 1001,
	"current-schema-id": 0, "default-spec-id": 1, "default-sort-order-id": 0, "current-snapshot-id": 1,
	"schemas": [{"type": "struct", "schema-id": 0, "fields": [{"id": 1, "name": "s", "type": "string", "required": false}]}],
	"sort-orders": [{"order-id": 0, "fields": []}],
	"partition-specs": [{"spec-id": 0, "fields": []},
		{"spec-id": 1, "fields": [{"source-id": 1, "field-id": 1000, "name": "s", "transform": "identity"}]},
		{"spec-id": 2, "fields": [{"source-id": 1, "field-id": 1001, "name": "s_trunc", "transform": "truncate[1]"}]}],
	"snapshots": [{"snapshot-id": 1, "sequence-number": 9, "timestamp-ms": 1, "manifest-list": %q,
		"first-row-id": 0, "added-rows": 100, "summary": {"operation": "overwrite"}}]}`

// write stores the model with iceberg-go. All files have the same file sequence number, which must not matter.
func (m model) write(t *testing.T, dir string) *table.Table {
	t.Helper()
	meta, err := table.ParseMetadataString(fmt.Sprintf(modelMetadata, dir, dir+"/list.avro"))
	require.NoError(t, err)

	var manifests []iceberg.ManifestFile
	for specID := range 3 {
		spec := *meta.PartitionSpecByID(specID)
		for i, files := range [][]modelFile{m.data, m.deletes} {
			files = slices.DeleteFunc(slices.Clone(files), func(f modelFile) bool { return f.partition.spec != specID })
			if len(files) == 0 {
				continue
			}
			var out bytes.Buffer
			content := iceberg.ManifestContent(i)
			w, err := iceberg.NewManifestWriter(3, &out, spec, meta.CurrentSchema(), 1, iceberg.WithManifestWriterContent(content))
			require.NoError(t, err)
			for _, f := range files {
				require.NoError(t, w.Existing(iceberg.NewManifestEntry(iceberg.EntryStatusEXISTING, new(int64(1)), &f.sequence, new(int64(9)), f.write(t, spec))))
			}
			require.NoError(t, w.Close())

			path := fmt.Sprintf("%s/manifest-%d.avro", dir, len(manifests))
			written, err := w.ToManifestFile(path, int64(out.Len()), iceberg.WithManifestFileContent(content))
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(path, out.Bytes(), 0o600))
			manifests = append(manifests, written)
		}
	}

	var list bytes.Buffer
	require.NoError(t, iceberg.WriteManifestList(3, &list, 1, nil, new(int64(9)), 0, manifests))
	require.NoError(t, os.WriteFile(dir+"/list.avro", list.Bytes(), 0o600))
	return table.New(table.Identifier{"db", "t"}, meta, "", func(context.Context) (iceio.IO, error) { return iceio.LocalFS{}, nil }, nil)
}

// write returns the manifest entry of f. It creates only the files that the package may open.
func (f modelFile) write(t *testing.T, spec iceberg.PartitionSpec) iceberg.DataFile {
	t.Helper()
	content, format := iceberg.EntryContentPosDeletes, iceberg.ParquetFile
	switch f.kind {
	case modelData:
		content = iceberg.EntryContentData
	case modelEquality:
		content = iceberg.EntryContentEqDeletes
	case modelVector:
		format = iceberg.PuffinFile
	}
	values := map[int]any{}
	for _, field := range spec.Fields() {
		values[field.FieldID] = f.partition.value
	}
	b, err := iceberg.NewDataFileBuilder(spec, content, f.path, format, values, nil, nil, 10, 100*f.sequence)
	require.NoError(t, err)

	switch f.kind {
	case modelEquality:
		b.EqualityFieldIDs([]int{1})
	case modelVector:
		b.ReferencedDataFile(f.targets[0]).ContentOffset(4).ContentSizeInBytes(40)
	case modelFilePositions:
		b.ReferencedDataFile(f.targets[0])
	case modelPositions:
		sc, err := table.SchemaToArrowSchema(iceberg.PositionalDeleteSchema, nil, true, false)
		require.NoError(t, err)
		rows, err := array.TableFromJSON(memory.DefaultAllocator, sc,
			[]string{`[{"pos": 0, "file_path": "` + strings.Join(f.targets, `"}, {"pos": 0, "file_path": "`) + `"}]`})
		require.NoError(t, err)
		var out bytes.Buffer
		require.NoError(t, pqarrow.WriteTable(rows, &out, 100, nil, pqarrow.DefaultWriterProps()))
		require.NoError(t, os.WriteFile(f.path, out.Bytes(), 0o600))
	}
	if f.bounded {
		const filePathID = 2147483546
		b.LowerBoundValues(map[int][]byte{filePathID: []byte(slices.Min(f.targets))})
		b.UpperBoundValues(map[int][]byte{filePathID: []byte(slices.Max(f.targets))})
	}
	return b.Build()
}
