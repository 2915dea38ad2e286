//go:build interop && spark

package engine

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/localtable"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// sparkJob is a request for Spark to read files, both directly and through Iceberg tables.
type sparkJob struct {
	Name             string            `json:"name"`
	BuiltinReader    bool              `json:"plain"`   // Spark's built-in Parquet reader supports the types
	VectorizedReader bool              `json:"vectors"` // the vectorized reader supports the encodings
	Inputs           []string          `json:"inputs"`  // empty if Spark cannot read them
	General          []string          `json:"general"`
	Spliced          []string          `json:"spliced"`
	Tables           map[string]string `json:"tables"` // metadata files, by engine
}

// runSparkJobs runs all jobs in one Spark session.
func runSparkJobs(t *testing.T, jobs []sparkJob) {
	t.Helper()
	python := testenv.ToolPath(t, "engines-spark", "bin", "python")
	runJobs(t, jobs, exec.CommandContext(t.Context(), python, "../../internal/testing/interop/engines/corpus_spark.py"),
		"INTEROP_JARS="+testenv.ToolPath(t, "iceberg-spark-4.0_2.13-1.11.0"), "JAVA_HOME="+testenv.JavaHome())
}

// newSparkJob returns a job that reads the compared files. It creates a table for each engine in
// dir, which must exist until the job has run.
func (c engineComparison) newSparkJob(t *testing.T, name, dir string, sc *iceberg.Schema) sparkJob {
	t.Helper()
	job := sparkJob{
		Name: name, BuiltinReader: true, VectorizedReader: true, Inputs: localPaths(c.inputs), General: localPaths(c.general), Spliced: localPaths(c.spliced),
		Tables: make(map[string]string),
	}

	for engine, files := range map[string][]iceberg.DataFile{"general": c.general, "spliced": c.spliced} {
		e := &fixture{Table: localtable.NewIn(t, makeDir(t, dir, engine), sc, *iceberg.UnpartitionedSpec, nil)}
		tbl := e.Commit(func(tx *table.Transaction) {
			require.NoError(t, tx.AddDataFiles(t.Context(), files, nil, table.WithoutAutoNameMapping()))
		})
		job.Tables[engine] = strings.TrimPrefix(tbl.MetadataLocation(), "file://")
	}
	return job
}

func localPaths(files []iceberg.DataFile) (paths []string) {
	for _, df := range files {
		paths = append(paths, strings.TrimPrefix(df.FilePath(), "file://"))
	}
	return paths
}

func makeDir(t *testing.T, elements ...string) string {
	t.Helper()
	dir := filepath.Join(elements...)
	require.NoError(t, os.MkdirAll(dir, 0o755))
	return dir
}

// Spark reads the outputs of both engines, for inputs written by Spark and by other writers.
func TestCorpus_SparkReadsOutputs(t *testing.T) {
	var jobs []sparkJob
	for name, paths := range sparkCells(t) {
		dir := makeDir(t, t.TempDir(), name)
		var files [][]byte
		var sc *iceberg.Schema
		for _, path := range paths {
			var raw []byte
			raw, sc = loadSparkFile(t, path)
			files = append(files, raw)
		}

		got := compareEngines(t, &fixture{Table: localtable.NewIn(t, dir, sc, *iceberg.UnpartitionedSpec, nil)}, sc, files...)
		assert.Equal(t, expectedSparkOutcome(name), got.outcome)
		if got.outcome != "unreadable" {
			job := got.newSparkJob(t, name, dir, sc)
			job.BuiltinReader = !strings.HasSuffix(name, "-bytes") // Spark's built-in reader does not support UUIDs.
			jobs = append(jobs, job)
		}
	}

	for _, cell := range corpusCells() {
		for _, writer := range []string{"arrow-go", "parquet-go"} {
			name := writer + "-" + cell.String()
			e := &fixture{Table: localtable.NewIn(t, makeDir(t, t.TempDir(), name), sparkCompatibleSchema(), *iceberg.UnpartitionedSpec, nil)}
			jobs = append(jobs, sparkJobForCells(t, name, e, func(raw []byte) []byte {
				if writer == "parquet-go" {
					return rewriteWithParquetGo(t, cell, raw)
				}
				return raw
			}, cell, cell))
		}
	}

	runSparkJobs(t, jobs)
}

