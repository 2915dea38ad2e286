package maintenance

import (
	"context"
	"errors"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/result"
)

// verifyStored reloads the table to check that the catalog stored the committed statistics. It
// leaves the step's status empty if there is nothing unusual to report.
//
// The commit response is not enough. For a snapshot that already has statistics, Lakekeeper 0.13.3
// responds with the new file but keeps the old file in its database.
func (s *statisticsStep) verifyStored(ctx context.Context) error {
	tbl, err := s.reload(ctx)
	if err == nil && s.hasReplacedFile(tbl) {
		if err := s.removeThenSet(ctx); err != nil {
			return fmt.Errorf("replace the statistics of snapshot %d (run statistics again to finish): %w", s.file.SnapshotID, err)
		}
		tbl, err = s.reload(ctx)
	}
	if err != nil {
		return s.setStatus(outcome.Done, "statistics were committed but not verified: "+outcome.OneLine(err))
	}

	id := s.file.SnapshotID
	switch stored := storedStatisticsPath(tbl, id); {
	case tbl.SnapshotByID(id) == nil:
		return s.setStatus(outcome.Deferred, fmt.Sprintf("snapshot %d expired while its statistics were committed", id))
	case s.columnsCurrent, stored == s.file.StatisticsPath:
		return s.verifyPartitionStatisticsStored(tbl)
	case stored == "", stored == s.replacedPath:
		s.rep.Statistics.Path = ""
		return fmt.Errorf("the catalog accepted the statistics of snapshot %d but did not store them; "+
			"upgrade the catalog, or set statistics.enabled to false: %w", id, outcome.ErrSkipped)
	default:
		return s.setStatus(outcome.Deferred, fmt.Sprintf("another writer set the statistics of snapshot %d concurrently", id))
	}
}

// verifyPartitionStatisticsStored treats partition statistics that the catalog dropped as if it had rejected them.
func (s *statisticsStep) verifyPartitionStatisticsStored(tbl *table.Table) error {
	dropped := s.partitionFile != nil && tbl.SnapshotByID(s.snapshotID) != nil && s.needsPartitionStatistics(tbl.Metadata())
	if !dropped {
		return nil
	}
	s.rep.Statistics.Partitions, s.rep.Statistics.PartitionPath = 0, ""
	return s.skipPartitionStatistics("catalog", errors.New("the commit succeeded, but they were not stored"))
}

// hasReplacedFile reports whether the snapshot still has the file that the commit should have replaced.
func (s *statisticsStep) hasReplacedFile(tbl *table.Table) bool {
	return s.replacedPath != "" && storedStatisticsPath(tbl, s.file.SnapshotID) == s.replacedPath
}

// removeThenSet replaces the snapshot's statistics in two commits. It is only a fallback, because the
// snapshot has no statistics in between. Each round leaves the table alone if it finds statistics
// from another writer.
func (s *statisticsStep) removeThenSet(ctx context.Context) error {
	id := s.file.SnapshotID

	err := s.runRound(ctx, len(s.rep.Rounds)+1, func(_ context.Context, tbl *table.Table, _ *result.Round) (*preparedCommit, error) {
		if !s.hasReplacedFile(tbl) {
			return nil, nil
		}
		return s.singleUpdate(statisticsRemoval{snapshotID: id, path: s.replacedPath}, table.NewRemoveStatisticsUpdate(id)), nil
	})
	if err != nil {
		return err
	}

	return s.runRound(ctx, len(s.rep.Rounds)+1, func(_ context.Context, tbl *table.Table, _ *result.Round) (*preparedCommit, error) {
		if tbl.SnapshotByID(id) == nil || storedStatisticsPath(tbl, id) != "" {
			return nil, nil
		}
		return s.singleUpdate(statisticsChange{s.file.StatisticsPath}, table.NewSetStatisticsUpdate(s.file.StatisticsFile)), nil
	})
}

// singleUpdate returns work that writes no file and commits one metadata update.
func (s *statisticsStep) singleUpdate(c change, update table.Update) *preparedCommit {
	return &preparedCommit{
		change:    c,
		writtenAt: s.started.UTC(), // The Puffin file was written in an earlier round.
		stage: func(_ context.Context, tbl *table.Table) (table.TableCommit, error) {
			return table.TableCommit{
				Identifier: tbl.Identifier(),
				Requirements: []table.Requirement{
					table.AssertTableUUID(tbl.Metadata().TableUUID()), table.AssertRefSnapshotID(table.MainBranch, currentHead(tbl)),
				},
				Updates: []table.Update{update},
			}, nil
		},
		onCommit: func(commitResult) {},
	}
}

// storedStatisticsPath returns the path of a snapshot's statistics file, or "" if it has none.
func storedStatisticsPath(tbl *table.Table, snapshotID int64) string {
	for file := range tbl.Metadata().Statistics() {
		if file.SnapshotID == snapshotID {
			return file.StatisticsPath
		}
	}
	return ""
}

// statisticsRemoval is the change that detaches a statistics file from a snapshot.
type statisticsRemoval struct {
	snapshotID int64
	path       string
}

func (statisticsRemoval) allows(action, _ string) bool {
	return action == table.UpdateRemoveStatistics
}

func (statisticsRemoval) precheck(context.Context, *Maintainer, *table.Table) error { return nil }

func (statisticsRemoval) keptFilesNote() string { return "the statistics files are kept" }

func (c statisticsRemoval) isApplied(_ context.Context, _ *Maintainer, _ commitRequest, current *table.Table) (bool, int64, error) {
	return storedStatisticsPath(current, c.snapshotID) != c.path, 0, nil
}
