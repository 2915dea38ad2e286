package compact_test

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine"
	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/step/compact"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// currentPlan fails if a data file has two deletion vectors.
func currentPlan(f *steptest.Fixture) *planner.Plan {
	p, err := tableplan.NewBatches(planner.Options{}, "").Next(f.T.Context(), f.Load())
	require.NoError(f.T, err)
	return p
}

func rollBackTo(f *steptest.Fixture, snapshotID int64) {
	tx := f.Load().NewTransaction()
	require.NoError(f.T, tx.RollbackToSnapshot(snapshotID))
	_, err := tx.Commit(f.T.Context())
	require.NoError(f.T, err)
}

// hookedConverter calls before whenever keys are about to be read.
type hookedConverter struct {
	compact.Rewriter

	before func()
}

func (h hookedConverter) ConvertDeletes(ctx context.Context, tbl *table.Table, files *tableio.Files, inputs []snapshot.File) (*engine.Conversion, error) {
	h.before()
	return h.Rewriter.ConvertDeletes(ctx, tbl, files, inputs)
}

func TestConvert_ReplacesEqualityDeletes(t *testing.T) {
	for version, target := range map[string]string{"2": "", "3": " to deletion vectors"} {
		f, o := steptest.New(t, steptest.Options{}), steptest.ConvertOptions()
		f.CreateWithEqualityDeletes(version)
		data, rows := tabletest.Files(t, f.Load()), tabletest.Rows(t, f.Load())

		rep, err := f.Apply(steptest.DryRun(o, true))
		require.NoError(t, err)
		require.Equal(t, "would rewrite 0 data files and convert 1 equality delete file"+target, rep.Reason)

		f.Commit.MaxRounds = 1
		rep, err = f.Apply(o)
		require.NoError(t, err)
		require.Regexp(t, "^1 commit; 1 equality delete file converted"+target+";", rep.Reason)
		require.Equal(t, []int{1, 0}, []int{rep.DeletesConverted, rep.EqualityFiles})
		require.ElementsMatch(t, data, tabletest.Files(t, f.Load()))
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))

		// Iceberg Java's conflict detection depends on the operation and the sequence number.
		p := currentPlan(f)
		var deletes planner.ReadCost
		for _, d := range p.Snapshot.Deletes.All {
			deletes.Add(d.File)
		}
		require.EqualValues(t, 3, deletes.DeletedRows)
		require.Contains(t, []table.Operation{table.OpDelete, table.OpOverwrite}, f.Load().CurrentSnapshot().Summary.Operation)
		require.Equal(t, history.Current(f.Load().Metadata())[1].SequenceNumber, p.Snapshot.Deletes.All[0].Sequence)
	}
}

// The guide recommends these steps for readers that support equality deletes, but not deletion vectors.
func TestConvert_CanBeUndone(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tabletest.AppendFilesInOneCommit(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, "3")), 3, 100)
	requireCompactionLeaves := func(want ...iceberg.FileFormat) {
		t.Helper()
		rows := tabletest.Rows(t, f.Load())
		_, err := f.Apply(maintenance.CompactOptions{MinFileSize: 1})
		require.NoError(t, err)
		require.Equal(t, rows, tabletest.Rows(t, f.Load()))

		var formats []iceberg.FileFormat
		for _, d := range currentPlan(f).Snapshot.Deletes.All {
			formats = append(formats, d.File.FileFormat())
		}
		require.Equal(t, want, formats)
	}

	f.DeleteKeys(5, 1)
	requireCompactionLeaves(iceberg.PuffinFile)

	f.Settings["defaults.compact.rewrite_deletes"] = "false"
	requireCompactionLeaves(iceberg.PuffinFile)
	f.Settings["defaults.compact.delete_file_threshold"] = "1"
	requireCompactionLeaves()

	delete(f.Settings, "defaults.compact.delete_file_threshold")
	f.DeleteKeys(6, 1)
	requireCompactionLeaves(iceberg.ParquetFile)
}

func TestConvert_ReplacesBacklogRule(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(3)
	o := maintenance.CompactOptions{MinFileSize: 1}

	f.DeleteKeys(1, 4)
	rep, err := f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, []int{0, 1}, []int{rep.Rewritten.FilesIn, rep.DeletesConverted})

	f.DeleteKeys(8, 1)
	rep, err = f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, 2, rep.Rewritten.FilesIn, "two files are now known to have lost most rows")
	require.Len(t, tabletest.Rows(t, f.Load()), 4)
}

