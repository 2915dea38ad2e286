package maintenance

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

func TestOrphans_DeletesOnlyOrphans(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(5)
	rows := tabletest.Rows(t, tbl)
	f.ageAllFiles()

	loc := tbl.Location()
	var orphans []string
	for _, name := range []string{
		"data/stray.parquet", "data/p=a%2Fb/x y.parquet", "data/a+b&c=d.parquet", "data/käse 🧀.parquet", "data/%zz.parquet",
		"metadata/stray.avro", "metadata/snap-1.avro", "stray.orc", "p=1/stray.PARQUET", "data/deep/er/x.puffin", "metadata/x.stats", "data/a#b?c.parquet",
	} {
		orphans = append(orphans, f.writeOrphan(loc, name, tenDays))
	}
	for _, name := range []string{
		"data/_temporary/x.parquet", "data/.hidden", "_SUCCESS", "metadata/v9.metadata.json", "metadata/version-hint.text",
		"metadata/1.gz.metadata.json", "data/not-a-table.metadata.json",
	} {
		f.writeOrphan(loc, name, tenDays)
	}
	f.writeOrphan(loc, "data/young.parquet", 71*time.Hour)
	f.writeOrphan(strings.TrimSuffix(loc, "/")+"2", "data/neighbour.parquet", tenDays)
	before := f.allFiles()

	dry, err := f.removeOrphans(OrphanOptions{DryRun: true})
	require.NoError(t, err)
	require.Equal(t, outcome.Planned, dry.Status)
	f.requireDeleted(before)
	require.Zero(t, f.claim.acquired, "a dry run does not acquire the claim")
	planned := make([]string, 0, len(dry.Orphans.Files))
	for _, file := range dry.Orphans.Files {
		planned = append(planned, strings.TrimPrefix(file.Path, "file://"))
		require.EqualValues(t, len("stray"), file.Bytes)
	}
	require.ElementsMatch(t, orphans, planned)
	require.Equal(t, result.OrphansKept{TooRecent: 1, Hidden: 3, Metadata: 4}, dry.Orphans.Kept)

	rep, err := f.removeOrphans(OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	f.requireDeleted(before, orphans...)
	require.Equal(t, len(orphans), rep.Orphans.Deleted)
	require.EqualValues(t, len(orphans)*len("stray"), rep.Orphans.Bytes)
	require.Equal(t, 1, f.claim.acquired)
	require.Zero(t, f.cat.commits, "no commit")
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	again, err := f.removeOrphans(OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, again.Status)
	require.Equal(t, 1, f.claim.acquired, "the claim is not acquired when there are no orphans")
}

// Statistics files and the files of older snapshots count as referenced.
func TestOrphans_KeepsFilesOfAllSnapshots(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithFiles(5)

	before, err := f.compact(CompactOptions{})
	require.NoError(t, err)
	require.NotNil(t, before.SnapshotAfter)

	stats := f.writeOrphan(f.load().Location(), "metadata/stats.puffin", tenDays)
	_, _, err = f.cat.Catalog.CommitTable(context.Background(), f.ident, nil, []table.Update{
		table.NewSetStatisticsUpdate(table.StatisticsFile{
			SnapshotID: *before.SnapshotAfter, StatisticsPath: "file://" + stats, FileSizeInBytes: 5, FileFooterSizeInBytes: 1,
		}),
	})
	require.NoError(t, err)
	f.ageAllFiles()
	files := f.allFiles()

	rep, err := f.removeOrphans(OrphanOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	f.requireDeleted(files)
}

// MaxHold limits how long each claim is held, and MaxRounds limits the number of claims.
func TestOrphans_DeletesInRounds(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(2)
	for i := range 2500 {
		f.writeOrphan(tbl.Location(), fmt.Sprintf("data/stray-%04d.parquet", i), tenDays)
	}

	rep, err := f.removeOrphans(OrphanOptions{MaxHold: time.Nanosecond, MaxRounds: 1, MaxRatio: 1})
	require.NoError(t, err)
	require.Equal(t, []int{1000, 1500}, []int{rep.Orphans.Deleted, rep.Orphans.Left})
	require.Contains(t, rep.Reason, "1500 left")

	rep, err = f.removeOrphans(OrphanOptions{MaxHold: time.Nanosecond, MaxRatio: 1})
	require.NoError(t, err)
	require.Equal(t, 1500, rep.Orphans.Deleted)
	require.Len(t, rep.Rounds, 2)
	require.Equal(t, 3, f.claim.acquired)
}

// If most files in a directory look like orphans, a misconfiguration is the likelier cause.
func TestOrphans_RatioLimit(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(2)
	for i := range 99 {
		f.writeOrphan(tbl.Location(), fmt.Sprintf("data/stray-%04d.parquet", i), tenDays)
	}

	rep, err := f.removeOrphans(OrphanOptions{DryRun: true})
	require.NoError(t, err, "the limit does not apply below 100 orphans")
	require.Equal(t, 99, rep.Orphans.Found)

	f.writeOrphan(tbl.Location(), "data/stray-last.parquet", tenDays)
	before := f.allFiles()

	rep, err = f.removeOrphans(OrphanOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Reason, "exceeds the ratio limit")
	f.requireDeleted(before)

	rep, err = f.removeOrphans(OrphanOptions{MaxRatio: 0.99})
	require.NoError(t, err)
	require.Equal(t, 100, rep.Orphans.Deleted)
}

// The ratio is computed per directory, even if one directory's name is a prefix of another's.
func TestOrphans_RatioLimitPerDirectory(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(200)
	other := tbl.Location() + "-data"
	f.commitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: other}))
	for i := range 100 {
		f.writeOrphan(other, fmt.Sprintf("of-others-%04d.parquet", i), tenDays)
	}
	before := f.allFiles()

	rep, err := f.removeOrphans(OrphanOptions{Locations: []string{other}})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Reason, "100 of 100 files in "+other)
	f.requireDeleted(before)
}

