package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

func TestTableProperties_WarnOncePerTable(t *testing.T) {
	t.Parallel()
	const warning = "table property is not fully supported"
	f := newFixture(t)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)

	// Defaults of Trino, Athena and Spark, and Java defaults that are set explicitly.
	setProps(t, tbl, "write.format.default", "PARQUET", "write.parquet.compression-codec", "ZSTD", "commit.retry.num-retries", "4",
		"write.object-storage.enabled", "true", "write.object-storage.path", tbl.Location()+"/data", "owner", "spark",
		"write.manifest.compression-codec", "GZIP", "write.summary.partition-limit", "0")
	r := f.runOnTable("run")
	require.Zero(t, r.code, r.stderr)
	require.Len(t, tabletest.Files(t, f.load()), 1)
	require.NotContains(t, r.stderr, warning)

	unsupported := []string{
		"write.summary.partition-limit", "10",
		"write.parquet.stats-enabled.column.s", "false",
		"write.metadata.metrics.default", "everything",
		"write.delete.parquet.compression-codec", "lzo",
	}
	setProps(t, f.load(), unsupported...)
	r = f.runOnTable("run")
	require.Zero(t, r.code, r.stderr)
	require.Equal(t, len(unsupported)/2, strings.Count(r.stderr, warning), r.stderr)
	for i := 0; i < len(unsupported); i += 2 {
		require.Contains(t, r.stderr, unsupported[i])
	}
}
