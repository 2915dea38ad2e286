package maintenance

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
)

// addFileWithoutFieldIDs commits a data file whose columns have no field IDs.
func (f *fixture) addFileWithoutFieldIDs() {
	f.t.Helper()
	sc := arrow.NewSchema([]arrow.Field{{Name: "id", Type: arrow.PrimitiveTypes.Int64, Nullable: true}}, nil)
	b := array.NewRecordBuilder(memory.DefaultAllocator, sc)
	defer b.Release()
	b.Field(0).(*array.Int64Builder).Append(7)
	rec := b.NewRecordBatch()
	defer rec.Release()

	var raw bytes.Buffer
	rows := array.NewTableFromRecords(sc, []arrow.RecordBatch{rec})
	defer rows.Release()
	require.NoError(f.t, pqarrow.WriteTable(rows, &raw, 10, nil, pqarrow.DefaultWriterProps()))

	tbl := f.load()
	fs, err := tbl.FS(f.t.Context())
	require.NoError(f.t, err)
	path := fmt.Sprintf("%s/data/untagged.parquet", tbl.Location())
	require.NoError(f.t, fs.(icebergio.WriteFileIO).WriteFile(path, raw.Bytes()))

	df, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentData, path, iceberg.ParquetFile, nil, nil, nil, 1, int64(raw.Len()))
	require.NoError(f.t, err)
	tx := tbl.NewTransaction()
	require.NoError(f.t, tx.AddDataFiles(f.t.Context(), []iceberg.DataFile{df.Build()}, nil, table.WithoutAutoNameMapping()))
	_, err = tx.Commit(f.t.Context())
	require.NoError(f.t, err)
}

// A file that cannot be read unambiguously is skipped, and the rest of its group is rewritten. A
// dry run reports the same skipped file.
func TestCompact_DryRunReportsSkippedFiles(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(6)
	f.addFileWithoutFieldIDs()
	before := f.files()

	var skipped [2][]planner.Skip
	for i, dry := range []bool{true, false} {
		rep, err := f.compact(CompactOptions{Plan: smallPlanOptions(), DryRun: dry})
		if dry {
			require.NoError(t, err)
			require.Len(t, rep.Plan.Groups, 1)
			assert.Len(t, rep.Plan.Groups[0].Files, 6)
			assert.Equal(t, before, f.files())
		} else {
			require.ErrorIs(t, err, outcome.ErrPartial)
			assert.Equal(t, 6, rep.Rewritten.FilesIn)
		}
		require.Len(t, rep.Skipped, 1)
		assert.Empty(t, rep.Failed)
		assert.Contains(t, rep.Skipped[0].Subject, "untagged.parquet")
		assert.Contains(t, rep.Skipped[0].Reason, "have no field IDs")
		skipped[i] = rep.Skipped
	}

	assert.Equal(t, skipped[0], skipped[1])
	assert.Equal(t, 1, f.cat.commits)
	live := f.load().CurrentSnapshot().Summary.Properties
	assert.Equal(t, "2", live["total-data-files"])
	assert.Equal(t, "19", live["total-records"])
}

// If skipping files leaves a group too small, the step reports them and rewrites nothing.
func TestCompact_GroupTooSmallAfterSkipping(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(1)
	f.addFileWithoutFieldIDs()
	before := f.files()

	for _, dry := range []bool{true, false} {
		rep, err := f.compact(CompactOptions{Plan: planner.Options{MinInputFiles: 2}, DryRun: dry})
		require.Error(t, err)
		require.Len(t, rep.Skipped, 1)
		assert.Equal(t, 1, rep.Skipped[0].Files)
		assert.Empty(t, rep.Failed)
	}

	assert.Equal(t, before, f.files())
	assert.Zero(t, f.cat.commits)
}
