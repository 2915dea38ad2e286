package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// withoutPostgres points compactor at a stopped PostgreSQL server. The returned function starts it.
func (f *fixture) withoutPostgres() (start func()) {
	f.t.Helper()
	server := testenv.NewPostgres(f.t, testenv.PostgresOptions{Major: 15})
	f.env["COMPACTOR_CLAIM_POSTGRES"] = server.DSN("postgres")
	server.Stop(f.t, testenv.StopFast)
	return func() { f.t.Helper(); server.Start(f.t) }
}

// dryRun runs a command with --dry-run. It checks that the command sent only read requests to the
// object store and the catalog, and that the table's objects and metadata are unchanged.
func (f *fixture) dryRun(command string, flags ...string) execution {
	f.t.Helper()
	objects, location := f.objects(), f.load().MetadataLocation()
	f.s3.ResetRequests()
	f.catalog.ResetRequests()

	r := f.runOnTable(command, append([]string{"--dry-run"}, flags...)...)
	require.Equal(f.t, 0, r.code, r.stdout+r.stderr)

	require.NotEmpty(f.t, f.s3.Requests())
	for _, req := range f.s3.Requests() {
		require.Contains(f.t, []string{"GET", "HEAD"}, req.Method, "a dry run writes nothing to the store: %s %s", req.Method, req.Path)
	}
	for _, req := range f.catalog.Requests() {
		if req.Path != "/v1/oauth/tokens" {
			require.Contains(f.t, []string{"GET", "HEAD"}, req.Method, "a dry run changes nothing in the catalog: %s %s", req.Method, req.Path)
		}
	}
	require.Equal(f.t, objects, f.objects())
	require.Equal(f.t, location, f.load().MetadataLocation())
	return r
}

// deletedSince returns the objects in before that no longer exist.
func (f *fixture) deletedSince(before []string) []string {
	f.t.Helper()
	exists := map[string]bool{}
	for _, p := range f.objects() {
		exists[p] = true
	}
	return slices.DeleteFunc(slices.Clone(before), func(p string) bool { return exists[p] })
}

func orphanPaths(st stepDoc) []string {
	var paths []string
	for _, file := range st.Orphans.Files {
		paths = append(paths, file.Path)
	}
	return paths
}

// Compaction rewrites exactly the groups that its dry run listed, in the same order.
func TestDryRun_Compact(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
	tbl := f.createPartitioned(icebergcatalog.WithPartitionSpec(&spec))
	for i := range 6 {
		tbl = tabletest.Append(t, tbl, fmt.Sprintf(`[{"id":%d,"s":"x","p":"a"},{"id":%d,"s":"y","p":"b"},{"id":%d,"s":"z","p":null}]`, 3*i, 3*i+1, 3*i+2))
	}

	start := f.withoutPostgres()
	plan := f.dryRun("compact").step(t).Plan
	require.NotNil(t, plan)
	require.Len(t, plan.Groups, 3)
	require.Equal(t, tbl.CurrentSnapshot().SnapshotID, plan.SnapshotID)

	start()
	r := f.compact("--max-hold", "1ms", "--max-concurrent-file-group-rewrites", "1")
	require.Equal(t, 0, r.code, r.stderr)
	step := r.step(t)
	after := f.load()
	require.ElementsMatch(t, plan.Groups[0].Files, filesRemovedBySnapshot(t, after, *step.Rounds[0].Snapshot))

	// The size of later rounds depends on the duration of the first.
	var removed []string
	for _, round := range step.Rounds[1:] {
		removed = append(removed, filesRemovedBySnapshot(t, after, *round.Snapshot)...)
	}
	require.ElementsMatch(t, append(plan.Groups[1].Files, plan.Groups[2].Files...), removed)
}

// filesRemovedBySnapshot returns the sorted paths of the data files that a snapshot removed.
func filesRemovedBySnapshot(t *testing.T, tbl *table.Table, id int64) []string {
	t.Helper()
	fio, err := tbl.FS(context.Background())
	require.NoError(t, err)
	manifests, err := tbl.SnapshotByID(id).Manifests(fio)
	require.NoError(t, err)

	var removed []string
	for _, m := range manifests {
		if m.SnapshotID() != id {
			continue
		}
		for e, err := range m.Entries(fio, false) {
			require.NoError(t, err)
			if e.Status() == iceberg.EntryStatusDELETED {
				removed = append(removed, e.DataFile().FilePath())
			}
		}
	}
	slices.Sort(removed)
	return removed
}

// The dry run works without PostgreSQL and lists exactly the snapshots and files that a run removes.
func TestDryRun_Expire(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFiles(t, f.create(), 6, 2)
	require.Equal(t, 0, f.compact("--min-input-files", "2").code)

	start := f.withoutPostgres()
	before := f.objects()
	plan := f.dryRun("expire", "--older-than", "0s", "--retain-last", "2").step(t)
	require.Equal(t, "planned", plan.Status)
	require.Len(t, plan.Expire.Snapshots, 5)
	require.Len(t, plan.Expire.Files.Paths, plan.Expire.Files.Planned)

	start()
	r := f.runOnTable("expire", "--older-than", "0s", "--retain-last", "2")
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, plan.Expire.Snapshots, r.step(t).Expire.Snapshots)
	require.ElementsMatch(t, plan.Expire.Files.Paths, f.deletedSince(before))
	require.Equal(t, 1, f.commitCount())
}

