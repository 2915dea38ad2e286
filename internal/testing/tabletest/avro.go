package tabletest

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/avro/ocf"
)

// DecompressAvro re-encodes an Avro file without compression, so that changing a byte changes a
// value.
func DecompressAvro(tb testing.TB, raw []byte) []byte {
	tb.Helper()
	in, err := ocf.NewReader(bytes.NewReader(raw))
	require.NoError(tb, err)
	header := in.Metadata()
	maps.DeleteFunc(header, func(key string, _ []byte) bool { return strings.HasPrefix(key, "avro.") })

	var out bytes.Buffer
	w, err := ocf.NewWriter(&out, in.Schema(), ocf.WithMetadata(header))
	require.NoError(tb, err)
	for {
		var row any
		err := in.Decode(&row)
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(tb, errors.Join(err, w.Encode(row)))
	}
	require.NoError(tb, w.Close())
	return out.Bytes()
}
