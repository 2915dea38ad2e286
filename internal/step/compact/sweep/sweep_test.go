package sweep_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/step/compact"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestMain(m *testing.M) { steptest.Main(m) }

const (
	day      = 24 * time.Hour
	period   = 7 * day
	fileRows = 200 // A few deletes stay below every threshold.
	policy   = "defaults.compact.apply_deletes_every"
)

// sweptTable is a table in a synctest bubble that has the policy, and whose files are never too small.
type sweptTable struct {
	*steptest.Fixture

	compaction maintenance.Step
}

// withTable calls test with a table of the given format version and number of files.
func withTable(t *testing.T, version, files int, test func(*testing.T, *sweptTable)) {
	synctest.Test(t, func(t *testing.T) {
		f := steptest.New(t, steptest.Options{})
		f.Settings["defaults.compact.min_file_size"] = "1"
		f.Settings["defaults.expire.older_than"] = "1d"
		f.Settings[policy] = "7d"
		tabletest.AppendFilesInOneCommit(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, strconv.Itoa(version))), files, fileRows)

		compaction := steptest.Tuned(maintenance.CompactOptions{}, func(o *snapshot.ColdOptions) { o.CheapEntries = 0 })
		test(t, &sweptTable{f, steptest.OneGroupPerFile(compaction)})
	})
}

// wait lets time pass. The bubble's clock is decades behind the real one, so new files first get its current time.
func (s *sweptTable) wait(d time.Duration) {
	require.NoError(s.T, filepath.WalkDir(filepath.Join(s.Dir, "warehouse"), func(path string, entry fs.DirEntry, err error) error {
		require.NoError(s.T, err)
		if info, err := entry.Info(); err != nil || !info.ModTime().After(time.Now()) {
			return err
		}
		return os.Chtimes(path, time.Time{}, time.Now())
	}))
	<-time.After(d)
}

// run does a scheduled run, which must not change the table's rows, and returns the result of the compaction.
func (s *sweptTable) run() result.Step {
	s.T.Helper()
	rows := tabletest.Rows(s.T, s.Load())
	steps, err := s.Run(s.compaction)
	require.NoError(s.T, err)
	require.Equal(s.T, rows, tabletest.Rows(s.T, s.Load()))
	return steps[result.StepCompact]
}

// check returns the alarms of the daily check.
func (s *sweptTable) check() []maintenance.Overdue {
	s.T.Helper()
	rep, err := s.Maintainer().Check(s.T.Context(), maintenance.Tables{Names: []table.Identifier{s.Ident}}, maintenance.CheckOptions{})
	if len(rep.Tables) == 1 && len(rep.Tables[0].Overdue) > 0 {
		require.ErrorIs(s.T, err, outcome.ErrOverdue)
		return rep.Tables[0].Overdue
	}
	require.NoError(s.T, err)
	return nil
}

func (s *sweptTable) requireAlarm(cause string) {
	s.T.Helper()
	alarms := s.check()
	require.Len(s.T, alarms, 1)
	require.Equal(s.T, "compact.apply_deletes_every", alarms[0].Policy)
	require.Contains(s.T, alarms[0].Cause, cause)
}

// deleteKeyWithBounds commits an equality delete of one ID, whose bounds rule out the other files.
func (s *sweptTable) deleteKeyWithBounds(id int) {
	df := tabletest.WriteFile(s.T, s.Load(), tabletest.SequentialRows(id, 1))
	b, err := iceberg.NewDataFileBuilder(s.Load().Spec(), iceberg.EntryContentEqDeletes, df.FilePath(), iceberg.ParquetFile, nil, nil, nil, df.Count(), df.FileSizeBytes())
	require.NoError(s.T, err)
	b.NullValueCounts(df.NullValueCounts()).LowerBoundValues(df.LowerBoundValues()).UpperBoundValues(df.UpperBoundValues())
	s.CommitUnchecked(nil, b.EqualityFieldIDs([]int{1}).Build())
}

func (s *sweptTable) deleteFiles() []string { return tabletest.DeleteFilePaths(s.T, s.Load()) }

func (s *sweptTable) recordPath() string {
	return strings.TrimPrefix(s.Load().Location(), "file://") + "/_compactor/sweeps.json"
}

