package catalog_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/store"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

// fieldsWithDefaults are schema fields that do not survive a round trip through iceberg-go.
const fieldsWithDefaults = `[
	{"id":1,"name":"big","type":"long","required":false,"initial-default":9223372036854775807,"write-default":-9007199254740993},
	{"id":2,"name":"day","type":"date","required":false,"initial-default":"1970-01-03","doc":"","x-vendor":true},
	{"id":3,"name":"ratio","type":"double","required":false,"initial-default":1.0},
	{"id":4,"name":"items","required":false,"type":{"type":"list","element-id":5,"element-required":false,"element":
		{"type":"struct","fields":[{"id":6,"name":"n","type":"long","required":false,"initial-default":9007199254740993}]}}}]`

func otherEngineMetadata(version int, location string) []byte {
	schema := `{"type":"struct","schema-id":0,"fields":` + fieldsWithDefaults + `}`
	versioned := map[int]string{
		1: `"schema":` + schema + `,"partition-spec":[]`,
		2: `"last-sequence-number":0`,
		3: `"last-sequence-number":0,"next-row-id":0`,
	}
	return fmt.Appendf(nil, `{"format-version":%d,"location":%q,"schemas":[%s],%s,
	"table-uuid":"9c12d441-03fe-4693-9a96-a0705ddf69c1","last-updated-ms":2000,"last-column-id":6,"current-schema-id":0,
	"partition-specs":[{"spec-id":0,"fields":[],"x-vendor":1}],"default-spec-id":0,"last-partition-id":999,
	"sort-orders":[{"order-id":0,"fields":[]}],"default-sort-order-id":0,
	"properties":{"write.metadata.compression-codec":"NONE"},
	"current-snapshot-id":2,
	"snapshots":[
		{"snapshot-id":1,"timestamp-ms":1000,"manifest-list":"1.avro","summary":{"operation":"append"}},
		{"snapshot-id":2,"timestamp-ms":2000,"manifest-list":"2.avro","summary":{"operation":"append"},"x-vendor":2}],
	"snapshot-log":[{"snapshot-id":1,"timestamp-ms":1000},{"snapshot-id":2,"timestamp-ms":2000,"x-vendor":3}],
	"refs":{"main":{"snapshot-id":2,"type":"branch","x-vendor":4},"audit":{"snapshot-id":1,"type":"branch","x-vendor":5}},
	"statistics":[
		{"snapshot-id":1,"statistics-path":"1.stats","file-size-in-bytes":9,"file-footer-size-in-bytes":1,"blob-metadata":[]},
		{"snapshot-id":2,"statistics-path":"2.stats","file-size-in-bytes":9,"file-footer-size-in-bytes":1,"blob-metadata":[],"x-vendor":6}],
	"partition-statistics":[],
	"x-vendor":{"huge":123456789012345678901234567890,"nothing":null}}`, version, location, schema, versioned[version])
}

// decodeExactly decodes a JSON object and keeps the spelling of its numbers.
func decodeExactly(t *testing.T, document []byte) (object map[string]any) {
	t.Helper()
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber()
	assert.NoError(t, decoder.Decode(&object))
	return object
}

func requireExactDefaults(t *testing.T, schema *iceberg.Schema) {
	t.Helper()
	for id, want := range map[int]any{1: int64(9223372036854775807), 2: iceberg.Date(2), 3: 1.0, 6: int64(9007199254740993)} {
		field, _ := schema.FindFieldByID(id)
		require.Equal(t, want, field.InitialDefault, "field %d", id)
	}
	require.Equal(t, int64(-9007199254740993), schema.Field(0).WriteDefault)
}

