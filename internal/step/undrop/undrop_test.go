package undrop_test

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/result"
	"compactor/internal/step/ttl"
	"compactor/internal/step/undrop"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestMain(m *testing.M) { steptest.Main(m) }

var (
	undo       = maintenance.UndoTTLOptions{}
	undoAnyway = maintenance.UndoTTLOptions{AllowLaterChanges: true}
)

func inRounds(files int, o maintenance.UndoTTLOptions) maintenance.Step {
	return steptest.Tuned(o, func(o *undrop.Options) { o.RoundFiles = files })
}

// newEvents creates a table that is partitioned by day. A row's age in days is its ID divided by 10.
func newEvents(t *testing.T, o steptest.Options, version string, ids ...int) *steptest.Fixture {
	f := steptest.New(t, o)
	schema := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "ts", Type: iceberg.PrimitiveTypes.TimestampTz})
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "ts_day", Transform: iceberg.DayTransform{}})
	tabletest.Create(storetest.Context(t.Context(), f.Catalog.Store()), t, f.Catalog.Client(), f.Ident, schema, icebergcatalog.WithPartitionSpec(&spec),
		steptest.WithProps("format-version", version, "write.delete.mode", "merge-on-read"))
	add(f, ids...)
	return f
}

var started = time.Now().UTC()

func rowsOf(ids ...int) string {
	var rows []string
	for _, id := range ids {
		rows = append(rows, fmt.Sprintf(`{"id": %d, "ts": %q}`, id, started.AddDate(0, 0, -id/10).Format(time.RFC3339)))
	}
	return "[" + strings.Join(rows, ",") + "]"
}

func add(f *steptest.Fixture, ids ...int) { tabletest.Append(f.T, f.Load(), rowsOf(ids...)) }

func deleteKey(f *steptest.Fixture, id int) {
	tabletest.CommitEqualityDelete(f.T, f.Load(), tabletest.WriteFile(f.T, f.Load(), rowsOf(id)))
}

func policy(days int, more string) string {
	return fmt.Sprintf("tables: [{match: ns.events, ttl: {column: ts, older_than: %dd%s}}]", days, more)
}

// drop drops the partitions that are older than 30 days, and leaves the table without a policy.
func drop(f *steptest.Fixture) { dropWith(f, policy(30, ""), maintenance.TTLOptions{}) }

func dropWith(f *steptest.Fixture, yaml string, step maintenance.Step) {
	f.T.Helper()
	f.YAML = yaml
	require.Equal(f.T, outcome.Done, apply(f, step).Status)
	f.YAML = ""
}

func apply(f *steptest.Fixture, step maintenance.Step) result.Step {
	f.T.Helper()
	rep, err := f.Apply(step)
	require.NoError(f.T, err)
	return rep
}

func requireIDs(t *testing.T, tbl *table.Table, want ...int) {
	t.Helper()
	var got []int
	for _, row := range tabletest.Rows(t, tbl) {
		var id int
		_, err := fmt.Sscanf(row, "id=%d;", &id)
		require.NoError(t, err)
		got = append(got, id)
	}
	require.ElementsMatch(t, want, got)
}

func requireIntact(f *steptest.Fixture) {
	f.T.Helper()
	_, err := f.Maintainer().Check(f.T.Context(), maintenance.Tables{Names: []table.Identifier{f.Ident}}, maintenance.CheckOptions{})
	require.NoError(f.T, err)
}

// requireRejected requires that a step and its dry run fail with the message, and change nothing.
func requireRejected(f *steptest.Fixture, step maintenance.Step, message string) {
	f.T.Helper()
	before, files := f.Load(), f.Files()
	for _, isDryRun := range []bool{true, false} {
		_, err := f.Apply(steptest.DryRun(step, isDryRun))
		require.ErrorIs(f.T, err, outcome.ErrSkipped)
		require.ErrorContains(f.T, err, message)
		f.RequireUnchanged(before, files)
	}
}

func head(f *steptest.Fixture) int64 { return *history.Head(f.Load()) }

func rollBack(f *steptest.Fixture, id int64) {
	f.CommitUpdates(table.NewSetSnapshotRefUpdate(table.MainBranch, id, table.BranchRef, 0, 0, 0))
}

func expire(f *steptest.Fixture, ids ...int64) {
	f.CommitUpdates(table.NewRemoveSnapshotsUpdate(ids, false))
}