// rewriteWithoutDeletes replaces the file with IDs 10 to 19 like a compaction that started before the deletes.
func rewriteWithoutDeletes(f *steptest.Fixture) {
	tbl, p := f.Load(), currentPlan(f)
	paths, err := filter.MatchingPaths(f.T.Context(), tbl, iceberg.EqualTo(iceberg.Reference("id"), int64(15)))
	require.NoError(f.T, err)
	require.Len(f.T, paths, 1)

	changes := manifest.FileChanges{SnapshotID: p.SnapshotID}
	for path := range paths {
		old := p.Snapshot.ByPath[path]
		changes.Remove = append(changes.Remove, old.File)
		changes.Add = append(changes.Add, manifest.AddedFile{File: tabletest.WriteFile(f.T, tbl, tabletest.SequentialRows(10, 10)), Sequence: &old.Sequence})
	}
	commit, err := new(manifest.Replacement).Stage(f.T.Context(), tbl, tableio.New(), changes, nil)
	require.NoError(f.T, err)
	_, _, err = f.Catalog.Catalog.CommitTable(f.T.Context(), f.Ident, commit.Requirements, commit.Updates)
	require.NoError(f.T, err)
}

func TestConvert_ConcurrentCommits(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, c := range map[string]struct {
		write             func(*steptest.Fixture)
		conversions, left int
	}{
		"equality delete": {func(f *steptest.Fixture) { f.DeleteKeys(8, 2) }, 1, 1},
		"position delete": {func(f *steptest.Fixture) { f.DeleteByPosition(15) }, 1, 0},
		"compaction":      {rewriteWithoutDeletes, 2, 0},
		"rollback":        {func(f *steptest.Fixture) { rollBackTo(f, f.Load().Metadata().Snapshots()[0].SnapshotID) }, 1, 0},
	} {
		for _, version := range []string{"2", "3"} {
			t.Run(name+", version "+version, func(t *testing.T) {
				f, conversions := steptest.New(t, steptest.Options{}), 0
				f.CreateWithEqualityDeletes(version)
				f.WrapRewriter = func(r compact.Rewriter) compact.Rewriter {
					return hookedConverter{r, func() {
						conversions++
						require.False(t, f.Claim.IsHeld(), "keys are read without the claim")
					}}
				}
				var rows []string
				f.Catalog.BeforeCommit = func() {
					f.Catalog.BeforeCommit = nil
					c.write(f)
					rows = tabletest.Rows(t, f.Load())
				}

				_, err := f.Apply(steptest.ConvertOptions())
				require.NoError(t, err)
				require.Equal(t, rows, tabletest.Rows(t, f.Load()))
				require.Equal(t, c.conversions, conversions)
				require.Equal(t, c.left, currentPlan(f).Live.EqualityFiles)
			})
		}
	}
}

// The tables have global deletes, old partition specs and partitions that span batches.
func TestConvert_Batches(t *testing.T) {
	testenv.Integration(t)
	for seed := range 4 {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			r, o := newRandomTable(t, seed), steptest.ConvertOptions()
			rows := tabletest.Rows(t, r.Load())
			r.Catalog.AfterCommit = func() { require.Equal(t, rows, tabletest.Rows(t, r.Load())) }

			o = steptest.Tuned(o, func(o *compact.Options) { o.Plan.BatchFiles = 4 })
			rep, err := r.Apply(o)
			require.NoError(t, err)
			require.Equal(t, []int{0, 2}, []int{rep.Rewritten.FilesIn, rep.DeletesConverted})

			rep, err = r.Apply(o)
			require.NoError(t, err)
			require.Equal(t, outcome.NothingToDo, rep.Status)
		})
	}
}

func TestConvert_RollbackBetweenBatches(t *testing.T) {
	f, o := steptest.New(t, steptest.Options{}), steptest.ConvertOptions()
	f.CreateWithFiles(4)
	f.DeleteKeys(1, 10)
	rows, start := tabletest.Rows(t, f.Load()), f.Load().CurrentSnapshot().SnapshotID
	f.Catalog.BeforeLoad = func() {
		if f.Catalog.Commits == 1 && !f.Claim.IsHeld() {
			f.Catalog.BeforeLoad = nil
			rollBackTo(f, start)
		}
	}

	o = steptest.Tuned(o, func(o *compact.Options) { o.Plan.BatchFiles = 2 })
	_, err := f.Apply(o)
	require.NoError(t, err)
	require.Nil(t, f.Catalog.BeforeLoad)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestConvert_KeepsDeletesOfUncoveredFiles(t *testing.T) {
	f, o := steptest.New(t, steptest.Options{}), steptest.ConvertOptions()
	data := tabletest.Files(t, f.CreateWithFiles(3))
	f.DeleteKeys(2, 5)

	o = steptest.Tuned(o, func(o *compact.Options) { o.Plan.Where = "id < 3" })
	rep, err := f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)

	require.NoError(t, os.Truncate(strings.TrimPrefix(data[0], "file://"), 10))
	rep, err = f.Apply(steptest.ConvertOptions())
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Contains(t, fmt.Sprint(rep.Skipped), data[0])
	require.Zero(t, rep.DeletesConverted)
	require.Equal(t, 1, rep.EqualityFiles)
}

