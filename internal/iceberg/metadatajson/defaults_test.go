package metadatajson

import (
	"os"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

func TestResolveDefaults_AreExactAndRoundTrip(t *testing.T) {
	for _, c := range []struct {
		typ, stored   string
		want          any
		needsDocument bool
	}{
		{`"long"`, `9007199254740993`, int64(9007199254740993), true},
		{`"long"`, `7`, int64(7), false},
		{`"int"`, `-7`, int32(-7), false},
		{`"int"`, `2147483648`, UnsupportedDefault{JSON: "2147483648"}, false},
		{`"double"`, `1.0`, 1.0, false},
		{`"boolean"`, `true`, true, false},
		{`"date"`, `"1970-01-03"`, iceberg.Date(2), false},
		{`"timestamptz"`, `"1970-01-01T00:00:01.5+00:00"`, iceberg.Timestamp(1_500_000), false},
		{`{"type":"list","element-id":2,"element":"long","element-required":false}`, `[9007199254740993]`, UnsupportedDefault{JSON: "[9007199254740993]"}, true},
	} {
		document := documentWith(`{"id":1,"name":"v","required":false,"type":` + c.typ + `,"initial-default":` + c.stored + `}`)
		parsed, err := table.ParseMetadataBytes(document)
		require.NoError(t, err, c.stored)

		wasRead := false
		resolved, err := ResolveDefaults(parsed, func() ([]byte, error) {
			wasRead = true
			return document, nil
		})
		require.NoError(t, err, c.stored)
		require.Equal(t, c.want, resolved.CurrentSchema().Field(0).InitialDefault, c.stored)
		require.Equal(t, c.needsDocument, wasRead, c.stored)

		encoded, err := MarshalSchema(resolved.CurrentSchema())
		require.NoError(t, err, c.stored)
		require.Contains(t, string(encoded), `"initial-default":`+c.stored)
	}
}

func TestResolveDefaults_FailsWithoutTheDocument(t *testing.T) {
	parsed, err := table.ParseMetadataBytes(documentWith(`{"id":1,"name":"v","required":false,"type":"long","write-default":9007199254740993}`))
	require.NoError(t, err)
	_, err = ResolveDefaults(parsed, func() ([]byte, error) { return nil, os.ErrPermission })
	require.ErrorIs(t, err, os.ErrPermission)
}
