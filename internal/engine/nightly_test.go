package engine

import (
	"math"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/sortorder"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/testenv"
)

// nightlyTable is a table that receives a tenth of its initial size every night. Its first column
// increases with time, and its second is random.
type nightlyTable struct {
	*fixture

	rnd *rand.Rand
	now int64
}

func newNightlyTable(t *testing.T) *nightlyTable {
	t.Helper()
	return &nightlyTable{fixture: newFixture(t, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "ts", Type: iceberg.PrimitiveTypes.Int64}, iceberg.NestedField{ID: 2, Name: "any", Type: iceberg.PrimitiveTypes.Int64}),
		*iceberg.UnpartitionedSpec, nil), rnd: rand.New(rand.NewPCG(1, 1))}
}

// add appends unsorted rows and returns their size in bytes.
func (n *nightlyTable) add(rows int) (bytes int64) {
	n.T.Helper()
	b := n.NewRecordBuilder()
	defer b.Release()
	for range rows {
		n.now += 1000
		b.Field(0).(*array.Int64Builder).Append(n.now - n.rnd.Int64N(100_000))
		b.Field(1).(*array.Int64Builder).Append(n.rnd.Int64())
	}

	before := n.bytes()
	n.AppendBatch(b.NewRecordBatch())
	return n.bytes() - before
}

func (n *nightlyTable) bytes() (sum int64) {
	if n.Load().CurrentSnapshot() == nil {
		return 0
	}
	data, _ := n.Files()
	for _, f := range data {
		sum += f.FileSizeBytes()
	}
	return sum
}

// nightlyStats describes one nightly compaction. It counts both rows and bytes, because sorting can
// increase the size of the data.
type nightlyStats struct {
	rows, bytes, rowsRewritten, bytesRewritten int64
	depths                                     []sortorder.Depth
}

// writeAmplification returns the ratio of rewritten to ingested data, in rows and in bytes.
func (n nightlyStats) writeAmplification() (rows, bytes float64) {
	return float64(n.rowsRewritten) / float64(n.rows), float64(n.bytesRewritten) / float64(n.bytes)
}

func (n *nightlyStats) add(o nightlyStats) {
	n.rows, n.bytes = n.rows+o.rows, n.bytes+o.bytes
	n.rowsRewritten, n.bytesRewritten = n.rowsRewritten+o.rowsRewritten, n.bytesRewritten+o.bytesRewritten
}

// loadAndCompact appends rows and compacts the table.
func (n *nightlyTable) loadAndCompact(o planner.Options, rows int) (out nightlyStats) {
	n.T.Helper()
	out.rows, out.bytes = int64(rows), n.add(rows)
	for _, r := range n.rewrite(o) {
		out.rowsRewritten, out.bytesRewritten = out.rowsRewritten+r.Group.Rows, out.bytesRewritten+r.Group.Bytes
	}
	out.depths = n.overlapDepths(o)
	return out
}

// rewrite is like compact but skips verification.
func (e *fixture) rewrite(o planner.Options) []Result {
	e.T.Helper()
	tbl, p, r := e.Load(), e.plan(o), New(Options{})
	results, err := r.Rewrite(e.T.Context(), tbl, tableio.New(), p.Groups)
	require.NoError(e.T, err)
	for _, res := range results {
		require.NoError(e.T, res.Err)
	}

	if check, err := r.Check(e.T.Context(), tbl, p, results); len(results) > 0 {
		require.NoError(e.T, err)
		e.CommitChanges(tbl, Changes(results, check))
	}
	return results
}

// None of ten nightly compactions rewrites more than twice the ingested rows, and the overlap depth
// stays within the limit.
func TestNightlyCompaction_BoundsWriteAmplification(t *testing.T) {
	testenv.Integration(t)
	for name, c := range map[string]struct {
		o                planner.Options
		maxAmplification float64 // ratio of rewritten to ingested rows
		depth            int
	}{
		"sorted by time":       {planner.Options{SortBy: "ts"}, 1, 2},
		"sorted by random key": {planner.Options{SortBy: "any"}, 2, 6},
		"clustered by both":    {planner.Options{ClusterBy: "ts, any"}, 2, 6},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNightlyTable(t)
			c.o.TargetFileSize, c.o.MaxOverlap = 12<<10, 6
			n.add(20_000)
			n.rewrite(c.o)

			var total nightlyStats
			for i := range 10 {
				stats := n.loadAndCompact(c.o, 2000)
				total.add(stats)
				rows, bytes := stats.writeAmplification()
				t.Logf("night %d: %.3f times the rows and %.3f times the bytes were rewritten: %v", i+1, rows, bytes, stats.depths)
				assert.LessOrEqual(t, rows, 1.01*c.maxAmplification, "night %d", i+1)
				assert.LessOrEqual(t, bytes, 1.1*c.maxAmplification, "night %d", i+1)

				p := n.plan(c.o)
				assert.Empty(t, p.Groups, "a second run has nothing to do")
				depth := stats.depths[0].Max
				if c.o.ClusterBy != "" { // n files in k layers have a depth of about √(kn) in each of two columns.
					mean := (stats.depths[0].Mean + stats.depths[1].Mean) / 2
					depth = int(math.Ceil(mean * mean / float64(len(p.Snapshot.Data))))
				}
				assert.LessOrEqual(t, depth, c.depth, "night %d", i+1)
			}

			_, bytes := total.writeAmplification()
			assert.LessOrEqual(t, bytes, max(1.1, c.maxAmplification), "total of all nights")
		})
	}
}

