package expire_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/gc/streams"
	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/writer"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

const (
	checkpointKey = "flink.max-committed-checkpoint-id"
	offsetsKey    = "kafka.connect.offsets.control-iceberg.connect-orders"
)

// streamTable is a table with the default retention, on which every step is scheduled.
type streamTable struct {
	*steptest.Fixture

	rows int // the number of rows written so far, and the ID of the next one
}

func newStreamTable(t *testing.T, properties ...string) *streamTable {
	f := steptest.New(t, steptest.Options{})
	delete(f.Settings, "defaults.expire.older_than")
	f.Settings["defaults.expire.enabled"] = "true"
	f.Settings["defaults.orphans.enabled"] = "true"
	f.CreateTable(f.Ident, steptest.WithProps(properties...))
	return &streamTable{Fixture: f}
}

// newFile writes a data file with one new row, without committing it.
func (s *streamTable) newFile() iceberg.DataFile {
	s.rows++
	return tabletest.WriteFile(s.T, s.Load(), tabletest.SequentialRows(s.rows-1, 1))
}

// commit appends a file to a branch without checking that it exists, as the sinks do.
func (s *streamTable) commit(branch string, file iceberg.DataFile, summary iceberg.Properties) int64 {
	tx := s.Load().NewTransactionOnBranch(branch)
	require.NoError(s.T, tx.NewRowDelta(summary).AddRows(file).Commit(s.T.Context()))
	tbl, err := tx.Commit(s.T.Context())
	require.NoError(s.T, err)
	return tbl.SnapshotByName(branch).SnapshotID
}

// write appends one row to main.
func (s *streamTable) write(summary iceberg.Properties) int64 {
	return s.commit(table.MainBranch, s.newFile(), summary)
}

// passDays makes the table's snapshots and files older.
func (s *streamTable) passDays(days int) {
	age := time.Duration(days) * 24 * time.Hour
	shift := func(object map[string]any, field string) {
		ms, err := object[field].(json.Number).Int64()
		require.NoError(s.T, err)
		object[field] = ms - age.Milliseconds()
	}
	s.EditMetadata(func(meta map[string]any) {
		shift(meta, "last-updated-ms")
		for _, list := range []string{"snapshots", "snapshot-log", "metadata-log"} {
			entries, _ := meta[list].([]any)
			for _, entry := range entries {
				shift(entry.(map[string]any), "timestamp-ms")
			}
		}
	})
	for _, path := range s.AllFiles() {
		info, err := os.Stat(path)
		require.NoError(s.T, err)
		s.SetAge(path, time.Since(info.ModTime())+age)
	}
}

// run does a scheduled run, and returns the result of its expiration.
func (s *streamTable) run() result.Step {
	s.T.Helper()
	steps, err := s.Run(maintenance.CompactOptions{})
	require.NoError(s.T, err)
	return steps[result.StepExpire]
}

// requireSettled checks that runs commit nothing, however much time passes.
func (s *streamTable) requireSettled() {
	s.T.Helper()
	before := s.Catalog.Commits
	for range 2 {
		s.passDays(40)
		s.run()
	}
	require.Equal(s.T, before, s.Catalog.Commits)
}

// search returns the value of key in the newest snapshot of a branch that also has the entries of identity, or "". That
// is how Iceberg's sinks for Flink, Kafka Connect and Spark find their last commit.
func (s *streamTable) search(branch, key string, identity iceberg.Properties) string {
	tbl := s.Load()
	for snapshot := range history.Ancestry(tbl.Metadata(), tbl.SnapshotByName(branch)) {
		summary := snapshot.Summary.Properties
		isMatch := summary[key] != ""
		for name, value := range identity {
			isMatch = isMatch && summary[name] == value
		}
		if isMatch {
			return summary[key]
		}
	}
	return ""
}

func (s *streamTable) checkpointOf(branch, job string) string {
	return s.search(branch, checkpointKey, iceberg.Properties{"flink.job-id": job, "flink.operator-id": "sink"})
}

