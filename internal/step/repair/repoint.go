package repair

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/tableio"
)

// Repoint points the catalog entry of a table at target, which comes from catalog.LoadVersion. The
// current metadata file may be missing or corrupt. No file is written or deleted. o.Drops does not apply.
func Repoint(ctx context.Context, cfg commit.Config, cat commit.Repointer, target *table.Table, o Options) (result.Step, error) {
	s := commit.Begin(cfg, result.StepRepair, target)
	report, err := repoint(ctx, s, cat, target, o)
	if err != nil {
		return s.End(ctx, err)
	}

	err = conclude(s, report, o)
	rep, _ := s.End(ctx, nil)
	return rep, err
}

func repoint(ctx context.Context, s *commit.Session, cat commit.Repointer, target *table.Table, o Options) (report result.Repair, _ error) {
	from, err := cat.MetadataLocation(ctx, target.Identifier())
	if err != nil {
		return report, err
	}
	checkOptions := o.checkOptions(func(context.Context) (*table.Table, error) { return target, nil })
	checkOptions.FindIntact, checkOptions.CanRepoint = true, true
	checked, err := check.Table(ctx, target, checkOptions)
	if err != nil {
		return report, fmt.Errorf("check %s: %w", target.MetadataLocation(), err)
	}

	// A version with problems is better than none, and the other fixes need a table that loads.
	report = (&planner{findings: checked.Findings}).Unchanged("").Repair
	if from == target.MetadataLocation() {
		return report, nil
	}
	report.RepointedFrom, report.RepointedTo = from, target.MetadataLocation()
	if err := compareVersions(ctx, s, target, &report); err != nil {
		return report, err
	}

	if err := s.CheckRepointable(ctx, target); err != nil || o.DryRun {
		return report, err
	}
	return report, s.Repoint(ctx, cat, from, target)
}

// compareVersions confirms that target is a version of the same table, and reports the commits that it lacks.
func compareVersions(ctx context.Context, s *commit.Session, target *table.Table, report *result.Repair) error {
	files, err := tableio.Open(ctx, target)
	if err != nil {
		return err
	}
	switch lost, err := check.MetadataIsLost(files, report.RepointedFrom); {
	case err != nil:
		return err
	case lost != nil && !check.InSameDirectory(report.RepointedFrom, report.RepointedTo):
		return fmt.Errorf("%s is not in the directory of %s, so it may belong to another table: %w", report.RepointedTo, report.RepointedFrom, outcome.ErrSkipped)
	case lost != nil:
		report.Notes = append(report.Notes, fmt.Sprintf("gives up every commit after %s (version %d) up to version %d; their snapshots are unknown, because %s is %s",
			check.UpdatedAt(target.Metadata()), metadatafile.Version(report.RepointedTo), metadatafile.Version(report.RepointedFrom), report.RepointedFrom, lost.Kind))
		return nil
	}

	current, err := s.ReloadMain(ctx) // It rejects a table with another UUID.
	if err != nil {
		return fmt.Errorf("compare %s with the current version: %w", report.RepointedTo, err)
	}
	for _, snapshot := range current.Metadata().Snapshots() {
		if target.SnapshotByID(snapshot.SnapshotID) == nil {
			report.GivenUp = append(report.GivenUp, result.NewCommit(&snapshot))
		}
	}
	return nil
}
