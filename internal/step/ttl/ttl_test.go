package ttl_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/scalar"
	"compactor/internal/step/ttl"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestMain(m *testing.M) { steptest.Main(m) }

const (
	day    = 24 * time.Hour
	policy = "tables: [{match: ns.events, ttl: {column: ts, older_than: 30d%s}}]"
	// null stands for the age of a row without a time.
	null = -1
)

// newEvents creates a table that is partitioned by day, with one row for each age in days. The age is the row's ID.
func newEvents(t *testing.T, o steptest.Options, version string, ages ...int) *steptest.Fixture {
	f := steptest.New(t, o)
	f.YAML = fmt.Sprintf(policy, "")
	schema := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "ts", Type: iceberg.PrimitiveTypes.TimestampTz},
		iceberg.NestedField{ID: 3, Name: "seen", Type: iceberg.PrimitiveTypes.TimestampTz})
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "ts_day", Transform: iceberg.DayTransform{}})
	tabletest.Create(storetest.Context(t.Context(), f.Catalog.Store()), t, f.Catalog.Client(), f.Ident, schema, icebergcatalog.WithPartitionSpec(&spec),
		steptest.WithProps("format-version", version, "write.delete.mode", "merge-on-read"))
	if len(ages) > 0 {
		tabletest.Append(t, f.Load(), rowsOf(ages...))
	}
	return f
}

func rowsOf(ages ...int) string {
	var rows []string
	for _, age := range ages {
		ts := fmt.Sprintf("%q", time.Now().UTC().Add(-time.Duration(age)*day).Format(time.RFC3339))
		if age == null {
			ts = "null"
		}
		rows = append(rows, fmt.Sprintf(`{"id": %d, "ts": %s}`, age, ts))
	}
	return "[" + strings.Join(rows, ",") + "]"
}

func requireAges(t *testing.T, tbl *table.Table, want ...int) {
	t.Helper()
	var got []int
	for _, row := range tabletest.Rows(t, tbl) {
		var age int
		_, err := fmt.Sscanf(row, "id=%d;", &age)
		require.NoError(t, err)
		got = append(got, age)
	}
	require.ElementsMatch(t, want, got)
}

func drop(f *steptest.Fixture) result.Step {
	f.T.Helper()
	rep, err := f.Apply(maintenance.TTLOptions{})
	require.NoError(f.T, err)
	return rep
}

func checkTable(f *steptest.Fixture) error {
	_, err := f.Maintainer().Check(f.T.Context(), maintenance.Tables{Names: []table.Identifier{f.Ident}}, maintenance.CheckOptions{})
	return err
}

func requireIntact(f *steptest.Fixture) {
	f.T.Helper()
	require.NoError(f.T, checkTable(f))
}

// entryFor returns the entry of an imaginary file in the partition of the given age.
func entryFor(f *steptest.Fixture, name string, age int, rows int64) *iceberg.DataFileBuilder {
	tbl := f.Load()
	partition := map[int]any{1000: int32(time.Now().Unix()/86400) - int32(age)}
	b, err := iceberg.NewDataFileBuilder(tbl.Spec(), iceberg.EntryContentData, tbl.Location()+"/data/"+name, iceberg.ParquetFile, partition, nil, nil, rows, 100)
	require.NoError(f.T, err)
	return b
}

func TestTTL_DropsWholeOldPartitions(t *testing.T) {
	for _, version := range []string{"1", "2", "3"} {
		t.Run(version, func(t *testing.T) {
			opened := 0
			f := newEvents(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
				if strings.HasSuffix(c.Path, ".parquet") {
					opened++
				}
				return storetest.Fault{}
			}).Wrap}, version, null, 0, 29, 30, 32, 32, 400)
			before, files := f.Load(), f.Files()
			opened = 0

			planned, err := f.Apply(steptest.DryRun(maintenance.TTLOptions{}, true))
			require.NoError(t, err)
			f.RequireUnchanged(before, files)
			require.Zero(t, f.Claim.Acquired())

			rep := drop(f)
			require.Zero(t, opened)
			requireAges(t, f.Load(), null, 0, 29, 30)
			require.Equal(t, table.OpDelete, f.Load().CurrentSnapshot().Summary.Operation)
			require.Equal(t, planned.TTL.Dropped, rep.TTL.Dropped)
			require.Regexp(t, `^dropped 2 partitions \(3 rows, .*\) with ts before 20`, rep.Reason)
			require.WithinDuration(t, time.Now().Add(-30*day), rep.TTL.Cutoff, time.Minute)
			require.Equal(t, history.Head(before), rep.TTL.LastSnapshot)
			require.Subset(t, f.Files(), files)
			requireIntact(f)

			require.Equal(t, outcome.NothingToDo, drop(f).Status)
			require.Equal(t, 1, f.Claim.Acquired())
		})
	}
}

