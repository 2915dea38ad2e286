package streams_test

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func appendWithSummary(t *testing.T, tbl *table.Table, summary iceberg.Properties) *table.Table {
	t.Helper()
	tx := tbl.NewTransaction()
	require.NoError(t, tx.AddDataFiles(t.Context(), []iceberg.DataFile{tabletest.WriteFile(t, tbl, tabletest.SequentialRows(0, 1))}, summary))
	tbl, err := tx.Commit(t.Context())
	require.NoError(t, err)
	return tbl
}

// stageCheckpoint writes an old data file and an unreferenced manifest that lists it. It returns both paths.
func stageCheckpoint(f *steptest.Fixture, tbl *table.Table, dir, base string, age time.Duration) []string {
	f.T.Helper()
	file := tabletest.WriteFile(f.T, tbl, tabletest.SequentialRows(0, 1))
	data := strings.TrimPrefix(file.FilePath(), "file://")
	f.SetAge(data, age+steptest.TenDays)

	var content bytes.Buffer
	entry := iceberg.NewManifestEntry(iceberg.EntryStatusADDED, new(int64(0)), nil, nil, file)
	_, err := iceberg.WriteManifest(base, &content, 2, tbl.Spec(), tbl.Schema(), 0, []iceberg.ManifestEntry{entry})
	require.NoError(f.T, err)
	staged := f.WriteOrphan(dir, base, 0)
	require.NoError(f.T, os.WriteFile(staged, content.Bytes(), 0o600))
	f.SetAge(staged, age)
	return []string{staged, data}
}

func TestOrphans_KeepsUncommittedFlinkCheckpoints(t *testing.T) {
	t.Parallel()
	job, operator, other := strings.Repeat("a", 32), strings.Repeat("b", 32), strings.Repeat("c", 32)
	staged := func(job, operator string, checkpoint int) string {
		return fmt.Sprintf("%s-%s-00000-0-%d-00001.avro", job, operator, checkpoint)
	}

	t.Run("metadata directory", func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		tbl := appendWithSummary(t, f.CreateTable(f.Ident), tabletest.FlinkSummary(job, operator, 5))
		dir := tbl.Location() + "/metadata"
		stageCheckpoint(f, tbl, dir, staged(job, operator, 6), steptest.TenDays)
		stageCheckpoint(f, tbl, dir, staged(job, operator, 7), time.Minute)
		stageCheckpoint(f, tbl, dir, staged(job, other, 5), steptest.TenDays)
		stageCheckpoint(f, tbl, dir, staged(other, operator, 1), steptest.TenDays)
		stageCheckpoint(f, tbl, dir, job+"-00000-0-6-00001.avro", steptest.TenDays)
		stageCheckpoint(f, tbl, dir, job+"-"+operator+"-00000-0-6-00001-dynamic-suffix.avro", steptest.TenDays)
		committed := stageCheckpoint(f, tbl, dir, staged(job, operator, 5), steptest.TenDays)
		abandoned := stageCheckpoint(f, tbl, dir, staged(other, other, 9), 31*24*time.Hour)
		orphans := append(committed, abandoned...)
		for i, size := range []int64{0, 100} {
			unclosed := stageCheckpoint(f, tbl, dir, staged(job, operator, 8+i), steptest.TenDays)
			require.NoError(t, os.Truncate(unclosed[0], size))
			orphans = append(orphans, unclosed[1])
		}

		before := f.AllFiles()
		rep, err := f.Apply(maintenance.OrphanOptions{})
		require.NoError(t, err)
		f.RequireDeleted(before, orphans...)
		require.Contains(t, rep.Reason, "kept 11 files")
	})

	for _, property := range []string{"flink.manifests.location", "write.metadata.path"} {
		t.Run(property, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.Settings["defaults.expire.locations"] = f.Dir
			dir := "file://" + f.Dir + "/staging"
			tbl := appendWithSummary(t, f.CreateTable(f.Ident, steptest.WithProps(property, dir)), tabletest.FlinkSummary(job, operator, 5))
			stageCheckpoint(f, tbl, dir, staged(job, operator, 6), steptest.TenDays)
			orphan := f.WriteOrphan(tbl.Location(), "data/orphan.parquet", steptest.TenDays)

			before := f.AllFiles()
			_, err := f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)
			f.RequireDeleted(before, orphan)
		})
	}

	t.Run("unreadable manifest", func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		corrupt := f.WriteOrphan(f.CreateWithFiles(1).Location(), "metadata/"+staged(job, operator, 1), steptest.TenDays)

		before := f.AllFiles()
		_, err := f.Apply(maintenance.OrphanOptions{})
		require.ErrorContains(t, err, corrupt)
		f.RequireDeleted(before)
	})
}

func TestOrphans_KeepsUncommittedKafkaConnectFiles(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(1)
	const prefix = "data/00001-1798167000000-9c12d441-03fe-4693-9a96-a0705ddf69c1-"
	old := f.WriteOrphan(tbl.Location(), prefix+"00001.parquet", steptest.TenDays)
	f.WriteOrphan(tbl.Location(), prefix+"00002.parquet", time.Hour)
	before := f.AllFiles()

	_, err := f.Apply(maintenance.OrphanOptions{RiskInFlight: true, OlderThan: maintenance.Zero})
	require.NoError(t, err)
	f.RequireDeleted(before)

	// A commit ten days later would have included the file.
	appendWithSummary(t, tbl, tabletest.ConnectSummary("a"))
	_, err = f.Apply(maintenance.OrphanOptions{RiskInFlight: true, OlderThan: maintenance.Zero})
	require.NoError(t, err)
	f.RequireDeleted(before, old)
}
