package manifest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/limits"
	"compactor/internal/testing/tabletest"
)

// sampleManifest is a manifest and its manifest list, as iceberg-go writes them.
type sampleManifest struct {
	file, list singleFileIO
	listed     iceberg.ManifestFile
}

func newSampleManifest(tb testing.TB, version, files, columns int) sampleManifest {
	tb.Helper()
	schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "at", Type: iceberg.PrimitiveTypes.Timestamp},
		iceberg.NestedField{ID: 2, Name: "p", Type: iceberg.PrimitiveTypes.String})
	spec := iceberg.NewPartitionSpec(
		iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "day", Transform: iceberg.DayTransform{}},
		iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1001, Name: "p", Transform: iceberg.IdentityTransform{}})

	random := rand.New(rand.NewPCG(1, 2))
	counts := func(limit int64) map[int]int64 {
		out := map[int]int64{}
		for id := range columns {
			out[id+1] = random.Int64N(limit)
		}
		return out
	}
	bounds := func() map[int][]byte {
		out := map[int][]byte{columns + 1: {}}
		for id, n := range counts(1 << 24) {
			out[id] = binary.LittleEndian.AppendUint64(nil, uint64(n))
		}
		return out
	}

	const snapshotID = int64(9)
	entries := make([]iceberg.ManifestEntry, files)
	for i := range entries {
		path := fmt.Sprintf("s3://lake/sales/orders/data/%05d-%x.parquet", i, random.Uint64())
		partition := map[int]any{1000: iceberg.Date(i / 100), 1001: []any{"a", nil}[i%2]}
		b, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentData, path, iceberg.ParquetFile, partition, nil, nil, 7, 100)
		require.NoError(tb, err)
		b.ColumnSizes(counts(1 << 20)).ValueCounts(counts(1000)).NullValueCounts(counts(10)).NaNValueCounts(counts(2))
		b.LowerBoundValues(bounds()).UpperBoundValues(bounds()).SplitOffsets([]int64{4, 50}).SortOrderID(1)

		entries[i] = iceberg.NewManifestEntry(iceberg.EntryStatusADDED, new(snapshotID), nil, nil, b.Build())
		if i%4 > 0 {
			entries[i] = iceberg.NewManifestEntry(iceberg.ManifestEntryStatus(i%3), new(snapshotID), new(int64(2)), new(int64(3)), b.Build())
		}
	}

	var file, list bytes.Buffer
	m, err := iceberg.WriteManifest("m.avro", &file, version, spec, schema, snapshotID, entries)
	require.NoError(tb, err)
	require.NoError(tb, iceberg.WriteManifestList(version, &list, snapshotID, nil, new(int64(5)), 1000, []iceberg.ManifestFile{m}))
	listed, err := iceberg.ReadManifestList(bytes.NewReader(list.Bytes()))
	require.NoError(tb, err)
	return sampleManifest{file: file.Bytes(), list: list.Bytes(), listed: listed[0]}
}

func (s sampleManifest) read(tb testing.TB, r Reader) (out []iceberg.ManifestEntry, _ error) {
	tb.Helper()
	r.Storage, r.Deleted = s.file, true
	for e, err := range r.Entries(tb.Context(), s.listed) {
		if err != nil {
			return nil, err
		}
		out = append(out, e)
	}
	return out, nil
}

func describeEntries(entries []iceberg.ManifestEntry) (out [][]any) {
	for _, e := range entries {
		df := e.DataFile()
		viaMethods := newDataFile(df, nil).withStatistics(df)
		out = append(out, []any{e.Status(), e.SnapshotID(), e.SequenceNum(), e.FileSequenceNum(), df.SpecID(), df.Partition(), viaMethods})
	}
	return out
}

var roomy = limits.DecodedSize(64 << 20)

func TestDecoder_MatchesIcebergGo(t *testing.T) {
	for version := 1; version <= 3; version++ {
		s := newSampleManifest(t, version, 200, 20)
		want, err := iceberg.ReadManifest(s.listed, bytes.NewReader(s.file), false)
		require.NoError(t, err)

		got, err := s.read(t, Reader{AllFields: true})
		require.NoError(t, err)
		require.IsType(t, &decodedFile{}, got[0].DataFile())
		require.Equal(t, describeEntries(want), describeEntries(got))
		assert.Equal(t, HashStatistics(want[0].DataFile()), HashStatistics(got[0].DataFile()))
		assert.NotEqual(t, HashStatistics(want[0].DataFile()), HashStatistics(got[1].DataFile()))

		if version > 1 {
			listed, err := decodeUsualList(s.list, nil, roomy)
			require.NoError(t, err)
			assert.Equal(t, NewFile(s.listed), NewFile(listed[0]))
			assert.Equal(t, version, listed[0].Version())
		}
	}
}