func TestTTL_RejectsUnsuitableColumn(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 40)
	for column, want := range map[string]string{"id": "not partitioned by the time in id", "seen": "not partitioned by", "tz": "no column tz"} {
		f.YAML = strings.Replace(fmt.Sprintf(policy, ""), "column: ts", "column: "+column, 1)
		_, err := f.Apply(maintenance.TTLOptions{})
		require.ErrorIs(t, err, outcome.ErrUsage)
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, "partitioned by the time in ts")
	}

	f.YAML = ""
	_, err := f.Apply(maintenance.TTLOptions{})
	require.ErrorContains(t, err, "no ttl policy")
	steps, err := f.Run(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.NotContains(t, steps, result.StepTTL)
	requireAges(t, f.Load(), 0, 40)
}

// The partition field belongs to the column with its field ID, whatever has that name now.
func TestTTL_MatchesColumnByFieldID(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 40)
	for _, names := range [][2]string{{"ts", "created"}, {"seen", "ts"}} {
		tx := f.Load().NewTransaction()
		require.NoError(t, tx.UpdateSchema(true, false).RenameColumn([]string{names[0]}, names[1]).Commit())
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
	}

	_, err := f.Apply(maintenance.TTLOptions{})
	require.ErrorIs(t, err, outcome.ErrUsage)
	f.YAML = strings.Replace(f.YAML, "column: ts", "column: created", 1)
	require.Equal(t, 1, drop(f).TTL.Files)
}

func TestTTL_RequiresTableNames(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 40)
	for _, tables := range []maintenance.Tables{{All: true}, {Globs: []string{"ns.*"}}} {
		_, err := f.Maintainer().Apply(t.Context(), tables, maintenance.TTLOptions{})
		require.ErrorIs(t, err, outcome.ErrUsage)
	}
	requireAges(t, f.Load(), 0, 40)
}

func TestTTL_SkipsProtectedTables(t *testing.T) {
	for name, protect := range map[string]func(*steptest.Fixture){
		"disabled": func(f *steptest.Fixture) {
			f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"compactor.disabled": "true"}))
		},
		"an attempt to opt out": func(f *steptest.Fixture) {
			f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"compactor.ttl.enabled": "false"}))
		},
		"externally managed": func(f *steptest.Fixture) {
			f.WriteOrphan(f.Load().Location(), "_delta_log/00000000000000000000.json", 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newEvents(t, steptest.Options{}, "2", 0, 40)
			protect(f)
			rep, _ := f.Apply(maintenance.TTLOptions{})
			require.NotEqual(t, outcome.Done, rep.Status)
			requireAges(t, f.Load(), 0, 40)
		})
	}
}

func TestTTL_KeepsFileWithNewerBound(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0)
	withBound := func(name string, age int) iceberg.DataFile {
		bound := scalar.EncodeBound(iceberg.PrimitiveTypes.TimestampTz, time.Now().Add(-time.Duration(age)*day).UnixMicro())
		return entryFor(f, name, 40, 1).UpperBoundValues(map[int][]byte{2: bound}).Build()
	}
	misplaced := withBound("misplaced.parquet", 29)
	f.CommitUnchecked(nil, misplaced, withBound("local-time.parquet", 39), entryFor(f, "unbounded.parquet", 40, 1).Build())

	rep := drop(f)
	require.Equal(t, 2, rep.TTL.Files)
	require.Equal(t, 1, rep.TTL.Contradicted)
	require.Contains(t, manifest.Paths(steptest.CurrentFiles(t, f.Load())), misplaced.FilePath())
}

// Without bounds, only the partition value protects the rows after the cutoff.
func TestTTL_KeepsPartitionOfCutoff(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0)
	f.CommitUnchecked(nil, entryFor(f, "ended.parquet", 31, 1).Build(), entryFor(f, "open.parquet", 30, 1).Build())
	require.Equal(t, 1, drop(f).TTL.Files)
}

func TestTTL_KeepsAnchors(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 40)
	anchor := entryFor(f, "1"+manifest.AnchorSuffix, 40, 0).Build()
	f.CommitUnchecked(nil, anchor)

	require.Equal(t, 1, drop(f).TTL.Files)
	require.Contains(t, manifest.Paths(steptest.CurrentFiles(t, f.Load())), anchor.FilePath())
	require.Equal(t, outcome.NothingToDo, drop(f).Status)
}

