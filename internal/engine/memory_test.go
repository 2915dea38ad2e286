package engine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/property"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

const (
	childDirEnv   = "REWRITE_TEST_CHILD_DIR"
	childErrorEnv = "REWRITE_TEST_CHILD_ERROR"
	childAloneEnv = "REWRITE_TEST_CHILD_ALONE"
	childMemory   = 96 * mib
)

// TestMemoryChild is the child process of runChild. It does nothing when run directly.
func TestMemoryChild(t *testing.T) {
	dir := os.Getenv(childDirEnv)
	if dir == "" {
		return
	}
	debug.SetGCPercent(100) // As in the binary.

	debug.SetMemoryLimit(childMemory)
	tbl := localtable.Open(t, dir).Load()
	o := planner.Options{Memory: childMemory, TargetFileSize: 256 * mib, MaxGroupBytes: 44 * mib, RewriteAll: true}
	planned, err := tableplan.NewBatches(o, "").Next(t.Context(), tbl)
	require.NoError(t, err)
	require.NotEmpty(t, planned.Groups, planned.Reason)

	concurrent := 2
	if os.Getenv(childAloneEnv) != "" {
		concurrent = 1
	}

	var peak atomic.Uint64
	r := New(Options{Memory: childMemory, Parallel: concurrent, Progress: func(Progress) {
		for now := runtimeBytes(); ; {
			if seen := peak.Load(); now <= seen || peak.CompareAndSwap(seen, now) {
				return
			}
		}
	}})

	results, err := r.RewritePart(t.Context(), tbl, tableio.New(), planned.Groups, concurrent)
	require.NoError(t, err)
	_, err = r.Check(t.Context(), tbl, planned, results)
	require.NoError(t, err)
	require.NoError(t, r.Verify(t.Context(), tbl, results))

	for _, res := range results {
		if reason := os.Getenv(childErrorEnv); reason != "" {
			require.ErrorContains(t, res.Err, reason)
			t.Log("output skipped")
			continue
		}
		require.NoError(t, res.Err)
		for _, df := range res.Outputs {
			t.Logf("output %d bytes, %d rows", df.FileSizeBytes(), df.Count())
		}
	}
	_, err = r.RemoveOutputs(t.Context(), tbl, results)
	require.NoError(t, err)

	t.Logf("peak %d MiB of %d MiB", peak.Load()/mib, childMemory/mib)
	assert.Less(t, peak.Load(), uint64(childMemory*13/10))
}

// runtimeBytes returns the memory that the Go runtime holds. Unlike the resident set size, it
// excludes the race detector's overhead.
func runtimeBytes() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64() - sample[1].Value.Uint64()
}

// floatSchema returns a schema with n double columns.
func floatSchema(n int) *iceberg.Schema {
	fields := make([]iceberg.NestedField, n)
	for i := range fields {
		fields[i] = iceberg.NestedField{ID: i + 1, Name: fmt.Sprintf("c%d", i), Type: iceberg.PrimitiveTypes.Float64}
	}
	return iceberg.NewSchema(0, fields...)
}

// appendFloats appends several identical files of random numbers, which do not compress.
func (e *fixture) appendFloats(columns, rows, files int) {
	e.T.Helper()
	b := e.NewRecordBuilder()
	defer b.Release()
	for c := range columns {
		for range rows {
			b.Field(c).(*array.Float64Builder).Append(rand.Float64())
		}
	}
	rec := b.NewRecordBatch()
	defer rec.Release()

	for range files {
		e.AppendBatch(rec)
	}
}

// runChild rewrites the table in a child process that checks its own memory use, and returns the
// child's output.
func runChild(t *testing.T, e *fixture, env ...string) string {
	t.Helper()
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestMemoryChild$", "-test.count=1", "-test.v")
	child.Env = append(append(os.Environ(), childDirEnv+"="+e.Dir), env...)
	out, err := child.CombinedOutput()
	require.NoError(t, err, string(out))
	require.True(t, bytes.Contains(out, []byte("output ")), string(out))
	t.Log(string(out))
	return string(out)
}

