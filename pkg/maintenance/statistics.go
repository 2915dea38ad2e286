package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize/english"
	"github.com/google/uuid"

	"compactor/internal/catalog"
	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/statistics"
)

// StatisticsOptions configures Statistics.
type StatisticsOptions struct {
	Columns string // comma-separated top-level columns; empty means all columns of primitive type
	// NoPartitions disables partition statistics.
	NoPartitions bool
	Memory       int64  // memory budget for reading, in bytes; 0 means 1 GiB
	DryRun       bool   // only plan, without acquiring the claim, reading data files or writing
	TempDir      string // directory for columns that need conversion; empty means the system default
	// Progress, if not nil, receives the number of data files read so far. It must not block.
	Progress func(done, total int)
}

// Statistics computes the number of distinct values per column and the file and record counts per
// partition, and attaches them to the current snapshot. If no rows were removed since an ancestor's
// statistics were computed, it reuses them and reads only newer data files. After a compaction that kept
// all rows, it reads none.
//
// Data files are immutable, so they are read without the claim. Statistics then acquires the claim,
// writes a Puffin file and a partition statistics file, and makes one commit that adds no snapshot. If
// another writer has changed the rows, the statistics are attached to the snapshot that was read. A crash
// before the commit leaves only orphan files.
//
// If the catalog rejects partition statistics, a second round commits the column statistics alone.
// Finally, the table is reloaded to verify that they were stored. A catalog that ignores the replacement
// of existing statistics requires two more rounds.
//
// The error wraps ErrSkipped for an unknown column or an unsupported data file. It may also wrap
// ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous or ErrStopped. The report is valid even with an
// error. Calling Statistics again is safe, and does nothing after a success.
func (m *Maintainer) Statistics(ctx context.Context, tbl *table.Table, o StatisticsOptions) (result.Step, error) {
	o.Memory = cmp.Or(o.Memory, 1<<30)
	tbl = branchview.Main(tbl)
	s := &statisticsStep{step: m.newStep(result.StepStatistics, tbl), opts: o}
	s.rep.Statistics = &result.Statistics{Columns: []result.StatisticsColumn{}}
	return s.end(ctx, s.run(ctx, tbl))
}

type statisticsStep struct {
	step

	opts                StatisticsOptions
	fields              []iceberg.NestedField
	snapshotID          int64 // the snapshot that was read
	file                statistics.File
	columnsCurrent      bool                      // the snapshot already has statistics for all columns
	partitionFile       *statistics.PartitionFile // nil if there are no partition statistics to write
	partitionSkipReason string
	plannedActions      []string // what a dry run would do
	replacedPath        string   // path of the statistics file that the commit replaces, if any
}

func (s *statisticsStep) run(ctx context.Context, tbl *table.Table) (err error) {
	snap := tbl.CurrentSnapshot()
	if snap == nil {
		return s.setStatus(outcome.NothingToDo, "the table has no snapshot")
	}
	if s.fields, err = statistics.Columns(tbl.Schema(), s.opts.Columns); err != nil {
		s.rep.Reason = err.Error()
		return fmt.Errorf("%w: %w", err, outcome.ErrSkipped)
	}

	s.snapshotID, s.file.SnapshotID = snap.SnapshotID, snap.SnapshotID
	s.includeExistingColumns(tbl)
	previous := s.findReusable(tbl.Metadata(), snap)
	s.columnsCurrent = len(s.fields) == 0 || previous != nil && previous.SnapshotID == s.snapshotID
	missing := s.needsPartitionStatistics(tbl.Metadata())
	switch {
	case len(s.fields) == 0 && !missing:
		return s.setStatus(outcome.NothingToDo, "no column has a type that supports distinct value counts")
	case s.columnsCurrent && !missing:
		return s.setStatus(outcome.NothingToDo, fmt.Sprintf("snapshot %d already has statistics for %s", s.snapshotID, english.Plural(len(s.fields), "column", "")))
	}
	if err := s.checkWritable(ctx, tbl); err != nil {
		return err
	}

	if s.columnsCurrent && previous != nil {
		s.file.StatisticsFile = previous.StatisticsFile
	} else if !s.columnsCurrent {
		err = s.computeColumnStatistics(ctx, tbl, previous)
	}
	if missing && err == nil {
		err = s.computePartitionStatistics(ctx, tbl)
	}
	if err != nil {
		return err
	}

	if s.opts.DryRun {
		s.reportColumns()
		return s.setStatus(outcome.Planned, "would "+strings.Join(s.plannedActions, " and "))
	}
	return s.commitAll(ctx)
}

func (s *statisticsStep) needsPartitionStatistics(meta table.Metadata) bool {
	for file := range meta.PartitionStatistics() {
		if file.SnapshotID == s.snapshotID {
			return false
		}
	}
	return !s.opts.NoPartitions && statistics.IsPartitioned(meta)
}

func (s *statisticsStep) computePartitionStatistics(ctx context.Context, tbl *table.Table) (err error) {
	if s.opts.DryRun {
		s.plannedActions = append(s.plannedActions, "count the files of each partition")
		return nil
	}
	if s.partitionFile, err = statistics.NewPartitionFile(ctx, tbl); err != nil {
		return fmt.Errorf("count partitions of %s: %w", tableName(tbl), err)
	}
	return nil
}