// The inputs mix encodings, with dictionary and non-dictionary pages in every order.
func TestCorpus_SparkReadsMixedEncodings(t *testing.T) {
	var jobs []sparkJob
	for _, version := range []string{"v1", "v2"} {
		for _, encodings := range [][]string{
			{"plain", "dictionary"}, {"dictionary", "plain"}, {"dictionary", "plain", "dictionary"}, {"delta", "dictionary", "plain"}, {"deltabytes", "dictionary"},
		} {
			for _, firstNulls := range []string{"some", "all"} {
				var cells []rewritetest.Cell
				for i, encoding := range encodings {
					cells = append(cells, rewritetest.Cell{Version: version, Encoding: encoding, Codec: "zstd", Nulls: "some"})
					if i == 0 {
						cells[0].Nulls = firstNulls
					}
				}
				name := strings.Join(append(encodings, version, firstNulls), "-")
				e := &fixture{Table: localtable.NewIn(t, makeDir(t, t.TempDir(), name), sparkCompatibleSchema(), *iceberg.UnpartitionedSpec, shortPages())}
				jobs = append(jobs, sparkJobForCells(t, name, e, func(raw []byte) []byte { return raw }, cells...))
			}
		}
	}

	runSparkJobs(t, jobs)
}

// Files that lack half of the columns are merged with complete files, in every order.
func TestCorpus_SparkReadsAddedColumns(t *testing.T) {
	var jobs []sparkJob
	for _, version := range []string{"v1", "v2"} {
		for _, encodings := range [][]string{
			{"", "dictionary"}, {"", "dictionary", "", "dictionary"}, {"dictionary", "plain", ""}, {"", "plain"}, {"", "plain", "dictionary"},
		} {
			name := strings.Join(append(encodings, "lacking"), "-")
			e := &fixture{Table: localtable.NewIn(t, makeDir(t, t.TempDir(), name, version), sparkCompatibleSchema(), *iceberg.UnpartitionedSpec, shortPages())}
			all := e.Load().Schema()
			var subset []iceberg.NestedField
			for i, f := range all.Fields() {
				if f.Required || i%2 == 0 {
					subset = append(subset, f)
				}
			}

			var files [][]byte
			for n, encoding := range encodings {
				sc := all
				if encoding == "" {
					sc, encoding = iceberg.NewSchema(0, subset...), "dictionary"
				}
				rec, err := rewritetest.CorpusBatch(sc, "some", 30+40*n, uint64(n))
				require.NoError(t, err)
				raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: version, Encoding: encoding, Codec: "zstd", Nulls: "some"}, rec)
				require.NoError(t, err)
				files = append(files, raw)
			}

			got := compareEngines(t, e, all, files...)
			assert.Equal(t, "spliced", got.outcome, name)
			job := got.newSparkJob(t, version+name, e.Dir, all)
			job.Inputs = nil // The inputs have different columns.
			jobs = append(jobs, job)
		}
	}

	runSparkJobs(t, jobs)
}

// sparkJobForCells writes one file per cell, rewrites the files and returns a job that reads them.
func sparkJobForCells(t *testing.T, name string, e *fixture, transform func(raw []byte) []byte, cells ...rewritetest.Cell) sparkJob {
	t.Helper()
	sc := e.Load().Schema()
	var files [][]byte
	for n, cell := range cells {
		rec, err := rewritetest.CorpusBatch(sc, cell.Nulls, 30+40*n, uint64(n))
		require.NoError(t, err)
		raw, err := rewritetest.WriteCell(cell, rec)
		require.NoError(t, err)
		files = append(files, transform(raw))
	}

	got := compareEngines(t, e, sc, files...)
	assert.Equal(t, "spliced", got.outcome, name)

	job := got.newSparkJob(t, name, e.Dir, sc)
	job.VectorizedReader = cells[0].Encoding != "split" // Spark has no vectorized reader for it.
	if cells[0].Encoding == "deltabytes" {
		job.Inputs = nil // The Java reader rejects parquet-go's writer version (PARQUET-246).
	}
	return job
}

// sparkCompatibleSchema returns the corpus schema without its time and UUID columns.
func sparkCompatibleSchema() *iceberg.Schema {
	var kept []iceberg.NestedField
	for _, f := range rewritetest.CorpusSchema().Fields() {
		if !strings.HasSuffix(f.Name, "_6") && !strings.HasSuffix(f.Name, "_11") {
			kept = append(kept, f)
		}
	}
	return iceberg.NewSchema(0, kept...)
}