// requireEachRowOnce checks that main has exactly the rows that were written.
func (s *streamTable) requireEachRowOnce() {
	s.T.Helper()
	rows := tabletest.Rows(s.T, s.Load())
	require.Len(s.T, rows, s.rows)
	for i := 1; i < len(rows); i++ {
		require.NotEqual(s.T, rows[i-1], rows[i])
	}
}

func (s *streamTable) carriers() (n int) {
	for _, snapshot := range s.Load().Metadata().Snapshots() {
		if bookmark.IsCarrier(&snapshot) {
			n++
		}
	}
	return n
}

func flinkJob(job string, checkpoint int64) iceberg.Properties {
	return tabletest.FlinkSummary(job, "sink", checkpoint)
}

// newDormantTable returns a table to which the Flink job "a" committed 35 days ago, followed by another writer.
func newDormantTable(t *testing.T) (_ *streamTable, lastCommit int64) {
	s := newStreamTable(t)
	lastCommit = s.write(flinkJob("a", 7))
	s.write(nil)
	s.passDays(35)
	return s, lastCommit
}

// A restored job commits the files of its last checkpoint again, unless it finds that checkpoint in the history.
func TestCarriers_FlinkIsRestored(t *testing.T) {
	for name, c := range map[string]struct {
		days         int
		otherWriter  func(day int) iceberg.Properties
		wantsCarrier bool
	}{
		"another writer":            {35, func(int) iceberg.Properties { return nil }, true},
		"a job with its operator":   {8, func(day int) iceberg.Properties { return flinkJob("b", int64(2+day)) }, true},
		"nobody else writes":        {35, nil, false},
		"within the stream's limit": {8, func(int) iceberg.Properties { return nil }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStreamTable(t)
			var last iceberg.DataFile
			var lastCommit int64
			for checkpoint := range int64(6) {
				last = s.newFile()
				lastCommit = s.commit(table.MainBranch, last, flinkJob("a", checkpoint+1))
			}
			for day := 0; day < c.days; day += 7 {
				if c.otherWriter != nil {
					s.write(c.otherWriter(day))
				}
				s.run()
				s.passDays(min(7, c.days-day))
			}
			s.run()

			if s.checkpointOf(table.MainBranch, "a") != "6" {
				s.commit(table.MainBranch, last, flinkJob("a", 6))
			}
			s.requireEachRowOnce()
			require.Equal(t, c.wantsCarrier, s.carriers() > 0)
			require.Equal(t, c.wantsCarrier, s.Load().SnapshotByID(lastCommit) == nil)
		})
	}
}

// A carrier is no commit of the connector, so it does not show that the connector has sent its pending files.
func TestCarriers_KafkaConnectCommitsPendingFile(t *testing.T) {
	t.Parallel()
	s := newStreamTable(t)
	const name = "data/00001-1798167000000-9c12d441-03fe-4693-9a96-a0705ddf69c1-0000%d.parquet"
	s.write(tabletest.ConnectSummary("orders"))
	pending := s.WriteOrphan(s.Load().Location(), fmt.Sprintf(name, 1), 0)

	for range 3 {
		s.write(nil)
		s.passDays(35)
		abandoned := s.WriteOrphan(s.Load().Location(), fmt.Sprintf(name, 2), 200*24*time.Hour)
		require.Len(t, s.run().Expire.Carried, 1)

		require.FileExists(t, pending)
		require.NoFileExists(t, abandoned, "the connector's last commit came long after this file")
		require.Equal(t, `{"0":7}`, s.search(table.MainBranch, offsetsKey, nil))
	}
}

