package engine

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/tableio"
)

func TestConvertDeletes_PrunesByKeyBounds(t *testing.T) {
	e := newFixture(t, idStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.appendJSON(`{"id":-9,"s":"a"}`, `{"id":-5,"s":"b"}`)
	e.appendJSON(`{"id":-1,"s":"c"}`, `{"id":300,"s":"d"}`)
	e.appendJSON(`{"id":301,"s":"e"}`, `{"id":302,"s":null}`)
	e.deleteByColumn(1, `{"id":300}`)
	e.deleteByColumn(2, `{"s":"z"}`, `{"s":null}`)

	files := planner.NextConversion(e.load(), e.plan(planner.Options{}), new(snapshot.Coverage))
	matching, err := snapshot.MayMatchEqualityDeletes(t.Context(), e.load(), files)
	require.NoError(t, err)
	require.Equal(t, files[1:], matching)

	for _, verify := range []bool{false, true} {
		c, err := New(Options{Verify: verify}).ConvertDeletes(t.Context(), e.load(), tableio.New(), files)
		require.NoError(t, err)
		require.Len(t, c.Covered, 3)
		require.Len(t, c.outputs, 2)
	}
}

func TestConvertDeletes_DetectsWrongRow(t *testing.T) {
	e := newFixture(t, idStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.appendSeries(0, 10)
	e.deleteByColumn(1, `{"id":3}`, `{"id":77}`)
	ctx, tbl := t.Context(), e.load()
	files := planner.NextConversion(tbl, e.plan(planner.Options{}), new(snapshot.Coverage))
	row := func(pos int64) map[string]*deletefile.Bitmap {
		rows := deletefile.NewBitmap(10)
		rows.Add(pos)
		return map[string]*deletefile.Bitmap{files[0].Data.FilePath(): rows}
	}
	w, err := newConversionWriter(ctx, tbl, tableio.New())
	require.NoError(t, err)

	footers, err := datafile.InspectAll(ctx, datafile.NewSource(tbl), files, nil)
	require.NoError(t, err)

	counter, threePasses := deleteCounter{src: datafile.NewSource(tbl), storage: w.storage, footers: footers}, planner.Budget{KeyBytes: checkedKeyBytes, BatchBytes: 1 << 20}
	require.NoError(t, counter.checkDeletedRows(ctx, files, row(3), threePasses))
	require.ErrorIs(t, counter.checkDeletedRows(ctx, files, row(4), threePasses), outcome.ErrIntegrity)

	outputs, err := w.write(ctx, files, row(4))
	require.NoError(t, err)
	require.ErrorIs(t, w.readBack(ctx, outputs, row(3)), outcome.ErrIntegrity)
}