func TestTTL_RemovesOnlyVectorsOfDroppedFiles(t *testing.T) {
	for version, wantLeft := range map[string]int{"2": 2, "3": 1} {
		t.Run(version, func(t *testing.T) {
			f := newEvents(t, steptest.Options{}, version)
			tabletest.Append(t, f.Load(), twoRowsEach(1, 41))
			tabletest.DeleteWhere(t, f.Load(), iceberg.EqualTo(iceberg.Reference("id"), int64(-5)))

			rep := drop(f)
			require.EqualValues(t, wantLeft, rep.TTL.Rows, "only the entry of a vector names its data file")
			require.Len(t, tabletest.DeleteFilePaths(t, f.Load()), wantLeft)
			requireAges(t, f.Load(), 1)
			requireIntact(f)

			_, err := f.Run(maintenance.CompactOptions{})
			require.NoError(t, err)
			require.LessOrEqual(t, len(tabletest.DeleteFilePaths(t, f.Load())), 1)
			requireAges(t, f.Load(), 1)
		})
	}
}

// twoRowsEach is like rowsOf, but gives each partition a second row with the ID -5.
func twoRowsEach(ages ...int) string {
	extra := rowsOf(ages...)
	for _, age := range ages {
		extra = strings.Replace(extra, fmt.Sprintf(`"id": %d,`, age), `"id": -5,`, 1)
	}
	return strings.TrimSuffix(rowsOf(ages...), "]") + "," + extra[1:]
}

func TestTTL_LateDeleteIsNotLost(t *testing.T) {
	for _, isByTTL := range []bool{true, false} {
		f := newEvents(t, steptest.Options{}, "2", 0)
		tabletest.Append(t, f.Load(), twoRowsEach(40))
		read := f.Load()
		files := steptest.CurrentFiles(t, tabletest.DeleteWhere(t, read, iceberg.EqualTo(iceberg.Reference("id"), int64(-5))))
		deletes := files[slices.IndexFunc(files, func(df iceberg.DataFile) bool { return df.ContentType() != iceberg.EntryContentData })]
		f.CommitUpdates(table.NewSetSnapshotRefUpdate(table.MainBranch, *history.Head(read), table.BranchRef, 0, 0, 0))

		if isByTTL {
			drop(f)
		} else { // The rows of a file that another writer has removed may survive elsewhere.
			f.CommitUnchecked(slices.DeleteFunc(steptest.CurrentFiles(t, read), func(df iceberg.DataFile) bool { return df.Count() == 1 }))
		}
		tabletest.Append(t, f.Load(), rowsOf(1))
		tx := f.Load().NewTransaction()
		require.NoError(t, tx.NewRowDelta(nil).AddDeletes(deletes).Commit(t.Context()))
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)

		if !isByTTL {
			require.ErrorIs(t, checkTable(f), outcome.ErrBroken)
			continue
		}
		requireIntact(f)
		_, err = f.Run(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Empty(t, tabletest.DeleteFilePaths(t, f.Load()))
		requireAges(t, f.Load(), 0, 1)
	}
}

func TestTTL_RunKeepsLastRows(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "3", null, 40, 50)
	requireRunFails := func() {
		t.Helper()
		steps, err := f.Run(maintenance.CompactOptions{})
		require.ErrorContains(t, err, "or remove the 2 rows with")
		require.ErrorContains(t, err, "compactor ttl ns.events")
		require.Equal(t, outcome.Failed, steps[result.StepTTL].Status)
		requireAges(t, f.Load(), null, 40, 50)
	}
	requireRunFails()

	// A new file does not count if all of its rows are deleted.
	tabletest.Append(t, f.Load(), twoRowsEach(1))
	for _, id := range []int64{1, -5} {
		tabletest.DeleteWhere(t, f.Load(), iceberg.EqualTo(iceberg.Reference("id"), id))
	}
	requireRunFails()

	require.True(t, drop(f).TTL.RemovesLastRows)
	requireAges(t, f.Load(), null)
	_, err := f.Run(maintenance.CompactOptions{})
	require.NoError(t, err)
}

func TestTTL_FutureRowsAreNotTheLastRows(t *testing.T) {
	const future = -70 * 365
	f := newEvents(t, steptest.Options{}, "2", future, -3, 40, 50)
	_, err := f.Run(maintenance.CompactOptions{})
	require.ErrorContains(t, err, "never removes")
	requireAges(t, f.Load(), future, -3, 40, 50)

	tabletest.Append(t, f.Load(), rowsOf(0))
	_, err = f.Run(maintenance.CompactOptions{})
	require.NoError(t, err)
	requireAges(t, f.Load(), future, -3, 0)
}

