package interop

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"

	icebergtable "github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// eventRows reads a stream's table with iceberg-go, as sorted "id:seq" strings.
func (h *harness) eventRows(table string) []string {
	h.t.Helper()
	schema, batches, err := h.load(table).Scan().ToArrowRecords(h.t.Context())
	require.NoError(h.t, err)

	var rows []string
	for batch, err := range batches {
		require.NoError(h.t, err)
		id, seq := batch.Column(schema.FieldIndices("id")[0]), batch.Column(schema.FieldIndices("seq")[0])
		for i := range int(batch.NumRows()) {
			rows = append(rows, fmt.Sprintf("%s:%s", id.ValueStr(i), seq.ValueStr(i)))
		}
		batch.Release()
	}
	slices.Sort(rows)
	return rows
}

// removeOrphansNow runs orphan removal as if the stream had been down for longer than the minimum age.
func (h *harness) removeOrphansNow(table string, flags ...string) {
	h.t.Helper()
	code, steps, log := h.compactor(table, "orphans", append(flags, "--older-than", "0s", "--risk-deleting-files-in-flight")...)
	require.Zero(h.t, code, "%+v\n%s", steps, log)
}

// oldestAncestor returns the ID of the oldest snapshot that a restored writer can find.
func oldestAncestor(tbl *icebergtable.Table) int64 {
	s := tbl.CurrentSnapshot()
	for s.ParentSnapshotID != nil && tbl.SnapshotByID(*s.ParentSnapshotID) != nil {
		s = tbl.SnapshotByID(*s.ParentSnapshotID)
	}
	return s.SnapshotID
}

// uncommittedFiles returns Flink's staged manifests, and the data and delete files that are not in the table.
func (h *harness) uncommittedFiles(tbl *icebergtable.Table) []string {
	h.t.Helper()
	live := append(tabletest.Files(h.t, tbl), tabletest.DeleteFilePaths(h.t, tbl)...)
	job := tbl.CurrentSnapshot().Summary.Properties["flink.job-id"]
	return slices.DeleteFunc(h.objects(tbl.Location()), func(p string) bool {
		written := strings.Contains(p, "/data/") || strings.HasPrefix(path.Base(p), job+"-")
		return !written || slices.Contains(live, p)
	})
}

// Each fixture is the table of a stream that was killed just before its fourth commit.
func TestStreamFixtures_StayRestorable(t *testing.T) {
	testenv.Integration(t)
	// The snapshots keep the timestamps of the day on which the fixtures were generated.
	t.Setenv("COMPACTOR_DEFAULTS_EXPIRE_STREAM_MAX_AGE", "36500d")

	for _, c := range []struct {
		engine, table string
		fullHistory   bool
		rewritesBatch bool // The restored writer does not reuse its uncommitted files.
	}{
		{engine: "flink", table: "flinksink_append"},
		{engine: "flink", table: "flinksink_upsert_v2"},
		{engine: "flink", table: "flinksink_upsert_v3", fullHistory: true},
		{engine: "flink", table: "icebergsink_append"},
		{engine: "flink", table: "icebergsink_upsert_v3", fullHistory: true},
		{engine: "kafkaconnect", table: "connect_append"},
		{engine: "spark", table: "streaming_append", rewritesBatch: true},
	} {
		t.Run(c.table, func(t *testing.T) {
			h := newReferenceHarness(t)
			rows := h.loadFixture(c.engine, c.table)
			tbl := h.load(c.table)
			uncommitted := h.uncommittedFiles(tbl)
			require.NotEmpty(t, uncommitted)
			oldest := tbl.CurrentSnapshot().SnapshotID
			if c.fullHistory {
				oldest = oldestAncestor(tbl)
			}

			require.Equal(t, "done", h.runEveryStep(c.table)["compact"].Status)
			require.Equal(t, oldest, oldestAncestor(h.load(c.table)))

			h.removeOrphansNow(c.table)
			if !c.rewritesBatch {
				require.Subset(t, h.objects(tbl.Location()), uncommitted)
				h.removeOrphansNow(c.table, "--stream-max-age", "0s")
			}
			remaining := h.objects(tbl.Location())
			for _, file := range uncommitted {
				require.NotContains(t, remaining, file)
			}
			require.Equal(t, rows, h.eventRows(c.table))
		})
	}
}
