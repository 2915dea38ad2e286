package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/writer"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// ErrHealable accompanies ErrBroken if a compaction may be able to heal all lost deletes; see LostRows.MayHeal.
var ErrHealable = errors.New("the lost deletes may be healed")

// LostRows are the rows of one data file that a delete file has failed to delete.
type LostRows struct {
	SnapshotID int64 // that added the delete file
	DataFile   string
	Positions  []int64
	// MayHeal means that the metadata does not keep a compaction from deleting the rows that survived. Only the data
	// files show whether it can.
	MayHeal bool

	deletes *positionDeletes
	// wereUpdated means that an earlier delete was lost instead, and this snapshot updated the rows that survived.
	wereUpdated bool
}

// LostDeleteOptions limits the work of FindLostDeletes. The zero value examines all deletes.
type LostDeleteOptions struct {
	After   int64                  // examine only the commits with a higher sequence number
	Selects func(path string) bool // if not nil, examine only these delete files
	IsLive  func(path string) bool // if not nil, reports data files that are known to be live, which saves reading manifests
}

// FindLostDeletes finds the position deletes of tbl's current snapshot whose data file was already gone when a writer
// committed them. That writer has missed a conflict, and the rows may survive in another file.
//
// Any compaction can leave deletes without a data file. The evidence is therefore that neither the snapshot that
// added the deletes nor its parent has the data file. Missing and corrupt files prove nothing, and are no error.
// docs/adr/0036-late-deletes-are-rebased.md has the design.
func FindLostDeletes(ctx context.Context, tbl *table.Table, o LostDeleteOptions) ([]LostRows, error) {
	s := lostDeleteSearch{tbl: tbl, opts: o}
	if s.selectSnapshots(); len(s.writes) == 0 {
		return nil, nil
	}

	err := s.readEntries(ctx)
	if err == nil {
		err = s.findUpdatedSurvivors(ctx)
	}
	if err == nil {
		err = s.findRemovedTargets(ctx, s.deletes)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, manifest.ErrCorrupt) {
		return nil, fmt.Errorf("look for lost deletes in %s: %w", tablename.Of(tbl), err)
	}

	// Healing resolves a whole snapshot, so all of its lost rows must be known.
	for i, l := range s.lost {
		isIncomplete := func(d *positionDeletes) bool { return d.isUnreadable && d.snapshotID == l.SnapshotID }
		s.lost[i].MayHeal = err == nil && !l.wereUpdated && l.deletes.Sequence > s.oldestRewrite && !slices.ContainsFunc(s.deletes, isIncomplete)
	}
	return s.lost, nil
}

// RejectLostDeletes is like FindLostDeletes, but returns its findings as an error that wraps ErrBroken.
func RejectLostDeletes(ctx context.Context, tbl *table.Table, o LostDeleteOptions) error {
	lost, err := FindLostDeletes(ctx, tbl, o)
	return cmp.Or(err, LostDeleteError(ctx, tbl, lost))
}

// LostDeleteError returns an error that wraps ErrBroken and tells the operator what to do, or nil if lost is empty.
func LostDeleteError(ctx context.Context, tbl *table.Table, lost []LostRows) error {
	if len(lost) == 0 {
		return nil
	}
	if i := slices.IndexFunc(lost, needsOperator); i >= 0 {
		return lost[i].brokenError(ctx, tbl, "")
	}
	rep := Report{Table: tablename.Of(tbl), commands: textfmt.CommandsOf(ctx)}
	return outcome.Mark(ErrHealable, lost[0].brokenError(ctx, tbl, rep.healLostDeletes(Ref{Name: branchview.Name(tbl)})))
}

// UnhealedError is like LostDeleteError for lost deletes that a compaction has failed to heal because of cause. It does
// not wrap cause. lost must not be empty.
func UnhealedError(ctx context.Context, tbl *table.Table, lost []LostRows, cause error) error {
	reason := "the rows cannot be deleted automatically: " + outcome.Message(cause) + "; "
	if errors.Is(cause, fs.ErrNotExist) {
		reason += "restore the file and run again, or correct the rows: "
	}
	return lost[0].brokenError(ctx, tbl, reason)
}

func needsOperator(l LostRows) bool { return !l.MayHeal }

// brokenError describes l, and how to correct the rows by hand. The advice begins with preface.
func (l LostRows) brokenError(ctx context.Context, tbl *table.Table, preface string) error {
	rep := Report{Table: tablename.Of(tbl), commands: textfmt.CommandsOf(ctx)}
	return outcome.Mark(outcome.ErrBroken, fmt.Errorf("lost delete: snapshot %d %s; %s%s lists all such rows; %s",
		l.SnapshotID, l.describe(), preface, rep.command("check"), rep.acceptLostDeletes(Ref{Name: branchview.Name(tbl)})))
}

