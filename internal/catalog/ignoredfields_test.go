package catalog_test

import (
	"encoding/json"
	"maps"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/oracle"
	"compactor/internal/testing/testenv"
)

const rowLineageAndKeys = `{"next-row-id":5,"encryption-keys":[{"key-id":"k","encrypted-key-metadata":"AA=="}]}`

func TestIgnoredFields_AreAcceptedAsInJavaAndPreserved(t *testing.T) {
	java := oracle.Start(t)
	const schema = `{"type":"struct","schema-id":0,"fields":[{"id":1,"name":"id","type":"long","required":false}]}`
	for _, fields := range []string{ // null removes a field.
		rowLineageAndKeys,
		`{"next-row-id":"none","schema":1,"partition-spec":1}`,
		`{"format-version":1,"last-sequence-number":0,"next-row-id":0}`,
		`{"format-version":1,"last-sequence-number":null,"schema":1,"partition-spec":1}`,
		`{"format-version":1,"last-sequence-number":null,"sort-orders":null,"default-sort-order-id":3}`,
		`{"format-version":1,"last-sequence-number":null,"schemas":null,"current-schema-id":3,"schema":` + schema + `}`,
	} {
		c := catalogtest.Open(t, catalogtest.SQLOptions(t.TempDir()))
		tbl := catalogtest.Load(t, c, catalogtest.CreateTable(t, c, "n", "t"))
		files := c.Store().FS(t.Context(), nil)
		raw, err := files.ReadFile(tbl.MetadataLocation())
		require.NoError(t, err)
		document := decodeExactly(t, raw)
		maps.Copy(document, decodeExactly(t, []byte(fields)))
		maps.DeleteFunc(document, func(_ string, value any) bool { return value == nil })
		raw, err = json.Marshal(document)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(strings.TrimPrefix(tbl.MetadataLocation(), "file://"), raw, 0o600))

		catalogtest.Load(t, c, tbl.Identifier())
		_, next, err := c.CommitTable(t.Context(), tbl.Identifier(), nil, []table.Update{table.NewSetPropertiesUpdate(iceberg.Properties{"mark": "x"})})
		require.NoError(t, err, fields)

		for _, location := range []string{tbl.MetadataLocation(), next} {
			_, err = java.Read(t, location, "")
			require.NoError(t, err, fields)
			_, err = metadatafile.Load(files, location)
			require.NoError(t, err, fields)
		}
		raw, err = files.ReadFile(next)
		require.NoError(t, err)
		for name, want := range decodeExactly(t, []byte(fields)) {
			require.Equal(t, want, decodeExactly(t, raw)[name], fields)
		}
	}
}

func TestIgnoredFields_InRESTResponses(t *testing.T) {
	lake := testenv.SharedLake(t)
	proxy := testenv.NewProxy(t, lake.CatalogURI)
	c := catalogtest.Open(t, catalogtest.LakeOptions(lake, proxy.URL))
	proxy.Handle(testenv.Rule{Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
		response := decodeExactly(t, body)
		if metadata, ok := response["metadata"].(map[string]any); ok {
			maps.Copy(metadata, decodeExactly(t, []byte(rowLineageAndKeys)))
		}
		body, err := json.Marshal(response)
		assert.NoError(t, err)
		return status, body
	})})

	tbl := catalogtest.Load(t, c, catalogtest.CreateTable(t, c, lake.Namespace, "t"))
	require.NoError(t, catalogtest.Commit(t.Context(), t, c, tbl, "x"))
}
