package splice

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
	"compactor/internal/testing/rewritetest"
)

func TestOpen_RejectsCrossPagePrefixes(t *testing.T) {
	raw := sampleFile(t, rewritetest.Cell{Version: "v2", Encoding: "deltabytes", Codec: "zstd"}, 1)
	plain := sampleFile(t, rewritetest.Cell{Version: "v2", Encoding: "plain", Codec: "zstd"}, 1)
	for writer, wantErr := range map[string]bool{
		"parquet-mr": true, "parquet-mr version 1.7.0 (build 0)": true, "parquet-mr version 1.6.0rc7": true, "parquet-mr version 0.9": true,
		"parquet-mr compiled on a Sunday":     true,
		"parquet-mr version 1.8.0 (build 0)":  false,
		"parquet-mr version 1.13.1 (build 0)": false, "parquet-mr version 2.0.0": false, "parquet-cpp version 1.5.1": false, "": false,
		"parquet-mr-trino version 476 (build n/a)": false,
	} {
		_, err := OpenBytes(withCreatedBy(t, raw, writer), &schema.Resolver{Schema: fuzzSchema()}, nil)
		if !wantErr {
			require.NoError(t, err, writer)
			continue
		}

		var unsupportedErr *parquet.UnsupportedError
		require.ErrorAs(t, err, &unsupportedErr, writer)
		require.Equal(t, &parquet.UnsupportedError{Rule: RuleCrossPagePrefixes, Detail: "s"}, unsupportedErr, writer)

		_, err = OpenBytes(withCreatedBy(t, plain, writer), &schema.Resolver{Schema: fuzzSchema()}, nil)
		require.NoError(t, err, "other encodings from this writer are supported")
	}
}

// withCreatedBy returns the file with a different created_by in its footer.
func withCreatedBy(t *testing.T, raw []byte, createdBy string) []byte {
	t.Helper()
	out, err := rewritetest.EditMetadata(raw, func(*parquet.PageHeader) {}, func(m *parquet.FileMetaData) { m.CreatedBy = createdBy })
	require.NoError(t, err)
	return out
}

func TestOpen_TruncatedFile(t *testing.T) {
	raw := sampleFile(t, rewritetest.Cell{Version: "v1", Encoding: "dictionary", Codec: "snappy", Nulls: "some"}, 1)
	for n := 0; n < len(raw); n += 1 + n/50 {
		_, err := OpenBytes(raw[:n:n], &schema.Resolver{Schema: fuzzSchema()}, nil)
		require.Error(t, err, "%d bytes", n)
	}
	_, err := OpenBytes(append(bytes.Clone(raw[:len(raw)-4]), "PARE"...), &schema.Resolver{Schema: fuzzSchema()}, nil)
	require.ErrorContains(t, err, string(RuleEncrypted))
}