// beforeCommit makes another writer, which ignores the claim, call change just before the next commit.
func beforeCommit(f *steptest.Fixture, change func(other *steptest.Fixture)) {
	f.Catalog.BeforeCommit = func() {
		f.Catalog.BeforeCommit = nil
		change(f.OtherProcess())
	}
}

func TestUndo_RestoresRowsInNewFiles(t *testing.T) {
	for _, version := range []string{"1", "2", "3"} {
		t.Run(version, func(t *testing.T) {
			f := newEvents(t, steptest.Options{}, version, 0, 400, 401, 500)
			oldPaths := tabletest.Files(t, f.Load())
			drop(f)
			dropID := head(f)
			tabletest.AppendWithSummary(t, f.Load(), table.MainBranch, rowsOf(1), iceberg.Properties{"watermark": "7"})
			f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"compactor.disabled": "true"}))
			before, files := f.Load(), f.Files()

			planned := apply(f, steptest.DryRun(undo, true))
			f.RequireUnchanged(before, files)

			rep := apply(f, undo)
			requireIDs(t, f.Load(), 0, 1, 400, 401, 500)
			require.Equal(t, planned.UndoTTL, rep.UndoTTL)
			require.Equal(t, []int64{dropID}, rep.UndoTTL.Drops)
			require.Regexp(t, `^restored 3 rows in 2 partitions from 2 dropped files`, rep.Reason)
			kept := tabletest.Files(t, before)
			for _, path := range oldPaths {
				require.Equal(t, slices.Contains(kept, path), slices.Contains(tabletest.Files(t, f.Load()), path), "no dropped path returns")
			}
			summary := f.Load().CurrentSnapshot().Summary
			require.Equal(t, table.OpOverwrite, summary.Operation)
			require.Equal(t, "7", summary.Properties["watermark"])
			requireIntact(f)

			before, files = f.Load(), f.Files()
			require.Equal(t, outcome.NothingToDo, apply(f, undo).Status)
			f.RequireUnchanged(before, files)
		})
	}
}

func TestUndo_TakesAllRoundsOfTheLastRunOnly(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400, 500, 600, 900)
	dropWith(f, policy(80, ""), maintenance.TTLOptions{})
	first := time.UnixMilli(f.Load().CurrentSnapshot().TimestampMs)
	dropWith(f, policy(30, ""), steptest.Tuned(maintenance.TTLOptions{}, func(o *ttl.Options) { o.RoundFiles = 1 }))

	require.Len(t, apply(f, undo).UndoTTL.Drops, 3)
	repeated := apply(f, undo)
	require.Equal(t, outcome.NothingToDo, repeated.Status)
	requireIDs(t, f.Load(), 0, 400, 500, 600)

	// The earlier drop is named unless the policy still selects its rows.
	require.Len(t, repeated.Notes, 1)
	require.Regexp(t, `up to 1 more row .* run compactor ttl --undo ns.events --since '`+first.UTC().Format(time.RFC3339), repeated.Notes[0])
	f.YAML = policy(80, "")
	require.Empty(t, apply(f, undo).Notes)
	f.YAML = ""

	requireRejected(f, maintenance.UndoTTLOptions{Since: time.Now().Add(time.Hour)}, "no drop was committed since")
	apply(f, maintenance.UndoTTLOptions{Since: first})
	requireIDs(t, f.Load(), 0, 400, 500, 600, 900)
}

func TestUndo_AppliesTheDeletesOfEachParent(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		f := newEvents(t, steptest.Options{}, version, 0, 400, 401, 402, 900, 901)
		f.DeleteByPosition(901)
		dropWith(f, policy(80, ""), maintenance.TTLOptions{})
		f.DeleteByPosition(401)
		deleteKey(f, 402)
		add(f, 402, 902)
		drop(f)

		apply(f, maintenance.UndoTTLOptions{Since: started, AllowLaterChanges: true})
		requireIDs(t, f.Load(), 0, 400, 402, 900, 902)
	}
}

func TestUndo_AppliesLaterEqualityDeletes(t *testing.T) {
	for _, isCompacted := range []bool{false, true} {
		f := newEvents(t, steptest.Options{}, "2", 0, 400, 401, 402)
		drop(f)
		deleteKey(f, 401)
		deleteKey(f, 402)
		add(f, 402)
		if isCompacted {
			f.RewriteAll()
			require.Empty(t, tabletest.DeleteFilePaths(t, f.Load()))
		}

		apply(f, undoAnyway)
		requireIDs(t, f.Load(), 0, 400, 402)
	}
}