func (l LostRows) describe() string {
	rows := fmt.Sprintf("%s %s of %s", textfmt.Noun(len(l.Positions), "row"), textfmt.JoinTruncated(textfmt.Numbers(l.Positions)), l.DataFile)
	if l.wereUpdated {
		return "updates " + rows + ", which an earlier commit had meant to delete, so the new versions may be unwanted"
	}
	return "deletes " + rows + ", which had already left the table, so the rows may still exist"
}

// query returns a DuckDB query for the rows.
func (l LostRows) query() string {
	quote := func(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }
	positions := fmt.Sprintf("SELECT pos FROM read_parquet(%s) WHERE file_path = %s", quote(l.deletes.File), quote(l.DataFile))
	if isShort := len(l.Positions) <= 20; isShort || l.wereUpdated || table.IsDeletionVector(l.deletes.file) {
		positions = strings.Join(textfmt.Numbers(l.Positions), ", ")
	}
	return fmt.Sprintf("SELECT * FROM read_parquet(%s, file_row_number = true) WHERE file_row_number IN (%s)", quote(l.DataFile), positions)
}

// checkLostDeletes returns the findings for a snapshot that is the head of a branch. Only a branch can be corrected.
func checkLostDeletes(ctx context.Context, t *tableInfo, list manifestList) (findings []Finding) {
	name, isSuspect := t.suspectBranches[list.snapshot.SnapshotID]
	if !isSuspect {
		return nil
	}
	lost, err := FindLostDeletes(ctx, branchview.Table(t.tbl, name), LostDeleteOptions{})
	if err != nil {
		return []Finding{list.subject.unchecked(err)}
	}

	mayHeal := !slices.ContainsFunc(lost, needsOperator) // A compaction heals all or none.
	for _, l := range lost {
		f := t.entrySubject(l.deletes.liveEntry).problem(LostDelete, "it %s", l.describe()).asRepairable()
		f.Rows = new(int64(len(l.Positions)))
		f.rowQuery = l.query()
		f.mayHeal = mayHeal
		findings = append(findings, f)
	}
	return findings
}

// MayHaveLostDeletes returns the IDs of the snapshots in which FindLostDeletes can find anything. It saves a caller with many
// branches from walking the history of each.
func MayHaveLostDeletes(meta table.Metadata) map[int64]bool {
	return history.WithDescendants(meta, mayLoseDeletes)
}

// lostDeleteSearch is the state of FindLostDeletes.
type lostDeleteSearch struct {
	tbl    *table.Table
	opts   LostDeleteOptions
	reader manifest.Reader

	writes  map[int64]*table.Snapshot // that may have missed a conflict, by sequence number
	rebases map[int64]*table.Snapshot // in which compactor has rebased late deletes, by sequence number
	drops   []*table.Snapshot         // in which compactor has dropped old partitions, newest first
	deletes []*positionDeletes        // that these snapshots added, newest first
	lost    []LostRows

	// oldestRewrite is the sequence number of the first snapshot in which compactor replaced data files, and whose parent
	// is retained. Without such a snapshot, it is the highest possible number.
	oldestRewrite int64
}

// positionDeletes is a position delete file or a deletion vector.
type positionDeletes struct {
	liveEntry

	targets      []string // its data files
	isPresumed   bool     // targets comes from deletefile.PresumedTarget, and may be wrong
	isUnreadable bool     // it is missing or corrupt
}

// selectSnapshots fills in writes, rebases, drops and oldestRewrite. It reads nothing, so most tables cost no request.
func (s *lostDeleteSearch) selectSnapshots() {
	s.writes = map[int64]*table.Snapshot{}
	s.rebases = map[int64]*table.Snapshot{}
	s.oldestRewrite = math.MaxInt64
	resolved := map[int64]bool{}
	ancestry := slices.Collect(history.Ancestry(s.tbl.Metadata(), s.tbl.CurrentSnapshot()))
	for i, snap := range ancestry {
		hasParent := i+1 < len(ancestry)
		switch ids := history.ResolvedDeletes(snap); {
		case len(ids) > 0:
			maps.Copy(resolved, history.IDSet(ids))
			s.rebases[snap.SequenceNumber] = snap
		case history.DropsPartitions(snap):
			s.drops = append(s.drops, snap)
		case hasParent && snap.SequenceNumber > s.opts.After && !resolved[snap.SnapshotID] && mayLoseDeletes(snap):
			s.writes[snap.SequenceNumber] = snap
		case hasParent && history.StepOf(snap) != "" && history.Count(snap, "deleted-data-files") > 0:
			s.oldestRewrite = snap.SequenceNumber
		}
	}
}