// appendValues appends one file that repeats the given strings n times.
func (e *fixture) appendValues(n int, values ...string) {
	e.T.Helper()
	b := e.NewRecordBuilder()
	defer b.Release()
	for i, v := range values {
		b.Field(0).(*array.Int64Builder).Append(int64(i))
		b.Field(1).(*array.StringBuilder).Append(v)
	}
	rec := b.NewRecordBatch()
	defer rec.Release()

	rdr, err := array.NewRecordReader(b.Schema(), slices.Repeat([]arrow.RecordBatch{rec}, n))
	require.NoError(e.T, err)
	defer rdr.Release()
	e.Commit(func(tx *table.Transaction) { require.NoError(e.T, tx.Append(e.T.Context(), rdr, nil)) })
}

// The files take a few kilobytes on disk but hundreds of megabytes when decoded.
func TestMemory_HighlyCompressedValues(t *testing.T) {
	testenv.Integration(t)
	for name, c := range map[string]struct {
		width, batch, repeats int
		distinct              bool
		wantErr               string
	}{
		"120 MB of a repeated 4 kB string":   {width: 4000, batch: 1000, repeats: 30},
		"100 MB of a repeated 100 kB string": {width: 100_000, batch: 50, repeats: 20},
		"1 MB strings":                       {width: 1_000_000, batch: 2, repeats: 3, distinct: true},
		"20 MB strings":                      {width: 20_000_000, batch: 2, repeats: 2, distinct: true, wantErr: "raise --memory"},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
			values := make([]string, c.batch)
			for i := range values {
				values[i] = strings.Repeat("a", c.width)
				if c.distinct {
					values[i] = fmt.Sprint(i) + values[i]
				}
			}
			for range 3 {
				e.appendValues(c.repeats, values...)
			}

			runChild(t, e, childErrorEnv+"="+c.wantErr)
			if c.wantErr == "" {
				runChild(t, e, childAloneEnv+"=1")
			}
		})
	}
}

func TestMemory_StaysWithinBudget(t *testing.T) {
	testenv.Integration(t)
	for name, c := range map[string]struct {
		columns, rows, files, rowGroup int
	}{
		"eighty MiB in sixteen files": {columns: 16, rows: 40_000, files: 16, rowGroup: 1 << 20},
		"one file of 500 columns":     {columns: 500, rows: 2_000, files: 1, rowGroup: 250},
	} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, floatSchema(c.columns), *iceberg.UnpartitionedSpec, iceberg.Properties{
				"write.parquet.row-group-limit": fmt.Sprint(c.rowGroup),
			})
			e.appendFloats(c.columns, c.rows, c.files)

			runChild(t, e)
			runChild(t, e, childAloneEnv+"=1")
		})
	}
}

// Equality delete keys that do not fit in memory are processed in several passes.
func TestMemory_ManyEqualityDeletes(t *testing.T) {
	testenv.Integration(t)
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	const rows = 700_000
	for i := range 3 {
		e.AppendSeries(i*rows, rows)
		keys := make([]string, rows-1)
		for k := range keys {
			keys[k] = fmt.Sprintf(`{"id":%d}`, i*rows+k)
		}
		e.DeleteByColumn(1, keys...)
	}

	require.Contains(t, runChild(t, e), " 3 rows")
}

func TestMemory_PageTooLarge(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.appendValues(1, strings.Repeat("a", 24*mib))
	plan := e.plan(planner.Options{RewriteAll: true})

	r := New(Options{Memory: 102 * mib, Reserved: 100 * mib, Parallel: 4})
	results, err := r.Rewrite(t.Context(), e.Load(), tableio.New(), plan.Groups)
	require.NoError(t, err)
	require.Error(t, results[0].Err)
	assert.Regexp(t, "raise --memory to at least 203MiB$", results[0].Err.Error(), "the only group already has all the memory")

	rewriteOnly(t, e.Load(), plan, New(Options{Memory: 103 * mib, Parallel: 4}))
}

func TestMemory_DictionariesThatCannotBeMerged(t *testing.T) {
	testenv.Integration(t)
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.appendRepeatedStrings(3, 100_000)
	runChild(t, e)
}

