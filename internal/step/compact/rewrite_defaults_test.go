package compact_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// The metadata encodes these defaults as the specification requires, which differs from how
// iceberg-go writes them.
func TestCompact_WritesSpecEncodedDefaults(t *testing.T) {
	p := iceberg.PrimitiveTypes
	defaults := []struct {
		typ          iceberg.Type
		stored, want string
	}{
		{p.Date, "2024-01-02", "2024-01-02"},
		{p.Time, "22:31:08.000001", "22:31:08.000001"},
		{p.Timestamp, "9999-12-31T23:59:59", "9999-12-31T23:59:59"},
		{p.TimestampTz, "2017-11-16T22:31:08.000001+00:00", "2017-11-16T22:31:08.000001Z"},
		{p.TimestampNs, "2017-11-16T22:31:08.000000001", "2017-11-16T22:31:08.000000001"},
		{iceberg.DecimalTypeOf(9, 2), "-14.20", "-14.2"},
		{p.UUID, "f79c3e09-677c-4bbd-a479-3f349cb785e7", "f79c3e09-677c-4bbd-a479-3f349cb785e7"},
		{p.String, "2024-01-02", "2024-01-02"},
	}

	f := steptest.New(t, steptest.Options{})
	f.Verify = true
	f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, "3"))
	tabletest.Append(t, f.Load(), tabletest.SequentialRows(0, 2))
	tabletest.Append(t, f.Load(), tabletest.SequentialRows(2, 2))

	tx := f.Load().NewTransaction()
	u := tx.UpdateSchema(true, true)
	for i, d := range defaults {
		u.AddColumn([]string{fmt.Sprint("d", i)}, d.typ, "", false, nil)
	}
	require.NoError(t, u.Commit())
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)

	f.EditMetadata(func(meta map[string]any) {
		for _, s := range meta["schemas"].([]any) {
			for _, field := range s.(map[string]any)["fields"].([]any) {
				field, i := field.(map[string]any), -1
				if _, err := fmt.Sscanf(field["name"].(string), "d%d", &i); err == nil {
					field["initial-default"] = defaults[i].stored
				}
			}
		}
	})

	rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status, rep.Reason)

	files := tabletest.Files(t, f.Load())
	require.Len(t, files, 1)
	in, err := os.Open(strings.TrimPrefix(files[0], "file://"))
	require.NoError(t, err)
	stored, err := pqarrow.ReadTable(t.Context(), in, nil, pqarrow.ArrowReadProperties{}, memory.DefaultAllocator)
	require.NoError(t, err)
	for i, d := range defaults {
		indices := stored.Schema().FieldIndices(fmt.Sprint("d", i))
		require.Len(t, indices, 1)
		require.Equal(t, d.want, stored.Column(indices[0]).Data().Chunk(0).ValueStr(0), "%s %s", d.typ)
	}
}

// addDefaultColumn adds a column with a default as PyIceberg does, whatever the format version.
// The type and the value are JSON.
func addDefaultColumn(f *steptest.Fixture, id int, typ, value string) {
	f.T.Helper()
	field := fmt.Sprintf(`{"id":%d,"name":"c%[1]d","required":false,"type":%[2]s,"initial-default":%[3]s,"write-default":%[3]s}`, id, typ, value)
	f.EditMetadata(func(meta map[string]any) {
		schema := meta["schemas"].([]any)[0].(map[string]any)
		schema["fields"] = append(schema["fields"].([]any), json.RawMessage(field))
		meta["last-column-id"] = id
	})
}

func TestCompact_WritesExactDefaults(t *testing.T) {
	columns := []struct{ typ, value, stored string }{
		{`"long"`, `9223372036854775807`, "9223372036854775807"},
		{`"long"`, `-9007199254740993`, "-9007199254740993"},
		{`"int"`, `-7`, "-7"},
		{`"float"`, `2.0`, "2"},
		{`"double"`, `1.0`, "1"},
		{`"boolean"`, `false`, "false"},
		{`"date"`, `"1969-12-31"`, "1969-12-31"},
		{`"time"`, `"22:31:08.000001"`, "22:31:08.000001"},
		{`"timestamptz"`, `"2017-11-16T22:31:08.000001+00:00"`, "2017-11-16T22:31:08.000001Z"},
		{`"decimal(9, 2)"`, `"-14.20"`, "-14.2"},
	}
	for version := 1; version <= 3; version++ {
		t.Run(fmt.Sprintf("v%d", version), func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			f.Verify = true
			tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, fmt.Sprint(version))), 2, 2)
			for i, column := range columns {
				addDefaultColumn(f, 10+i, column.typ, column.value)
			}

			rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
			require.NoError(t, err)
			require.Equal(t, outcome.Done, rep.Status, rep.Reason)

			read := func(location string) []byte {
				content, err := os.ReadFile(strings.TrimPrefix(location, "file://"))
				require.NoError(t, err)
				return content
			}
			tbl := f.Load()
			files := tabletest.Files(t, tbl)
			require.Len(t, files, 1)
			rows, err := pqarrow.ReadTable(t.Context(), bytes.NewReader(read(files[0])), nil, pqarrow.ArrowReadProperties{}, memory.DefaultAllocator)
			require.NoError(t, err)
			storage, err := tbl.FS(t.Context())
			require.NoError(t, err)
			manifests, err := tbl.CurrentSnapshot().Manifests(storage)
			require.NoError(t, err)

			for i, column := range columns {
				indices := rows.Schema().FieldIndices(fmt.Sprint("c", 10+i))
				require.Len(t, indices, 1)
				require.Equal(t, column.stored, rows.Column(indices[0]).Data().Chunk(0).ValueStr(0), column.typ)

				// The header of a manifest holds the schema as uncompressed JSON.
				for _, location := range []string{tbl.MetadataLocation(), manifests[0].FilePath()} {
					require.Contains(t, string(read(location)), `"initial-default":`+column.value)
					require.Contains(t, string(read(location)), `"write-default":`+column.value)
				}
			}
		})
	}
}

func TestCompact_SkipsFilesThatNeedUnsupportedDefault(t *testing.T) {
	for typ, value := range map[string]string{
		`"long"`: `9223372036854776000`,
		`{"type":"list","element-id":9,"element":"int","element-required":false}`: `[1]`,
	} {
		f := steptest.New(t, steptest.Options{})
		before := tabletest.Files(t, f.CreateWithFiles(2))
		addDefaultColumn(f, 10, typ, value)

		rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
		require.Error(t, err)
		require.Contains(t, fmt.Sprint(rep.Skipped), "initial default "+value)
		require.Equal(t, before, tabletest.Files(t, f.Load()))
	}
}
