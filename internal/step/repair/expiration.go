package repair

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/step/expire"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
)

// expiration is the optional second commit of a repair. After the first commit has fixed or rolled back the branch, it
// expires the old snapshots that are still broken, such as those with a missing manifest. It deletes no files.
//
// The expiration is validated before the first commit is made. That matters if the first commit undoes a compaction by
// adding its input files to the table again. The compaction's snapshot still records those files as removed, so another
// engine could delete them when it expires that snapshot.
type expiration struct {
	committer *commit.Committer
	opts      Options

	// isRequested means that the operator has asked for the expiration, or that an earlier repair has left it
	// unfinished.
	isRequested bool
	// surveyed is the result of checking all snapshots for missing and unreadable files. It determines which snapshots
	// are expired.
	surveyed check.Report
}

func newExpiration(committer *commit.Committer, o Options) *expiration {
	return &expiration{committer: committer, opts: o, isRequested: o.Drops.ExpireBroken}
}

// adopt looks among findings for an unfinished repair: an earlier repair that fixed the branch, but did not go on to
// expire the broken snapshots. If there is one, adopt marks the expiration as requested, so that this repair finishes
// the job. It returns the other findings.
func (e *expiration) adopt(findings []check.Finding) []check.Finding {
	others := slices.DeleteFunc(slices.Clone(findings), func(f check.Finding) bool { return f.Kind == check.UnfinishedRepair })
	e.isRequested = e.isRequested || len(others) < len(findings)
	return others
}

// follows reports whether a repair goes on to expire the broken snapshots. first is the report of the commit that comes
// before, which fixes or rolls back the branch. The expiration must have been requested, and first must show no
// remaining errors, unchecked files or Obstacle. While the branch is still broken, its history may be the only way to
// recover.
func (e *expiration) follows(first *result.Repair) bool {
	return e.isRequested && remainingError(first) == nil
}

// findObstacle checks that a repair will not get stuck between its two commits: the one that fixes or rolls back the
// branch, and the one that expires the broken snapshots. first is the report of the planned first commit. findObstacle
// returns the reason why that commit must not be made on tbl, or "" if it may be. It reads no files.
//
// There are two reasons. The requested expiration may be one that package expire would reject. Or first may undo a
// compaction, which is safe only if the expiration follows, although none would.
func (e *expiration) findObstacle(tbl *table.Table, first *result.Repair) string {
	switch {
	case e.follows(first):
		if _, _, err := e.plan(tbl, first); err != nil {
			return describeExpirationObstacle(err, first)
		}
	case first.FilesPutBack > 0:
		return "files can be put back only if no other problem remains, because the earlier snapshots must then expire; " +
			"resolve the other problems first, or combine the flags of all fixes in one command"
	}
	return ""
}

// describeExpirationObstacle returns the message for an operator whose repair cannot proceed, because expiring the
// broken snapshots would fail with err. first is the report of the fixes that would have been committed before the
// expiration. Where possible, the message says how to proceed.
func describeExpirationObstacle(err error, first *result.Repair) string {
	cause := outcome.Message(err)
	if outcome.LimitationOf(err) == outcome.LimitationGCDisabled {
		cause += "; pause other maintenance and set it to true for the repair, which deletes no files"
	}
	switch {
	case first.FilesPutBack > 0:
		return "files can be put back only if the snapshots up to the rewrite expire, but " + cause
	case first.Changes():
		return "the broken snapshots cannot expire: " + cause + "; or omit --expire-broken to fix only the branch"
	default:
		return "the broken snapshots cannot expire: " + cause
	}
}

