package engine

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/parallel"
	"compactor/internal/planner"
)

func TestScanPool_FollowsCPUsAndMemory(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(16))
	for _, c := range []struct {
		memory          int64
		groups, workers int
	}{{4096 * mib, 1, 18}, {4096 * mib, 16, 3}, {128 * mib, 1, 2}} {
		r := New(Options{Memory: c.memory, Parallel: 16}).forGroups(c.groups)
		require.NoError(t, r.withScanPool(t.Context(), 0, keyReadBytes, func(pool *parallel.Pool) error {
			assert.Equal(t, c.workers, pool.Workers(), "%+v", c)
			return nil
		}))
	}
}

// Row groups exceed a batch of keys, and each shard receives its keys in several parts.
func TestEqualityDeletes_ManyRowGroups(t *testing.T) {
	e := newFixture(t, iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "x", Type: iceberg.PrimitiveTypes.Int64}), *iceberg.UnpartitionedSpec, nil)
	data := externalFile{fields: []arrow.Field{arrowField(1, "x", arrow.PrimitiveTypes.Int64)}, rowGroupRows: 20_001}
	deletes := data
	var kept []string
	for i := range 50_000 {
		row := fmt.Sprintf(`{"x":%d}`, i)
		data.rows = append(data.rows, row)
		if i%997 == 0 {
			kept = append(kept, row)
		} else {
			deletes.rows = append(deletes.rows, row)
		}
	}
	e.addFile(data)
	e.addEqualityDeletes(deletes)

	e.compact(planner.Options{RewriteAll: true}, Options{Verify: true})
	assert.Equal(t, e.expectedRows(1, kept...), e.rows())
}
