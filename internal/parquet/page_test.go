package parquet

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestChunk_NamesUnsupportedEncoding(t *testing.T) {
	add := func(values, levels Encoding) error {
		h := &PageHeader{Type: DataPage, Data: &DataPageHeader{Encoding: values, Definition: levels, Repetition: RLE}}
		return new(Chunk).Add(Page{Header: h}, ColumnDescriptor{Type: Double, MaxDef: 1})
	}

	assert.NoError(t, add(ByteStreamSplit, RLE))
	for e, name := range map[Encoding]string{
		1: "GROUP_VAR_INT", 3: "RLE", 4: "BIT_PACKED", 5: "DELTA_BINARY_PACKED", 6: "DELTA_LENGTH_BYTE_ARRAY", 7: "DELTA_BYTE_ARRAY",
		10: "ALP", 11: "11", -1: "-1",
	} {
		assert.EqualError(t, add(e, RLE), "unsupported value encoding: encoding "+name+" for physical type DOUBLE")
	}
	assert.EqualError(t, add(Plain, BitPacked), "deprecated level encoding: encodings RLE and BIT_PACKED")
}
