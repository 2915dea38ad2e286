package manifest

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/avro"

	"compactor/internal/avrofile"
)

// recordedManifests returns the manifests of the recorded tables whose writers match a pattern.
func recordedManifests(tb testing.TB, writers string) (samples []sampleManifest) {
	tb.Helper()
	archives, err := filepath.Glob(filepath.Join("..", "..", "testing", "interop", "testdata", writers, "*.zip"))
	require.NoError(tb, err)

	seen := map[string]bool{}
	for _, name := range archives {
		archive, err := zip.OpenReader(name)
		require.NoError(tb, err)
		read := func(location string) singleFileIO {
			data, err := fs.ReadFile(archive, "metadata/"+path.Base(location))
			require.NoError(tb, err)
			return data
		}

		lists, err := fs.Glob(archive, "metadata/snap-*.avro")
		require.NoError(tb, err)
		for _, location := range lists {
			list := read(location)
			manifests, err := Reader{Storage: list}.readList(location)
			require.NoError(tb, err)
			for _, m := range manifests {
				if !seen[m.FilePath()] {
					seen[m.FilePath()] = true
					samples = append(samples, sampleManifest{file: read(m.FilePath()), list: list, listed: m})
				}
			}
		}
		require.NoError(tb, archive.Close())
	}
	return samples
}

// decode returns the entries without comparing their number with the manifest list.
func (s sampleManifest) decode() (entries []iceberg.ManifestEntry, err error) {
	err = Reader{Storage: s.file, AllFields: true}.decodeFile(s.listed, func(e iceberg.ManifestEntry) error {
		entries = append(entries, e)
		return nil
	})
	return entries, err
}

func (s sampleManifest) isLeftToIcebergGo() bool {
	header, _, _ := avrofile.PeekHeader(bytes.NewReader(s.file))
	format := entryFormatOf(header, nil)
	return format == nil || !(Reader{}).isStandard(s.listed, header.Metadata, format.layout)
}

// withRecord returns the manifest with one encoded record instead of its own.
func (s sampleManifest) withRecord(tb testing.TB, block []byte) sampleManifest {
	tb.Helper()
	header, _, err := avrofile.PeekHeader(bytes.NewReader(s.file))
	require.NoError(tb, err)
	if string(header.Metadata["avro.codec"]) == "deflate" {
		block, err = avrofile.DeflateCodec().Compress(block)
		require.NoError(tb, err)
	}

	marker := []byte(s.file[len(s.file)-16:])
	start, _, _ := bytes.Cut(s.file, marker)
	countAndSize := binary.AppendVarint(binary.AppendVarint(nil, 1), int64(len(block)))
	s.file = slices.Concat(start, marker, countAndSize, block, marker)
	return s
}

func TestDecoder_MatchesIcebergGoOnRecordedTables(t *testing.T) {
	for _, writer := range []string{"spark", "trino", "flink", "kafkaconnect"} {
		require.NotEmpty(t, slices.DeleteFunc(recordedManifests(t, writer), sampleManifest.isLeftToIcebergGo), writer)
	}

	for _, s := range recordedManifests(t, "*") {
		if got, err := decodeUsualList(s.list, nil, roomy); err == nil {
			want, err := iceberg.ReadManifestList(bytes.NewReader(s.list))
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
		if s.isLeftToIcebergGo() {
			continue
		}

		want, err := iceberg.ReadManifest(s.listed, bytes.NewReader(s.file), false)
		require.NoError(t, err, s.listed.FilePath())
		got, err := s.decode()
		require.NoError(t, err, s.listed.FilePath())
		require.Equal(t, describeEntries(want), describeEntries(got), s.listed.FilePath())
	}
}

// FuzzDecoder reads an arbitrary record under the header of a real manifest. Whatever the decoder
// accepts, iceberg-go must read in the same way. FuzzManifest covers headers and blocks.
func FuzzDecoder(f *testing.F) {
	samples := slices.DeleteFunc(recordedManifests(f, "*"), sampleManifest.isLeftToIcebergGo)
	for version := 1; version <= maxVersion; version++ {
		samples = append(samples, newSampleManifest(f, version, 4, 2))
	}
	for i, s := range samples {
		header, in, err := avrofile.PeekHeader(bytes.NewReader(s.file))
		require.NoError(f, err)
		schema := avro.MustParse(string(header.Schema()))
		require.NoError(f, header.ReadRecords(in, func(data []byte) ([]byte, error) {
			rest, err := schema.Decode(data, new(any))
			f.Add(uint(i), bytes.Clone(data[:len(data)-len(rest)]))
			return rest, err
		}))
	}

	f.Fuzz(func(t *testing.T, sample uint, encoded []byte) {
		s := samples[sample%uint(len(samples))].withRecord(t, encoded)
		if got, err := s.decode(); err == nil {
			want, err := iceberg.ReadManifest(s.listed, bytes.NewReader(s.file), false)
			require.NoError(t, err)
			require.Equal(t, describeEntries(want), describeEntries(got))
		}
	})
}

// Avro's Java and Go libraries limit an int to five bytes.
func TestDecoder_RejectsOverlongInt(t *testing.T) {
	c := avrofile.NewCursor([]byte{0x84, 0x80, 0x80, 0x80, 0x80, 0})
	c.Int()
	require.Error(t, c.Err())
}

// Callers append to the result, as iceberg-go's files allow.
func TestDecodedFile_CopiesSplitOffsets(t *testing.T) {
	entries, err := newSampleManifest(t, 2, 1, 1).decode()
	require.NoError(t, err)

	clear(entries[0].DataFile().SplitOffsets())
	require.Equal(t, []int64{4, 50}, entries[0].DataFile().SplitOffsets())
}