func TestCarriers_HoldOnlyBookmarks(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"1", "2", "3"} {
		s := newStreamTable(t, table.PropertyFormatVersion, version, "compactor.bookmark-keys", "watermark")
		query := iceberg.Properties{"spark.sql.streaming.queryId": "q", "spark.sql.streaming.epochId": "4", "spark.app.id": "app"}
		for _, summary := range []iceberg.Properties{flinkJob("a", 7), query, tabletest.ConnectSummary("orders"), {"watermark": "9", "ticket": "DATA-1"}, nil} {
			s.write(summary)
		}
		s.passDays(35)
		files := tabletest.Files(t, s.Load())

		rep, err := s.Apply(maintenance.ExpireOptions{})
		require.NoError(t, err)
		require.Len(t, rep.Expire.Snapshots, 4)
		require.Len(t, rep.Expire.Carried, 4)
		require.Equal(t, history.Head(s.Load()), rep.SnapshotAfter)

		carrier := s.Load().CurrentSnapshot().Summary
		require.Equal(t, table.OpReplace, carrier.Operation)
		bookmarks := iceberg.Properties{}
		for key, value := range carrier.Properties {
			if writer.RoleOf(key) != writer.Label {
				bookmarks[key] = value
			}
		}
		require.Equal(t, iceberg.Properties{
			"flink.job-id": "a", "flink.operator-id": "sink", checkpointKey: "7", offsetsKey: `{"0":7}`,
			"spark.sql.streaming.queryId": "q", "spark.sql.streaming.epochId": "4", "watermark": "9",
		}, bookmarks)
		require.ElementsMatch(t, files, tabletest.Files(t, s.Load()))
		s.requireEachRowOnce()
	}
}

// A job is redeployed for every commit, and the table finally falls idle.
func TestCarriers_StayBounded(t *testing.T) {
	t.Parallel()
	s := newStreamTable(t)
	const jobs = streams.MaxCarriedJobs + 4
	for job := range jobs {
		s.write(flinkJob(strconv.Itoa(job), 5))
		s.passDays(6)
		s.run()
		require.LessOrEqual(t, len(s.Load().Metadata().Snapshots()), 2*streams.MaxCarriedJobs+3)
	}
	s.passDays(35)
	s.run()
	s.requireSettled()

	for job := range jobs {
		isRecent := job >= jobs-streams.MaxCarriedJobs
		require.Equal(t, isRecent, s.checkpointOf(table.MainBranch, strconv.Itoa(job)) == "5", "job %d", job)
	}
	s.requireEachRowOnce()
}

func TestCarriers_IdleTableSettles(t *testing.T) {
	t.Parallel()
	s := newStreamTable(t)
	s.write(flinkJob("a", 6))
	lastCommit := s.write(flinkJob("a", 7))
	s.RewriteAll()
	s.passDays(35)

	rep := s.run()
	require.Equal(t, []result.RetainedStream{
		{Engine: result.StreamFlink, Writer: "a", Operator: "sink", Branch: table.MainBranch, SnapshotID: lastCommit, Snapshots: 1},
	}, rep.Expire.Streams)
	require.Contains(t, rep.Reason, "(--stream-max-age) to 0s")
	s.requireSettled()

	// The next write lets the snapshot expire. The carrier then stays in its place.
	s.write(nil)
	require.Len(t, s.run().Expire.Carried, 1)
	require.Nil(t, s.Load().SnapshotByID(lastCommit))
	s.RewriteAll()
	s.passDays(6)
	s.run()
	s.requireSettled()
	require.Equal(t, "7", s.checkpointOf(table.MainBranch, "a"))

	_, err := s.Apply(maintenance.ExpireOptions{StreamMaxAge: maintenance.Zero})
	require.NoError(t, err)
	require.Len(t, s.Load().Metadata().Snapshots(), 1)
}

func TestCarriers_DryRunPrintsTheRealPlan(t *testing.T) {
	t.Parallel()
	for _, o := range []maintenance.ExpireOptions{{}, {OlderThan: maintenance.Zero}, {RetainLast: 2}} {
		s := newStreamTable(t)
		for _, summary := range []iceberg.Properties{flinkJob("a", 7), flinkJob("b", 8), nil, nil} {
			s.write(summary)
		}
		s.passDays(35)
		before, files := s.Load(), s.Files()

		planned, err := s.Apply(steptest.DryRun(o, true))
		require.NoError(t, err)
		s.RequireUnchanged(before, files)
		require.Contains(t, planned.Notes, "would add an empty snapshot to branch main, so that Flink writer a can resume")

		done, err := s.Apply(o)
		require.NoError(t, err)
		require.Len(t, done.Expire.Carried, 2)
		require.Equal(t, planned.Expire.Carried, done.Expire.Carried)
		require.Equal(t, planned.Expire.Snapshots, done.Expire.Snapshots)
		require.Equal(t, planned.Expire.Retained+2, done.Expire.Retained)
		require.Equal(t, planned.Expire.Files.Planned, done.Expire.Files.Deleted)

		again, err := s.Apply(o)
		require.NoError(t, err)
		require.Equal(t, outcome.NothingToDo, again.Status)
	}
}

