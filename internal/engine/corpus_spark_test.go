package engine

import (
	"bytes"
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// sparkCells returns the paths of the files written by Spark, keyed by their writer settings. See
// testdata/spark/README.md for the naming scheme.
func sparkCells(t *testing.T) map[string][]string {
	t.Helper()
	paths, err := filepath.Glob("testdata/spark/*.parquet")
	require.NoError(t, err)

	cells := make(map[string][]string)
	for _, path := range paths {
		name := strings.TrimSuffix(filepath.Base(path), ".parquet")
		name = name[:strings.LastIndex(name, "-")]
		cells[name] = append(cells[name], path)
	}
	require.Len(t, cells, 56)
	return cells
}

// loadSparkFile returns a file with new field IDs, and the matching table schema. Plain Spark
// writes no field IDs, and the IDs that Iceberg wrote belong to a different table.
func loadSparkFile(t *testing.T, path string) ([]byte, *iceberg.Schema) {
	t.Helper()
	raw, err := os.ReadFile(path)
	require.NoError(t, err)
	written, sc, err := withFieldIDs(raw)
	require.NoError(t, err)

	schemaJSON, err := json.Marshal(sc)
	require.NoError(t, err)
	micros := &iceberg.Schema{}
	// INT96 maps to nanoseconds, but Spark's timestamps have microsecond precision.
	require.NoError(t, json.Unmarshal(bytes.ReplaceAll(schemaJSON, []byte("_ns\""), []byte("\"")), micros))
	return written, micros
}

// expectedSparkOutcome returns the outcome that compareWithInputs should report for the named cell.
func expectedSparkOutcome(name string) string {
	if strings.HasSuffix(name, "-int96") || strings.HasSuffix(name, "-millis") {
		return "converted"
	}
	return "spliced"
}

// movingProperties returns the properties of a table that accepts the pages of the named cell as they are.
func movingProperties(name string) iceberg.Properties {
	settings := strings.Split(name, "-")
	version, codec := settings[1], settings[3]
	props := shortPages()
	props[table.ParquetPageVersionKey] = version
	props[table.ParquetCompressionKey] = cmp.Or(map[string]string{"none": "uncompressed", "lz4": "lz4_raw"}[codec], codec)
	return props
}

func TestSparkFiles_AreRewritten(t *testing.T) {
	testenv.Integration(t)
	for name, paths := range sparkCells(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var files [][]byte
			var sc *iceberg.Schema
			for _, path := range paths {
				raw, fileSchema := loadSparkFile(t, path)
				require.True(t, sc == nil || sc.Equals(fileSchema), path)
				files, sc = append(files, raw), fileSchema
			}
			require.Len(t, files, 2)

			got := compareWithInputs(t, newFixture(t, sc, *iceberg.UnpartitionedSpec, nil), sc, files...)
			t.Logf("%s: %s", name, got.outcome)
			assert.Equal(t, expectedSparkOutcome(name), got.outcome)

			got = compareWithInputs(t, newFixture(t, sc, *iceberg.UnpartitionedSpec, movingProperties(name)), sc, files...)
			assert.Equal(t, expectedSparkOutcome(name), got.outcome)
			// The pages of tiny row groups are merged, and the deprecated LZ4 codec is replaced. Pages that a
			// writer left out of its dictionary may join ours.
			if !strings.HasSuffix(name, "-groups") && !strings.Contains(name, "-lz4-") && !strings.Contains(name, "-dictionary-") {
				assert.True(t, got.movedPages)
			}
		})
	}
}

// Plain Spark writes no field IDs, so its columns are resolved through the table's name mapping.
func TestSparkFiles_NameMapping(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, paths := range sparkCells(t) {
		if !strings.HasPrefix(name, "spark-") || !strings.Contains(name, "-none-") {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var files [][]byte
			var sc *iceberg.Schema
			for _, path := range paths {
				raw, err := os.ReadFile(path)
				require.NoError(t, err)
				_, sc = loadSparkFile(t, path)
				files = append(files, raw)
			}
			mapping, err := json.Marshal(sc.NameMapping())
			require.NoError(t, err)
			e := newFixture(t, sc, *iceberg.UnpartitionedSpec, iceberg.Properties{table.DefaultNameMappingKey: string(mapping)})

			assert.Equal(t, "spliced", compareWithInputs(t, e, sc, files...).outcome)
		})
	}
}
