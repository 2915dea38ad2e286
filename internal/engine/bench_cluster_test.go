//go:build bench

package engine

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/sortorder"
	"compactor/internal/parquet"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/testenv"
)

// sparkSortScript sorts a table with Spark, given its metadata file. It prints the elapsed time,
// excluding session startup, and the output files.
const sparkSortScript = `
import glob, os, sys, time
from pyspark.sql import SparkSession
metadata, warehouse, target, order = sys.argv[1:]
settings = {
    "spark.jars": ",".join(glob.glob(os.environ["INTEROP_JARS"] + "/*.jar")), "spark.ui.enabled": "false", "spark.driver.memory": "2g",
    "spark.driver.bindAddress": "127.0.0.1", "spark.driver.host": "127.0.0.1", "spark.sql.session.timeZone": "UTC",
    "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
    "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog", "spark.sql.catalog.lake.type": "hadoop",
    "spark.sql.catalog.lake.warehouse": warehouse,
}
builder = SparkSession.builder.master("local[*]")
for key, value in settings.items():
    builder = builder.config(key, value)
spark = builder.getOrCreate()
spark.sparkContext.setLogLevel("ERROR")
spark.sql(f"CALL lake.system.register_table(table => 'db.t', metadata_file => '{metadata}')")
# By default Spark would write only one or two row groups, leaving readers nothing to skip.
spark.sql(f"ALTER TABLE lake.db.t SET TBLPROPERTIES ('write.parquet.row-group-size-bytes'='{8 << 20}')")
spark.sql("SELECT count(DISTINCT id) FROM lake.db.t").collect()  # Warm up the JVM.
start = time.time()
spark.sql(f"""CALL lake.system.rewrite_data_files(table => 'db.t', strategy => 'sort', sort_order => '{order}',
    options => map('rewrite-all', 'true', 'target-file-size-bytes', '{target}'))""").collect()
print("measured", time.time() - start)
for path, in spark.sql("SELECT file_path FROM lake.db.t.files").collect():
    print("file", path)
`

// duckDBSortScript sorts the files of a directory into one file with DuckDB.
const duckDBSortScript = `
import duckdb, sys, time
source, target, order = sys.argv[1:]
duckdb.execute("SET memory_limit = '2GB'")
start = time.time()
duckdb.execute(f"COPY (FROM read_parquet('{source}') ORDER BY {order}) TO '{target}' (FORMAT parquet, COMPRESSION zstd)")
print("measured", time.time() - start)
print("file", target)
`

// TestBenchCluster rewrites a table in several orders. For each order it prints the median rewrite
// time and how much of the table an equality filter must read, for each of four columns, after
// pruning by bounds. The runs are interleaved.
func TestBenchCluster(t *testing.T) {
	e, total := benchTable(t, intFromEnv(t, "CLUSTER_BENCH_MB", 400))
	columns := []string{"ts", "price", "lat", "qty"}
	all := strings.Join(columns, ", ")
	values := sampleValues(t, e, columns)

	compactor := func(o planner.Options) func() (float64, []string) {
		return func() (float64, []string) { return timeRewrite(t, e, o) }
	}
	duck := func(order string) func() (float64, []string) {
		return func() (float64, []string) {
			return timeScript(t, "engines-python", duckDBSortScript, filepath.Join(benchDataDir(e.Dir), "small-*.parquet"), filepath.Join(t.TempDir(), "out.parquet"), order)
		}
	}
	spark := func(order string) func() (float64, []string) {
		return func() (float64, []string) {
			python, _ := testenv.SparkTools()
			return timeScript(t, python, sparkSortScript, e.Load().MetadataLocation(), t.TempDir(), strconv.Itoa(benchTargetSize), order)
		}
	}

	methods := []struct {
		name string
		run  func() (seconds float64, files []string)
	}{
		{"unsorted", compactor(planner.Options{Strategy: sortorder.StrategyBinpack})},
		{"sorted by price", compactor(planner.Options{SortBy: "price"})},
		{"DuckDB, by price", duck("price")},
		{"Spark, by price", spark("price")},
		{"sorted by all", compactor(planner.Options{SortBy: all})},
		{"z-order", compactor(planner.Options{Strategy: sortorder.StrategyZOrder, ClusterBy: all})},
		{"Spark, z-order", spark("zorder(" + all + ")")},
		{"Hilbert", compactor(planner.Options{Strategy: sortorder.StrategyHilbert, ClusterBy: all})},
	}

	seconds, ratios := make([][]float64, len(methods)), make([]string, len(methods))
	rounds := intFromEnv(t, "CLUSTER_BENCH_ROUNDS", 1)
	for range rounds {
		for i, method := range methods {
			elapsed, files := method.run()
			seconds[i] = append(seconds[i], elapsed)
			ratios[i] = formatScanRatios(t, e, files, columns, values)
			t.Logf("%s: %.1f s, %s", method.name, elapsed, ratios[i])
			for _, path := range files {
				require.NoError(t, os.Remove(path))
			}
		}
	}

	fmt.Printf("%d MB, %d rounds; percent of bytes in row groups (of rows in pages) that match an equality filter on %v\n", total/1e6, rounds, columns)
	for i, method := range methods {
		fmt.Printf("  %-16s %6.1f s  %s\n", method.name, median(seconds[i], func(n int) float64 { return seconds[i][n] }), ratios[i])
	}
}