// The dry run works without PostgreSQL and lists exactly the manifests that a run replaces.
func TestDryRun_Manifests(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 6, 2)

	start := f.withoutPostgres()
	plan := f.dryRun("manifests").step(t)
	require.Equal(t, "planned", plan.Status)
	require.Equal(t, tbl.CurrentSnapshot().SnapshotID, *plan.SnapshotBefore)
	require.Len(t, plan.Manifests.Groups, 1)
	require.Len(t, plan.Manifests.Groups[0].Manifests, 6)
	before := map[string]bool{}
	for _, m := range currentManifests(t, tbl) {
		before[m.FilePath()] = true
	}

	start()
	r := f.runOnTable("manifests")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, plan.Manifests.Groups, r.step(t).Manifests.Groups)
	for _, m := range currentManifests(t, f.load()) {
		require.NotContains(t, before, m.FilePath())
	}
	require.ElementsMatch(t, slices.Collect(maps.Keys(before)), plan.Manifests.Groups[0].Manifests)
	require.Equal(t, 1, f.commitCount())
}

// The dry run works without PostgreSQL and lists exactly the files that a run deletes.
func TestDryRun_Orphans(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 3, 2)
	orphans := []string{tbl.Location() + "/data/a b.parquet", tbl.Location() + "/data/stray.parquet", tbl.Location() + "/metadata/stray.avro"}
	f.putObjects(orphans...)
	f.backdateObjects()
	before := f.objects()

	start := f.withoutPostgres()
	plan := f.dryRun("orphans").step(t)
	require.Equal(t, "planned", plan.Status)
	require.Equal(t, orphans, orphanPaths(plan))

	start()
	r := f.runOnTable("orphans")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, len(orphans), r.step(t).Orphans.Deleted)
	require.Equal(t, orphans, f.deletedSince(before))
	require.Zero(t, f.commitCount())
}

// A dry run of all steps works without PostgreSQL. The first step with work follows its plan exactly.
// Later steps do the planned work plus any work that earlier steps created.
func TestDryRun_AllSteps(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 6, 2)
	orphan := tbl.Location() + "/data/stray.parquet"
	f.putObjects(orphan)
	f.backdateObjects()
	f.writeConfig("advisory", "defaults:\n  manifests: {enabled: false}\n  expire: {enabled: true, older_than: 0s}\n  orphans: {enabled: true}\n")

	start := f.withoutPostgres()
	before := f.objects()
	f.env["COMPACTOR_DEFAULTS_COMPACT_MIN_INPUT_FILES"] = "2"
	dry := f.dryRun("run").steps(t)
	require.Len(t, dry, 5)
	require.Equal(t, "nothing-to-do", dry[1].Status)
	require.Len(t, dry[0].Plan.Groups, 1)
	require.ElementsMatch(t, tabletest.Files(t, tbl), dry[0].Plan.Groups[0].Files)
	require.Len(t, dry[3].Expire.Snapshots, 5)
	require.Equal(t, []string{orphan}, orphanPaths(dry[4]))
	require.Equal(t, 1, strings.Count(f.textOf("run", "--dry-run", "-o", "text"), "the plan may change"))

	start()
	r := f.runOnTable("run")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	steps := r.steps(t)
	require.Len(t, steps, 5)
	require.Len(t, steps[0].Rounds, 1)
	require.Equal(t, len(dry[0].Plan.Groups[0].Files), steps[0].Rewritten.FilesIn)
	require.Equal(t, dry[3].Expire.Snapshots, steps[3].Expire.Snapshots[:5], "the planned snapshots must expire")
	require.Len(t, steps[3].Expire.Snapshots, 6, "the snapshot that compaction replaced must expire too")
	require.Equal(t, tbl.CurrentSnapshot().SnapshotID, steps[3].Expire.Snapshots[5].ID)
	require.Equal(t, 1, steps[4].Orphans.Deleted)

	deleted := f.deletedSince(before)
	require.Subset(t, deleted, dry[0].Plan.Groups[0].Files)
	require.Subset(t, deleted, dry[3].Expire.Files.Paths)
	require.Contains(t, deleted, orphan)
	f.requireOnlyLiveObjects()
}

// If only expiration and orphan removal have work, a run deletes exactly the files that its dry run
// listed.
func TestDryRun_ListsEveryDeletion(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 5, 2)
	orphan := tbl.Location() + "/data/stray.parquet"
	f.putObjects(orphan)
	f.backdateObjects()
	f.writeConfig("advisory", "defaults:\n  compact: {min_input_files: 1000}\n  manifests: {enabled: false}\n"+
		"  expire: {enabled: true, older_than: 0s, retain_last: 2}\n  orphans: {enabled: true}\n")

	start := f.withoutPostgres()
	before := f.objects()
	dry := f.dryRun("run").steps(t)
	require.Equal(t, "nothing-to-do", dry[0].Status)
	require.Len(t, dry[3].Expire.Snapshots, 3)
	planned := slices.Concat(dry[3].Expire.Files.Paths, orphanPaths(dry[4]))
	require.Contains(t, planned, orphan)

	start()
	r := f.runOnTable("run")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	steps := r.steps(t)
	require.Equal(t, dry[3].Expire.Snapshots, steps[3].Expire.Snapshots)
	require.ElementsMatch(t, planned, f.deletedSince(before))
	require.Equal(t, 1, f.commitCount())
	require.Len(t, snapshotIDs(f.load()), 2)
}
