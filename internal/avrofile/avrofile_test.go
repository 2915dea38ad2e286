package avrofile

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/avro"
	"github.com/twmb/avro/ocf"
)

// encodeNames returns a file with a record for each name, in blocks of two.
func encodeNames(t *testing.T, names []string, opts ...ocf.WriterOpt) []byte {
	t.Helper()
	var out bytes.Buffer
	schema := avro.MustParse(`{"type": "record", "name": "r", "fields": [{"name": "groesse", "type": "long"}, {"name": "name", "type": "string"}]}`)
	w, err := ocf.NewWriter(&out, schema, opts...)
	require.NoError(t, err)
	for i, name := range names {
		require.NoError(t, w.Encode(map[string]any{"groesse": int64(-i), "name": name}))
		if i%2 == 1 {
			require.NoError(t, w.Flush())
		}
	}
	require.NoError(t, w.Close())
	return out.Bytes()
}

func decodeNames(file []byte) (names []string, err error) {
	header, in, err := PeekHeader(bytes.NewReader(file))
	if err != nil {
		return nil, err
	}
	err = header.ReadRecords(in, func(data []byte) ([]byte, error) {
		c := NewCursor(data)
		names = append(names, fmt.Sprintf("%d %s", c.Long(), c.Bytes()))
		return c.Rest(), c.Err()
	})
	return names, err
}

func TestReadRecords_ReadsAllBlocks(t *testing.T) {
	for codec, opts := range map[string][]ocf.WriterOpt{"null": nil, "deflate": {ocf.WithCodec(DeflateCodec())}} {
		file := encodeNames(t, []string{"a", "", "c"}, opts...)
		names, err := decodeNames(file)
		require.NoError(t, err, codec)
		assert.Equal(t, []string{"0 a", "-1 ", "-2 c"}, names, codec)

		_, err = decodeNames(file[:len(file)-1])
		require.Error(t, err, "%s: truncated", codec)
		file[len(file)-1]++
		_, err = decodeNames(file)
		require.Error(t, err, "%s: wrong sync marker", codec)
	}
}

func TestCursor_RejectsLengthBeyondData(t *testing.T) {
	c := NewCursor([]byte{2 * 5, 'a'})
	assert.Empty(t, c.Bytes())
	require.Error(t, c.Err())
}

func TestCache_SharesSmallFilesWithinScope(t *testing.T) {
	cache, opens := NewCache(16), 0
	read := func(scope, content string) {
		t.Helper()
		file, err := cache.Open(scope, content+".avro", func() (iceio.File, error) {
			opens++
			return contents{data: []byte(content)}.open(), nil
		})
		require.NoError(t, err)
		got, err := io.ReadAll(file)
		require.NoError(t, err)
		require.Equal(t, content, string(got))
	}

	read("t", "tiny")
	read("t", "tiny")
	assert.Equal(t, 1, opens)
	read("other", "tiny")
	assert.Equal(t, 2, opens)
	read("t", "large")
	read("t", "large")
	assert.Equal(t, 4, opens, "a file above a quarter of the capacity is not cached")
}