// mayLoseDeletes reports whether a snapshot can add deletes, and its engine is not known to validate them.
func mayLoseDeletes(s *table.Snapshot) bool {
	return history.MayDeleteRows(s) && !writer.Of(s).ValidatesDeletes
}

// readEntries fills in deletes.
func (s *lostDeleteSearch) readEntries(ctx context.Context) error {
	reader, manifests, err := manifest.OpenSnapshot(ctx, s.tbl, s.tbl.CurrentSnapshot())
	if err != nil {
		return err
	}
	s.reader = reader.PathsOnly()
	reader.Bounds = true

	oldest := slices.Min(slices.Collect(maps.Keys(s.writes)))
	manifests = slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool {
		return !manifest.HasDeletes(m) || (m.SequenceNum() < oldest && s.rebases[m.SequenceNum()] == nil)
	})
	found := make([][]*positionDeletes, len(manifests))
	counts := make([]int, len(manifests))
	err = reader.All(ctx, manifests, func(i int, e iceberg.ManifestEntry) {
		d := &positionDeletes{liveEntry: newLiveEntry(manifests[i], e, counts[i])}
		counts[i]++

		added := cmp.Or(s.writes[d.Sequence], s.rebases[d.Sequence])
		isOriginal := added != nil && added.SnapshotID == d.snapshotID // A merged delete file keeps its sequence number.
		if isOriginal && d.file.ContentType() == iceberg.EntryContentPosDeletes && (s.opts.Selects == nil || s.opts.Selects(d.File)) {
			d.targets = []string{deletefile.LikelyTarget(d.file)}
			d.isPresumed = d.targets[0] != deletefile.Target(d.file)
			d.file = manifest.WithoutStatistics(d.file, d.file.Partition())
			found[i] = append(found[i], d)
		}
	})
	if err != nil {
		return err
	}
	s.deletes = slices.Concat(found...)
	slices.SortFunc(s.deletes, func(a, b *positionDeletes) int { return compareAge(b.liveEntry, a.liveEntry) })

	// Only its contents name the data files of a delete file that has several.
	return s.readTargets(ctx, slices.DeleteFunc(slices.Clone(s.deletes), func(d *positionDeletes) bool { return d.targets[0] != "" }))
}

// readTargets sets the targets of position delete files from their contents.
func (s *lostDeleteSearch) readTargets(ctx context.Context, deletes []*positionDeletes) error {
	const readers = 4
	return parallel.ForEach(ctx, readers, deletes, func(ctx context.Context, _ int, d *positionDeletes) error {
		targets := map[string]bool{}
		err := s.read(ctx, d, func(path string, _ int64) { targets[path] = true })
		d.targets = slices.Sorted(maps.Keys(targets))
		d.isPresumed = false
		return err
	})
}

// read visits the rows that d deletes. It returns only the errors of requests that could succeed later.
func (s *lostDeleteSearch) read(ctx context.Context, d *positionDeletes, visit func(path string, pos int64)) error {
	storage := &tableio.Watched{IO: s.reader.Storage}
	if table.IsDeletionVector(d.file) {
		rows := deletefile.NewBitmap(math.MaxInt32)
		d.isUnreadable = deletefile.AddVectorBlobs(storage, []iceberg.DataFile{d.file}, rows) != nil
		for _, pos := range rows.Positions() {
			visit(d.targets[0], pos)
		}
	} else {
		d.isUnreadable = deletefile.ReadPositions(ctx, storage, d.File, visit) != nil
	}

	if errors.Is(storage.Err, fs.ErrNotExist) || errors.Is(storage.Err, store.ErrArchived) {
		return nil
	}
	return cmp.Or(context.Cause(ctx), storage.Err)
}

// report adds the selected rows of d to lost.
func (s *lostDeleteSearch) report(ctx context.Context, d *positionDeletes, wereUpdated bool, selects func(path string, pos int64) bool) error {
	rows := deletefile.Positions{}
	err := s.read(ctx, d, func(path string, pos int64) {
		if selects(path, pos) {
			rows[path] = append(rows[path], pos)
		}
	})
	for _, path := range slices.Sorted(maps.Keys(rows)) {
		s.lost = append(s.lost, LostRows{SnapshotID: d.snapshotID, DataFile: path, Positions: rows[path], deletes: d, wereUpdated: wereUpdated})
	}
	return err
}

