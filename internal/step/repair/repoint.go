package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// Repoint points a table's catalog entry at another metadata file, which gives up the commits that this file lacks.
// target is the table as catalog.LoadVersion has loaded it from that file. The current metadata file may be missing or
// corrupt. No file is written or deleted. Repoint ignores all of o.Drops except IgnoreVersions.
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

// repoint runs package check on target, points the catalog entry at its metadata file, and returns the report. It
// changes nothing in a dry run, if the entry already points to that file, or if the report has an Obstacle, which says
// why repointing would be unsafe.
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

	// The target's own problems are reported, but do not stop the repair. A version with problems is better than none,
	// and the other fixes need a table that loads.
	report = (&planner{findings: checked.Findings}).Unchanged("").Repair
	if from == target.MetadataLocation() {
		return report, nil
	}

	// lost is nil if the table loads, which a REST catalog may do without the file. If the file is lost but has a copy,
	// restoring the copy gives up no commits.
	var lost *check.Report
	current, loadErr := committer.LoadBeforeRepoint(ctx)
	if loadErr != nil && !errors.Is(loadErr, catalog.ErrTableReplaced) {
		if lost, err = check.LostMetadata(ctx, cat, target.Identifier(), from, checkOptions); err != nil {
			return report, err
		}
	}
	if loadErr != nil && lost == nil {
		return report, fmt.Errorf("compare %s with the current version: %w", target.MetadataLocation(), loadErr)
	}
	if lost != nil {
		if p := (&planner{opts: o.Drops, findings: lost.Findings, search: lost.Copies}); p.checkGivingUp() != "" {
			return p.Unchanged(p.checkGivingUp()).Repair, nil
		}
	}
	if err := cat.CheckRepoint(ctx, target.Identifier(), from); err != nil {
		return report, err
	}

	// Confirm that the target belongs to this table, and report what is given up.
	report.RepointedFrom, report.RepointedTo = from, target.MetadataLocation()
	var watch *overwriteWatch
	if lost == nil {
		watch, err = watchOverwrite(ctx, cat, from, target)
		err = cmp.Or(err, compareVersions(current, target, &report))
	} else {
		err = describeLoss(target, lost.Findings[0], &report)
	}
	if err != nil {
		return report, err
	}

	// The check has taken the file that the table leaves for a commit that may have failed or been lost.
	isLeft := func(f check.Finding) bool { return f.FollowsCurrentFile() && path.Base(f.File) == path.Base(from) }
	if lost == nil && slices.ContainsFunc(checked.Findings, isLeft) {
		report.Remaining = (&planner{findings: slices.DeleteFunc(checked.Findings, isLeft)}).Unchanged("").Remaining
		report.NextCommand = ownership.DiscardCommand(committer.Config().Commands, committer.Name(), from)
	}
	if caveat := catalog.RepointCaveat(cat); caveat != "" {
		report.Notes = append(report.Notes, caveat)
	}

	// A target with a successor in storage is normally rejected, because the next commit would fork the history. But a
	// successor of the newest usable version is a failed commit, which can be discarded once the table loads.
	err = committer.CheckRepointable(ctx, target)
	isNewest := lost != nil && slices.Contains(lost.Findings[0].Candidates, target.MetadataLocation())
	if isNewest && outcome.LimitationOf(err) == outcome.LimitationUnregisteredCommit {
		err = nil
	}

	// The advice of that check assumes that the entry points to target, and would discard the table's current version.
	goesBack := lost == nil && target.Metadata().LastUpdatedMillis() <= current.Metadata().LastUpdatedMillis()
	if goesBack && errors.Is(err, ownership.ErrUnknownCommits) {
		return report, olderError(target, "the later files would look like commits through another catalog")
	}
	if err != nil || o.DryRun {
		return report, err
	}

	if err := committer.Repoint(ctx, cat, from, target); err != nil {
		return report, err
	}
	watch.report(ctx, committer, &report)
	return report, nil
}

// olderError rejects a target that precedes the table's current version. reason completes the sentence.
func olderError(target *table.Table, reason string) error {
	return fmt.Errorf("%s is older than the table's current metadata file, and %s; to give up commits, use --rollback-to; "+
		"to undo an expiration, follow the report of restore: %w", target.MetadataLocation(), reason, outcome.ErrSkipped)
}

// describeLoss adds notes to report on the commits that are given up by pointing the catalog entry at target. It is for
// a table whose current metadata file is missing or corrupt; lost is the finding about that file. The table's UUID
// cannot be read from that file, so describeLoss returns ErrSkipped unless target's metadata file is in the same
// directory.
func describeLoss(target *table.Table, lost check.Finding, report *result.Repair) error {
	from, to := lost.File, target.MetadataLocation()
	if !check.InSameDirectory(from, to) {
		return fmt.Errorf("%s must differ from %s only in the file name, including the scheme, or it may belong to another table: %w", to, from, outcome.ErrSkipped)
	}

	report.Notes = append(report.Notes, fmt.Sprintf("gives up every commit after %s (version %d) up to version %d; their snapshots are unknown, because %s is %s",
		check.UpdatedAt(target.Metadata()), metadatafile.Version(to), metadatafile.Version(from), from, lost.Kind))
	if len(lost.Candidates) > 0 && !slices.Contains(lost.Candidates, to) {
		report.Notes = append(report.Notes, "the commit of this version may have failed; the newest usable version is "+strings.Join(lost.Candidates, " or "))
	}
	return nil
}

// compareVersions lists in report.GivenUp the snapshots that the table's current version has and target lacks. It returns
// ErrSkipped if another writer has changed the table since target. Storage shows that too, but only if it can be listed
// and has the later files.
func compareVersions(current, target *table.Table, report *result.Repair) error {
	for _, snapshot := range current.Metadata().Snapshots() {
		if target.SnapshotByID(snapshot.SnapshotID) == nil {
			report.GivenUp = append(report.GivenUp, result.NewCommit(&snapshot))
		}
	}

	later, laterErr := metadatafile.OutlineOf(current)
	earlier, earlierErr := metadatafile.OutlineOf(target)
	if err := cmp.Or(laterErr, earlierErr); err != nil {
		return err
	}
	predatesLog := len(later.Log) > 0 && earlier.UpdatedMs < later.Log[0].TimestampMs
	if (later.Follows(earlier.Path) || predatesLog) && later.HasForeignChange(earlier) {
		return olderError(target, "a writer has changed the table since")
	}
	return nil
}
