package parquet

import (
	"bytes"
	"hash/crc32"
	"testing"

	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/stretchr/testify/require"
)

func TestChecksumReader_AnyReadPattern(t *testing.T) {
	const start = 4
	file := []byte("PAR1")
	for i, body := range []string{"first page", "no checksum", "", "last page"} {
		h := PageHeader{Type: DataPage, Compressed: int32(len(body)), Data: &DataPageHeader{}}
		if i != 1 {
			h.CRC = new(crc32.ChecksumIEEE([]byte(body)))
		}
		file = append(h.Append(file), body...)
	}
	chunk := &ColumnMetaData{Type: Int32, Path: []string{"x"}, DataPageOffset: start, TotalCompressed: int64(len(file) - start)}
	footer, err := metadata.NewFileMetaData((&FileMetaData{
		Schema:    []SchemaElement{{Name: "root", NumChildren: 1}, {Name: "x", Type: new(Int32), Repetition: new(Required)}},
		RowGroups: []RowGroup{{Columns: []ColumnChunk{{Meta: chunk}}}},
	}).Append(nil), nil)
	require.NoError(t, err)

	// A stride above the size skips bytes, and a smaller stride reads them twice.
	read := func(file []byte, size, stride int) error {
		r := NewChecksumReader(bytes.NewReader(file), footer)
		for off := 0; ; off = min(off+stride, len(file)-size) {
			if _, err := r.ReadAt(make([]byte, size), int64(off)); err != nil || off == len(file)-size {
				return err
			}
		}
	}
	for size := 1; size <= len(file); size++ {
		for _, stride := range []int{1, size, size + 7} {
			require.NoError(t, read(file, size, stride))
			for _, word := range []string{"first", "last"} {
				corrupt := bytes.Replace(file, []byte(word), bytes.ToUpper([]byte(word)), 1)
				require.ErrorIs(t, read(corrupt, size, stride), ErrChecksum, "size %d, stride %d", size, stride)
			}
		}
	}
}
