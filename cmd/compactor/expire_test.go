package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func tagAt(name string, id, maxAge int64) table.Update {
	return table.NewSetSnapshotRefUpdate(name, id, table.TagRef, maxAge, 0, 0)
}

// setDifference returns the sorted paths that are in a but not in b.
func setDifference(a, b map[string]bool) []string {
	var out []string
	for p := range a {
		if !b[p] {
			out = append(out, p)
		}
	}
	slices.Sort(out)
	return out
}

func snapshotIDs(tbl *table.Table) []int64 {
	var ids []int64
	for _, s := range tbl.Metadata().Snapshots() {
		ids = append(ids, s.SnapshotID)
	}
	return ids
}

// withoutMetadataJSON filters out the metadata files, since every commit adds one.
func withoutMetadataJSON(objects []string) []string {
	return slices.DeleteFunc(slices.Clone(objects), func(p string) bool { return strings.Contains(p, ".metadata.json") })
}

// isCleanupRecord reports whether path is the record from which the next expiration resumes.
func isCleanupRecord(path string) bool { return strings.HasSuffix(path, "/_compactor/cleanup.json") }

// rowsAt reads the table at a ref.
func rowsAt(t *testing.T, tbl *table.Table, ref string) []string {
	t.Helper()
	_, batches, err := scanRef(t, tbl, ref).ToArrowRecords(context.Background())
	require.NoError(t, err)
	var rows []string
	for rec, err := range batches {
		require.NoError(t, err)
		for i := range int(rec.NumRows()) {
			rows = append(rows, rec.Column(0).ValueStr(i))
		}
		rec.Release()
	}
	slices.Sort(rows)
	return rows
}

func scanRef(t *testing.T, tbl *table.Table, ref string) *table.Scan {
	t.Helper()
	scan, err := tbl.Scan().UseRef(ref)
	require.NoError(t, err)
	return scan
}

// After a compaction, expiration deletes exactly the files that no retained branch or tag
// references.
func TestExpire_DeletesOnlyUnreachableFiles(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := f.create()
	for i := range 6 {
		tbl = tabletest.Append(t, tbl, tabletest.SequentialRows(10*i, 3))
	}
	chain := snapshotHistory(tbl)
	const forever = int64(1) << 50
	f.commitUpdates(
		tagAt("release", chain[1], 0), tagAt("kept-by-age", chain[2], forever), tagAt("aged", chain[3], 1),
		table.NewSetSnapshotRefUpdate("audit", chain[4], table.BranchRef, 0, 1, 2),
		table.NewSetSnapshotRefUpdate("old-branch", chain[3], table.BranchRef, 1, 0, 0),
	)
	require.Equal(t, 0, f.compact("--min-input-files", "2").code)

	before := f.load()
	objects := f.objects()
	rows := map[string][]string{}
	for _, ref := range []string{"main", "release", "kept-by-age", "audit"} {
		rows[ref] = rowsAt(t, before, ref)
	}

	// The audit branch retains two snapshots: chain[4] and chain[3].
	kept := []int64{before.CurrentSnapshot().SnapshotID, chain[1], chain[2], chain[4], chain[3]}
	expired := slices.DeleteFunc(snapshotIDs(before), func(id int64) bool { return slices.Contains(kept, id) })
	require.Len(t, expired, 2)
	unreachable := setDifference(f.reachableFiles(before, expired...), f.reachableFiles(before, kept...))
	require.NotEmpty(t, unreachable)

	r := f.runOnTable("expire", "--use-trash=false", "--older-than", "0s")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	step := r.step(t)
	require.Equal(t, "done", step.Status)
	require.Equal(t, []string{"aged", "old-branch"}, step.Expire.Refs)
	require.Equal(t, len(unreachable), step.Expire.Files.Deleted)

	after := f.load()
	require.ElementsMatch(t, kept, snapshotIDs(after))
	require.ElementsMatch(t, []string{"main", "release", "kept-by-age", "audit"}, refNames(after))
	remaining := withoutMetadataJSON(f.objects())
	require.Equal(t, slices.DeleteFunc(withoutMetadataJSON(objects), func(p string) bool { return slices.Contains(unreachable, p) }), remaining,
		"exactly the unreachable objects are deleted")
	for ref, want := range rows {
		require.Equal(t, want, rowsAt(t, after, ref), ref)
	}
	require.Equal(t, 2, f.commitCount(), "one commit for compaction and one for expiration")
	require.True(t, f.isClaimFree())

	location := after.MetadataLocation()
	require.Equal(t, "nothing-to-do", f.runOnTable("expire-snapshots", "--older-than", "0s").step(t).Status, "second run, using the alias")
	require.Equal(t, location, f.load().MetadataLocation())
}

func refNames(tbl *table.Table) []string {
	return slices.Sorted(maps.Keys(maps.Collect(tbl.Metadata().Refs())))
}

