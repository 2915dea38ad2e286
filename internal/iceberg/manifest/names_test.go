package manifest

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/avro"
	"github.com/twmb/avro/ocf"
)

func TestNormalizeNames_RenamesFields(t *testing.T) {
	for _, padding := range []int{0, 3 * 64 << 10, 12 * 64 << 10} {
		var file bytes.Buffer
		schema := avro.MustParse(`{"type": "record", "name": "r", "fields": [{"name": "groesse", "type": "long"}]}`)
		w, err := ocf.NewWriter(&file, schema, ocf.WithMetadata(map[string][]byte{"schema": make([]byte, padding)}))
		require.NoError(t, err)
		require.NoError(t, w.Encode(map[string]any{"groesse": int64(7)}))
		require.NoError(t, w.Close())

		content := bytes.Replace(file.Bytes(), []byte("groesse"), []byte("größe"), 1)
		require.Equal(t, map[string]any{"gr_xF6_xDFe": int64(7)}, firstRow(t, content))
	}

	// The field ID determines a field's name, unless the field has the name of another known field.
	schema := avro.MustParse(`{"type": "record", "name": "r", "fields": [{"name": "file_path", "type": "long", "field-id": 100},
		{"name": "added_data_files_count", "type": "long", "field-id": 504}, {"name": "mine", "type": "long", "field-id": 1000}]}`)
	var file bytes.Buffer
	w, err := ocf.NewWriter(&file, schema)
	require.NoError(t, err)
	row := map[string]any{"file_path": int64(1), "added_data_files_count": int64(2), "mine": int64(3)}
	require.NoError(t, w.Encode(row))
	require.NoError(t, w.Close())

	for range 2 {
		require.Equal(t, row, firstRow(t, bytes.Replace(file.Bytes(), []byte("file_path"), []byte("fhle_path"), 1)))
	}

	for _, content := range []string{"", "Obj\x01", "Obj\x01\x02\x08name", "plain text"} {
		got, err := NormalizeNames([]byte(content))
		require.NoError(t, err)
		require.Equal(t, content, string(got), "a file without a complete header is returned unchanged")
	}
}

// firstRow normalizes an Avro file and returns its first row.
func firstRow(t *testing.T, content []byte) (row map[string]any) {
	t.Helper()
	_, f, err := peekNormalized(bytes.NewReader(content))
	require.NoError(t, err)
	r, err := ocf.NewReader(f)
	require.NoError(t, err)
	require.NoError(t, r.Decode(&row))
	return row
}