func TestUndo_AppliesConcurrentEqualityDeletes(t *testing.T) {
	for _, isCompacted := range []bool{false, true} {
		f := newEvents(t, steptest.Options{}, "2", 0, 400, 401)
		drop(f)
		beforeCommit(f, func(other *steptest.Fixture) {
			deleteKey(other, 401)
			if isCompacted {
				other.RewriteAll()
				require.Empty(t, tabletest.DeleteFilePaths(t, other.Load()))
			}
		})

		apply(f, undoAnyway)
		requireIDs(t, f.Load(), 0, 400)
	}
}

func TestUndo_IgnoresDeletesThatWereRolledBack(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400, 401)
	drop(f)
	dropID := head(f)
	deleteKey(f, 401)
	beforeCommit(f, func(other *steptest.Fixture) { rollBack(other, dropID) })

	apply(f, undoAnyway)
	requireIDs(t, f.Load(), 0, 400, 401)
}

func TestUndo_NeedsConsentAfterLaterChanges(t *testing.T) {
	evolve := func(f *steptest.Fixture) {
		tx := f.Load().NewTransaction()
		require.NoError(t, table.NewUpdateSpec(tx, true).AddField("id", iceberg.BucketTransform{NumBuckets: 2}, "bucket").Commit())
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
	}
	for name, c := range map[string]struct {
		change  func(*steptest.Fixture)
		message string
		want    []int
	}{
		"delete":            {func(f *steptest.Fixture) { f.DeleteByPosition(1) }, "deleted or updated rows", []int{0, 400}},
		"overwritten file":  {func(f *steptest.Fixture) { f.CommitUnchecked(steptest.CurrentFiles(t, f.Load())) }, "deleted or updated rows", []int{400}},
		"late row":          {func(f *steptest.Fixture) { add(f, 401) }, "added rows to the dropped partitions", []int{0, 1, 400, 401}},
		"late row, evolved": {func(f *steptest.Fixture) { evolve(f); add(f, 401) }, "added rows to the dropped partitions", []int{0, 1, 400, 401}},
		"new row, evolved":  {func(f *steptest.Fixture) { evolve(f); add(f, 2) }, "", []int{0, 1, 2, 400}},
		"other partition":   {func(f *steptest.Fixture) { add(f, 500) }, "", []int{0, 1, 400, 500}},
		"compaction":        {func(f *steptest.Fixture) { f.RewriteAll() }, "", []int{0, 1, 400}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newEvents(t, steptest.Options{}, "2", 0, 1, 400)
			drop(f)
			c.change(f)

			if c.message != "" {
				requireRejected(f, undo, fmt.Sprintf("snapshot %d %s", head(f), c.message))
			}
			apply(f, maintenance.UndoTTLOptions{AllowLaterChanges: c.message != ""})
			requireIDs(t, f.Load(), c.want...)
		})
	}
}

func TestUndo_NeedsConsentAfterDeleteInAppend(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400, 401)
	drop(f)
	deleteKey(f, 401)
	editHeadSummary(f, "operation", "append")

	requireRejected(f, undo, "deleted or updated rows")
}

func editHeadSummary(f *steptest.Fixture, key, value string) {
	f.EditMetadata(func(meta map[string]any) {
		snapshots := meta["snapshots"].([]any)
		snapshots[len(snapshots)-1].(map[string]any)["summary"].(map[string]any)[key] = value
	})
}

func TestUndo_NeedsConsentAfterConcurrentChange(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400)
	drop(f)
	beforeCommit(f, func(other *steptest.Fixture) { add(other, 400) })

	_, err := f.Apply(undo)
	require.ErrorContains(t, err, "run compactor ttl --undo ns.events --allow-later-changes")
	requireIDs(t, f.Load(), 0, 400)
}

func TestUndo_KeepsConcurrentAppend(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "3", 0, 400)
	drop(f)
	beforeCommit(f, func(other *steptest.Fixture) { add(other, 1) })

	rep := apply(f, undo)
	require.Len(t, rep.Rounds, 1)
	require.Equal(t, 2, rep.Rounds[0].Attempts)
	requireIDs(t, f.Load(), 0, 1, 400)
	requireIntact(f)
}