// Statistics files are deleted when their snapshot expires.
func TestExpire_RemovesStatistics(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 3, 2)
	chain := snapshotHistory(tbl)

	put := func(name string) string {
		path := tbl.Location() + "/metadata/" + name
		fio, err := tbl.FS(context.Background())
		require.NoError(t, err)
		writer, err := fio.(fileCreator).Create(path)
		require.NoError(t, err)
		_, err = writer.Write([]byte("statistics"))
		require.NoError(t, err)
		require.NoError(t, writer.Close())
		return path
	}

	oldStats, newStats, oldPartitionStats := put("old.stats"), put("new.stats"), put("old-parts.stats")
	file := func(id int64, path string) table.StatisticsFile {
		return table.StatisticsFile{SnapshotID: id, StatisticsPath: path, FileSizeInBytes: 10, FileFooterSizeInBytes: 4, BlobMetadata: []table.BlobMetadata{}}
	}
	f.commitUpdates(
		table.NewSetStatisticsUpdate(file(chain[0], oldStats)), table.NewSetStatisticsUpdate(file(chain[2], newStats)),
		table.NewSetPartitionStatisticsUpdate(table.PartitionStatisticsFile{SnapshotID: chain[1], StatisticsPath: oldPartitionStats, FileSizeInBytes: 10}),
	)

	r := f.runOnTable("expire", "--older-than", "0s")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, 2, r.step(t).Expire.Files.Statistics)

	objects := f.objects()
	require.NotContains(t, objects, oldStats)
	require.NotContains(t, objects, oldPartitionStats)
	require.Contains(t, objects, newStats)
	after := f.load()
	n := 0
	for s := range after.Metadata().Statistics() {
		require.Equal(t, newStats, s.StatisticsPath)
		n++
	}
	require.Equal(t, 1, n)
}

// Expiring 490 of 500 snapshots reads each manifest and manifest list once, and deletes in batches.
func TestExpire_ReadsEachManifestOnce(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	f := newFixture(t)
	appendMany(t, f.create(), 489)
	require.Equal(t, 0, f.compact("--min-input-files", "2", "--max-hold", "0").code)
	tbl := appendMany(t, f.load(), 10)
	require.Len(t, snapshotIDs(tbl), 500)
	rows := tabletest.Rows(t, tbl)

	f.s3.ResetRequests()
	started := time.Now()
	r := f.runOnTable("expire", "--older-than", "0s", "--retain-last", "10")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	t.Logf("expired in %s", time.Since(started))
	files := r.step(t).Expire.Files
	require.Len(t, r.step(t).Expire.Snapshots, 490)
	require.Equal(t, 489, files.ContentFiles)
	require.Equal(t, files.Planned, files.Deleted)

	reads := map[string]int{}
	for _, q := range f.s3.Requests() {
		if q.Method == "GET" && strings.HasSuffix(q.Path, ".avro") {
			reads[q.Path]++
		}
	}
	require.Greater(t, len(reads), 900)
	for path, n := range reads {
		require.Equal(t, 1, n, path)
	}

	deletes := f.s3.Count(func(q testenv.Request) bool { return q.Method == "DELETE" || q.Method == "POST" })
	require.LessOrEqual(t, deletes, 6, "%d files in batches", files.Deleted)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
	f.requireOnlyLiveObjects()
}

// appendMany commits n snapshots of one small file each, many per request.
func appendMany(t *testing.T, tbl *table.Table, n int) *table.Table {
	t.Helper()
	ctx := context.Background()
	first := len(snapshotIDs(tbl)) * 1000
	for n > 0 {
		tx := tbl.NewTransaction()
		for range min(n, 50) {
			file := tabletest.WriteFile(t, tbl, tabletest.SequentialRows(first, 1))
			require.NoError(t, tx.AddDataFiles(ctx, []iceberg.DataFile{file}, nil, table.WithoutAutoNameMapping(), table.WithoutDuplicateCheck()))
			first++
			n--
		}
		next, err := tx.Commit(ctx)
		require.NoError(t, err)
		tbl = next
	}
	return tbl
}

// --snapshot-id expires exactly the given snapshots. A snapshot that a ref points to cannot expire.
func TestExpire_BySnapshotID(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 5, 2)
	chain := snapshotHistory(tbl)

	r := f.runOnTable("expire", "--snapshot-id", fmt.Sprint(chain[1]), "--snapshot-id", fmt.Sprint(chain[2]))
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.ElementsMatch(t, []int64{chain[0], chain[3], chain[4]}, snapshotIDs(f.load()))
	require.Equal(t, tabletest.Rows(t, tbl), tabletest.Rows(t, f.load()))

	require.Equal(t, 3, f.runOnTable("expire", "--snapshot-id", fmt.Sprint(chain[4])).code)
	require.Equal(t, 3, f.runOnTable("expire", "--snapshot-id", "4711").code)
	require.Equal(t, 2, f.runOnTable("expire", "--snapshot-id", "4711", "--older-than", "1d").code)
}

