package sql

import (
	"bytes"
	"compress/gzip"
	"os"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/testing/storetest"
)

// iceberg-go loses precision on integers above 2^53. WithColumnDefaults must recover them from both
// plain and compressed metadata files.
func TestWithColumnDefaults_PreservesLargeIntegers(t *testing.T) {
	c, _, _ := newSQLTable(t, nil)
	for name, compressed := range map[string]bool{"plain": false, "packed": true} {
		tbl, err := c.Client().CreateTable(storetest.Context(t.Context(), c.Store()), table.Identifier{"ns", name}, iceberg.NewSchema(0,
			iceberg.NestedField{ID: 1, Name: "v", Type: iceberg.PrimitiveTypes.Int64}, iceberg.NestedField{ID: 2, Name: "w", Type: iceberg.PrimitiveTypes.Int64},
		), icecat.WithProperties(iceberg.Properties{table.PropertyFormatVersion: "3"}))
		require.NoError(t, err)
		tbl, err = c.LoadTable(t.Context(), tbl.Identifier())
		require.NoError(t, err)

		path := strings.TrimPrefix(tbl.MetadataLocation(), "file://")
		raw, err := os.ReadFile(path)
		require.NoError(t, err)
		for name, value := range map[string]string{"v": "9223372036854775807", "w": "-9007199254740993"} {
			before := `"name":"` + name + `","required":false`
			require.Contains(t, string(raw), before)
			raw = bytes.ReplaceAll(raw, []byte(before), []byte(before+`,"initial-default":`+value))
		}
		lossy, err := table.ParseMetadataBytes(raw)
		require.NoError(t, err)
		if compressed {
			var out bytes.Buffer
			w := gzip.NewWriter(&out)
			_, err := w.Write(raw)
			require.NoError(t, err)
			require.NoError(t, w.Close())
			raw = out.Bytes()
		}
		require.NoError(t, os.WriteFile(path, raw, 0o600))

		meta, err := catalog.WithColumnDefaults(t.Context(), table.New(tbl.Identifier(), lossy, tbl.MetadataLocation(), tbl.FS, nil))
		require.NoError(t, err)
		require.EqualValues(t, int64(9223372036854775807), meta.CurrentSchema().Field(0).InitialDefault)
		require.EqualValues(t, int64(-9007199254740993), meta.Schemas()[0].Field(1).InitialDefault)
		require.Equal(t, lossy.CurrentSchema().ID, meta.CurrentSchema().ID)

		err = c.CanCommit(table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), tbl.FS, nil))
		require.NoError(t, err)
	}
}