// timeRewrite rewrites all files in this process and returns the elapsed time and the outputs.
func timeRewrite(t *testing.T, e *fixture, o planner.Options) (seconds float64, files []string) {
	t.Helper()
	o.RewriteAll, o.TargetFileSize = true, benchTargetSize
	p := e.plan(o)
	require.Len(t, p.Groups, 1, p.Reason)

	started := time.Now()
	results, err := New(Options{TempDir: t.TempDir()}).Rewrite(t.Context(), e.Load(), tableio.New(), p.Groups)
	require.NoError(t, err)
	require.NoError(t, results[0].Err)
	seconds = time.Since(started).Seconds()

	for _, df := range results[0].Outputs {
		files = append(files, strings.TrimPrefix(df.FilePath(), "file://"))
	}
	return seconds, files
}

// timeScript runs a Python script and returns the elapsed time and the outputs that it prints.
func timeScript(t *testing.T, engine, script string, args ...string) (seconds float64, files []string) {
	t.Helper()
	child := exec.CommandContext(t.Context(), testenv.ToolPath(t, engine, "bin", "python"), append([]string{"-c", script}, args...)...)
	_, jars := testenv.SparkTools()
	child.Env = append(os.Environ(), "INTEROP_JARS="+testenv.ToolPath(t, jars), "JAVA_HOME="+testenv.JavaHome())
	var stderr bytes.Buffer
	child.Stderr = &stderr
	out, err := child.Output()
	require.NoError(t, err, stderr.String())

	for line := range strings.Lines(string(out)) {
		if value, found := strings.CutPrefix(line, "measured "); found {
			seconds, err = strconv.ParseFloat(strings.TrimSpace(value), 64)
			require.NoError(t, err)
		} else if path, found := strings.CutPrefix(line, "file "); found {
			files = append(files, strings.TrimPrefix(strings.TrimPrefix(strings.TrimSpace(path), "file:"), "//"))
		}
	}
	require.NotEmpty(t, files)
	return seconds, files
}

// sampleValues returns sample values of each column in PLAIN encoding.
func sampleValues(t *testing.T, e *fixture, columns []string) [][][]byte {
	t.Helper()
	data, _ := e.Files()
	out := make([][][]byte, len(columns))
	for fileIndex := 0; fileIndex < len(data); fileIndex += max(1, len(data)/50) {
		rec := readBatches(t, e.Load(), data[fileIndex])[0]
		for i, name := range columns {
			column := rec.Column(rec.Schema().FieldIndices(name)[0]).Data()
			width := column.DataType().(arrow.FixedWidthDataType).Bytes()
			out[i] = append(out[i], slices.Clone(column.Buffers()[1].Bytes()[column.Offset()*width:][:width]))
		}
	}
	return out
}

