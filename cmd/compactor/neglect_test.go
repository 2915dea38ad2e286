package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
)

// neglectedTable has eight small files in three snapshots. Its catalog has a second, empty table.
type neglectedTable struct {
	localTable

	config, textfile string
}

func newNeglectedTable(t *testing.T, properties iceberg.Properties) neglectedTable {
	config, tbl := sampleTable(t, "watched.empty")
	textfile := filepath.Join(t.TempDir(), "compactor.prom")
	env := map[string]string{"COMPACTOR_CONFIG": config, "COMPACTOR_METRICS_TEXTFILE": textfile}
	n := neglectedTable{localTable{&recovery{fixture: &fixture{t: t, env: env}}, tabletest.AppendFiles(t, tbl, 2, 1)}, config, textfile}
	n.setProperties(properties)
	return n
}

// seriesAfter runs a command, and returns the series that show the table as disabled or neglected.
func (n neglectedTable) seriesAfter(args string) string {
	n.requireExit(0, args)
	raw, err := os.ReadFile(n.textfile)
	require.NoError(n.t, err)
	series := regexp.MustCompile(`(?m)^compactor_table_\w+\{table="watched.*`).FindAllString(string(raw), -1)
	return strings.NewReplacer("compactor_table_", "", `{table="watched.events"}`, "").Replace(strings.Join(series, ", "))
}

func TestNeglect_DisabledTable(t *testing.T) {
	t.Parallel()
	n := newNeglectedTable(t, iceberg.Properties{"compactor.disabled": "true"})
	require.Regexp(t, `(?s)Disabled: watched.events\n.*about 8 small files.* 1 disabled\n`, n.requireExit(0, "inspect --all"))
	for _, command := range []string{"run --all", "run watched.empty", "restore watched.events"} {
		require.Equal(t, "disabled 1, neglected_files 8", n.seriesAfter(command), command)
	}

	// The configuration declares that the table is disabled on purpose.
	original, err := os.ReadFile(n.config)
	require.NoError(t, err)
	writeTextFile(t, n.config, string(original)+"tables: [{match: watched.events, disabled: true}]\n")
	require.Equal(t, "disabled 1", n.seriesAfter("run --all"))
	require.NotContains(t, n.requireExit(0, "inspect --all"), "small files")

	// After a compaction, only later files count.
	writeTextFile(t, n.config, string(original))
	n.setProperties(iceberg.Properties{"compactor.disabled": "false"})
	require.Empty(t, n.seriesAfter("run --all"))
	require.NotContains(t, n.requireExit(0, "inspect --all"), "isabled")
	n.setProperties(iceberg.Properties{"compactor.disabled": "true"})
	require.NoError(t, n.tbl.Refresh(t.Context()))
	tabletest.AppendFiles(t, n.tbl, 1, 1)
	require.Equal(t, "disabled 1, neglected_files 1", n.seriesAfter("run --all"))
	n.setProperties(iceberg.Properties{"compactor.compact.min-file-size": "1"})
	require.Equal(t, "disabled 1", n.seriesAfter("run --all"), "the file is large enough")
}

func TestNeglect_IdleTimeAboveRetention(t *testing.T) {
	t.Parallel()
	n := newNeglectedTable(t, iceberg.Properties{"compactor.compact.min-partition-idle": "30d"})
	require.Empty(t, n.seriesAfter("run --all"), "no snapshot expires")
	for range 2 { // The second run repeats the hint.
		require.Equal(t, "neglected_files 8", n.seriesAfter("run --all --expire"))
	}

	// inspect does not know the flags of run, but sees that snapshots have expired.
	n.requireExit(0, "expire watched.events --older-than 0s")
	require.Regexp(t, `(?s)watched.events [^\n]* compact blocked .*8 small files will stay .* \(30d\) exceeds the snapshot retention \(5d\)`,
		n.requireExit(0, "inspect --all"))

	for _, healthy := range []iceberg.Properties{
		{"compactor.compact.min-partition-idle": "2d"},
		{"compactor.compact.min-partition-idle": "30d", "compactor.expire.older-than": "90d"},
		{"compactor.expire.older-than": "5d", "compactor.compact.min-input-files": "20"},
	} {
		n.setProperties(healthy)
		require.Empty(t, n.seriesAfter("run --all --expire"), healthy)
		require.NotContains(t, n.requireExit(0, "inspect --all"), "blocked", healthy)
	}
}
