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

// expiration is the second commit of a repair, which expires the broken history and deletes no files. It is planned
// together with the first commit, because files that were put back are in danger until it has succeeded.
type expiration struct {
	committer *commit.Committer
	opts      Options

	// isRequested means that the operator has asked for it, or that an earlier repair has left it unfinished.
	isRequested bool
	surveyed    check.Report
}

func newExpiration(committer *commit.Committer, o Options) *expiration {
	return &expiration{committer: committer, opts: o, isRequested: o.Drops.ExpireBroken}
}

// adopt returns the findings without that of an unfinished repair, which the expiration then finishes.
func (e *expiration) adopt(findings []check.Finding) []check.Finding {
	others := slices.DeleteFunc(slices.Clone(findings), func(f check.Finding) bool { return f.Kind == check.UnfinishedRepair })
	e.isRequested = e.isRequested || len(others) < len(findings)
	return others
}

// follows reports whether the expiration follows a first commit. While the branch is broken, its history may be
// the only way back.
func (e *expiration) follows(first *result.Repair) bool {
	return e.isRequested && remainingError(first) == nil
}

// findObstacle returns the reason why first must not be committed to tbl, or "". It reads nothing.
func (e *expiration) findObstacle(tbl *table.Table, first *result.Repair) string {
	switch {
	case e.follows(first):
		if _, _, err := e.plan(tbl, first); err != nil {
			return describeRefusal(err, first)
		}
	case first.FilesPutBack > 0:
		return "files can be put back only if no other problem remains, because the earlier snapshots must then expire; " +
			"resolve the other problems first, or combine the flags of all fixes in one command"
	}
	return ""
}

// describeRefusal explains why the expiration cannot follow first, and what ends the refusal.
func describeRefusal(err error, first *result.Repair) string {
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

// plan returns the snapshots to expire once first is committed to tbl, or the reason why they cannot expire.
func (e *expiration) plan(tbl *table.Table, first *result.Repair) (_ []table.Snapshot, notes []string, _ error) {
	meta, err := simulate(tbl, first)
	if err != nil {
		return nil, nil, err
	}

	damage := check.Damage{Unreadable: slices.Clone(e.surveyed.Unreadable), BehindGap: e.surveyed.BehindGap}
	for _, ref := range e.surveyed.Refs {
		isLost := func(f check.Finding) bool { return !f.IsRestorable() && slices.Contains(f.Refs, ref.Name) }
		switch isRepaired := ref.Name == branchview.Name(tbl); {
		case isRepaired && slices.Contains(damage.Unreadable, ref.SnapshotID):
			damage.Unreadable = append(damage.Unreadable, *history.Head(tbl)) // Commits since the survey have inherited the problem.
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

	// A streaming writer that has committed since the rewrite needs only snapshots that may stay.
	if expire.Validate(meta, e.options(broken.All)) == nil {
		return broken.All, notes, nil
	}
	if len(broken.Required) > 0 {
		err = expire.Validate(meta, e.options(broken.Required))
	}
	return broken.Required, append(notes, "the snapshots between the rewrite and the repair lack the lost files, but stay for streaming writers"), err
}

// checkCopies returns an error if restoring files may make the unreadable snapshots readable.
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

func (e *expiration) options(snapshots []table.Snapshot) expire.Options {
	return expire.Options{
		SnapshotIDs: history.IDs(snapshots), KeepFiles: true,
		StreamMaxAge: e.opts.StreamMaxAge, HarmlessSummaryKeys: e.opts.HarmlessSummaryKeys, AllowFlinkV3Upsert: e.opts.AllowFlinkV3Upsert,
	}
}

// record lets check find the unreadable snapshots if the process ends between the commits. Files that were put back
// need no record, because their snapshot shows them.
func (e *expiration) record(ctx context.Context, tbl *table.Table, first *result.Repair) {
	if e.follows(first) && len(e.surveyed.Unreadable) > 0 {
		e.updateRecord(ctx, tbl, func(r records.Record) error { return r.Write(ctx, e.surveyed.Unreadable) })
	}
}

// updateRecord only logs a failure. Without the record, check --all-snapshots still finds the snapshots.
func (e *expiration) updateRecord(ctx context.Context, tbl *table.Table, update func(records.Record) error) {
	files, err := tableio.Open(ctx, tbl)
	if err == nil {
		err = update(records.Open(files, tbl.Location(), records.Repair))
	}
	if err != nil {
		e.committer.Log.Warn().Err(err).Msg("cannot update the record of the repair")
	}
}

// run follows the first commit, which rep describes, and adds its result to rep. A dry run only adds the plan.
func (e *expiration) run(ctx context.Context, rep *result.Repair) (err error) {
	committer, pending := e.committer, rep
	if !e.opts.DryRun {
		pending = &result.Repair{}
	}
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

// simulate returns the table's metadata as it is once first is committed to the branch that tbl presents. A new
// snapshot has no files.
func simulate(tbl *table.Table, first *result.Repair) (table.Metadata, error) {
	meta := branchview.Main(tbl).Metadata()
	switch {
	case first.RolledBackTo != nil:
		return manifest.ModifiedMetadata(tbl, manifest.MoveBranch(tbl, *first.RolledBackTo).Apply)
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
	return manifest.ModifiedMetadata(tbl, func(b *table.MetadataBuilder) error {
		return errors.Join(b.AddSnapshot(next), manifest.MoveBranch(tbl, next.SnapshotID).Apply(b))
	})
}