// A table can have many old metadata files, so only the beginning of each is read.
func TestOrphans_ReadsOnlyPrefixOfOldMetadata(t *testing.T) {
	var opened []string
	f := newFixture(t, fixtureOptions{wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.Open {
			opened = append(opened, c.Path)
		}
		return storetest.Fault{}
	}).Wrap})
	tbl := f.createWithFiles(3)
	f.commitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.metadata.previous-versions-max": "1"}))
	f.commitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"owner": "somebody"}))
	current := f.load()
	opened = nil
	_, err := f.removeOrphans(OrphanOptions{})
	require.NoError(t, err)
	for _, path := range opened {
		if strings.HasSuffix(path, ".metadata.json") {
			require.Equal(t, current.MetadataLocation(), path)
		}
	}
	require.NotEmpty(t, opened)
	require.FileExists(t, strings.TrimPrefix(tbl.MetadataLocation(), "file://"))
}

// The step is skipped if the file list exceeds the memory budget.
func TestOrphans_MemoryBudget(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createWithFiles(2)
	for i := range 50 {
		f.writeOrphan(tbl.Location(), fmt.Sprintf("data/stray-%04d.parquet", i), tenDays)
	}

	rep, err := f.removeOrphans(OrphanOptions{Memory: 4000})
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Reason, "memory budget")
}

func TestOrphans_KeepsOtherKindsOfFile(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	location := f.createWithFiles(2).Location()
	orphan := f.writeOrphan(location, "data/stray.parquet", tenDays)
	var others []string
	for _, name := range []string{"README", "checkpoint/offsets/0", "checkpoint/metadata", "data/notes.csv", "exports/2026.parquet"} {
		others = append(others, f.writeOrphan(location, name, tenDays))
	}
	before := f.allFiles()

	rep, err := f.removeOrphans(OrphanOptions{})
	require.NoError(t, err)
	f.requireDeleted(before, orphan)
	require.Equal(t, len(others), rep.Orphans.Kept.OtherFiles)
	require.Contains(t, rep.Reason, "kept 5 files that Iceberg does not write, such as "+location+"/README")

	_, err = f.removeOrphans(OrphanOptions{IncludeOtherFiles: true})
	require.NoError(t, err)
	f.requireDeleted(before, append(others, orphan)...)
}
