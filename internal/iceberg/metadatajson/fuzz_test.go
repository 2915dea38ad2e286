package metadatajson

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// FuzzMetadata runs a document through everything that loading a table and committing to it do.
func FuzzMetadata(f *testing.F) {
	const document = `{"format-version":%d,"table-uuid":"9c12d441-03fe-4693-9a96-a0705ddf69c1","location":"s3://b/t",
		%s"last-updated-ms":1602638573590,"last-column-id":5,"current-schema-id":0,
		"schemas":[{"type":"struct","schema-id":0,"fields":[{"id":1,"name":"x","required":true,"type":"long"%s},
			{"id":2,"name":"m","required":false,"type":{"type":"map","key-id":3,"key":"string","value-id":4,"value":"decimal(9, 2)","value-required":false}},
			{"id":5,"name":"f","required":false,"type":"fixed[2]"}]}],
		"default-spec-id":0,"last-partition-id":1000,
		"partition-specs":[{"spec-id":0,"fields":[{"name":"p","transform":"bucket[4]","source-id":1,"field-id":1000}]}],
		"default-sort-order-id":1,
		"sort-orders":[{"order-id":1,"fields":[{"transform":"identity","source-id":1,"direction":"asc","null-order":"nulls-first"}]}],
		"properties":{"a":"b"},"current-snapshot-id":7,"refs":{"main":{"snapshot-id":7,"type":"branch"}},
		"snapshots":[{"snapshot-id":7,"timestamp-ms":1602638573590,"summary":{"operation":"append"},"manifest-list":"s3://b/l"}],
		"snapshot-log":[{"snapshot-id":7,"timestamp-ms":1602638573590}],"metadata-log":[]}`
	for _, raw := range [][]byte{
		fmt.Appendf(nil, document, 1, "", ""),
		fmt.Appendf(nil, document, 2, `"last-sequence-number":1,`, ""),
		fmt.Appendf(nil, document, 3, `"last-sequence-number":1,"next-row-id":0,`, `,"initial-default":9007199254740993,"write-default":1`),
	} {
		_, err := table.ParseMetadataBytes(raw)
		require.NoError(f, err)
		f.Add(raw)
	}

	f.Fuzz(func(t *testing.T, raw []byte) {
		var anything any
		_ = Decode(raw, &anything) // It must only not panic.
		base, err := table.ParseMetadataBytes(raw)
		if err == nil {
			base, err = ResolveDefaults(base, func() ([]byte, error) { return raw, nil })
		}
		if err != nil {
			return
		}

		_, _ = MarshalSchema(base.CurrentSchema()) // As above.
		if patched, err := Patch(raw, base, base); err == nil {
			_, err = table.ParseMetadataBytes(patched)
			require.NoError(t, err, "a commit must not make the table unreadable")
		}
	})
}