func TestSweep_AppliesAllDeletesOncePerPeriod(t *testing.T) {
	for _, version := range []int{2, 3} {
		for _, converts := range []string{"true", "false"} {
			for _, batchFiles := range []int{0, 3} {
				t.Run(fmt.Sprintf("version %d, conversion %s, batch %d", version, converts, batchFiles), func(t *testing.T) {
					withTable(t, version, 4, func(t *testing.T, s *sweptTable) {
						s.Settings["defaults.compact.rewrite_deletes"] = converts
						s.compaction = steptest.Tuned(s.compaction, func(o *compact.Options) { o.Plan.BatchFiles = batchFiles })
						s.DeleteByPosition(0)
						s.DeleteKeys(fileRows, 1)
						first := s.run()
						require.Empty(t, s.deleteFiles())
						require.WithinDuration(t, time.Now().Add(period), first.SweepDue, time.Minute)

						s.DeleteByPosition(1)
						s.wait(period - time.Hour)
						require.Zero(t, s.run().Rewritten.FilesIn)
						s.wait(time.Hour)
						require.Positive(t, s.run().Rewritten.FilesIn)
						require.Empty(t, s.deleteFiles())
						require.Empty(t, s.check())
					})
				})
			}
		}
	}
}

func TestSweep_RewritesOnlyFilesThatKeysMayMatch(t *testing.T) {
	withTable(t, 2, 3, func(t *testing.T, s *sweptTable) {
		s.deleteKeyWithBounds(fileRows)
		require.Equal(t, 1, s.run().Rewritten.FilesIn)
		require.Empty(t, s.deleteFiles())
	})
}

func TestSweep_LeavesTableWithoutDeletes(t *testing.T) {
	withTable(t, 2, 3, func(t *testing.T, s *sweptTable) {
		before := s.Load().MetadataLocation()
		for range 3 {
			require.Equal(t, outcome.NothingToDo, s.run().Status)
			s.wait(3 * period)
			require.Empty(t, s.check())
		}
		require.Equal(t, before, s.Load().MetadataLocation())
	})
}

// A commit can add a data file together with its position deletes, as Flink's upserts do.
func TestSweep_CoversItsOwnSnapshot(t *testing.T) {
	withTable(t, 2, 1, func(t *testing.T, s *sweptTable) {
		s.DeleteByPosition(0)
		files := steptest.CurrentFiles(t, s.Load())
		s.CommitUnchecked(files)
		s.CommitUnchecked(nil, files...)
		require.Len(t, tabletest.Rows(t, s.Load()), fileRows-1)

		require.Equal(t, 1, s.run().Rewritten.FilesIn)
	})
}

func TestSweep_IsPartOfRealRunsOnly(t *testing.T) {
	withTable(t, 3, 2, func(t *testing.T, s *sweptTable) {
		s.DeleteByPosition(0)
		rep, err := s.Apply(s.compaction)
		require.NoError(t, err)
		require.Equal(t, outcome.NothingToDo, rep.Status)

		steps, err := s.Run(steptest.DryRun(s.compaction, true))
		require.NoError(t, err)
		require.Equal(t, 1, steps[result.StepCompact].Plan.Total.Files)
		require.NoFileExists(t, s.recordPath())
	})
}

func TestSweep_IsNotDelayedByTheHint(t *testing.T) {
	withTable(t, 3, 2, func(t *testing.T, s *sweptTable) {
		s.run()
		s.DeleteByPosition(0)
		s.wait(period - time.Hour)
		s.run()
		s.run() // The expiration has changed the table.
		require.NotZero(t, s.run().UnchangedSince)

		s.wait(time.Hour)
		require.Equal(t, 1, s.run().Rewritten.FilesIn)
	})
}

func TestSweep_ReadsColdManifests(t *testing.T) {
	withTable(t, 3, 2, func(t *testing.T, s *sweptTable) {
		s.run()
		s.DeleteByPosition(0)
		s.wait(period - time.Hour)
		s.run()
		tabletest.Append(t, s.Load(), tabletest.SequentialRows(1000, 1))
		require.Positive(t, s.run().ManifestsSkipped)

		s.wait(time.Hour)
		tabletest.Append(t, s.Load(), tabletest.SequentialRows(1001, 1))
		require.Equal(t, 1, s.run().Rewritten.FilesIn)
	})
}

func TestSweep_RewritesActivePartitions(t *testing.T) {
	withTable(t, 3, 3, func(t *testing.T, s *sweptTable) {
		s.Settings["defaults.compact.min_partition_idle"] = "12h"
		s.Settings["defaults.compact.min_file_size"] = "1MiB"
		s.compaction = maintenance.CompactOptions{}
		s.DeleteByPosition(0)
		require.Equal(t, 1, s.run().Rewritten.FilesIn, "the small files without deletes wait")
		require.Empty(t, s.deleteFiles())
	})
}

