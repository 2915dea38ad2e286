package undrop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/outcome"
	"compactor/internal/textfmt"
)

// selectDrops returns the drops that the options select, oldest first. It fails if there are none.
func (u *undo) selectDrops(tbl *table.Table) ([]history.Drop, error) {
	all, err := history.Drops(tbl.Metadata())
	if err != nil {
		return nil, fmt.Errorf("cannot tell which rows are already back: %w", err)
	}
	if len(all) == 0 {
		return nil, outcome.Mark(outcome.ErrSkipped, errors.New("the history of main has no drop; a drop can be undone only until its parent snapshot, or a later one, "+
			"has expired; a tag does not help, because it may have rows that were deleted before the drop"))
	}

	since := u.opts.Since
	drops := history.OfLastRun(all)
	if !since.IsZero() {
		drops = slices.DeleteFunc(slices.Clone(all), func(d history.Drop) bool { return d.Snapshot.TimestampMs < since.UnixMilli() })
	}
	if len(drops) == 0 {
		return nil, outcome.Mark(outcome.ErrSkipped, fmt.Errorf("no drop was committed since %s; the last is from %s",
			since.UTC().Format(time.RFC3339), timeOf(all[len(all)-1].Snapshot)))
	}

	// An expired drop leaves no trace, so only the start of the history shows that there may have been more.
	line := history.Current(tbl.Metadata())
	oldest := &line[len(line)-1]
	mayLackRounds := drops[0].Snapshot.SnapshotID == all[0].Snapshot.SnapshotID && !drops[0].IsFirstOfRun()
	if (since.IsZero() && mayLackRounds) || (!since.IsZero() && since.UnixMilli() < oldest.TimestampMs) {
		u.committer.Result.Notes = append(u.committer.Result.Notes, "the history of main starts at "+timeOf(oldest)+"; any earlier drop has expired, and is not undone")
	}
	return drops, nil
}

func timeOf(s *table.Snapshot) string {
	return time.UnixMilli(s.TimestampMs).UTC().Format(time.RFC3339)
}

// expiredError explains why the drops with the given IDs cannot be undone.
func (u *undo) expiredError(ids []int64) error {
	return fmt.Errorf("the drop in snapshot %s cannot be undone, because its parent has expired, and no other snapshot is known to have the same rows; "+
		"to see whether the trash still has the parent's files, run %s", textfmt.JoinTruncated(textfmt.Numbers(ids)), u.committer.Command("restore"))
}

// survey queues those of drops that have files to restore, and reports the files and drops that must be left out.
func (u *undo) survey(ctx context.Context, tbl *table.Table, drops []history.Drop) error {
	for _, d := range drops {
		id := d.Snapshot.SnapshotID
		if d.IsUndone() {
			continue
		}
		if d.Parent == nil {
			u.rep.ExpiredDrops = append(u.rep.ExpiredDrops, id)
			continue
		}

		before := u.wanted
		for f, err := range droppedFiles(ctx, tbl, d) {
			switch {
			case err != nil:
				return err
			case u.wants(d, f):
				u.wanted++
				u.watcher.watch(id, f)
			case !d.IsRestored(f.position):
				u.rep.FilesDue++
			}
		}
		if u.wanted > before {
			u.queue = append(u.queue, id)
		}
	}
	return nil
}

// noteEarlierDrops adds a note if drops before the first selected one have rows that an undo would restore. A wrong policy
// is often in force for several runs, and the last of them may have dropped only a few late rows.
func (u *undo) noteEarlierDrops(ctx context.Context, tbl *table.Table, firstSelected history.Drop) error {
	all, err := history.Drops(tbl.Metadata())
	if err != nil {
		return err
	}

	var since *table.Snapshot
	var rows int64
	for _, d := range all {
		if d.Snapshot.SnapshotID == firstSelected.Snapshot.SnapshotID {
			break
		}
		if d.Parent == nil || d.IsUndone() {
			continue
		}
		for f, err := range droppedFiles(ctx, tbl, d) {
			if err != nil {
				return err
			}
			if u.wants(d, f) {
				since = cmp.Or(since, d.Snapshot)
				rows += f.file.Count()
			}
		}
	}

	if since != nil {
		u.committer.Result.Notes = append(u.committer.Result.Notes, fmt.Sprintf("earlier drops have removed up to %s that the policy does not select; to get them back too, run %s",
			textfmt.Count(rows, "more row"), u.committer.Command("ttl --undo")+textfmt.Flag("since", timeOf(since))))
	}
	return nil
}

// wants reports whether the step should restore f, a file of d.
func (u *undo) wants(d history.Drop, f droppedFile) bool {
	isDue := u.opts.IsDue != nil && u.opts.IsDue(f.file)
	return !d.IsRestored(f.position) && !isDue
}

// droppedFile is a data file that a drop has removed.
type droppedFile struct {
	file      iceberg.DataFile
	position  int    // see history.Drop.IsRestored
	partition uint64 // a hash of its spec and partition
}

// droppedFiles yields the data files of a drop in the order of their positions, with their bounds. At the end, it fails
// unless they are as many as the drop's summary counts.
func droppedFiles(ctx context.Context, tbl *table.Table, d history.Drop) iter.Seq2[droppedFile, error] {
	return func(yield func(droppedFile, error) bool) {
		id := d.Snapshot.SnapshotID
		reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, d.Snapshot)
		if err != nil {
			yield(droppedFile{}, err)
			return
		}
		reader.Deleted = true
		reader.Bounds = true
		keys := partition.KeysByManifest(manifest.NewSpecs(tbl.Metadata()), manifests)

		position := 0
		for i, m := range manifests {
			if manifest.HasDeletes(m) || m.SnapshotID() != id || m.DeletedDataFiles() == 0 {
				continue
			}
			for e, err := range reader.Entries(ctx, m) {
				if err != nil {
					yield(droppedFile{}, err)
					return
				}
				if e.Status() != iceberg.EntryStatusDELETED || e.SnapshotID() != id {
					continue
				}
				if !yield(droppedFile{file: e.DataFile(), position: position, partition: keys[i].Hash(e.DataFile())}, nil) {
					return
				}
				position++
			}
		}
		if position != d.Files {
			yield(droppedFile{}, fmt.Errorf("%w: snapshot %d has dropped %s according to its summary, but its manifests list %d",
				outcome.ErrIntegrity, id, textfmt.Count(d.Files, "data file"), position))
		}
	}
}

// findDrop returns the drop with the given ID as tbl has it. It reports false if the drop has left the history of main.
func findDrop(tbl *table.Table, id int64) (_ history.Drop, isFound bool, _ error) {
	drops, err := history.Drops(tbl.Metadata())
	for _, d := range drops {
		if d.Snapshot.SnapshotID == id {
			return d, true, nil
		}
	}
	return history.Drop{}, false, err
}

// branchesMovedByDrops returns the branches that have lost rows together with main. The policy that permitted it may be gone.
func branchesMovedByDrops(tbl *table.Table) (names []string) {
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		if history.DropsPartitions(s) {
			names = append(names, history.MovedBranches(s)...)
		}
	}
	return names
}
