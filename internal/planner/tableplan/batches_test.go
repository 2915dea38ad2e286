package tableplan

import (
	"encoding/binary"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
)

func TestBatches_ReadsColdManifestsForCheapConversions(t *testing.T) {
	// The IDs from 1,000 on are in a file of 10 billion rows.
	e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	tbl := e.AppendSeries(0, 10)
	for _, f := range []struct {
		name          string
		firstID, rows int64
	}{{"/recent.parquet", 100, 50_000_000}, {"/old.parquet", 1000, 10_000_000_000}} {
		b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentData, tbl.Location()+f.name, iceberg.ParquetFile, nil, nil, nil, f.rows, 512<<20)
		require.NoError(t, err)
		b.NullValueCounts(map[int]int64{1: 0}).LowerBoundValues(map[int][]byte{1: binary.LittleEndian.AppendUint64(nil, uint64(f.firstID))})
		tbl = e.CommitChanges(tbl, manifest.FileChanges{
			SnapshotID: tbl.CurrentSnapshot().SnapshotID, Operation: table.OpAppend, Add: []manifest.AddedFile{{File: b.Build()}},
		})
	}
	cold, _, err := snapshot.FindCold(t.Context(), tbl, snapshot.ColdOptions{Sequence: tbl.Metadata().LastSequenceNumber()})
	require.NoError(t, err)

	requirePlan := func(tbl *table.Table, convert, isPartial bool, converted int) {
		t.Helper()
		batches := NewBatches(planner.Options{ConvertDeletes: convert}, "")
		batches.Cold = cold
		p, err := batches.Next(t.Context(), tbl)
		require.NoError(t, err)
		require.Equal(t, isPartial, p.Snapshot.IsPartial())
		require.Len(t, planner.NewConversion(tbl, p, new(snapshot.Coverage), nil).Deletes, converted)
	}
	requirePlan(tbl, true, true, 0)

	tbl = e.DeleteByColumn(1, `{"id":100}`)
	requirePlan(tbl, true, false, 1)
	requirePlan(tbl, false, true, 0)

	// An expensive conversion costs one full plan, not one in every run.
	tbl = e.DeleteByColumn(1, `{"id":1000}`)
	requirePlan(tbl, true, false, 0)
	cold.Sequence = tbl.Metadata().LastSequenceNumber()
	requirePlan(e.DeleteByColumn(1, `{"id":1001}`), true, true, 0)
}