// Each run rewrites one file, and all of the sweep's files get another delete before the next. In format version 3, that
// replaces their deletion vectors with newer ones.
func TestSweep_ContinuesAndEndsWhileDeletesArrive(t *testing.T) {
	for _, version := range []int{2, 3} {
		withTable(t, version, 3, func(t *testing.T, s *sweptTable) {
			s.Settings["defaults.compact.max_files_to_rewrite"] = "1"
			original := tabletest.Files(t, s.Load())
			var rewritten []int
			for i := range int64(4) {
				for file := range int64(3) {
					s.DeleteByPosition(file*fileRows + i)
				}
				rep := s.run()
				rewritten = append(rewritten, rep.Rewritten.FilesIn)
				require.Equal(t, i >= 2, rep.SweepDue.After(time.Now()), "whether the sweep has finished in run %d", i)
				s.wait(time.Hour)
			}
			require.Equal(t, []int{1, 1, 1, 0}, rewritten)
			require.False(t, slices.ContainsFunc(tabletest.Files(t, s.Load()), func(path string) bool { return slices.Contains(original, path) }))
		})
	}
}

func TestSweep_ContinuesAfterTheLastRound(t *testing.T) {
	withTable(t, 3, 2, func(t *testing.T, s *sweptTable) {
		s.DeleteByPosition(0)
		s.DeleteByPosition(fileRows)
		s.Commit.MaxRounds = 1
		s.Commit.MaxHold = time.Nanosecond
		require.Equal(t, 1, s.run().FilesLeft)
		require.Equal(t, 1, s.run().Rewritten.FilesIn)
		require.Empty(t, s.deleteFiles())
	})
}

func TestSweep_WorksWithoutWritableRecord(t *testing.T) {
	faults := storetest.New(func(c storetest.Call) storetest.Fault {
		if strings.HasSuffix(c.Path, "/sweeps.json") {
			return storetest.Fault{Err: fs.ErrPermission}
		}
		return storetest.Fault{}
	})
	f := steptest.New(t, steptest.Options{Wrap: faults.Wrap})
	f.Settings[policy] = "7d"
	tabletest.AppendFiles(t, f.CreateTable(f.Ident), 1, fileRows)

	s := &sweptTable{f, maintenance.CompactOptions{}}
	for id := range int64(2) {
		s.DeleteByPosition(id)
		require.Contains(t, strings.Join(s.run().Notes, "\n"), "cannot be stored")
		require.Empty(t, s.deleteFiles())
	}
}

func TestSweep_DoesNotWaitForDeletesDuringItsLastRun(t *testing.T) {
	withTable(t, 2, 2, func(t *testing.T, s *sweptTable) {
		s.DeleteByPosition(0)
		s.AfterRoundLoads(func() { s.DeleteByPosition(fileRows) })
		steps, err := s.Run(s.compaction)
		require.NoError(t, err)
		require.Len(t, s.deleteFiles(), 1)
		require.True(t, steps[result.StepCompact].SweepDue.After(time.Now()))
	})
}

func TestSweep_RepeatsAfterRollback(t *testing.T) {
	withTable(t, 2, 2, func(t *testing.T, s *sweptTable) {
		s.DeleteByPosition(0)
		s.PointRef("before", table.TagRef, table.MainBranch)
		s.run()
		s.PointRef(table.MainBranch, table.BranchRef, "before")
		require.NotEmpty(t, s.deleteFiles())

		s.wait(period)
		s.run()
		require.Empty(t, s.deleteFiles())
	})
}

func TestSweep_BeginsWithoutUsableRecord(t *testing.T) {
	entry := func(uuid, branch string, startedAt time.Time, sequence int) string {
		return fmt.Sprintf(`[{"table-uuid":%q,"branch":%q,"latest":{"started-at-ms":%d,"sequence-number":%d}}]`, uuid, branch, startedAt.UnixMilli(), sequence)
	}
	for name, record := range map[string]func(uuid string) string{
		"usable":          func(uuid string) string { return entry(uuid, "main", time.Now(), 1) },
		"corrupt":         func(string) string { return "[{" },
		"other table":     func(string) string { return entry("other", "main", time.Now(), 1) },
		"other branch":    func(uuid string) string { return entry(uuid, "audit", time.Now(), 1) },
		"future time":     func(uuid string) string { return entry(uuid, "main", time.Now().Add(day), 1) },
		"future sequence": func(uuid string) string { return entry(uuid, "main", time.Now(), 100) },
	} {
		t.Run(name, func(t *testing.T) {
			withTable(t, 2, 1, func(t *testing.T, s *sweptTable) {
				s.DeleteByPosition(0)
				require.NoError(t, os.MkdirAll(filepath.Dir(s.recordPath()), 0o700))
				require.NoError(t, os.WriteFile(s.recordPath(), []byte(record(s.Load().Metadata().TableUUID().String())), 0o600))
				s.run()
				require.Equal(t, name == "usable", len(s.deleteFiles()) > 0)
			})
		})
	}
}