// findRemovedTargets reads the history from newest to oldest. A data file that a snapshot has was not gone for earlier
// deletes either, so one snapshot usually explains all the deletes that a compaction has left.
func (s *lostDeleteSearch) findRemovedTargets(ctx context.Context, deletes []*positionDeletes) error {
	unseen := map[string]bool{}
	for _, d := range deletes {
		for _, path := range d.targets {
			if s.writes[d.Sequence] != nil && (s.opts.IsLive == nil || !s.opts.IsLive(path)) {
				unseen[dataIdentity(path)] = true
			}
		}
	}
	isUnseen := func(path string) bool { return unseen[dataIdentity(path)] }

	var doubtful []*positionDeletes
	visited := map[string]bool{}
	drops := s.drops
	for _, d := range deletes {
		write := s.writes[d.Sequence]
		if write == nil {
			continue
		}
		for _, id := range []int64{*history.Head(s.tbl), write.SnapshotID, *write.ParentSnapshotID} {
			if !slices.ContainsFunc(d.targets, isUnseen) {
				break
			}
			if err := s.removeLive(ctx, s.tbl.SnapshotByID(id), unseen, visited); err != nil {
				return err
			}
		}

		// No row of a dropped partition survives, so a late delete has missed nothing.
		for ; len(drops) > 0 && slices.ContainsFunc(d.targets, isUnseen); drops = drops[1:] {
			if err := s.removeDropped(ctx, drops[0], unseen); err != nil {
				return err
			}
		}

		switch {
		case !slices.ContainsFunc(d.targets, isUnseen):
		case d.isPresumed:
			doubtful = append(doubtful, d)
		default:
			if err := s.report(ctx, d, false, func(path string, _ int64) bool { return isUnseen(path) }); err != nil {
				return err
			}
		}
	}
	if len(doubtful) == 0 {
		return nil
	}

	// A presumed data file is also missing from a table that was moved, so search again for the files in the contents.
	if err := s.readTargets(ctx, doubtful); err != nil {
		return err
	}
	return s.findRemovedTargets(ctx, doubtful)
}

// removeLive removes the data files of a snapshot from unseen. It skips visited manifests.
func (s *lostDeleteSearch) removeLive(ctx context.Context, snap *table.Snapshot, unseen, visited map[string]bool) error {
	manifests, err := s.reader.List(*snap)
	var fresh []iceberg.ManifestFile
	for _, m := range manifests {
		if !visited[m.FilePath()] && !manifest.HasDeletes(m) {
			visited[m.FilePath()] = true
			fresh = append(fresh, m)
		}
	}

	var mu sync.Mutex
	return cmp.Or(err, s.reader.All(ctx, fresh, func(_ int, e iceberg.ManifestEntry) {
		mu.Lock()
		defer mu.Unlock()
		delete(unseen, dataIdentity(e.DataFile().FilePath()))
	}))
}

// removeDropped removes from unseen the data files that a snapshot has removed.
func (s *lostDeleteSearch) removeDropped(ctx context.Context, snap *table.Snapshot, unseen map[string]bool) error {
	dropped, _, err := snapshot.ChangedData(ctx, s.tbl, snap)
	for _, e := range dropped {
		delete(unseen, dataIdentity(e.Path()))
	}
	return err
}

// findUpdatedSurvivors finds the updates that read rows between a late delete and compactor's rebase of it. Such an
// update deletes the same positions as the rebase, and inserts a new version of every row that it deletes.
func (s *lostDeleteSearch) findUpdatedSurvivors(ctx context.Context) error {
	rebased := map[string]*deletefile.Bitmap{}
	deletedRows := map[int64]int64{} // by sequence number
	for _, d := range s.deletes {
		deletedRows[d.Sequence] += d.file.Count()
		if s.rebases[d.Sequence] == nil || table.IsDeletionVector(d.file) { // A vector repeats earlier deletes.
			continue
		}
		err := s.read(ctx, d, func(path string, pos int64) {
			if rebased[path] == nil {
				rebased[path] = deletefile.NewBitmap(math.MaxInt32)
			}
			rebased[path].Add(pos)
		})
		if err != nil {
			return err
		}
	}

	isRebased := func(path string, pos int64) bool {
		return rebased[path] != nil && pos >= 0 && rebased[path].Contains(pos)
	}
	for _, d := range s.deletes {
		write := s.writes[d.Sequence]
		isUpdate := write != nil && !table.IsDeletionVector(d.file) && history.Count(write, "added-records") >= deletedRows[d.Sequence]
		if isUpdate && slices.ContainsFunc(d.targets, func(path string) bool { return rebased[path] != nil }) {
			if err := s.report(ctx, d, true, isRebased); err != nil {
				return err
			}
		}
	}
	return nil
}