// formatScanRatios formats the percentage of the files that an equality filter on each column
// reads, averaged over the sample values. The first number counts the bytes of row groups whose
// bounds match, which is what a reader without page index support, such as DuckDB, reads. The
// second counts the rows of pages whose bounds match, which is what Spark reads.
func formatScanRatios(t *testing.T, e *fixture, files, columns []string, values [][][]byte) string {
	t.Helper()
	var total, rows float64
	rowGroups, matchedBytes, matchedRows := 0, make([]float64, len(columns)), make([]float64, len(columns))
	sc := e.Load().Schema()

	for _, path := range files {
		in, err := os.Open(path)
		require.NoError(t, err)
		info, err := in.Stat()
		require.NoError(t, err)
		f, err := splice.OpenFile(in, info.Size(), &schema.Resolver{Schema: sc, NameMapping: sc.NameMapping()}, nil)
		require.NoError(t, err)

		for n, rg := range f.RowGroups() {
			rowGroups++
			total += float64(rg.Bytes())
			rows += float64(rg.Rows())
			for i, name := range columns {
				field, _ := sc.FindFieldByName(name)
				leaf := f.Origin(slices.IndexFunc(f.Schema.Columns(), func(c schema.Column) bool { return c.ID == field.ID })).Source
				desc, chunk := f.Schema.Stored(leaf), f.Footer.RowGroups[n].Columns[leaf].Meta
				bounds := parquet.SummaryOf(desc, chunk.Statistics, chunk.NumValues)
				inRange := func(lower, upper, v []byte) bool {
					return lower == nil || (parquet.CompareValues(desc, lower, v) <= 0 && parquet.CompareValues(desc, v, upper) <= 0)
				}
				index, locations := readPageIndexes(t, in, f.Footer.RowGroups[n].Columns, name)
				for _, v := range values[i] {
					// A row group that contains only nulls has no bounds.
					if !bounds.Unknown && (bounds.Min == nil || !inRange(bounds.Min, bounds.Max, v)) {
						continue
					}
					matchedBytes[i] += float64(rg.Bytes()) / float64(len(values[i]))
					if index == nil {
						matchedRows[i] += float64(rg.Rows()) / float64(len(values[i]))
						continue
					}
					for p, location := range locations {
						end := rg.Rows()
						if p+1 < len(locations) {
							end = locations[p+1].FirstRow
						}
						if !index.NullPages[p] && inRange(index.Min[p], index.Max[p], v) {
							matchedRows[i] += float64(end-location.FirstRow) / float64(len(values[i]))
						}
					}
				}
			}
		}
		require.NoError(t, in.Close())
	}

	out := fmt.Sprintf("%5.0f MB in %3d row groups", total/1e6, rowGroups)
	for i, name := range columns {
		out += fmt.Sprintf("  %s %5.1f %% (%.1f)", name, 100*matchedBytes[i]/total, 100*matchedRows[i]/rows)
	}
	return out
}

// readPageIndexes returns the column index and offset index of a column, or nil if it has none.
func readPageIndexes(t *testing.T, in *os.File, chunks []parquet.ColumnChunk, name string) (*parquet.ColumnIndex, []parquet.PageLocation) {
	t.Helper()
	chunk := chunks[slices.IndexFunc(chunks, func(c parquet.ColumnChunk) bool { return c.Meta.Path[0] == name })]
	if chunk.ColumnIndexLength == 0 {
		return nil, nil
	}

	read := func(off int64, n int32) []byte {
		raw := make([]byte, n)
		_, err := in.ReadAt(raw, off)
		require.NoError(t, err)
		return raw
	}
	index, err := parquet.ReadColumnIndex(read(chunk.ColumnIndexOffset, chunk.ColumnIndexLength))
	require.NoError(t, err)
	locations, err := parquet.ReadOffsetIndex(read(chunk.OffsetIndexOffset, chunk.OffsetIndexLength))
	require.NoError(t, err)
	return index, locations
}