func TestCommitTable_PreservesMetadata(t *testing.T) {
	for version := 1; version <= 3; version++ {
		t.Run(fmt.Sprint("v", version), func(t *testing.T) {
			c := catalogtest.Open(t, catalogtest.SQLOptions(t.TempDir()))
			tbl := catalogtest.Load(t, c, catalogtest.CreateTable(t, c, "dotted.namespace", "t"))
			original := otherEngineMetadata(version, tbl.Location())
			require.NoError(t, os.WriteFile(strings.TrimPrefix(tbl.MetadataLocation(), "file://"), original, 0o600))

			_, location, err := c.CommitTable(t.Context(), tbl.Identifier(), nil, []table.Update{
				table.NewSetSnapshotRefUpdate("audit", 2, table.BranchRef, 0, 0, 0),
				table.NewRemoveSnapshotsUpdate([]int64{1}, false),
			})
			require.NoError(t, err)

			written, err := os.ReadFile(strings.TrimPrefix(location, "file://"))
			require.NoError(t, err)
			got, want := decodeExactly(t, written), decodeExactly(t, original)
			require.NotEqual(t, want["last-updated-ms"], got["last-updated-ms"])
			want["last-updated-ms"] = got["last-updated-ms"]
			want["metadata-log"] = []any{map[string]any{"metadata-file": tbl.MetadataLocation(), "timestamp-ms": json.Number("2000")}}
			want["refs"].(map[string]any)["audit"].(map[string]any)["snapshot-id"] = json.Number("2")
			for _, list := range []string{"snapshots", "snapshot-log", "statistics"} {
				want[list] = want[list].([]any)[1:]
			}
			require.Equal(t, want, got)

			reloaded := catalogtest.Load(t, c, tbl.Identifier())
			require.Equal(t, location, reloaded.MetadataLocation())
			requireExactDefaults(t, reloaded.Schema())
		})
	}
}

func TestCommitTable_PreservesGlueTable(t *testing.T) {
	source := catalogtest.Open(t, catalogtest.SQLOptions(t.TempDir()))
	tbl := catalogtest.Load(t, source, catalogtest.CreateTable(t, source, "n", "t"))
	attributes := fmt.Sprintf(`"Name":"t","TableType":"EXTERNAL_TABLE","Description":"orders","Owner":"sales","Retention":7,
		"LastAccessTime":1000,"LastAnalyzedTime":2000,"PartitionKeys":[{"Name":"p","Type":"int"}],
		"Parameters":{"table_type":"iceberg","comment":"kept","metadata_location":%q},
		"StorageDescriptor":{"Location":"s3://b/t","AdditionalLocations":["s3://b/data"],"InputFormat":"in",
			"Compressed":true,"NumberOfBuckets":3,"StoredAsSubDirectories":true,"SerdeInfo":{"SerializationLibrary":"serde"},
			"Columns":[{"Name":"id","Type":"bigint","Comment":"order number","Parameters":{"pii":"no"}}]}`, tbl.MetadataLocation())

	updates := make(chan []byte, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := `{"Table":{"DatabaseName":"n","VersionId":"7",` + attributes + `}}`
		if strings.HasSuffix(r.Header.Get("X-Amz-Target"), ".UpdateTable") {
			body, _ := io.ReadAll(r.Body)
			updates <- body
			response = "{}"
		}
		w.Header().Set("Content-Type", "application/x-amz-json-1.1")
		_, _ = io.WriteString(w, response)
	}))
	t.Cleanup(server.Close)
	c := catalogtest.Open(t, catalog.Options{
		Catalog: catalog.Settings{Type: "glue", URI: server.URL},
		Storage: store.Options{S3: store.S3Options{Region: "eu-west-1", AccessKeyID: "k", SecretAccessKey: "s"}},
	})

	_, location, err := c.CommitTable(t.Context(), tbl.Identifier(), nil,
		[]table.Update{table.NewSetPropertiesUpdate(iceberg.Properties{"mark": "x"})})
	require.NoError(t, err)

	want := decodeExactly(t, []byte("{"+attributes+"}"))
	parameters := want["Parameters"].(map[string]any)
	parameters["previous_metadata_location"], parameters["metadata_location"] = tbl.MetadataLocation(), location
	require.Len(t, updates, 1)
	require.Equal(t, want, decodeExactly(t, <-updates)["TableInput"])
}

func TestLoadTable_ReadsExactDefaultsFromREST(t *testing.T) {
	lake := testenv.SharedLake(t)
	proxy := testenv.NewProxy(t, lake.CatalogURI)
	c := catalogtest.Open(t, catalogtest.LakeOptions(lake, proxy.URL))
	tbl := catalogtest.Load(t, c, catalogtest.CreateTable(t, c, lake.Namespace, "t"))

	// iceberg-go cannot create a v2 table with defaults, so they are injected into the response.
	proxy.Handle(testenv.Rule{
		Match: testenv.MethodPath(http.MethodGet, catalogtest.CommitPath),
		Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
			response := decodeExactly(t, body)
			response["metadata"] = json.RawMessage(otherEngineMetadata(2, tbl.Location()))
			body, err := json.Marshal(response)
			assert.NoError(t, err)
			return status, body
		}),
	})

	requireExactDefaults(t, catalogtest.Load(t, c, tbl.Identifier()).Schema())
}
