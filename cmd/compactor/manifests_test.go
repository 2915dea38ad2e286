package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func currentManifests(t *testing.T, tbl *table.Table) []iceberg.ManifestFile {
	t.Helper()
	fio, err := tbl.FS(context.Background())
	require.NoError(t, err)
	list, err := tbl.CurrentSnapshot().Manifests(fio)
	require.NoError(t, err)
	return list
}

// describeEntries returns a sorted description of the live manifest entries, with the fields that
// readers depend on.
func describeEntries(t *testing.T, tbl *table.Table) []string {
	t.Helper()
	fio, err := tbl.FS(context.Background())
	require.NoError(t, err)

	var out []string
	for _, m := range currentManifests(t, tbl) {
		for e, err := range m.Entries(fio, true) {
			require.NoError(t, err)
			f, row := e.DataFile(), "none"
			if id := f.FirstRowID(); id != nil {
				row = fmt.Sprint(*id)
			}
			out = append(out, fmt.Sprint(f.FilePath(), f.ContentType(), e.SequenceNum(), *e.FileSequenceNum(), e.SnapshotID(),
				f.Partition(), f.Count(), row, f.LowerBoundValues()))
		}
	}
	slices.Sort(out)
	return out
}

// Small data manifests and delete manifests are merged per partition spec. Nothing else about the
// table changes.
func TestManifests_MergesSmallManifests(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for _, version := range []string{"2", "3"} {
		t.Run("format "+version, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
			tbl := f.createPartitioned(icebergcatalog.WithPartitionSpec(&spec),
				props(table.PropertyFormatVersion, version, table.WriteDeleteModeKey, table.WriteModeMergeOnRead))
			for i := range 8 {
				tbl = tabletest.Append(t, tbl, fmt.Sprintf(`[{"id":%d,"s":"x","p":"a"},{"id":%d,"s":"w","p":"a"},{"id":%d,"s":"y","p":"b"},{"id":%d,"s":"z","p":null}]`, 4*i, 4*i+1, 4*i+2, 4*i+3))
			}
			want := map[iceberg.ManifestContent]int{iceberg.ManifestContentData: 1}
			for i := range 4 {
				if version != "2" {
					break // The test server rejects deletion vectors.
				}
				want[iceberg.ManifestContentDeletes] = 1
				tbl = tabletest.DeleteWhere(t, tbl, iceberg.EqualTo(iceberg.Reference("id"), int64(4*i)))
			}
			rows, entries, before := tabletest.Rows(t, tbl), describeEntries(t, tbl), currentManifests(t, tbl)
			parent := tbl.CurrentSnapshot()
			objects := f.objects()

			plan := f.runOnTable("manifests", "--dry-run").step(t)
			require.Equal(t, "planned", plan.Status)
			require.Equal(t, objects, f.objects(), "a dry run writes nothing")

			r := f.runOnTable("rewrite-manifests")
			require.Equal(t, 0, r.code, r.stdout+r.stderr)
			step := r.step(t)
			require.Equal(t, "done", step.Status)
			require.Equal(t, plan.Manifests.Groups, step.Manifests.Groups, "the run follows the plan of the dry run")
			require.Equal(t, len(before), step.Manifests.Before)

			after := f.load()
			require.Equal(t, rows, tabletest.Rows(t, after))
			require.Equal(t, entries, describeEntries(t, after), "every entry keeps its sequence numbers, statistics and row lineage")

			list := currentManifests(t, after)
			require.Equal(t, step.Manifests.After, len(list))
			contents := map[iceberg.ManifestContent]int{}
			for _, m := range list {
				contents[m.ManifestContent()]++
			}
			require.Equal(t, want, contents)

			snap := after.CurrentSnapshot()
			require.Equal(t, table.OpReplace, snap.Summary.Operation)
			require.Equal(t, parent.SnapshotID, *snap.ParentSnapshotID)
			require.Equal(t, parent.Summary.Properties["total-records"], snap.Summary.Properties["total-records"])
			require.Equal(t, 1, f.commitCount())
			require.True(t, f.isClaimFree())

			location := after.MetadataLocation()
			require.Equal(t, "nothing-to-do", f.runOnTable("manifests").step(t).Status)
			require.Equal(t, location, f.load().MetadataLocation(), "the second run commits nothing")

			tbl = tabletest.Append(t, after, `[{"id":1000,"s":"x","p":"a"}]`)
			require.Len(t, tabletest.Rows(t, tbl), len(rows)+1, "other writers can still append")
		})
	}
}

