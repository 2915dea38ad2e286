package splice

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
)

func TestCopy_OmitsUnneededBytes(t *testing.T) {
	text := iceberg.PrimitiveTypes.String
	fields := []iceberg.NestedField{{ID: 1, Name: "a", Type: text}, {ID: 2, Name: "dropped", Type: text}, {ID: 3, Name: "b", Type: text}}
	before := iceberg.NewSchema(0, fields...)
	after := iceberg.NewSchema(1, fields[0], fields[2])
	o := Options{Column: columnOptions(), CopyMode: CopyAlways, CreatedBy: "compactor version 2.2.0", Fields: bloomFilterOn(2)}
	o.Fields[3] = o.Fields[2]

	raw, _, err := spliceFiles(before, o, jsonFile(t, before, zstdCell("plain"), 2000, func(i int) string {
		return fmt.Sprintf(`{"a":"%d","dropped":"secret","b":"b"}`, i*i*i)
	}))
	require.NoError(t, err)
	f, err := OpenBytes(raw, &schema.Resolver{Schema: before}, nil)
	require.NoError(t, err)
	dropped := f.Footer.RowGroups[0].Columns[1].Meta
	bloom := f.Footer.RowGroups[0].Columns[1].Meta

	requireOmitted := func(input []byte) {
		out, _, skipped := copyAll(t, after, o, input)
		require.Empty(t, skipped)
		require.False(t, bytes.Contains(out, raw[dropped.Start():][:dropped.TotalCompressed]), "pages")
		require.False(t, bytes.Contains(out, raw[bloom.BloomOffset:][:bloom.BloomLength]), "Bloom filter")
		require.EqualValues(t, 2000, readTable(t, out).NumRows())
	}
	requireOmitted(raw)

	// An earlier version copied the column, and left it out of the footer.
	f.Footer.CreatedBy = "compactor version 2.1.0"
	f.Footer.Schema = slices.Delete(f.Footer.Schema, 2, 3)
	f.Footer.Schema[0].NumChildren--
	f.Footer.ColumnOrders = []parquet.ColumnOrder{parquet.TypeDefinedOrder, parquet.TypeDefinedOrder}
	f.Footer.RowGroups[0].Columns = slices.Delete(f.Footer.RowGroups[0].Columns, 1, 2)
	footer := f.Footer.Append(nil)
	o.Fields = nil
	requireOmitted(slices.Concat(raw[:f.footerOffset], footer, binary.LittleEndian.AppendUint32(nil, uint32(len(footer))), []byte(magic)))
}