// A copy of the old checkpoint on top of the new one would make the job commit the new one twice.
func TestCarriers_JobResumesConcurrently(t *testing.T) {
	t.Parallel()
	s, lastCommit := newDormantTable(t)
	s.AfterRoundLoads(func() { s.write(flinkJob("a", 8)) })

	rep, err := s.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.Equal(t, "8", s.checkpointOf(table.MainBranch, "a"))
	require.Empty(t, rep.Expire.Carried)
	require.Nil(t, s.Load().SnapshotByID(lastCommit))
}

// A bookmark can become endangered after the carriers were planned.
func TestCarriers_LateBookmarkRetainsItsSnapshot(t *testing.T) {
	t.Parallel()
	s := newStreamTable(t)
	s.write(nil)
	lastCommit := s.write(flinkJob("a", 7))
	s.RewriteAll()
	s.passDays(35)
	s.AfterRoundLoads(func() { s.write(nil) })

	rep, err := s.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	require.Len(t, rep.Expire.Snapshots, 1)
	require.NotNil(t, s.Load().SnapshotByID(lastCommit))
}

func TestCarriers_FailedCommitLosesNothing(t *testing.T) {
	t.Parallel()
	for committed := range 2 {
		s, lastCommit := newDormantTable(t)
		s.Catalog.BeforeCommit = func() {
			if s.Catalog.Commits == committed+1 {
				s.Catalog.NextCommitErr = &catalog.CommitError{Status: http.StatusForbidden, Outcome: catalog.Rejected, Err: fs.ErrPermission}
			}
		}

		rep, err := s.Apply(maintenance.ExpireOptions{})
		require.Error(t, err)
		require.Empty(t, rep.Expire.Snapshots)
		require.NotNil(t, s.Load().SnapshotByID(lastCommit))

		s.run()
		require.Nil(t, s.Load().SnapshotByID(lastCommit))
		require.Equal(t, 1, s.carriers())
	}
}

func TestCarriers_LostResponse(t *testing.T) {
	t.Parallel()
	s, lastCommit := newDormantTable(t)
	s.Catalog.ReplaceCommitErr = func(error) error { return errors.New("connection reset") }

	s.run()
	require.Nil(t, s.Load().SnapshotByID(lastCommit))
	require.Equal(t, 1, s.carriers())
	s.requireEachRowOnce()
}

func TestCarriers_WaitForPublish(t *testing.T) {
	t.Parallel()
	for _, isStaged := range []bool{false, true} {
		s, lastCommit := newDormantTable(t)
		s.Settings["defaults.compact.enabled"] = "false" // It does not wait for a plain append.
		head := history.Head(s.Load())
		s.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
		audited := s.commit(steptest.AuditBranch, s.newFile(), iceberg.Properties{"wap.id": "job"})
		if isStaged {
			s.CommitUpdates(table.NewRemoveSnapshotRefUpdate(steptest.AuditBranch))
		}

		s.run()
		require.Equal(t, head, history.Head(s.Load()))
		require.Zero(t, s.carriers())
		require.NotNil(t, s.Load().SnapshotByID(lastCommit))

		s.CommitUpdates(table.NewSetSnapshotRefUpdate(table.MainBranch, audited, table.BranchRef, 0, 0, 0))
		s.run()
		require.Nil(t, s.Load().SnapshotByID(lastCommit))
		require.Equal(t, "7", s.checkpointOf(table.MainBranch, "a"))
	}
}