func TestUndo_LeavesOutWhatThePolicyWouldDrop(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 100, 400)
	dropWith(f, policy(3, ""), maintenance.TTLOptions{})

	f.YAML = policy(3, "")
	requireRejected(f, undo, "policy would drop the rows again")

	f.YAML = policy(30, "")
	require.Equal(t, 1, apply(f, undo).UndoTTL.FilesDue)
	require.Equal(t, outcome.NothingToDo, apply(f, undo).Status)
	requireIDs(t, f.Load(), 0, 100)

	f.YAML = strings.Replace(policy(30, ""), "column: ts", "column: absent", 1)
	require.Contains(t, apply(f, undo).Notes[0], "policy was ignored")
	requireIDs(t, f.Load(), 0, 100, 400)
}

func TestUndo_ContinuesAfterInterruption(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400, 500, 600)
	drop(f)
	f.Commit.MaxRounds = 2
	rep, err := f.Apply(inRounds(1, undo))
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Equal(t, 2, rep.UndoTTL.Files)

	// The record outlives the restored files.
	f.RewriteAll()
	require.Equal(t, 1, apply(f, undo).UndoTTL.Files)
	requireIDs(t, f.Load(), 0, 400, 500, 600)
}

func TestUndo_ConcurrentUndoAddsNoDuplicates(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400, 500, 600)
	drop(f)
	beforeCommit(f, func(other *steptest.Fixture) {
		other.Commit.MaxRounds = 1
		_, err := other.Apply(inRounds(1, undo))
		require.ErrorIs(t, err, outcome.ErrPartial)
	})

	require.Equal(t, 2, apply(f, undo).UndoTTL.Files)
	requireIDs(t, f.Load(), 0, 400, 500, 600)
}

func TestUndo_AfterDroppingAgain(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400)
	drop(f)
	apply(f, undo)
	drop(f)

	apply(f, maintenance.UndoTTLOptions{Since: started})
	requireIDs(t, f.Load(), 0, 400)
}

func TestUndo_FollowsRollbacks(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400)
	parentID := head(f)
	drop(f)
	dropID := head(f)
	apply(f, undo)

	rollBack(f, dropID)
	apply(f, undo)
	requireIDs(t, f.Load(), 0, 400)

	rollBack(f, dropID)
	beforeCommit(f, func(other *steptest.Fixture) { rollBack(other, parentID) })
	_, err := f.Apply(undo)
	require.ErrorContains(t, err, "rolled back during the undo")
	requireRejected(f, undo, "has no drop")
	requireIDs(t, f.Load(), 0, 400)
}

func TestUndo_NeverReadsAnOlderTag(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400, 401)
	f.PointRef("old", table.TagRef, table.MainBranch)
	f.DeleteByPosition(401)
	parentID := head(f)
	drop(f)
	expire(f, parentID)

	requireRejected(f, undo, "its parent has expired")
}

func TestUndo_RestoresTheDropsThatHaveNotExpired(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400, 500)
	parentID := head(f)
	dropWith(f, policy(30, ""), steptest.Tuned(maintenance.TTLOptions{}, func(o *ttl.Options) { o.RoundFiles = 1 }))
	expire(f, parentID)

	_, err := f.Apply(undo)
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.ErrorContains(t, err, "its parent has expired")
	requireIDs(t, f.Load(), 0, 400)
}

func TestUndo_StopsAfterItsRecordHasExpired(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400)
	f.PointRef("parent", table.TagRef, table.MainBranch)
	drop(f)
	f.PointRef("drop", table.TagRef, table.MainBranch)
	undoID := *apply(f, undo).SnapshotAfter
	add(f, 1)
	expire(f, undoID)

	requireRejected(f, undoAnyway, "has no drop")
}

func TestUndo_RejectsInvalidRecords(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400, 500)
	drop(f)
	editHeadSummary(f, "deleted-data-files", "3")
	_, err := f.Apply(undo)
	require.ErrorIs(t, err, outcome.ErrIntegrity)

	editHeadSummary(f, "deleted-data-files", "2")
	apply(f, undo)
	editHeadSummary(f, "compactor.undone-files", "all")
	_, err = f.Apply(undo)
	require.ErrorContains(t, err, "cannot tell which rows are already back")
	requireIDs(t, f.Load(), 0, 400, 500)
}

