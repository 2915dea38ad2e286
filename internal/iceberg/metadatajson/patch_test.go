package metadatajson

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// documentWith returns table metadata with the given columns, and with members that iceberg-go drops.
func documentWith(columns string) []byte {
	return []byte(`{"format-version":3,"table-uuid":"9c12d441-03fe-4693-9a96-a0705ddf69c1","location":"file:///t",
"vendor":{"big":12345678901234567890},"last-sequence-number":2,"last-updated-ms":1700000000000,"last-column-id":20,"next-row-id":0,
"current-schema-id":0,"schemas":[{"type":"struct","schema-id":0,"fields":[` + columns + `]}],
"default-spec-id":0,"partition-specs":[{"spec-id":0,"fields":[]}],"last-partition-id":999,
"default-sort-order-id":0,"sort-orders":[{"order-id":0,"fields":[]}],"properties":{"z":"1","a":"2"},"snapshots":[
{"snapshot-id":1,"sequence-number":1,"timestamp-ms":1600000000000,"manifest-list":"file:///t/1.avro","vendor":"first"},
{"snapshot-id":2,"sequence-number":2,"timestamp-ms":1600000000001,"manifest-list":"file:///t/2.avro","vendor":"second"}]}`)
}

func TestPatch_ChangesOnlyWhatTheUpdatesChange(t *testing.T) {
	const column = `{"id":1, "name":"v","required":false,"type":"long","initial-default":9007199254740993}`
	document := documentWith(column)
	base, err := table.ParseMetadataBytes(document)
	require.NoError(t, err)
	updated, err := table.UpdateTableMetadata(base, []table.Update{
		table.NewRemovePropertiesUpdate([]string{"a"}), table.NewSetPropertiesUpdate(iceberg.Properties{"b": "3"}),
		table.NewRemoveSnapshotsUpdate([]int64{1}, false),
	}, "file:///t/v1.metadata.json")
	require.NoError(t, err)

	patched, err := Patch(document, base, updated)
	require.NoError(t, err)
	for _, want := range []string{column, `"vendor":{"big":12345678901234567890}`, `"vendor":"second"`, `"properties":{"z":"1","b":"3"}`} {
		require.Contains(t, string(patched), want)
	}
	require.NotContains(t, string(patched), `"first"`)

	reparsed, err := table.ParseMetadataBytes(patched)
	require.NoError(t, err)
	require.True(t, updated.Equals(reparsed))
}

func TestPatch_RejectsAnotherDocument(t *testing.T) {
	_, err := patchArray([]byte(`[1,2]`), []byte(`[1]`), []byte(`[]`))
	require.ErrorContains(t, err, "has 2 elements, but 1 were parsed")
	_, err = patchObject([]byte(`[]`), []byte(`{}`), []byte(`{}`), nil)
	require.ErrorContains(t, err, "expected a JSON object")
}
