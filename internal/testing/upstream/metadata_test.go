// Package upstream_test reproduces the defects of iceberg-go that compactor works around. A test fails once its
// defect is fixed. Then remove the test, and the workaround that its comment names unless that has another reason.
//
// These defects have no test:
//
//   - Every HTTP 404 is reported as a missing table or namespace: rest.checkNotFound.
//   - A registration cannot overwrite: rest.addOverwrite.
//   - Hive commits rely on the lock alone, and the client has no timeouts: our own client
//     (docs/adr/0017-hive-commits-lock-and-compare.md).
//   - Credentials in a table's config are not renewed: catalog/fileio.go.
//   - Geospatial columns are read only with an Arrow schema: datafile.GeospatialMetadata.
package upstream_test

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

const document = `{"format-version":3,"table-uuid":"9c12d441-03fe-4693-9a96-a0705ddf69c1","location":"s3://b/t","vendor":1,
"last-sequence-number":0,"last-updated-ms":1700000000000,"last-column-id":2,"next-row-id":0,"current-schema-id":0,
"schemas":[{"type":"struct","schema-id":0,"fields":[{"id":1,"name":"n","required":false,"type":"long","initial-default":9007199254740993},
{"id":2,"name":"d","required":false,"type":"double","initial-default":1.0}]}],"properties":{"s3.endpoint":"http://table"},
"default-spec-id":0,"partition-specs":[{"spec-id":0,"fields":[]}],"last-partition-id":999,
"default-sort-order-id":0,"sort-orders":[{"order-id":0,"fields":[]}]}`

func parse(t *testing.T, document string) table.Metadata {
	t.Helper()
	meta, err := table.ParseMetadataString(document)
	require.NoError(t, err)
	return meta
}

func marshal(t *testing.T, v any) string {
	t.Helper()
	encoded, err := json.Marshal(v)
	require.NoError(t, err)
	return string(encoded)
}

// Workaround: metadatajson.Patch.
func TestMetadata_DropsUnknownFields(t *testing.T) {
	require.NotContains(t, marshal(t, parse(t, document)), "vendor")
}

// Workaround: metadatajson.ResolveDefaults, MarshalSchema.
func TestMetadata_ChangesDefaults(t *testing.T) {
	schema := marshal(t, parse(t, document).CurrentSchema())
	require.Contains(t, schema, "9007199254740992")
	require.NotContains(t, schema, "1.0")
}

// Workaround: metastore.reuseTimestamp, manifest.truncatedLogs.
func TestMetadata_RejectsSlowClock(t *testing.T) {
	future := strconv.FormatInt(time.Now().Add(time.Hour).UnixMilli(), 10)
	base := parse(t, strings.Replace(document, "1700000000000", future, 1))
	_, err := table.UpdateTableMetadata(base, []table.Update{table.NewSetPropertiesUpdate(iceberg.Properties{"a": "b"})}, "s3://b/t/v1.metadata.json")
	require.ErrorIs(t, err, table.ErrInvalidMetadata)
}

// Workaround: catalog.ExplainUnsupported.
func TestMetadata_NewerVersionLooksCorrupt(t *testing.T) {
	for _, document := range []string{`{"format-version":99}`, `{}`} {
		_, err := table.ParseMetadataString(document)
		require.ErrorIs(t, err, table.ErrInvalidMetadataFormatVersion)
	}
}

// Workaround: catalog.ExplainUnsupported.
func TestMetadata_RejectsSourceIDZero(t *testing.T) {
	err := new(iceberg.PartitionField).UnmarshalJSON([]byte(`{"source-id":0,"field-id":1000,"name":"p","transform":"identity"}`))
	require.ErrorContains(t, err, "must be positive")
}

// Workaround: metadatajson.Parse, StripResponse.
func TestMetadata_RejectsFieldsOfLaterVersions(t *testing.T) {
	_, err := table.ParseMetadataString(strings.Replace(document, `"format-version":3`, `"format-version":2`, 1))
	require.ErrorContains(t, err, "next-row-id")
}

// Workaround: commit/statistics.go.
func TestMetadata_WritesNullBlobProperties(t *testing.T) {
	require.Contains(t, marshal(t, table.BlobMetadata{}), `"properties":null`)
}

// Workaround: metastore.OutcomeOf.
func TestRequirement_HasNoErrorType(t *testing.T) {
	err := table.AssertCurrentSchemaID(7).Validate(parse(t, document))
	require.ErrorContains(t, err, "Requirement failed")
	require.NotErrorIs(t, err, table.ErrCommitFailed)
}

// Workaround: property.DataLocation, property.MetadataLocation, demo.Fill.
func TestLocation_IsEscaped(t *testing.T) {
	locations, err := table.LoadLocationProvider("s3://b/a b", nil)
	require.NoError(t, err)
	require.Equal(t, "s3://b/a%20b/data/f", locations.NewDataLocation("f"))
}