func TestUndo_RetriesFilesThatWereUnreadable(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 400)
	path := strings.TrimPrefix(tabletest.Files(t, f.Load())[0], "file://")
	add(f, 0, 401, 500)
	drop(f)
	require.NoError(t, os.Rename(path, path+".away"))

	rep, err := f.Apply(undo)
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.ErrorContains(t, err, "1 dropped file cannot be rewritten")
	require.ErrorContains(t, err, "run compactor restore ns.events")
	require.Contains(t, rep.Failed[0].Subject, path)
	requireIDs(t, f.Load(), 0, 401, 500)

	require.NoError(t, os.Rename(path+".away", path))
	apply(f, undo)
	requireIDs(t, f.Load(), 0, 400, 401, 500)
}

func TestUndo_SkipsFilesOfOtherTables(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0)
	own := tabletest.WriteFile(t, f.Load(), rowsOf(400))
	other := f.Sibling("other")
	other.CreateWithFiles(1)
	path := other.Load().Location() + "/data/foreign.parquet"
	require.NoError(t, os.Rename(strings.TrimPrefix(own.FilePath(), "file://"), strings.TrimPrefix(path, "file://")))
	entry, err := iceberg.NewDataFileBuilder(f.Load().Spec(), iceberg.EntryContentData, path, iceberg.ParquetFile, own.Partition(), nil, nil, 1, own.FileSizeBytes())
	require.NoError(t, err)
	f.CommitUnchecked(nil, entry.Build())
	drop(f)

	rep, err := f.Apply(undo)
	require.ErrorIs(t, err, outcome.ErrSkipped)
	require.Contains(t, rep.Skipped[0].Reason, "in the directory of")
	requireIDs(t, f.Load(), 0)
}

func TestUndo_VerifiesItsOutputs(t *testing.T) {
	for name, faults := range map[string]engine.Faults{
		"repeated rows": {BeforeRowGroup: func(groups []splice.RowGroup) []splice.RowGroup { return append(groups, groups...) }},
		"wrong bound": {BeforeChunk: func(path []string, chunk *column.Output) {
			if path[0] == "id" {
				chunk.Statistics.Max = make([]byte, 8)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newEvents(t, steptest.Options{Faults: faults}, "2", 0, 400)
			drop(f)

			_, err := f.Apply(undo)
			require.ErrorIs(t, err, outcome.ErrIntegrity)
			requireIDs(t, f.Load(), 0)
		})
	}
}

func TestUndo_MovesOnlyPermittedBranches(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400)
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.wap.enabled": "true"}))
	f.PointRef("staging", table.BranchRef, table.MainBranch)
	dropWith(f, policy(30, ", move_branches: [staging]"), maintenance.TTLOptions{})
	f.PointRef("later", table.BranchRef, table.MainBranch)
	requireRejected(f, undo, "branch later moves with main")

	f.YAML = policy(90, ", move_branches: [later]")
	require.Equal(t, []string{"later", "staging"}, apply(f, undo).MovedBranches)
	requireIDs(t, branchview.Table(f.Load(), "staging"), 0, 400)
}

func TestUndo_KeepsRowsInTheirSpec(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 400, 401)
	drop(f)
	tx := f.Load().NewTransaction()
	require.NoError(t, table.NewUpdateSpec(tx, true).AddField("id", iceberg.IdentityTransform{}, "by_id").Commit())
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)

	apply(f, undo)
	requireIDs(t, f.Load(), 0, 400, 401)
	require.Equal(t, []int{0, 0}, slices.Collect(maps.Values(tabletest.SpecIDsByPath(t, f.Load()))))
}

func TestUndo_WorksWithAnyCompactionPolicy(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 402, 400)
	add(f, 401)
	drop(f)
	f.Settings["defaults.compact.sort_order"] = "id"
	f.Settings["defaults.compact.where"] = "id = 0"

	apply(f, undo)
	requireIDs(t, f.Load(), 0, 400, 401, 402)

	rollBack(f, *f.Load().CurrentSnapshot().ParentSnapshotID)
	f.Settings["defaults.compact.sort_order"] = "absent"
	apply(f, undo)
	requireIDs(t, f.Load(), 0, 400, 401, 402)
}
