package deletefile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
)

const fuzzPath = "mem://bucket/deletes"

func storageWith(tb testing.TB, raw []byte) *iceio.MemFS {
	tb.Helper()
	storage := iceio.NewMemFS()
	require.NoError(tb, storage.WriteFile(fuzzPath, raw))
	return storage
}

// FuzzPositions requires that the two readers agree on every file that both accept.
func FuzzPositions(f *testing.F) {
	for _, codec := range []parquet.Codec{parquet.Uncompressed, parquet.Snappy} {
		for _, isV2 := range []bool{false, true} {
			o := writerOptions()
			o.Column.Codec, o.Column.Codecs, o.Column.V2, o.NoDictionary = codec, parquet.NewCodecPool(codec, 0), isV2, isV2
			file, err := EncodePositions(f.Context(), Positions{"a": {0, 5, 6, 7}, "bb": {1 << 40}}, []string{"a", "bb"}, o)
			require.NoError(f, err)
			f.Add(file.Content)
		}
	}

	f.Fuzz(func(t *testing.T, raw []byte) {
		var rows [2]strings.Builder
		isValid := true
		for i, read := range []Reader{ReadPositions, ScanPositions} {
			err := read(t.Context(), storageWith(t, raw), fuzzPath, func(path string, pos int64) {
				if rows[i].Len() < 1<<20 {
					fmt.Fprintln(&rows[i], path, pos)
				}
			})
			isValid = isValid && err == nil
		}
		if isValid {
			require.Equal(t, rows[0].String(), rows[1].String())
		}
	})
}

// FuzzVectors requires that the two readers agree on every deletion vector that both accept.
func FuzzVectors(f *testing.F) {
	const rows = 1 << 20
	for _, positions := range [][]int64{{0}, {1, 2, 3, 4, 5, 6, 7, 70_000}, {5, 1 << 33}} {
		storage := iceio.NewMemFS()
		w := dv.NewDVWriter(storage, func(int32) *iceberg.PartitionSpec { return iceberg.UnpartitionedSpec })
		require.NoError(f, w.Add("data", positions, 0, nil))
		written, err := w.Flush(f.Context(), fuzzPath)
		require.NoError(f, err)
		in, err := storage.Open(fuzzPath)
		require.NoError(f, err)
		raw, err := io.ReadAll(in)
		require.NoError(f, err)
		f.Add(raw, *written[0].ContentOffset(), *written[0].ContentSizeInBytes(), written[0].Count())
	}

	f.Fuzz(func(t *testing.T, raw []byte, offset, size, count int64) {
		b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentPosDeletes, fuzzPath, iceberg.PuffinFile, nil, nil, nil, count, 1)
		if err != nil {
			return
		}
		vectors := []iceberg.DataFile{b.ReferencedDataFile("data").ContentOffset(offset).ContentSizeInBytes(size).Build()}

		// A wrong checksum would keep nearly all inputs from the decoder.
		const lengthBytes, checksumBytes = 4, 4
		raw = bytes.Clone(raw)
		if offset >= 0 && size >= lengthBytes+checksumBytes && size <= int64(len(raw))-offset {
			end := offset + size - checksumBytes
			binary.BigEndian.PutUint32(raw[end:], crc32.ChecksumIEEE(raw[offset+lengthBytes:end]))
		}

		applied, checked := NewBitmap(rows), NewBitmap(rows)
		if errors.Join(AddVectors(storageWith(t, raw), vectors, applied), AddVectorBlobs(storageWith(t, raw), vectors, checked)) == nil {
			require.True(t, applied.Equal(checked))
		}
	})
}