// The branch's deletes were committed as delete snapshots, and those of main as an overwrite.
func TestConvert_OnBranch(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		f := steptest.New(t, steptest.Options{})
		f.CreateWithEqualityDeletes(version)
		f.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
		f.DeleteKeys(20, 2)
		f.EditMetadata(func(meta map[string]any) {
			snapshots := meta["snapshots"].([]any)
			snapshots[len(snapshots)-1].(map[string]any)["summary"].(map[string]any)["operation"] = "overwrite"
		})
		var want []any
		f.AfterRoundLoads(func() {
			f.AppendToBranch(table.MainBranch, 100)
			want = f.BranchInvariants()
		})

		rep, err := f.From(f.LoadAudit()).Apply(steptest.ConvertOptions())
		require.NoError(t, err)
		require.Equal(t, []int{1, 0}, []int{rep.DeletesConverted, rep.EqualityFiles})
		require.Equal(t, want, f.BranchInvariants())
		require.Equal(t, table.OpDelete, f.Load().SnapshotByID(*rep.Rounds[0].SnapshotID).Summary.Operation)
	}
}

// No data file that the step has surveyed needs the delete, so it looks covered.
func TestConvert_KeepsDeletesOfPrunedFiles(t *testing.T) {
	f, o := steptest.New(t, steptest.Options{}), steptest.BatchOptions(5)
	createTwoPartitions(f)
	f.Catalog.BeforeCommit = func() {
		f.Catalog.BeforeCommit = nil
		tabletest.CommitEqualityDelete(t, f.Load(), tabletest.WriteFile(t, f.Load(), `[{"id":8,"s":"b"}]`))
	}

	o = steptest.Tuned(o, func(o *compact.Options) { o.Plan.Where, o.Plan.ConvertDeletes = "s = 'a'", true })
	rep, err := f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, 3, rep.Before.PrunedFiles)
	require.Len(t, tabletest.Rows(t, f.Load()), 11)
}

func TestConvert_DroppedKeyColumn(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	f.DeleteKeys(1, 1)
	tx := f.Load().NewTransaction()
	require.NoError(t, tx.UpdateSchema(true, false).DeleteColumn([]string{"id"}).Commit())
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)
	before := tabletest.Rows(t, f.Load())

	rep, err := f.Apply(steptest.ConvertOptions())
	require.NoError(t, err)
	require.Equal(t, 1, rep.DeletesConverted)
	require.Equal(t, before, tabletest.Rows(t, f.Load()))
}

// Only the conversion reveals the delete ratio of a file. No run rewrites more than its dry run lists.
func TestConvert_Converges(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithEqualityDeletes("3")
	f.DeleteKeys(20, 5)

	for _, want := range []struct{ converted, rewritten, commits int }{{2, 0, 1}, {0, 1, 1}, {0, 0, 0}} {
		rep, err := f.Apply(maintenance.CompactOptions{MinFileSize: 1})
		require.NoError(t, err)
		require.Equal(t, []int{want.converted, want.rewritten}, []int{rep.DeletesConverted, rep.Rewritten.FilesIn})
		require.Len(t, rep.Rounds, want.commits)
	}
}

func TestConvert_CanBeDisabled(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithEqualityDeletes("2")

	rep, err := f.Apply(maintenance.CompactOptions{RewriteDeletes: new(false), MinFileSize: 1})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Regexp(t, "1 equality delete file .* --rewrite-deletes", rep.Notes)
}

// A Spark stream that started after the last upsert fails at an overwrite, but a running rewrite overlooks a replace.
func TestConvert_OnlyOldDeletesAreReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		written, published time.Duration // ago
		want               table.Operation
	}{
		"recent":             {3 * 24 * time.Hour, 3 * 24 * time.Hour, table.OpDelete},
		"old":                {4 * 24 * time.Hour, 4 * 24 * time.Hour, table.OpReplace},
		"recently published": {4 * 24 * time.Hour, time.Hour, table.OpDelete},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateWithEqualityDeletes("2")
			f.EditMetadata(func(meta map[string]any) {
				for list, age := range map[string]time.Duration{"snapshots": c.written, "snapshot-log": c.published} {
					for _, s := range meta[list].([]any) {
						s.(map[string]any)["timestamp-ms"] = time.Now().Add(-age).UnixMilli()
					}
				}
			})
			rows := tabletest.Rows(t, tabletest.Append(t, f.Load(), tabletest.SequentialRows(100, 1)))

			rep, err := f.Apply(maintenance.CompactOptions{MinFileSize: 1})
			require.NoError(t, err)
			require.Equal(t, []int{0, 1}, []int{rep.Rewritten.FilesIn, rep.DeletesConverted})
			require.Equal(t, c.want, f.Load().CurrentSnapshot().Summary.Operation)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}
