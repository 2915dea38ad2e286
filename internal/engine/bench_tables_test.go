//go:build bench

package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/localtable"
	"compactor/internal/testing/rewritetest"
)

const benchTargetSize = 128 << 20

// benchTable creates a table of 1 MiB files, and returns it with the total size of its files in bytes.
func benchTable(t *testing.T, mb int) (*fixture, int) {
	t.Helper()
	dir := t.TempDir()
	e := &fixture{Table: localtable.NewIn(t, dir, rewritetest.EventSchema(), *iceberg.UnpartitionedSpec, nil)}
	sc := e.Load().Schema()
	require.NoError(t, os.MkdirAll(benchDataDir(dir), 0o755))

	var files []iceberg.DataFile
	total := 0
	for seed := 0; total < mb*1e6; seed++ {
		raw, err := rewritetest.EventFile(sc, rewritetest.EventRows, uint64(seed), false)
		require.NoError(t, err)
		total += len(raw)
		path := filepath.Join(benchDataDir(dir), fmt.Sprintf("small-%06d.parquet", seed))
		require.NoError(t, os.WriteFile(path, raw, 0o644))
		b, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, "file://"+path, iceberg.ParquetFile,
			nil, nil, nil, int64(rewritetest.EventRows), int64(len(raw)))
		require.NoError(t, err)
		files = append(files, b.Build())
	}

	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.AddDataFiles(t.Context(), files, nil, table.WithoutAutoNameMapping()))
	})
	return e, total
}

func benchDataDir(dir string) string { return filepath.Join(dir, "t", "data") }

func median[T any](s []T, value func(i int) float64) float64 {
	out := make([]float64, len(s))
	for i := range s {
		out[i] = value(i)
	}
	slices.Sort(out)
	return out[len(out)/2]
}

func intFromEnv(t *testing.T, name string, def int) int {
	t.Helper()
	value := os.Getenv(name)
	if value == "" {
		return def
	}
	n, err := strconv.Atoi(value)
	require.NoError(t, err)
	return n
}
