package engine

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/testing/localtable"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m,
		// The catalogs are never closed, so database/sql's opener runs until the process exits.
		goleak.IgnoreTopFunction("database/sql.(*DB).connectionOpener"))
}

// fixture is a local table that the engine rewrites.
type fixture struct {
	*localtable.Table

	faults Faults // of compact
}

func newFixture(t *testing.T, sc *iceberg.Schema, spec iceberg.PartitionSpec, props iceberg.Properties) *fixture {
	t.Helper()
	return &fixture{Table: localtable.New(t, sc, spec, props)}
}

// rows returns the table's rows as sorted strings.
func (e *fixture) rows() []string {
	e.T.Helper()
	return tableRows(e.T, e.Load())
}

func tableRows(t *testing.T, tbl *table.Table) []string {
	t.Helper()
	_, batches, err := tbl.Scan().ToArrowRecords(t.Context())
	require.NoError(t, err)

	var out []string
	for rec, err := range batches {
		require.NoError(t, err)
		out = append(out, recordRows(rec)...)
		rec.Release()
	}

	slices.Sort(out)
	return out
}

// position identifies a row in a data file.
type position struct {
	path string
	pos  int64
}

// deletePositions commits one position delete file in dataFile's partition, as an engine with
// partition-scoped deletes would.
func (e *fixture) deletePositions(dataFile iceberg.DataFile, positions ...position) *table.Table {
	e.T.Helper()
	slices.SortFunc(positions, func(a, b position) int { return strings.Compare(a.path, b.path)*2 + int(min(1, max(-1, a.pos-b.pos))) })
	tbl := e.Load()
	path := filepath.Join(e.Dir, fmt.Sprintf("t/data/deletes-%d.parquet", len(e.FilesOnDisk())))
	size := writePositions(e.T, path, positions)

	spec := tbl.Metadata().PartitionSpecByID(int(dataFile.SpecID()))
	b, err := iceberg.NewDataFileBuilder(*spec, iceberg.EntryContentPosDeletes, "file://"+path, iceberg.ParquetFile,
		dataFile.Partition(), nil, nil, int64(len(positions)), size)
	require.NoError(e.T, err)

	return e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.NewRowDelta(nil).AddDeletes(b.Build()).Commit(e.T.Context()))
	})
}

// commitDeletionVectors commits deletion vectors for the positions, all in one Puffin file.
func (e *fixture) commitDeletionVectors(positions ...position) *table.Table {
	e.T.Helper()
	tbl := e.Load()
	data, _ := e.Files()
	fs, err := tbl.FS(e.T.Context())
	require.NoError(e.T, err)

	w := dv.NewDVWriter(fs.(iceio.WriteFileIO), func(id int32) *iceberg.PartitionSpec {
		return tbl.Metadata().PartitionSpecByID(int(id))
	})
	for _, p := range positions {
		for _, df := range data {
			if df.FilePath() == p.path {
				require.NoError(e.T, w.Add(p.path, []int64{p.pos}, df.SpecID(), df.Partition()))
			}
		}
	}
	vectors, err := w.Flush(e.T.Context(), fmt.Sprintf("%s/data/dv-%d.puffin", tbl.Location(), len(e.FilesOnDisk())))
	require.NoError(e.T, err)

	return e.Commit(func(tx *table.Transaction) {
		require.NoError(e.T, tx.NewRowDelta(nil).AddDeletes(vectors...).Commit(e.T.Context()))
	})
}

func (e *fixture) plan(o planner.Options) *planner.Plan {
	e.T.Helper()
	p, err := tableplan.NewBatches(o, "").Next(context.WithoutCancel(e.T.Context()), e.Load())
	require.NoError(e.T, err)
	return p
}

const mib = 1 << 20

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
