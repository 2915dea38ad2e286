package engine

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"compactor/internal/parallel"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
)

// setCPUs sets GOMAXPROCS for a test, which must not be parallel.
func setCPUs(t *testing.T, n int) {
	t.Helper()
	previous := runtime.GOMAXPROCS(n)
	t.Cleanup(func() { runtime.GOMAXPROCS(previous) })
}

// forBothLayouts runs test on 16 CPUs, with a bin-packed and a sorted group of 40 output row groups.
func forBothLayouts(t *testing.T, test func(*testing.T, *fixture, *planner.Plan)) {
	t.Helper()
	setCPUs(t, 16)
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{
		table.ParquetRowGroupLimitKey: "100",
	})
	for i := range 5 {
		e.AppendSeries(800*i, 800)
	}
	for name, o := range map[string]planner.Options{"bin-packed": {}, "sorted": {SortBy: "id desc"}} {
		t.Run(name, func(t *testing.T) { test(t, e, e.plan(o)) })
	}
}

func TestOutputQueue_ContinuesWhileARowGroupIsWritten(t *testing.T) {
	forBothLayouts(t, func(t *testing.T, e *fixture, planned *planner.Plan) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		// The second row group cannot be written until the sixteenth has started.
		started, chunks := 0, 0
		farAhead := make(chan struct{})
		start := func() {
			started++
			if started == 16 {
				close(farAhead)
			}
		}
		faults := Faults{BeforeChunk: func([]string, *column.Output) {
			chunks++
			if chunks == 3 {
				assert.NoError(t, parallel.Await(ctx, farAhead))
			}
		}}
		if planned.Groups[0].HasRequestedOrder() {
			faults.BeforeSortedBatch = func(in *splice.Batch) *splice.Batch { start(); return in }
		} else {
			faults.BeforeRowGroup = func(in []splice.RowGroup) []splice.RowGroup { start(); return in }
		}

		results := rewriteAndCheck(t, e.Load(), planned, New(Options{Memory: 4 << 30, Verify: true}).WithFaults(faults))
		assert.Len(t, results[0].Outputs[0].SplitOffsets(), 40)
	})
}

// Sorting breaks up the runs of equal values, so the rows become several times larger than the inputs suggest.
func TestOutputQueue_KeepsTheTablesRowGroupSize(t *testing.T) {
	const rows, limit = 40_000, 16 << 10
	setCPUs(t, 16)
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	values := make([]string, rows)
	for i := range values {
		values[i] = fmt.Sprintf(`{"id":%d,"s":"%x"}`, i%8*rows+i, sha256.Sum256(fmt.Append(nil, i/8)))
	}
	e.AppendJSON(values...)
	tbl := e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.SetProperties(iceberg.Properties{table.ParquetRowGroupSizeBytesKey: fmt.Sprint(limit)}))
	})

	results := rewriteWith(t, tbl, e.plan(planner.Options{SortBy: "id", RewriteAll: true}), Options{})
	offsets := results[0].Outputs[0].SplitOffsets()
	require.Greater(t, len(offsets), 10)
	for i := 2; i < len(offsets); i++ {
		assert.Less(t, offsets[i]-offsets[i-1], int64(2*limit))
	}
}

func TestOutputQueue_FailureLeavesNothingBehind(t *testing.T) {
	forBothLayouts(t, func(t *testing.T, e *fixture, planned *planner.Plan) {
		tbl, before := e.Load(), e.FilesOnDisk()
		injected := errors.New("injected")
		for _, stage := range []string{"signal", "writer", "producer"} {
			for _, at := range []int{1, 2, 20, 40} {
				t.Run(fmt.Sprintf("%s at %d", stage, at), func(t *testing.T) {
					defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
					ctx, cancel := context.WithCancelCause(t.Context())
					defer cancel(nil)

					calls := 0
					fail := func() {
						calls++
						switch {
						case calls != at:
						case stage == "signal":
							cancel(injected)
						default:
							panic(injected)
						}
					}
					var faults Faults
					switch {
					case stage != "producer":
						faults.BeforeChunk = func([]string, *column.Output) { fail() }
					case planned.Groups[0].HasRequestedOrder():
						faults.BeforeSortedBatch = func(in *splice.Batch) *splice.Batch { fail(); return in }
					default:
						faults.BeforeRowGroup = func(in []splice.RowGroup) []splice.RowGroup { fail(); return in }
					}

					r := New(Options{Memory: 4 << 30}).WithFaults(faults)
					results, err := r.Rewrite(ctx, tbl, tableio.New(), planned.Groups)
					if err == nil {
						err = results[0].Err
					}
					require.ErrorContains(t, err, "injected")
					assert.Equal(t, before, e.FilesOnDisk())
					assert.True(t, r.memory.TryAcquire(r.opts.Memory), "all memory is released")
				})
			}
		}
	})
}