// Each filter takes 1 MiB, so the filters of one row group exceed the memory by far.
func TestMemory_ManyBloomFilters(t *testing.T) {
	testenv.Integration(t)
	const columns = 400
	e := newFixture(t, floatSchema(columns), *iceberg.UnpartitionedSpec, nil)
	e.appendFloats(columns, 100, 3)

	props := iceberg.Properties{}
	for i := range columns {
		props[fmt.Sprint(property.BloomColumnPrefix, "c", i)], props[fmt.Sprint(property.BloomValuesPrefix, "c", i)] = "true", "1000000"
	}
	e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.SetProperties(props)) })
	runChild(t, e)
}

// Each parsed footer takes about 15 MiB.
func TestMemory_LargeFooters(t *testing.T) {
	testenv.Integration(t)
	const columns, rows = 100, 300
	e := newFixture(t, floatSchema(columns), *iceberg.UnpartitionedSpec, iceberg.Properties{table.ParquetRowGroupLimitKey: "1"})
	e.appendFloats(columns, rows, 1)
	data, _ := e.Files()
	raw, err := os.ReadFile(strings.TrimPrefix(data[0].FilePath(), "file://"))
	require.NoError(t, err)
	for range 7 {
		e.addRawFile(raw, rows)
	}

	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.SetProperties(iceberg.Properties{table.ParquetRowGroupLimitKey: "1000000"}))
	})
	runChild(t, e)
}

// addSinglePageFile adds a file whose strings are one page of the given size, as DuckDB writes them.
func (e *fixture) addSinglePageFile(pageBytes int) {
	e.T.Helper()
	const width = 1 << 10
	withIDs, err := table.SchemaToArrowSchemaWithOptions(e.Load().Schema(), table.ArrowSchemaOptions{IncludeFieldIDs: true})
	require.NoError(e.T, err)
	b := array.NewRecordBuilder(memory.DefaultAllocator, withIDs)
	defer b.Release()
	for i := range pageBytes / width {
		b.Field(0).(*array.Int64Builder).Append(int64(i))
		b.Field(1).(*array.StringBuilder).Append(fmt.Sprintf("%0*d", width, rand.Int64()))
	}
	rec := b.NewRecordBatch()
	defer rec.Release()

	var raw bytes.Buffer
	props := parquet.NewWriterProperties(parquet.WithDataPageSize(1<<30), parquet.WithDictionaryDefault(false), parquet.WithCompression(compress.Codecs.Snappy))
	w, err := pqarrow.NewFileWriter(withIDs, &raw, props, pqarrow.DefaultWriterProps())
	require.NoError(e.T, err)
	require.NoError(e.T, w.Write(rec))
	require.NoError(e.T, w.Close())
	e.addRawFile(raw.Bytes(), rec.NumRows())
}

func TestMemory_LargePagesKeepTheWorkers(t *testing.T) {
	testenv.SkipIfShort(t)
	setCPUs(t, 16)
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for range 2 {
		e.addSinglePageFile(33 * mib)
	}
	planned := e.plan(planner.Options{RewriteAll: true})

	for name, c := range map[string]struct {
		groups    int
		wantRetry bool
	}{
		"the only group":         {groups: 1},
		"one of 16 groups":       {groups: 16},
		"a share below its page": {groups: 64, wantRetry: true},
	} {
		var logged bytes.Buffer
		r := New(Options{Memory: 4 << 30, Parallel: c.groups, Logger: zerolog.New(&logged).Level(zerolog.InfoLevel)})
		results, err := r.RewritePart(t.Context(), e.Load(), tableio.New(), planned.Groups, c.groups)
		require.NoError(t, err)
		require.NoError(t, results[0].Err, name)
		assert.Equal(t, boolToInt(c.wantRetry), strings.Count(logged.String(), "starts again with more memory"), name)
	}

	base, release, err := New(Options{Memory: 4 << 30}).reserveGroupMemory(t.Context(), e.Load(), planned.Groups[0], false, 0)
	require.NoError(t, err)
	defer release()
	assert.Equal(t, 16, base.workers)
	assert.Greater(t, base.page, int64(8*33*mib), "many workers can hold such a page at once")
}

// All workers together would hold several times the budget.
func TestMemory_ManyWorkersWithLargePages(t *testing.T) {
	testenv.Integration(t)
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{table.ParquetRowGroupLimitKey: "20000"})
	for range 8 {
		e.addSinglePageFile(18 * mib)
	}
	runChild(t, e, "GOMAXPROCS=64")
	runChild(t, e, "GOMAXPROCS=64", childAloneEnv+"=1")
}
