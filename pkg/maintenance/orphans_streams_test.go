package maintenance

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

	"compactor/internal/testing/tabletest"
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
func (f *fixture) stageCheckpoint(tbl *table.Table, dir, base string, age time.Duration) []string {
	f.t.Helper()
	file := tabletest.WriteFile(f.t, tbl, tabletest.SequentialRows(0, 1))
	data := strings.TrimPrefix(file.FilePath(), "file://")
	f.setAge(data, age+tenDays)

	var content bytes.Buffer
	entry := iceberg.NewManifestEntry(iceberg.EntryStatusADDED, ptr(int64(0)), nil, nil, file)
	_, err := iceberg.WriteManifest(base, &content, 2, tbl.Spec(), tbl.Schema(), 0, []iceberg.ManifestEntry{entry})
	require.NoError(f.t, err)
	staged := f.writeOrphan(dir, base, 0)
	require.NoError(f.t, os.WriteFile(staged, content.Bytes(), 0o600))
	f.setAge(staged, age)
	return []string{staged, data}
}

func TestOrphans_KeepsUncommittedFlinkCheckpoints(t *testing.T) {
	t.Parallel()
	job, operator, other := strings.Repeat("a", 32), strings.Repeat("b", 32), strings.Repeat("c", 32)
	staged := func(job, operator string, checkpoint int) string {
		return fmt.Sprintf("%s-%s-00000-0-%d-00001.avro", job, operator, checkpoint)
	}

	t.Run("metadata directory", func(t *testing.T) {
		f := newFixture(t, fixtureOptions{})
		tbl := appendWithSummary(t, f.createTable(f.ident), flinkSummary(job, operator, 5))
		dir := tbl.Location() + "/metadata"
		f.stageCheckpoint(tbl, dir, staged(job, operator, 6), tenDays)
		f.stageCheckpoint(tbl, dir, staged(job, operator, 7), time.Minute)
		f.stageCheckpoint(tbl, dir, staged(job, other, 5), tenDays)
		f.stageCheckpoint(tbl, dir, staged(other, operator, 1), tenDays)
		f.stageCheckpoint(tbl, dir, job+"-00000-0-6-00001.avro", tenDays)
		f.stageCheckpoint(tbl, dir, job+"-"+operator+"-00000-0-6-00001-dynamic-suffix.avro", tenDays)
		committed := f.stageCheckpoint(tbl, dir, staged(job, operator, 5), tenDays)
		abandoned := f.stageCheckpoint(tbl, dir, staged(other, other, 9), 31*day)
		orphans := append(committed, abandoned...)
		for i, size := range []int64{0, 100} {
			unclosed := f.stageCheckpoint(tbl, dir, staged(job, operator, 8+i), tenDays)
			require.NoError(t, os.Truncate(unclosed[0], size))
			orphans = append(orphans, unclosed[1])
		}

		before := f.allFiles()
		rep, err := f.removeOrphans(OrphanOptions{})
		require.NoError(t, err)
		f.requireDeleted(before, orphans...)
		require.Contains(t, rep.Reason, "kept 11 files")
	})

	for _, property := range []string{"flink.manifests.location", "write.metadata.path"} {
		t.Run(property, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			dir := "file://" + f.dir + "/staging"
			tbl := appendWithSummary(t, f.createTable(f.ident, withProps(property, dir)), flinkSummary(job, operator, 5))
			f.stageCheckpoint(tbl, dir, staged(job, operator, 6), tenDays)
			orphan := f.writeOrphan(tbl.Location(), "data/orphan.parquet", tenDays)

			before := f.allFiles()
			_, err := f.removeOrphans(OrphanOptions{})
			require.NoError(t, err)
			f.requireDeleted(before, orphan)
		})
	}

	t.Run("unreadable manifest", func(t *testing.T) {
		f := newFixture(t, fixtureOptions{})
		corrupt := f.writeOrphan(f.createWithFiles(1).Location(), "metadata/"+staged(job, operator, 1), tenDays)

		before := f.allFiles()
		_, err := f.removeOrphans(OrphanOptions{})
		require.ErrorContains(t, err, corrupt)
		f.requireDeleted(before)
	})
}

func TestOrphans_KeepsUncommittedKafkaConnectFiles(t *testing.T) {
	t.Parallel()
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(1)
	const prefix = "data/00001-1798167000000-9c12d441-03fe-4693-9a96-a0705ddf69c1-"
	old := f.writeOrphan(tbl.Location(), prefix+"00001.parquet", tenDays)
	f.writeOrphan(tbl.Location(), prefix+"00002.parquet", time.Hour)
	before := f.allFiles()

	_, err := f.removeOrphans(OrphanOptions{RiskInFlight: true})
	require.NoError(t, err)
	f.requireDeleted(before)

	// A commit ten days later would have included the file.
	appendWithSummary(t, tbl, connectSummary("a"))
	_, err = f.removeOrphans(OrphanOptions{RiskInFlight: true})
	require.NoError(t, err)
	f.requireDeleted(before, old)
}