// commitAll commits column and partition statistics together. If the catalog does not support partition
// statistics, it commits the column statistics alone.
func (s *statisticsStep) commitAll(ctx context.Context) error {
	err := s.runRound(ctx, 1, s.write)
	if s.partitionFile != nil && isUnsupportedUpdate(err) {
		err = s.skipPartitionStatistics("catalog", err)
		if !s.columnsCurrent {
			err = s.runRound(ctx, 2, s.write)
		}
	}

	if err == nil && s.rep.Status == "" {
		err = s.verifyStored(ctx)
	}
	if err != nil || s.rep.Status != "" {
		return err
	}

	done := fmt.Sprintf("statistics cover %s of snapshot %d", english.Plural(len(s.fields), "column", ""), s.file.SnapshotID)
	if s.partitionFile != nil {
		done += fmt.Sprintf(" and %s of snapshot %d", english.Plural(s.partitionFile.Partitions, "partition", ""), s.snapshotID)
	}
	if s.partitionSkipReason != "" {
		done += "; " + s.partitionSkipReason
	}
	return s.setStatus(outcome.Done, done)
}

// skipPartitionStatistics drops the partition statistics. If they were the only work, it sets StatusNothingToDo.
func (s *statisticsStep) skipPartitionStatistics(component string, err error) error {
	s.partitionFile, s.partitionSkipReason = nil, fmt.Sprintf("the %s does not accept partition statistics: %v", component, err)
	if s.columnsCurrent {
		return s.setStatus(outcome.NothingToDo, s.partitionSkipReason)
	}
	return nil
}

// isUnsupportedUpdate reports whether err is how catalogs reject an update type that they do not
// support. Such a commit was definitely not applied.
func isUnsupportedUpdate(err error) bool {
	response, ok := errors.AsType[*catalog.CommitError](err)
	return ok && response.Outcome == catalog.Rejected &&
		slices.Contains([]int{http.StatusBadRequest, http.StatusNotAcceptable, http.StatusUnprocessableEntity}, response.Status)
}

// includeExistingColumns adds the columns for which the snapshot already has statistics, because the new file
// replaces the existing one.
func (s *statisticsStep) includeExistingColumns(tbl *table.Table) {
	chosen := map[int]bool{}
	for _, f := range s.fields {
		chosen[f.ID] = true
	}
	for file := range tbl.Metadata().Statistics() {
		for _, f := range tbl.Schema().Fields() {
			if _, counted := statistics.Distinct(file, f.ID); counted && file.SnapshotID == s.snapshotID {
				chosen[f.ID] = true
			}
		}
	}
	s.fields = slices.DeleteFunc(slices.Clone(tbl.Schema().Fields()), func(f iceberg.NestedField) bool { return !chosen[f.ID] })
}

// computeColumnStatistics builds the Puffin file from previous statistics, if any, and the data files that they do not
// cover. In a dry run, it only records the plan.
func (s *statisticsStep) computeColumnStatistics(ctx context.Context, tbl *table.Table, previous *reusableStatistics) error {
	sketches, err := s.loadSketches(ctx, tbl, previous)
	if err != nil {
		return err
	}
	if sketches != nil && !previous.rowsAdded {
		s.file.StatisticsFile = previous.StatisticsFile
		s.plannedActions = append(s.plannedActions, fmt.Sprintf("reuse the statistics of snapshot %d, which has the same rows", previous.SnapshotID))
		return nil
	}
	files, err := manifest.LiveDataFiles(ctx, tbl, tbl.CurrentSnapshot())
	if err == nil && sketches != nil {
		files, err = filesAddedSince(ctx, tbl, previous.SnapshotID, files)
	}
	if err != nil {
		return err
	}
	if err := checkFileLimitations(files); err != nil {
		return err
	}
	if s.opts.DryRun {
		s.plannedActions = append(s.plannedActions, fmt.Sprintf("read %s of %s", english.Plural(len(s.fields), "column", ""), english.Plural(len(files), "data file", "")))
		return nil
	}

	columns, counts, err := statistics.Read(ctx, tbl, files, s.fields, statistics.Options{InitialSketches: sketches, Memory: s.opts.Memory, TempDir: s.opts.TempDir, Progress: s.opts.Progress})
	if err != nil {
		if errors.Is(err, datafile.ErrUnsupported) {
			err = outcome.WithClass(outcome.ErrSkipped, nil, err)
		}
		return fmt.Errorf("count distinct values of %s: %w", tableName(tbl), err)
	}
	s.rep.Statistics.Files, s.rep.Statistics.ChunksDecoded = counts.Files, counts.ChunksDecoded
	s.file, err = statistics.NewFile(*tbl.CurrentSnapshot(), columns, statistics.CreatedByPrefix+" "+s.Version)
	return err
}