func TestOverdue_FilesOutsideWhere(t *testing.T) {
	withTable(t, 2, 2, func(t *testing.T, s *sweptTable) {
		s.Settings["defaults.compact.where"] = fmt.Sprint("id >= ", fileRows)
		s.DeleteByPosition(0)
		s.DeleteByPosition(fileRows)
		require.Equal(t, 1, s.run().Rewritten.FilesIn)
		s.DeleteByPosition(fileRows + 1)
		s.wait(period - time.Hour)
		require.Empty(t, s.run().Overdue)
		require.Empty(t, s.check())

		s.wait(time.Hour)
		rep := s.run()
		require.Equal(t, 1, rep.Rewritten.FilesIn, "the unfinished sweep does not stop the next one")
		require.Len(t, rep.Overdue, 1)
		require.Equal(t, 1, rep.Overdue[0].Files)
		s.requireAlarm("compact.where")

		delete(s.Settings, "defaults.compact.where")
		require.Empty(t, s.run().Overdue)
		require.Empty(t, s.check())
		require.Empty(t, s.deleteFiles())
	})
}

func TestOverdue_UnsupportedFormat(t *testing.T) {
	withTable(t, 2, 1, func(t *testing.T, s *sweptTable) {
		s.DeleteByPosition(0)
		s.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.format.default": "avro"}))
		require.Empty(t, s.run().Overdue)
		s.wait(period)
		require.Len(t, s.run().Overdue, 1)
		s.requireAlarm("avro")
	})
}

func TestOverdue_AvroFile(t *testing.T) {
	withTable(t, 2, 1, func(t *testing.T, s *sweptTable) {
		df := tabletest.WriteFile(t, s.Load(), tabletest.SequentialRows(1000, 1))
		avro, err := iceberg.NewDataFileBuilder(s.Load().Spec(), iceberg.EntryContentData, df.FilePath(), iceberg.AvroFile, nil, nil, nil, df.Count(), df.FileSizeBytes())
		require.NoError(t, err)
		s.CommitUnchecked(nil, avro.Build())
		s.DeleteKeys(1000, 1)

		for _, alarms := range []int{0, 1} {
			steps, err := s.Run(s.compaction)
			require.NoError(t, err)
			require.Len(t, steps[result.StepCompact].Overdue, alarms)
			s.wait(period)
		}
		s.requireAlarm("AVRO data files cannot be read")
	})
}

// The keys match no row, so no data file is rewritten for them. They are deleted values all the same.
func TestOverdue_EqualityDeleteStays(t *testing.T) {
	withTable(t, 2, 1, func(t *testing.T, s *sweptTable) {
		s.deleteKeyWithBounds(10 * fileRows)
		s.wait(2*period + time.Hour)
		s.requireAlarm("no run has begun")

		require.Zero(t, s.run().Rewritten.FilesIn)
		require.Empty(t, s.deleteFiles())
		require.Empty(t, s.check())
	})
}

func TestOverdue_RunsHaveStopped(t *testing.T) {
	withTable(t, 2, 1, func(t *testing.T, s *sweptTable) {
		s.run()
		s.DeleteByPosition(0)
		s.wait(2*period - time.Hour)
		require.Empty(t, s.check())
		s.wait(time.Hour)
		s.requireAlarm("no run has begun")

		s.run()
		require.Empty(t, s.check())
	})
}

func TestOverdue_RunsNeverHappen(t *testing.T) {
	withTable(t, 2, 1, func(t *testing.T, s *sweptTable) {
		s.DeleteByPosition(0)
		s.wait(2*period - time.Hour)
		require.Empty(t, s.check())

		// Only the file's modification time shows its age once another tool has expired its snapshot.
		tabletest.Append(t, s.Load(), tabletest.SequentialRows(1000, 1))
		_, err := s.Apply(maintenance.ExpireOptions{})
		require.NoError(t, err)
		s.wait(2 * time.Hour)
		s.requireAlarm("no run has begun")
	})
}

func TestOverdue_NewPolicyIsQuiet(t *testing.T) {
	withTable(t, 2, 2, func(t *testing.T, s *sweptTable) {
		delete(s.Settings, policy)
		s.DeleteByPosition(0)
		s.DeleteByPosition(fileRows)
		s.wait(10 * period)
		require.Zero(t, s.run().Rewritten.FilesIn)
		require.NoFileExists(t, s.recordPath())

		s.Settings[policy] = "7d"
		s.Settings["defaults.compact.max_files_to_rewrite"] = "1"
		require.Empty(t, s.check())
		require.Empty(t, s.run().Overdue)
		require.Empty(t, s.check())

		// The runs stop before they have finished.
		s.wait(period)
		s.requireAlarm("no run has finished")
		s.run()
		require.Empty(t, s.check())
	})
}