func TestExpire_KeepFiles(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFiles(t, f.create(), 4, 2)
	require.Equal(t, 0, f.compact("--min-input-files", "2").code)
	objects := f.objects()

	r := f.runOnTable("expire", "--older-than", "0s", "--keep-files")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Len(t, snapshotIDs(f.load()), 1)
	require.Subset(t, f.objects(), objects)
	require.Equal(t, "nothing-to-do", f.runOnTable("expire", "--older-than", "0s", "--keep-files").step(t).Status)
}

// --clean-expired-metadata removes only unused schemas and partition specs.
func TestExpire_CleansMetadata(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.Append(t, f.createPartitioned(), `[{"id":1,"s":"x","p":"a"},{"id":2,"s":"y","p":"b"}]`)
	tx := tbl.NewTransaction()
	require.NoError(t, tx.UpdateSchema(true, false).AddColumn([]string{"q"}, iceberg.PrimitiveTypes.String, "", false, nil).Commit())
	tbl, err := tx.Commit(context.Background())
	require.NoError(t, err)

	for _, change := range []func(*table.UpdateSpec){
		func(u *table.UpdateSpec) { u.AddField("p", iceberg.IdentityTransform{}, "p_id") },
		func(u *table.UpdateSpec) { u.AddField("s", iceberg.IdentityTransform{}, "s_id") },
	} {
		tx = tbl.NewTransaction()
		spec := tx.UpdateSpec(true)
		change(spec)
		require.NoError(t, spec.Commit())
		tbl, err = tx.Commit(context.Background())
		require.NoError(t, err)
	}

	tbl = tabletest.Append(t, tbl, `[{"id":3,"s":"x","p":"a","q":null}]`)
	rows := tabletest.Rows(t, tbl)
	require.Len(t, tbl.Metadata().Schemas(), 2)
	require.Len(t, tbl.Metadata().PartitionSpecs(), 3)

	step := f.runOnTable("expire", "--older-than", "0s", "--clean-expired-metadata").step(t)
	require.Len(t, step.Expire.Schemas, 1)
	require.Equal(t, []int{1}, step.Expire.Specs, "spec 0 is used by the first append, and spec 2 is current")

	after := f.load()
	require.Len(t, after.Metadata().Schemas(), 1)
	require.Len(t, after.Metadata().PartitionSpecs(), 2)
	require.Equal(t, rows, tabletest.Rows(t, after))
	require.Equal(t, "nothing-to-do", f.runOnTable("expire", "--older-than", "0s", "--clean-expired-metadata").step(t).Status)
}

func TestExpire_ReportsShortenedRetention(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFiles(t, f.create(icebergcatalog.WithProperties(iceberg.Properties{"history.expire.max-snapshot-age-ms": "7776000000"})), 2, 1)

	for age, shortens := range map[string]bool{"7d": true, time.Now().AddDate(0, 0, -7).Format(time.DateOnly): true, "100d": false} {
		r := f.compactor("expire", "--config", f.config, "--older-than", age, f.name())
		require.Zero(t, r.code, r.stderr)
		require.Equal(t, shortens, strings.Contains(r.stdout, "shortens"), r.stdout)
	}
}

func TestExpire_ReportsRetention(t *testing.T) {
	t.Parallel()
	f := newScheduledTable(t)
	delete(f.cli.env, "COMPACTOR_DEFAULTS_EXPIRE_OLDER_THAN")
	require.Contains(t, f.run(0, "expire ns.events"), "nothing to expire (retention 5d)")
	require.Regexp(t, "would expire 1 .*; the snapshot retention is 0s", f.run(0, "expire ns.events --older-than 0s --dry-run"))
	require.Regexp(t, "1 snapshot expired.*; the snapshot retention is 0s", f.run(0, "expire ns.events --older-than 0s"))

	f.CommitUpdates(table.NewSetPropertiesUpdate(map[string]string{"history.expire.max-snapshot-age-ms": "7776000000"}))
	require.Contains(t, f.run(0, "expire ns.events"), "(retention 90d)")
	f.CommitUpdates(table.NewSetSnapshotRefUpdate(table.MainBranch, f.Load().CurrentSnapshot().SnapshotID, table.BranchRef, 0, 3600000, 0))
	require.Contains(t, f.run(0, "expire ns.events"), "(retention 1h)")
}

func TestExpire_LogsWhereFilesWent(t *testing.T) {
	t.Parallel()
	for useTrash, message := range map[string]string{"true": "unreachable files moved to the trash", "false": "unreachable files deleted"} {
		f := newFixture(t)
		appendMany(t, f.create(), 2)
		f.env["COMPACTOR_DEFAULTS_EXPIRE_USE_TRASH"] = useTrash
		r := f.runOnTable("expire", "--older-than", "0s", "--log-level", "info")
		require.Equal(t, 0, r.code, r.stdout+r.stderr)
		require.Contains(t, r.stderr, message)
	}
}