func (s *statisticsStep) reportColumns() {
	rep := s.rep.Statistics
	rep.Path, rep.Columns = s.file.StatisticsPath, make([]result.StatisticsColumn, len(s.fields))
	for i, f := range s.fields {
		rep.Columns[i].Name = f.Name
		if n, counted := statistics.Distinct(s.file.StatisticsFile, f.ID); counted {
			rep.Columns[i].Distinct = &n
		}
	}
	if s.partitionFile != nil {
		rep.Partitions, rep.PartitionPath = s.partitionFile.Partitions, s.partitionFile.StatisticsPath
	}
}

// write is the step's prepareFunc. It stores the statistics files under the claim.
func (s *statisticsStep) write(ctx context.Context, tbl *table.Table, _ *result.Round) (*preparedCommit, error) {
	if tbl.Metadata().SnapshotByID(s.snapshotID) == nil {
		return nil, s.setStatus(outcome.Deferred, fmt.Sprintf("snapshot %d expired while its statistics were computed", s.snapshotID))
	}

	locations, err := tbl.LocationProvider()
	if err != nil {
		return nil, fmt.Errorf("find metadata location: %w", err)
	}
	storage, err := s.files.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}
	var path string
	store := func(file string, content []byte) error {
		path = locations.NewMetadataLocation(file)
		if err := storage.WriteFile(path, content); err != nil {
			return fmt.Errorf("write statistics: %w", err)
		}
		return nil
	}

	if s.partitionFile != nil {
		err := store(fmt.Sprintf("partition-stats-%d-%s.parquet", s.snapshotID, uuid.New()), s.partitionFile.Content)
		s.partitionFile.StatisticsPath = path
		switch {
		case errors.Is(err, fs.ErrPermission): // Some buckets restrict file names.
			err = s.skipPartitionStatistics("object store", err)
			if s.columnsCurrent {
				return nil, err
			}
		case err != nil:
			return nil, err
		}
	}
	if !s.columnsCurrent {
		if err := store(fmt.Sprintf("%d-%s.stats", s.snapshotID, uuid.New()), s.file.Content); err != nil {
			return nil, err
		}
		s.file.StatisticsPath = path
	}

	return &preparedCommit{
		change:   statisticsChange{path},
		stage:    s.stage,
		rebaser:  statisticsRebaser{s.snapshotID},
		onCommit: func(commitResult) { s.reportColumns() },
	}, nil
}

// statisticsRebaser is the rebaser for statistics, which remain valid as long as their snapshot exists.
type statisticsRebaser struct{ snapshotID int64 }

func (statisticsRebaser) verify(context.Context, *table.Table) error { return nil }

func (r statisticsRebaser) rebase(_ context.Context, tbl *table.Table) error {
	if tbl.Metadata().SnapshotByID(r.snapshotID) == nil {
		return fmt.Errorf("snapshot %d has expired: %w", r.snapshotID, outcome.ErrConflict)
	}
	return nil
}

func (statisticsRebaser) unusedFiles(superseded []string) []string { return superseded }

// stage attaches the column statistics to the current snapshot if it has the same rows as the snapshot
// that was read. Otherwise they stay with the snapshot that was read. Partition statistics always do,
// because they count files, which every commit changes.
func (s *statisticsStep) stage(_ context.Context, tbl *table.Table) (table.TableCommit, error) {
	meta := tbl.Metadata()
	s.file.SnapshotID = s.snapshotID
	for snap, rowsAdded := range rowPreservingAncestry(meta, meta.CurrentSnapshot()) {
		if !rowsAdded && snap.SnapshotID == s.snapshotID {
			s.file.SnapshotID = meta.CurrentSnapshot().SnapshotID
		}
	}

	var updates []table.Update
	if !s.columnsCurrent {
		s.replacedPath = storedStatisticsPath(tbl, s.file.SnapshotID)
		updates = append(updates, table.NewSetStatisticsUpdate(s.file.StatisticsFile))
	}
	if s.partitionFile != nil {
		updates = append(updates, table.NewSetPartitionStatisticsUpdate(s.partitionFile.PartitionStatisticsFile))
	}
	return table.TableCommit{
		Identifier:   tbl.Identifier(),
		Requirements: []table.Requirement{table.AssertTableUUID(meta.TableUUID()), table.AssertRefSnapshotID(table.MainBranch, currentHead(tbl))},
		Updates:      updates,
	}, nil
}

// statisticsChange is a change that attaches new statistics files. path is one of those files.
type statisticsChange struct{ path string }

func (statisticsChange) allows(action, _ string) bool {
	return action == table.UpdateSetStatistics || action == table.UpdateSetPartitionStatistics
}

// precheck does nothing, because statistics depend only on their snapshot.
func (statisticsChange) precheck(context.Context, *Maintainer, *table.Table) error { return nil }
func (statisticsChange) keptFilesNote() string                                     { return "the statistics file is kept" }

func (c statisticsChange) isApplied(_ context.Context, _ *Maintainer, _ commitRequest, current *table.Table) (bool, int64, error) {
	for file := range current.Metadata().Statistics() {
		if file.StatisticsPath == c.path {
			return true, 0, nil
		}
	}
	for file := range current.Metadata().PartitionStatistics() {
		if file.StatisticsPath == c.path {
			return true, 0, nil
		}
	}
	return false, 0, nil
}
