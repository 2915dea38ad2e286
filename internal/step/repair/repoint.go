package repair

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// Repoint points the catalog entry of a table at target, which comes from catalog.LoadVersion. The
// current metadata file may be missing or corrupt. No file is written or deleted. Of o.Drops, only
// IgnoreVersions applies.
func Repoint(ctx context.Context, cfg commit.Config, cat commit.Repointer, target *table.Table, o Options) (result.Step, error) {
	committer := commit.Begin(cfg, result.StepRepair, target)
	report, err := repoint(ctx, committer, cat, target, o)
	if err != nil {
		return committer.End(ctx, err)
	}

	err = conclude(committer, report, o)
	rep, _ := committer.End(ctx, nil)
	return rep, err
}

func repoint(ctx context.Context, committer *commit.Committer, cat commit.Repointer, target *table.Table, o Options) (report result.Repair, _ error) {
	from, err := cat.MetadataLocation(ctx, target.Identifier())
	if err != nil {
		return report, err
	}
	checkOptions := o.checkOptions(func(context.Context) (*table.Table, error) { return target, nil })
	checkOptions.FindIntact = true
	checked, err := check.Table(ctx, target, checkOptions)
	if err != nil {
		return report, fmt.Errorf("check %s: %w", target.MetadataLocation(), err)
	}

	// A version with problems is better than none, and the other fixes need a table that loads.
	report = (&planner{findings: checked.Findings}).Unchanged("").Repair
	if from == target.MetadataLocation() {
		return report, nil
	}

	lost, err := check.LostMetadata(ctx, cat, target.Identifier(), from, checkOptions)
	if err != nil {
		return report, err
	}
	if lost != nil {
		if p := (&planner{opts: o.Drops, findings: lost.Findings, search: lost.Copies}); p.checkGivingUp() != "" {
			return p.Unchanged(p.checkGivingUp()).Repair, nil
		}
	}
	if err := cat.CheckRepoint(ctx, target.Identifier(), from); err != nil {
		return report, err
	}

	report.RepointedFrom, report.RepointedTo = from, target.MetadataLocation()
	if lost == nil {
		err = compareVersions(ctx, committer, target, &report)
	} else {
		err = describeLoss(committer, target, lost.Findings[0], &report)
	}
	if err != nil {
		return report, err
	}

	// A successor of the newest usable version is a failed commit, which can be discarded once the table loads.
	err = committer.CheckRepointable(ctx, target)
	isNewest := lost != nil && slices.Contains(lost.Findings[0].Candidates, target.MetadataLocation())
	if isNewest && outcome.LimitationOf(err) == outcome.LimitationUnregisteredCommit {
		err = nil
	}
	if err != nil || o.DryRun {
		return report, err
	}
	return report, committer.Repoint(ctx, cat, from, target)
}

// describeLoss confirms that target is next to the lost metadata file, and reports what is given up.
func describeLoss(committer *commit.Committer, target *table.Table, lost check.Finding, report *result.Repair) error {
	from, to := lost.File, target.MetadataLocation()
	if !check.InSameDirectory(from, to) {
		return fmt.Errorf("%s must differ from %s only in the file name, including the scheme, or it may belong to another table: %w", to, from, outcome.ErrSkipped)
	}

	report.Notes = append(report.Notes, fmt.Sprintf("gives up every commit after %s (version %d) up to version %d; their snapshots are unknown, because %s is %s",
		check.UpdatedAt(target.Metadata()), metadatafile.Version(to), metadatafile.Version(from), from, lost.Kind))
	if len(lost.Candidates) > 0 && !slices.Contains(lost.Candidates, to) {
		report.Notes = append(report.Notes, "the commit of this version may have failed; the newest usable version is "+strings.Join(lost.Candidates, " or "))
	}
	if !committer.Config().Catalog.IsMetastore() {
		report.Notes = append(report.Notes, "the table is dropped without purging and registered again, so grants on it may have to be renewed")
	}
	return nil
}

// compareVersions confirms that target is a version of the same table, and reports the commits that it lacks.
func compareVersions(ctx context.Context, committer *commit.Committer, target *table.Table, report *result.Repair) error {
	current, err := committer.LoadBeforeRepoint(ctx) // It rejects a table with another UUID.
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
