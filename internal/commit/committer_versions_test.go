package commit_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// Every step works on each format version, including upgraded tables that still have older
// manifests, and has nothing to do when it runs again. Version 0 stands for version 1 without
// manifest lists.
func TestSteps_AllFormatVersions(t *testing.T) {
	testenv.Integration(t)
	for _, versions := range [][]int{{0}, {0, 2}, {0, 3}, {1}, {2}, {3}, {1, 2}, {1, 3}, {1, 2, 3}} {
		t.Run(fmt.Sprint(versions), func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: iceberg.TruncateTransform{Width: 3}})
			tbl := f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, fmt.Sprint(max(1, versions[0])), table.WriteDeleteModeKey, table.WriteModeMergeOnRead),
				icebergcatalog.WithPartitionSpec(&spec))

			next := 0
			appendFiles := func() {
				for range 3 {
					tbl = tabletest.Append(t, f.Load(), tabletest.SequentialRows(next, 4))
					next += 4
				}
				if tbl.Metadata().Version() > 1 {
					tabletest.DeleteWhere(t, tbl, iceberg.EqualTo(iceberg.Reference("id"), int64(next-2)))
				} else if versions[0] == 0 {
					embedManifests(f)
				}
			}

			for _, version := range versions {
				if tbl.Metadata().Version() < version {
					tx := f.Load().NewTransaction()
					require.NoError(t, tx.UpgradeFormatVersion(version))
					_, err := tx.Commit(t.Context())
					require.NoError(t, err)
				}
				if version == 3 && versions[0] == 0 { // iceberg-go cannot append while manifests lack row counts.

					rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
					require.NoError(t, err)
					require.Equal(t, outcome.Done, rep.Status, rep.Reason)
				}
				appendFiles()
			}

			checkStep := func(name string, step func() (result.Step, error)) {
				rows := tabletest.Rows(t, f.Load())
				for _, want := range []outcome.Status{outcome.Done, outcome.NothingToDo} {
					rep, err := step()
					require.NoError(t, err, name)
					require.Equal(t, want, rep.Status, "%s: %s", name, rep.Reason)
					require.Equal(t, rows, tabletest.Rows(t, f.Load()), name)
				}
			}

			checkStep("manifests", func() (result.Step, error) { return f.Apply(maintenance.ManifestsOptions{}) })
			f.Verify = true
			for _, name := range []string{"compact", "compact again"} {
				checkStep(name, func() (result.Step, error) {
					return f.Apply(maintenance.CompactOptions{MinInputFiles: 2, RewriteDeletes: new(true)})
				})
				appendFiles()
			}
			checkStep("manifests after compact", func() (result.Step, error) { return f.Apply(maintenance.ManifestsOptions{}) })
			checkStep("expire", func() (result.Step, error) { return f.Apply(maintenance.ExpireOptions{RetainLast: 1}) })
			f.WriteOrphan(f.Load().Location(), "data/stray.parquet", steptest.TenDays)
			checkStep("orphans", func() (result.Step, error) { return f.Apply(maintenance.OrphanOptions{}) })
			appendFiles()
		})
	}
}

// embedManifests lists each snapshot's manifests directly in the table metadata and deletes the
// manifest lists.
func embedManifests(f *steptest.Fixture) {
	f.T.Helper()
	f.EditMetadata(func(meta map[string]any) {
		for _, s := range meta["snapshots"].([]any) {
			s := s.(map[string]any)
			list, ok := s["manifest-list"].(string)
			if !ok || list == "" {
				continue
			}

			file, err := os.Open(strings.TrimPrefix(list, "file://"))
			require.NoError(f.T, err)
			manifests, err := iceberg.ReadManifestList(file)
			require.NoError(f.T, errors.Join(err, file.Close(), os.Remove(file.Name())))

			paths := []string{}
			for _, m := range manifests {
				paths = append(paths, m.FilePath())
			}
			delete(s, "manifest-list")
			s["manifests"] = paths
		}
	})
}

// Malformed manifests are not repaired if the table is skipped.
func TestCompact_DoesNotRepairSkippedTable(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: iceberg.IdentityTransform{}})
	tabletest.Append(t, f.CreateTable(f.Ident, icebergcatalog.WithPartitionSpec(&spec)), `[{"id":1,"s":""},{"id":2,"s":"x"}]`)
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"encryption.key-id": "k"}))

	rep, err := f.Apply(maintenance.CompactOptions{})
	require.ErrorIs(t, err, outcome.ErrSkipped, rep.Reason)

	f.CommitUpdates(table.NewRemovePropertiesUpdate([]string{"encryption.key-id"}))
	plan, err := f.Apply(steptest.DryRun(maintenance.CompactOptions{}, true))
	require.NoError(t, err)
	require.Contains(t, plan.Reason, "repair 1 malformed manifest")

	rep, err = f.Apply(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, []any{outcome.Done, 1}, []any{rep.Status, rep.ManifestsRepaired}, rep.Reason)
}

// The last commit has a timestamp in the future because of clock skew between machines.
func TestSteps_ClockBehindLastCommit(t *testing.T) {
	for version := 1; version <= 3; version++ {
		f := steptest.New(t, steptest.Options{})
		tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, fmt.Sprint(version))), 6, 3)
		rows := tabletest.Rows(t, tbl)

		later := *tbl.CurrentSnapshot()
		later.ParentSnapshotID, later.SnapshotID = new(later.SnapshotID), 7
		if version > 1 {
			later.SequenceNumber++
		}
		if version > 2 {
			later.FirstRowID, later.AddedRows = new(tbl.Metadata().NextRowID()), new(int64(0))
		}
		later.TimestampMs += (10 * time.Minute).Milliseconds()
		f.CommitUpdates(table.NewAddSnapshotUpdate(&later), table.NewSetSnapshotRefUpdate(table.MainBranch, 7, table.BranchRef, 0, 0, 0))

		rep, err := f.Apply(steptest.DryRun(maintenance.ExpireOptions{RetainLast: 1}, true))
		require.NoError(t, err)
		require.Equal(t, outcome.Planned, rep.Status, rep.Reason)

		rep, err = f.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, outcome.Done, rep.Status, rep.Reason)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))

		before := f.Load().Metadata()
		rep, err = f.Apply(maintenance.StatisticsOptions{})
		require.NoError(t, err)
		require.Equal(t, outcome.Done, rep.Status, rep.Reason)

		rep, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
		require.NoError(t, err)
		require.Equal(t, outcome.Done, rep.Status, rep.Reason)

		after := f.Load().Metadata()
		all := before.Snapshots()
		require.Equal(t, all[len(all)-2:], after.Snapshots(), "the remaining snapshots are too recent by the local clock")
		require.Equal(t, []int64{before.LastSequenceNumber(), before.LastUpdatedMillis()}, []int64{after.LastSequenceNumber(), after.LastUpdatedMillis()})
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))
	}
}