// Overlapping files of the right size are not reported as skipped when memory is too low to sort them.
func TestOverlap_IgnoredWhenMemoryIsLow(t *testing.T) {
	n := newNightlyTable(t)
	for range 8 {
		n.add(2000)
	}

	o := planner.Options{SortBy: "any", MaxOverlap: 6, TargetFileSize: 24 << 10, MinFileSize: 1}
	require.Len(t, n.plan(o).Groups, 1)

	o.Memory = 8 << 10 // enough for planning only
	p := n.plan(o)
	assert.Empty(t, p.Groups)
	assert.Empty(t, p.Skipped)
}

// A fully sorted table is not selected again, regardless of its values or the precision of its bounds.
func TestSort_Idempotent(t *testing.T) {
	testenv.Integration(t)
	for name, props := range map[string]iceberg.Properties{
		"bounds":           nil,
		"truncated bounds": {"write.metadata.metrics.default": "truncate(3)"},
		"no bounds":        {"write.metadata.metrics.default": "counts"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rnd := rand.New(rand.NewPCG(3, 3))
			e := newFixture(t, iceberg.NewSchema(0,
				iceberg.NestedField{ID: 1, Name: "few", Type: iceberg.PrimitiveTypes.Int64}, iceberg.NestedField{ID: 2, Name: "long", Type: iceberg.PrimitiveTypes.String},
				iceberg.NestedField{ID: 3, Name: "float", Type: iceberg.PrimitiveTypes.Float64}, iceberg.NestedField{ID: 4, Name: "one", Type: iceberg.PrimitiveTypes.Float64}),
				*iceberg.UnpartitionedSpec, props)
			b := e.NewRecordBuilder()
			defer b.Release()
			for range 6000 {
				b.Field(0).(*array.Int64Builder).Append(rnd.Int64N(4))
				b.Field(1).(*array.StringBuilder).Append([]string{"https://example.com/", "http://example.com/", "ftp://"}[rnd.IntN(3)] + strconv.FormatUint(rnd.Uint64(), 36))
				b.Field(2).(*array.Float64Builder).Append([]float64{math.NaN(), 0, rnd.Float64(), math.Inf(1)}[rnd.IntN(4)])
				b.Field(3).(*array.Float64Builder).Append(0)
			}
			e.AppendBatch(b.NewRecordBatch())

			for _, order := range []string{"few", "long", "float desc", "one", "float, few desc, long", "truncate(9, long), float"} {
				o := planner.Options{SortBy: order, MaxOverlap: 2, TargetFileSize: 8 << 10, MinFileSize: 1, RewriteAll: true}
				e.rewrite(o)

				o.RewriteAll = false
				p := e.plan(o)
				assert.Empty(t, p.Groups, "%s: %v", order, e.overlapDepths(o))
				data, _ := e.Files()
				assert.Greater(t, len(data), 8)
			}
		})
	}
}

// Sorting a few files per run eventually sorts the whole table.
func TestSort_ConvergesIncrementally(t *testing.T) {
	testenv.Integration(t)
	for name, o := range map[string]planner.Options{
		"few files":    {SortBy: "pad", MaxFiles: 3},
		"small groups": {SortBy: "pad", MaxGroupBytes: 256 << 10, MaxOverlapBytes: 384 << 10, RewriteAll: true},
		"clustered":    {ClusterBy: "n, pad", MaxFiles: 3},
	} {
		t.Run(name, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(4, 4))
			e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "pad", Type: iceberg.PrimitiveTypes.String},
				iceberg.NestedField{ID: 2, Name: "n", Type: iceberg.PrimitiveTypes.Int64}), *iceberg.UnpartitionedSpec, nil)
			for range 20 {
				b := e.NewRecordBuilder()
				for range 1000 {
					pad := make([]byte, 100)
					for i := range pad {
						pad[i] = byte(' ' + rnd.IntN(95))
					}
					b.Field(0).(*array.StringBuilder).Append(string(pad))
					b.Field(1).(*array.Int64Builder).Append(rnd.Int64())
				}
				e.AppendBatch(b.NewRecordBatch())
				b.Release()
			}

			o.MaxOverlap, o.TargetFileSize = 2, 128<<10
			for runs := 0; ; runs++ {
				depth := e.overlapDepths(o)[0]
				if (o.RewriteAll && depth.Mean < 4) || (!o.RewriteAll && len(e.plan(o).Groups) == 0) {
					t.Logf("%d runs: %s", runs, depth)
					break
				}
				require.Less(t, runs, 60, "%s", depth)
				e.rewrite(o)
			}
		})
	}
}
