package compact_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/testing/steptest"
	"compactor/pkg/maintenance"
)

// addFileWithoutFieldIDs commits a data file whose columns have no field IDs.
func addFileWithoutFieldIDs(f *steptest.Fixture) {
	f.T.Helper()
	sc := arrow.NewSchema([]arrow.Field{{Name: "id", Type: arrow.PrimitiveTypes.Int64, Nullable: true}}, nil)
	b := array.NewRecordBuilder(memory.DefaultAllocator, sc)
	defer b.Release()
	b.Field(0).(*array.Int64Builder).Append(7)
	rec := b.NewRecordBatch()
	defer rec.Release()

	var raw bytes.Buffer
	rows := array.NewTableFromRecords(sc, []arrow.RecordBatch{rec})
	defer rows.Release()
	require.NoError(f.T, pqarrow.WriteTable(rows, &raw, 10, nil, pqarrow.DefaultWriterProps()))

	tbl := f.Load()
	fs, err := tbl.FS(f.T.Context())
	require.NoError(f.T, err)
	path := fmt.Sprintf("%s/data/untagged.parquet", tbl.Location())
	require.NoError(f.T, fs.(icebergio.WriteFileIO).WriteFile(path, raw.Bytes()))

	df, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentData, path, iceberg.ParquetFile, nil, nil, nil, 1, int64(raw.Len()))
	require.NoError(f.T, err)
	tx := tbl.NewTransaction()
	require.NoError(f.T, tx.AddDataFiles(f.T.Context(), []iceberg.DataFile{df.Build()}, nil, table.WithoutAutoNameMapping()))
	_, err = tx.Commit(f.T.Context())
	require.NoError(f.T, err)
}

// A file that cannot be read unambiguously is skipped, and the rest of its group is rewritten. A
// dry run reports the same skipped file.
func TestCompact_DryRunReportsSkippedFiles(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(6)
	addFileWithoutFieldIDs(f)
	before := f.Files()

	var skipped [2][]planner.Skip
	for i, dry := range []bool{true, false} {
		rep, err := f.Apply(steptest.DryRun(maintenance.CompactOptions{MinInputFiles: 2}, dry))
		if dry {
			require.NoError(t, err)
			require.Len(t, rep.Plan.Groups, 1)
			assert.Len(t, rep.Plan.Groups[0].Files, 6)
			assert.Equal(t, before, f.Files())
		} else {
			require.ErrorIs(t, err, outcome.ErrPartial)
			assert.Equal(t, 6, rep.Rewritten.FilesIn)
		}
		require.Len(t, rep.Skipped, 1)
		assert.Empty(t, rep.Failed)
		assert.Contains(t, rep.Skipped[0].Subject, "untagged.parquet")
		assert.Contains(t, rep.Skipped[0].Reason, "has no field ID")
		skipped[i] = rep.Skipped
	}

	assert.Equal(t, skipped[0], skipped[1])
	assert.Equal(t, 1, f.Catalog.Commits)
	live := f.Load().CurrentSnapshot().Summary.Properties
	assert.Equal(t, "2", live["total-data-files"])
	assert.Equal(t, "19", live["total-records"])
}

// If skipping files leaves a group too small, the step reports them and rewrites nothing.
func TestCompact_GroupTooSmallAfterSkipping(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	addFileWithoutFieldIDs(f)
	before := f.Files()

	for _, dry := range []bool{true, false} {
		rep, err := f.Apply(steptest.DryRun(maintenance.CompactOptions{MinInputFiles: 3}, dry))
		require.Error(t, err)
		require.Len(t, rep.Skipped, 1)
		assert.Equal(t, 1, rep.Skipped[0].Files)
		assert.Empty(t, rep.Failed)
	}

	assert.Equal(t, before, f.Files())
	assert.Zero(t, f.Catalog.Commits)
}