// plan returns the broken snapshots to expire, and notes for the report. An error says why the snapshots cannot expire.
// It reads no files.
//
// first is the report of the commit that fixes or rolls back the branch. plan works as if tbl already had that commit.
// If tbl really has it, pass an empty report.
func (e *expiration) plan(tbl *table.Table, first *result.Repair) (_ []table.Snapshot, notes []string, _ error) {
	meta, err := simulate(tbl, first)
	if err != nil {
		return nil, nil, err
	}

	// Collect what is broken. Another branch that is broken keeps its history, which its own repair may need.
	damage := check.Damage{Unreadable: slices.Clone(e.surveyed.Unreadable), BehindGap: e.surveyed.BehindGap}
	for _, ref := range e.surveyed.Refs {
		isLost := func(f check.Finding) bool { return !f.IsRestorable() && slices.Contains(f.Refs, ref.Name) }
		switch isRepaired := ref.Name == branchview.Name(tbl); {
		case isRepaired && slices.Contains(damage.Unreadable, ref.SnapshotID):
			// Commits since the survey have inherited the problem.
			damage.Unreadable = append(damage.Unreadable, *history.Head(tbl))
		case !isRepaired && ref.IsBranch() && ref.Status != check.Intact && slices.ContainsFunc(e.surveyed.Findings, isLost):
			damage.BrokenBranches = append(damage.BrokenBranches, ref.Name)
			notes = append(notes, "branch "+ref.Name+" is broken too, so its history stays until it is repaired")
		}
	}

	broken := check.FindBrokenHistory(meta, damage)
	if broken.DetachesRef {
		notes = append(notes, "a tag or another branch keeps snapshots that this branch no longer descends from; "+
			"after dropping or replacing that ref, run compactor check before another engine expires snapshots")
	}
	if len(broken.All) == 0 {
		return nil, notes, nil
	}
	if err := e.checkCopies(); err != nil {
		return nil, nil, err
	}

	// Expire all broken snapshots if that is allowed. Otherwise expire only those that must go: a streaming writer that
	// has committed since the rewrite needs only snapshots that may stay.
	if expire.Validate(meta, e.options(broken.All)) == nil {
		return broken.All, notes, nil
	}
	if len(broken.Required) > 0 {
		err = expire.Validate(meta, e.options(broken.Required))
	}
	return broken.Required, append(notes, "the snapshots between the rewrite and the repair lack the lost files, but stay for streaming writers"), err
}

// checkCopies returns an error if an unreadable snapshot might be recovered instead of expired. That is the case if a
// broken manifest or manifest list has an earlier version in storage that the operator could restore, or if the search
// for such versions failed. Drops.IgnoreVersions disables the check.
func (e *expiration) checkCopies() error {
	if e.opts.Drops.IgnoreVersions || len(e.surveyed.Unreadable) == 0 {
		return nil
	}
	for _, f := range e.surveyed.Findings {
		if f.HidesFiles() && f.Copy != nil && !f.IsRestorable() {
			return fmt.Errorf("%s has an earlier version; restore it (%s), or proceed with --ignore-versions", f.File, f.Copy.Command)
		}
	}
	if e.surveyed.Copies.Failed {
		return errors.New(searchFailed)
	}
	return nil
}

// options returns the options with which package expire removes exactly these snapshots, and deletes no files.
func (e *expiration) options(snapshots []table.Snapshot) expire.Options {
	return expire.Options{
		SnapshotIDs: history.IDs(snapshots), KeepFiles: true,
		StreamMaxAge: e.opts.StreamMaxAge, HarmlessSummaryKeys: e.opts.HarmlessSummaryKeys, AllowFlinkV3Upsert: e.opts.AllowFlinkV3Upsert,
		BookmarkKeys: e.committer.Config().SummaryKeys.Named,
	}
}

// record notes in a file in the table's location that a repair is about to expire the snapshots whose manifests are
// unreadable. It is called before the commit that fixes or rolls back the branch, whose report is first. If the process
// ends between that commit and the expiration, the file lets package check report the unfinished repair.
//
// record writes nothing unless such snapshots are to expire. A repair that only undoes a compaction needs no file,
// because its snapshot's summary shows that. A failure to write is only logged, and does not stop the repair.
func (e *expiration) record(ctx context.Context, tbl *table.Table, first *result.Repair) {
	if e.follows(first) && len(e.surveyed.Unreadable) > 0 {
		e.updateRecord(ctx, tbl, func(r records.Record) error { return r.Write(ctx, e.surveyed.Unreadable) })
	}
}

