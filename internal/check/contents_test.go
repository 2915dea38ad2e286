package check_test

import (
	"os"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/parquet"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/rewritetest"
)

// rewriteFile replaces the file of partition b with a copy that has its first columns, and leaves the entry unchanged.
func (f *fixture) rewriteFile(columns int, editPage func(*parquet.PageHeader), editFooter func(*parquet.FileMetaData)) {
	sc, err := table.SchemaToArrowSchemaWithOptions(iceberg.NewSchema(0, f.tbl.Schema().Fields()[:columns]...), table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(f.t, err)
	rows := localtable.BatchJSON(f.t, f.tbl, `{"id":3,"s":"x","p":"b"}`, `{"id":4,"s":"y","p":"b"}`)
	raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: "v2", Encoding: "plain", Codec: "none"}, array.NewRecordBatch(sc, rows.Columns()[:columns], 2))
	require.NoError(f.t, err)
	raw, err = rewritetest.EditMetadata(raw, editPage, editFooter)
	require.NoError(f.t, err)
	victim, file := f.fileOf("b")
	victim.Write(file.FilePath(), raw)
}

func (f *fixture) kinds() (out []check.Kind) {
	for _, finding := range f.checkLatest().Findings {
		require.NotContains(f.t, finding.Fix, "give up")
		out = append(out, finding.Kind)
	}
	return out
}

func TestTable_WrongSizeWithoutPartitionColumn(t *testing.T) {
	f := newFixture(t, 2)
	f.rewriteFile(2, func(*parquet.PageHeader) {}, func(*parquet.FileMetaData) {})
	require.Equal(t, []check.Kind{check.WrongSize}, f.kinds())
}

func TestTable_ReportsFilesThatCompactionSkips(t *testing.T) {
	f := newFixture(t, 2)
	f.rewriteFile(3, func(h *parquet.PageHeader) { h.DataV2.NumRows-- }, func(*parquet.FileMetaData) {})
	require.Contains(t, f.kinds(), check.Unrewritable)
}

// The file is from apache/parquet-testing (Apache License 2.0).
func TestTable_RLEBooleans(t *testing.T) {
	raw, err := os.ReadFile("testdata/rle_boolean_encoding.parquet")
	require.NoError(t, err)
	f := newFixture(t, 2)
	tx := f.tbl.NewTransaction()
	require.NoError(t, tx.UpdateSchema(true, false).AddColumn([]string{"datatype_boolean"}, iceberg.PrimitiveTypes.Bool, "", false, nil).Commit())
	require.NoError(t, tx.SetProperties(iceberg.Properties{table.DefaultNameMappingKey: `[{"field-id":4,"names":["datatype_boolean"]}]`}))
	_, err = tx.Commit(t.Context())
	require.NoError(t, err)
	f.load()

	victim, file := f.fileOf("b")
	victim.Write(file.FilePath(), raw)
	victim.EditEntry(file, func(r checktest.Record) {
		r["file_size_in_bytes"], r["record_count"] = int64(len(raw)), int64(68)
		r["value_counts"], r["null_value_counts"], r["lower_bounds"], r["upper_bounds"] = nil, nil, nil, nil
	})
	rep := f.check(check.Options{ReadData: 1})
	require.Empty(t, rep.Findings)
	require.EqualValues(t, 2, rep.Checked.FilesRead)
}