// Rewritten manifests respect the target size and are ordered by partition.
func TestManifests_TargetSize(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
	tbl := f.createPartitioned(icebergcatalog.WithPartitionSpec(&spec))

	tx := tbl.NewTransaction()
	for i := range 6 {
		var files []iceberg.DataFile
		for j := range 200 {
			b, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentData, fmt.Sprintf("%s/data/p=%03d/%d.parquet", tbl.Location(), j, i),
				iceberg.ParquetFile, map[int]any{1000: fmt.Sprintf("%03d", j)}, nil, nil, 1, 1000)
			require.NoError(t, err)
			files = append(files, b.Build())
		}
		require.NoError(t, tx.AddDataFiles(context.Background(), files, nil, table.WithoutAutoNameMapping()))
	}
	tbl, err := tx.Commit(context.Background())
	require.NoError(t, err)

	var bytes int64
	for _, m := range currentManifests(t, tbl) {
		bytes += m.Length()
	}
	target := fmt.Sprint(bytes / 4)
	r := f.runOnTable("manifests", "--target-size", target)
	require.Equal(t, "nothing-to-do", r.step(t).Status, "merging six manifests into five is not worth a snapshot")

	target = fmt.Sprint(bytes / 3)
	r = f.runOnTable("manifests", "--target-size", target)
	require.Equal(t, 0, r.code, r.stdout+r.stderr)

	list := currentManifests(t, f.load())
	require.Less(t, len(list), 5)
	var high []byte
	for _, m := range list {
		low := *m.Partitions()[0].LowerBound
		require.LessOrEqual(t, string(high), string(low), "partitions are in order")
		high = *m.Partitions()[0].UpperBound
	}
	require.Equal(t, "nothing-to-do", f.runOnTable("manifests", "--target-size", target).step(t).Status)
}

// run executes compact, manifests, statistics, expire and orphans in that order. Each step sees the
// execution of the previous step.
func TestRun_ExecutesStepsInOrder(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFiles(t, f.create(), 6, 2)
	tbl = appendMany(t, tbl, 1)
	rows := tabletest.Rows(t, tbl)
	f.writeConfig("advisory", "defaults:\n  expire: {enabled: true, older_than: 0s}\n  orphans: {enabled: true}\n")

	f.env["COMPACTOR_DEFAULTS_COMPACT_MIN_INPUT_FILES"] = "2"
	dry := f.runOnTable("run", "--dry-run").steps(t)
	require.Equal(t, []string{"compact", "manifests", "statistics", "expire", "orphans"}, []string{dry[0].Step, dry[1].Step, dry[2].Step, dry[3].Step, dry[4].Step})
	require.Zero(t, f.commitCount())

	r := f.runOnTable("run")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	steps := r.steps(t)
	require.Equal(t, "done", steps[0].Status)
	require.Equal(t, "done", steps[3].Status)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
	require.Len(t, snapshotIDs(f.load()), 1)
	f.requireOnlyLiveObjects()

	for _, st := range f.runOnTable("run").steps(t) {
		require.Equal(t, "nothing-to-do", st.Status, st.Step)
	}
}

// After a conflict no further step touches the table.
func TestRun_StopsAfterConflict(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFiles(t, f.create(), 6, 2)
	f.writeConfig("advisory", "defaults:\n  expire: {enabled: true, older_than: 0s}\n")
	match := f.commitMatcher()
	f.catalog.Handle(testenv.Rule{
		Match: func(r *http.Request) bool { return match(r.Method, r.URL.Path) }, Times: 1,
		Action: testenv.RespondWithoutForward(409, `{"error":{"message":"conflict","type":"CommitFailedException","code":409}}`),
	})

	f.env["COMPACTOR_DEFAULTS_COMPACT_MIN_INPUT_FILES"] = "2"
	r := f.runOnTable("run")
	require.Equal(t, 4, r.code, r.stdout+r.stderr)
	require.Len(t, r.steps(t), 1)
	require.Equal(t, 1, f.commitCount())
	require.Len(t, snapshotIDs(f.load()), 6)
}

func TestRun_ReportsDisabledSteps(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFiles(t, f.create(), 2, 2)

	steps := f.runOnTable("run").steps(t)
	require.Len(t, steps, 5)
	for _, st := range steps[2:] {
		require.Contains(t, st.Reason, "not enabled; ", st.Step)
	}
	require.Len(t, snapshotIDs(f.load()), 2)
}