func TestTTL_AllowEmpty(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 35)
	_, err := f.Run(maintenance.CompactOptions{})
	require.ErrorContains(t, err, "set ttl.allow_empty")

	f.YAML = fmt.Sprintf(policy, ", allow_empty: true")
	_, err = f.Run(maintenance.CompactOptions{})
	require.NoError(t, err)
	requireAges(t, f.Load())
}

func TestTTL_RunKeepsLastRowsAfterConflict(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 40)
	tabletest.Append(t, f.Load(), twoRowsEach(1))
	f.Catalog.BeforeCommit = func() {
		f.Catalog.BeforeCommit = nil
		f.CommitUnchecked(slices.DeleteFunc(steptest.CurrentFiles(t, f.Load()), func(df iceberg.DataFile) bool { return df.Count() == 1 }))
	}
	_, err := f.Run(maintenance.CompactOptions{})
	require.ErrorContains(t, err, "never removes")
	requireAges(t, f.Load(), 40)
}

func TestTTL_PlansAgainAfterConflict(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 40, 40)
	tabletest.Append(t, f.Load(), rowsOf(40))
	f.Catalog.BeforeCommit = func() {
		f.Catalog.BeforeCommit = nil
		f.OtherProcess().RewriteAll()
		tabletest.Append(t, f.Load(), rowsOf(1, 50))
	}

	rep := drop(f)
	requireAges(t, f.Load(), 0, 1)
	require.EqualValues(t, 4, rep.TTL.Rows)
	require.Equal(t, f.Load().CurrentSnapshot().ParentSnapshotID, rep.TTL.LastSnapshot)
	isHint := func(path string) bool { return strings.HasSuffix(path, "hint.json") }
	require.ElementsMatch(t, f.ReachableFiles(), slices.DeleteFunc(f.Files(), isHint), "the first attempt has left files")
}

func TestTTL_AppendKeepsThePlan(t *testing.T) {
	var mu sync.Mutex
	opened := map[string]int{}
	f := newEvents(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		mu.Lock()
		defer mu.Unlock()
		opened[c.Path]++
		return storetest.Fault{}
	}).Wrap}, "2", 0, 40)
	_, manifests, err := manifest.OpenSnapshot(t.Context(), f.Load(), f.Load().CurrentSnapshot())
	require.NoError(t, err)

	reads := func() int {
		mu.Lock()
		defer mu.Unlock()
		return opened[manifests[0].FilePath()]
	}
	var attempts, readsBeforeRetry int
	f.Catalog.BeforeCommit = func() {
		if attempts > 0 {
			require.Equal(t, readsBeforeRetry, reads(), "the retry has read an old manifest")
		}
		attempts++
		if attempts < 3 {
			tabletest.Append(t, f.Load(), rowsOf(0))
		}
		readsBeforeRetry = reads()
	}
	require.Equal(t, 3, drop(f).Rounds[0].Attempts)
	requireAges(t, f.Load(), 0, 0, 0)
}

func TestTTL_DropsLateRowsOfAConcurrentAppend(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 40)
	f.Catalog.BeforeCommit = func() {
		f.Catalog.BeforeCommit = nil
		tabletest.Append(t, f.Load(), rowsOf(1, 40, 50))
	}
	rep := drop(f)
	requireAges(t, f.Load(), 0, 1)
	require.EqualValues(t, 3, rep.TTL.Rows)
	require.Len(t, rep.Rounds, 1)
}

func TestTTL_RoundsGoOldestFirst(t *testing.T) {
	for name, limit := range map[string]func(*ttl.Options){
		"files":  func(o *ttl.Options) { o.RoundFiles = 2 },
		"memory": func(o *ttl.Options) { o.Memory = 10 << 10 },
	} {
		t.Run(name, func(t *testing.T) {
			f := newEvents(t, steptest.Options{}, "2", 0, 45, 70, 40, 60, 50)
			tabletest.Append(t, f.Load(), rowsOf(60))
			before := history.Head(f.Load())
			step := steptest.Tuned(maintenance.TTLOptions{}, limit)

			// The second partition does not fit into the first round, and is not divided.
			f.Settings["claim.max_rounds"] = "1"
			rep, err := f.Apply(step)
			require.NoError(t, err)
			requireAges(t, f.Load(), 0, 40, 45, 50, 60, 60)
			require.Equal(t, 5, rep.TTL.FilesLeft)
			require.Equal(t, before, rep.TTL.LastSnapshot)

			// The first round starts even if the time is up.
			delete(f.Settings, "claim.max_rounds")
			rep, err = f.Apply(steptest.Tuned(step, func(r *runner.Runner) {
				r.Budget.MaxDuration = time.Hour
				r.Budget.Now = func() time.Time { return time.Now().Add(time.Duration(f.Catalog.Commits) * 2 * time.Hour) }
			}))
			require.NoError(t, err)
			require.True(t, rep.WasDeferred)
			requireAges(t, f.Load(), 0, 40, 45, 50)

			rep, err = f.Apply(step)
			require.NoError(t, err)
			requireAges(t, f.Load(), 0)
			require.Equal(t, 3, rep.TTL.Partitions)
			require.Greater(t, len(rep.Rounds), 1)
		})
	}
}