// A carrier on main would keep the maintained branch from being published.
func TestCarriers_GoToTheMaintainedBranch(t *testing.T) {
	t.Parallel()
	s, lastCommit := newDormantTable(t)
	s.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"compactor.branch": steptest.AuditBranch}))
	s.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)
	s.commit(steptest.AuditBranch, s.newFile(), nil)
	s.PointRef(table.MainBranch, table.BranchRef, steptest.AuditBranch)
	s.commit(steptest.AuditBranch, s.newFile(), nil)
	head := history.Head(s.Load())

	// Main retains the job's snapshot until the carrier is published.
	rep := s.run()
	require.Equal(t, head, history.Head(s.Load()))
	require.Equal(t, head, rep.SnapshotAfter)
	require.Equal(t, []result.CarriedBookmark{{Engine: result.StreamFlink, Writer: "a", Operator: "sink", Branch: steptest.AuditBranch}}, rep.Expire.Carried)
	require.NotNil(t, s.Load().SnapshotByID(lastCommit))

	s.PointRef(table.MainBranch, table.BranchRef, steptest.AuditBranch)
	s.commit(steptest.AuditBranch, s.newFile(), nil)
	require.Empty(t, s.run().Expire.Carried)
	require.Nil(t, s.Load().SnapshotByID(lastCommit))
	require.Equal(t, "7", s.checkpointOf(table.MainBranch, "a"))
}

func TestCarriers_PrecedeExpirationByID(t *testing.T) {
	t.Parallel()
	s, lastCommit := newDormantTable(t)

	_, err := s.Apply(maintenance.ExpireOptions{SnapshotIDs: []int64{lastCommit}})
	require.NoError(t, err)
	require.Nil(t, s.Load().SnapshotByID(lastCommit))
	require.Equal(t, "7", s.checkpointOf(table.MainBranch, "a"))
}

// The snapshots of a repair must go, even if only compactor has committed since the bookmark.
func TestCarriers_LetRepairProceed(t *testing.T) {
	t.Parallel()
	s := newStreamTable(t)
	s.Settings["defaults.bookmark_keys"] = "watermark"
	s.write(iceberg.Properties{"watermark": "9"})
	s.write(flinkJob("a", 7))
	s.passDays(35)
	rows := tabletest.Rows(t, s.Load())
	s.RewriteAll()
	s.Victim().Remove(tabletest.Files(t, s.Load())[0])

	s.RequireRepaired(maintenance.RepairOptions{ExpireBroken: true}, rows)
	require.Equal(t, "7", s.checkpointOf(table.MainBranch, "a"))
	require.Equal(t, "9", s.search(table.MainBranch, "watermark", nil))
}

// The carried checkpoint still tells a pending manifest from a leftover.
func TestCarriers_KeepFlinkCheckpointsApart(t *testing.T) {
	t.Parallel()
	job, operator := strings.Repeat("a", 32), strings.Repeat("b", 32)
	s := newStreamTable(t)
	s.write(tabletest.FlinkSummary(job, operator, 7))
	s.write(nil)
	s.passDays(35)
	s.run()

	manifest := func(checkpoint int) string {
		path := s.WriteOrphan(s.Load().Location(), fmt.Sprintf("metadata/%s-%s-00000-0-%d-00001.avro", job, operator, checkpoint), 0)
		require.NoError(t, os.Truncate(path, 0))
		return path
	}
	committed, pending := manifest(7), manifest(8)
	s.passDays(35)
	s.run()
	require.NoFileExists(t, committed)
	require.FileExists(t, pending)
}

func TestCarriers_TakePublishedBranchAlong(t *testing.T) {
	t.Parallel()
	s, _ := newDormantTable(t)
	s.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"write.wap.enabled": "true"}))
	s.PointRef(steptest.AuditBranch, table.BranchRef, table.MainBranch)

	for _, isDryRun := range []bool{true, false} {
		rep, err := s.Apply(steptest.DryRun(maintenance.ExpireOptions{}, isDryRun))
		require.NoError(t, err)
		require.Equal(t, []string{steptest.AuditBranch}, rep.MovedBranches)
	}
	require.Equal(t, s.Load().CurrentSnapshot(), s.Load().SnapshotByName(steptest.AuditBranch))
	require.Equal(t, "7", s.checkpointOf(steptest.AuditBranch, "a"))
}