// updateRecord opens the file that marks a repair of tbl as unfinished, and calls update to write or remove it. A
// failure is only logged: without the file, check --all-snapshots still finds the unreadable snapshots.
func (e *expiration) updateRecord(ctx context.Context, tbl *table.Table, update func(records.Record) error) {
	files, err := tableio.Open(ctx, tbl)
	if err == nil {
		err = update(records.Open(files, tbl.Location(), records.Repair))
	}
	if err != nil {
		e.committer.Log.Warn().Err(err).Msg("cannot update the record of the repair")
	}
}

// run expires the broken snapshots, once the repair has fixed or rolled back the branch. rep is the repair's report so
// far, to which run adds the expired snapshots and its notes. A dry run adds the snapshots that would expire, and
// commits nothing.
func (e *expiration) run(ctx context.Context, rep *result.Repair) (err error) {
	// pending is what the table does not contain yet: the first commit in a dry run, and otherwise nothing.
	committer, pending := e.committer, rep
	if !e.opts.DryRun {
		pending = &result.Repair{}
	}

	// Plan again on the table as it is now, because the first commit and other writers have changed it.
	if hasCommitted := len(committer.Result.Rounds) > 0; hasCommitted {
		if e.surveyed, err = survey(ctx, committer, e.opts); err != nil {
			return err
		}
	}
	tbl, err := committer.Reload(ctx)
	if err != nil {
		return err
	}
	snapshots, notes, err := e.plan(tbl, pending)
	if err != nil {
		return err
	}

	rep.Notes = append(rep.Notes, notes...)
	if len(snapshots) == 0 {
		return nil
	}
	if e.opts.DryRun {
		for _, snapshot := range snapshots {
			rep.Expired = append(rep.Expired, result.NewExpiredSnapshot(snapshot))
		}
		return committer.CheckWritable(ctx, tbl)
	}

	// Commit, and report the expiration's rounds as part of this step. The record is removed only after a success.
	expired, err := expire.Run(ctx, committer.Config(), tbl, e.options(snapshots))
	for _, round := range expired.Rounds {
		round.Round = len(committer.Result.Rounds) + 1
		committer.Result.AddRound(round)
	}
	if err != nil {
		return err
	}
	rep.Expired = expired.Expire.Snapshots
	if len(e.surveyed.Unreadable) > 0 {
		e.updateRecord(ctx, tbl, func(r records.Record) error { return r.Remove(ctx) })
	}
	return nil
}

// simulate returns the metadata that the table would have once the planned fixes or the planned rollback are committed
// to tbl's branch. first is the report of that planned commit. simulate lets a repair plan the expiration of broken
// snapshots, or check a rollback's target, before it commits anything. If that commit adds a snapshot, the simulated
// snapshot has a random ID and no files.
func simulate(tbl *table.Table, first *result.Repair) (table.Metadata, error) {
	meta := branchview.Main(tbl).Metadata()
	switch {
	case first.RolledBackTo != nil:
		return metadataAfter(tbl, manifest.MoveBranches(tbl, first.Followers, *first.RolledBackTo))
	case first.Operation == "":
		return meta, nil
	}

	next := &table.Snapshot{
		SnapshotID: rand.Int64(), ParentSnapshotID: history.Head(tbl), TimestampMs: max(time.Now().UnixMilli(), meta.LastUpdatedMillis()+1),
		Summary: &table.Summary{Operation: table.Operation(first.Operation), Properties: iceberg.Properties{}},
	}
	if first.FilesPutBack > 0 {
		next.Summary.Properties[check.KeyFilesPutBack] = strconv.FormatInt(first.FilesPutBack, 10)
	}
	if meta.Version() >= 2 {
		next.SequenceNumber = meta.LastSequenceNumber() + 1
	}
	if meta.Version() >= 3 {
		next.FirstRowID = new(meta.NextRowID())
		next.AddedRows = new(int64(0))
	}
	return metadataAfter(tbl, manifest.NewRequest(tbl, next))
}

// metadataAfter returns the metadata that tbl would have after req.
func metadataAfter(tbl *table.Table, req table.TableCommit) (table.Metadata, error) {
	return manifest.ModifiedMetadata(tbl, func(b *table.MetadataBuilder) (err error) {
		for _, u := range req.Updates {
			err = errors.Join(err, u.Apply(b))
		}
		return err
	})
}