func TestTTL_KeepsBookmarks(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0)
	tabletest.AppendWithSummary(t, f.Load(), table.MainBranch, rowsOf(40), iceberg.Properties{"watermark": "7"})
	require.Equal(t, outcome.Done, drop(f).Status)
	require.Equal(t, "7", f.Load().CurrentSnapshot().Summary.Properties["watermark"])
}

func TestTTL_MovesOnlyListedBranches(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 40)
	requireBranch := func(name string, ages ...int) {
		t.Helper()
		requireAges(t, branchview.Table(f.Load(), name), ages...)
	}
	f.PointRef("backup", table.BranchRef, table.MainBranch)
	f.PointRef("staging", table.BranchRef, table.MainBranch)
	f.PointRef("tag", table.TagRef, table.MainBranch)
	restore := f.Checkpoint()

	// Without evidence of publishing, compaction moves no branch.
	f.YAML = fmt.Sprintf(policy, ", move_branches: [stag*, tag, absent]")
	require.Equal(t, []string{"staging"}, drop(f).MovedBranches)
	requireBranch("staging", 0)
	requireBranch("backup", 0, 40)
	requireBranch("tag", 0, 40)

	restore()
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.wap.enabled": "true"}))
	for _, isDryRun := range []bool{true, false} {
		_, err := f.Apply(steptest.DryRun(maintenance.TTLOptions{}, isDryRun))
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.ErrorContains(t, err, "branch backup moves with main")
	}
	requireBranch(table.MainBranch, 0, 40)

	f.CommitUpdates(table.NewRemoveSnapshotRefUpdate("backup"))
	drop(f)
	require.Equal(t, history.Head(f.Load()), history.Head(branchview.Table(f.Load(), "staging")))
	requireBranch("staging", 0)
}

func TestTTL_RunWaitsForUnpublishedBranch(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 40)
	tabletest.AppendToBranch(t, f.Load(), "staging", rowsOf(1))
	steps, err := f.Run(maintenance.CompactOptions{})
	require.NoError(t, err)
	require.Equal(t, outcome.LimitationUnpublishedBranch, steps[result.StepTTL].Limitation)
	requireAges(t, f.Load(), 0, 40)

	f.PointRef(table.MainBranch, table.BranchRef, "staging")
	f.YAML = fmt.Sprintf(policy, ", move_branches: staging")
	_, err = f.Run(maintenance.CompactOptions{})
	require.NoError(t, err)
	requireAges(t, branchview.Table(f.Load(), "staging"), 0, 1)
}

// Time alone makes the step due, although the hint knows the table to be unchanged.
func TestTTL_IsDueWhateverTheHintSays(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 28)
	for range 2 {
		steps, err := f.Run(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, outcome.NothingToDo, steps[result.StepTTL].Status)
	}
	require.Zero(t, f.Claim.Acquired())

	later := func(o *ttl.Options) { o.Now = func() time.Time { return time.Now().Add(4 * day) } }
	_, err := f.Run(steptest.Tuned(maintenance.CompactOptions{}, later))
	require.NoError(t, err)
	requireAges(t, f.Load(), 0)
}

func TestTTL_ReportsRoundsBeforeFailure(t *testing.T) {
	f := newEvents(t, steptest.Options{}, "2", 0, 40, 50)
	before := history.Head(f.Load())
	f.Catalog.AfterCommit = func() { f.Claim.VerifyErr = errors.New("the connection is gone") }
	rep, err := f.Apply(steptest.Tuned(maintenance.TTLOptions{}, func(o *ttl.Options) { o.RoundFiles = 1 }))
	require.Error(t, err)
	requireAges(t, f.Load(), 0, 40)
	require.EqualValues(t, 1, rep.TTL.Rows)
	require.Equal(t, before, rep.TTL.LastSnapshot)
}