// Whatever the decoder accepts, iceberg-go accepts too and reads in the same way.
func TestDecoder_CorruptBlocks(t *testing.T) {
	s := newSampleManifest(t, 3, 2, 1)
	original := tabletest.DecompressAvro(t, s.file)
	marker := original[len(original)-16:]

	for offset := bytes.Index(original, marker); offset < len(original); offset++ {
		s.file = original[:offset]
		_, err := s.read(t, Reader{})
		require.Error(t, err, "truncated to %d bytes", offset)

		s.file = slices.Clone(original)
		s.file[offset] ^= []byte{0x01, 0x04, 0x80}[offset%3]
		if got, err := s.read(t, Reader{AllFields: true}); err == nil {
			want, err := iceberg.ReadManifest(s.listed, bytes.NewReader(s.file), false)
			require.NoError(t, err, "byte %d", offset)
			require.Equal(t, describeEntries(want), describeEntries(got), "byte %d", offset)
		}
	}
}

func TestDecoder_Allocations(t *testing.T) {
	const perFile, perEntry = 300, 20
	for _, files := range []int{1, 200} {
		s := newSampleManifest(t, 2, files, 50)
		allocations := testing.AllocsPerRun(5, func() {
			_, err := s.read(t, Reader{AllFields: true})
			require.NoError(t, err)
		})
		assert.Less(t, int(allocations), perFile+perEntry*files)
	}
}

func TestEntryEncoder_CopiesStatistics(t *testing.T) {
	for version := 1; version <= 3; version++ {
		entries, err := newSampleManifest(t, version, 1, 100).read(t, Reader{AllFields: true})
		require.NoError(t, err)
		df := entries[0].DataFile().(*decodedFile)
		df.metrics[nullCounts] = nil

		encoder, err := newEntryEncoder(version, nil)
		require.NoError(t, err)
		encoded, err := encoder.encode(&entry{File: newDataFile(df, map[string]any{})}, df)
		require.NoError(t, err)

		var got entry
		rest, err := encoder.whole.Decode(encoded, &got)
		require.NoError(t, err)
		assert.Empty(t, rest)
		assert.Nil(t, got.File.NullCounts)
		assert.Equal(t, df.ColumnSizes(), toMap(got.File.ColumnSizes))
		assert.Equal(t, df.ValueCounts(), toMap(got.File.ValueCounts))
		assert.Equal(t, df.NaNValueCounts(), toMap(got.File.NaNCounts))
		assert.Equal(t, df.LowerBoundValues()[100], toMap(got.File.LowerBounds)[100])
		assert.Equal(t, df.UpperBoundValues()[100], toMap(got.File.UpperBounds)[100])
		assert.Equal(t, df.SplitOffsets(), *got.File.SplitOffsets)
	}
}

func TestListRecords_ReusesOnlyIdenticalRecords(t *testing.T) {
	// Both lists have a manifest with the same path.
	a, b, records := newSampleManifest(t, 2, 1, 1), newSampleManifest(t, 2, 5, 1), new(listRecords)
	first, _ := decodeUsualList(a.list, records, roomy)
	again, _ := decodeUsualList(a.list, records, roomy)
	other, _ := decodeUsualList(b.list, records, roomy)

	assert.Same(t, first[0], again[0])
	assert.Equal(t, NewFile(b.listed), NewFile(other[0]))

	// The format version decides what the manifest's entries inherit.
	known := records.byPath[b.listed.FilePath()]
	upgraded, _, err := records.decode(known.format, 3, known.encoded, &limits.Budget{Limit: roomy})
	require.NoError(t, err)
	assert.Equal(t, 3, upgraded.Version())

	// A damaged record must not pass for a whole one when the next list repeats it.
	for range 2 {
		_, _, err = records.decode(known.format, 2, known.encoded[:len(known.encoded)-1], &limits.Budget{Limit: roomy})
		require.Error(t, err)
	}
}

func TestDecodedFile_ComparesWithoutMaps(t *testing.T) {
	entries, err := newSampleManifest(t, 2, 3, 1).read(t, Reader{Bounds: true})
	require.NoError(t, err)
	df := entries[0].DataFile()

	assert.False(t, KnownSamePartition(df, entries[1].DataFile()))
	assert.True(t, KnownSamePartition(df, entries[2].DataFile()))

	require.NotEmpty(t, df.LowerBoundValues())
	for id := range 20 {
		lower, upper := df.(*decodedFile).FieldBounds(id)
		assert.Equal(t, df.LowerBoundValues()[id], lower)
		assert.Equal(t, df.UpperBoundValues()[id], upper)
	}

	n := df.NaNValueCounts()[1]
	assert.True(t, KnownNaNCounts(df, map[int]int64{1: n}))
	for _, other := range []map[int]int64{nil, {1: n + 1}, {2: n}, {1: n, 2: 0}} {
		assert.False(t, KnownNaNCounts(df, other), other)
	}
}
